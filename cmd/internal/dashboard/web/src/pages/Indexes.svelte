<script>
  import { onMount } from 'svelte'
  import * as data from '../lib/data.ts'
  import { compact } from '../lib/json.js'
  import { command } from '../lib/command.js'
  import { count, duration } from '../lib/format.js'
  import { indexFields, indexKind } from '../lib/indexkinds.ts'
  import Act from '../parts/Act.svelte'
  import IndexAdvice from '../parts/IndexAdvice.svelte'
  import Scroll from '../parts/Scroll.svelte'

  let { collection } = $props()
  let all = $state(null)
  let error = $state('')
  let fields = $state('')
  let unique = $state(false)
  let sparse = $state(false)
  let timer
  let left = false

  async function load() {
    clearTimeout(timer)
    try {
      all = await data.indexes(collection)
      error = ''
    } catch (e) {
      error = e.message
    }
    clearTimeout(timer) // another load may have set it meanwhile
    if (!left && all?.some((x) => x.state === 'building')) timer = setTimeout(load, 1000)
  }
  onMount(() => {
    load()
    return () => {
      left = true
      clearTimeout(timer)
    }
  })

  const change = (name, to) => async () => {
    await data.changeIndex(collection, name, to)
    await load()
  }
  async function create() {
    await data.createIndex(collection, fields.split(',').map((f) => f.trim()).filter(Boolean), { unique, sparse })
    fields = ''
    await load()
  }
  const kinds = (x) => [x.automatic && 'automatic', x.unique && 'unique', x.sparse && 'sparse', x.global && 'global', x.hidden && 'hidden', x.expireAfterSeconds !== undefined && `TTL ${duration(x.expireAfterSeconds)}`, x.include && `includes ${x.include.join(', ')}`, x.where && `where ${compact(x.where)}`].filter(Boolean)
</script>

{#if error}<p class="failure" role="alert">{error}</p>{/if}
<div class="row top">
  <Act label="New index" title="New index on {collection}" ready={fields.trim() !== ''} command={command('index', 'create', collection, fields || 'FIELDS', unique && '--unique', sparse && '--sparse')} run={create}>
    <div class="form">
      <label class="field">Fields, comma-separated; prefix “-” for descending order<input bind:value={fields} placeholder="country,-population" required /></label>
      <label class="check"><input type="checkbox" bind:checked={unique} />Unique: reject duplicate values</label>
      <label class="check"><input type="checkbox" bind:checked={sparse} />Sparse: omit documents that lack these fields</label>
    </div>
  </Act>
</div>
{#if all?.length}
  <Scroll label="Indexes">
    <table>
      <thead><tr><th>Index</th><th>Kind</th><th>Fields</th><th>Options</th><th>State</th><th><span class="skip">Actions</span></th></tr></thead>
      <tbody>
        {#each all as x (x.name)}
          <tr>
            <td><strong>{x.name}</strong></td>
            <td>{indexKind(x)}</td>
            <td class="mono">{indexFields(x).join(', ')}</td>
            <td>{kinds(x).join(', ') || '–'}</td>
            <td>
              {#if x.error}<span class="bad">{x.error}</span>
              {:else if x.state === 'building'}<progress max={x.total || 1} value={x.done ?? 0} aria-label="Build progress of {x.name}"></progress> <span class="muted">{count(x.done ?? 0)} of {count(x.total ?? 0)}</span>
              {:else}<span class="good">ready</span>{/if}
            </td>
            <td class="end">
              <Act small label={x.hidden ? 'Unhide' : 'Hide'} title="{x.hidden ? 'Unhide' : 'Hide'} {x.name}" text={x.hidden ? 'Queries can use the index again.' : 'The index is maintained, but queries do not use it. This shows the effect of dropping it.'} command={command('index', 'hide', collection, x.name, x.hidden && '--off')} run={change(x.name, x.hidden ? 'show' : 'hide')} />
              <Act small danger label="Drop" title="Drop {x.name}" text="Queries that rely on this index may fall back to a collection scan." command={command('index', 'drop', collection, x.name)} run={change(x.name, 'drop')} />
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
{:else if all}
  <p class="empty">No indexes. Queries use an ID lookup or a collection scan.</p>
{/if}
<IndexAdvice {collection} changed={load} />

<style>
  .top { margin: 10px 0; }
  progress { accent-color: var(--accent); width: 90px; }
</style>
