<script lang="ts">
  // The index advisor's mode, advice and decisions for one collection.
  import { onMount } from 'svelte'
  import * as data from '../lib/data.ts'
  import { command } from '../lib/command.js'
  import { bytes, count, micros, moment } from '../lib/format.js'
  import Act from './Act.svelte'
  import Scroll from './Scroll.svelte'

  let { collection, changed }: { collection: string; changed: () => Promise<void> } = $props()
  let advice: data.IndexAdvice | null = $state.raw(null)
  let error = $state('')
  let mode = $state('')

  async function load(): Promise<void> {
    try {
      advice = await data.indexAdvice(collection)
      error = ''
    } catch (e) {
      error = (e as Error).message
    }
  }
  onMount(() => void load())

  async function apply(change: Promise<unknown>): Promise<void> {
    await change
    await Promise.all([load(), changed()])
  }

  function createCommand(r: data.IndexReport): string {
    const flags = Object.entries({ '--include': r.include?.join(','), '--where': r.where, '--collation': r.collation }).filter(([, value]) => value)
    const fields = r.fields.join(',')
    return command('index', 'create', collection, ...flags.flat(), fields.startsWith('-') && '--', fields)
  }
</script>

{#snippet evidence(r: data.IndexReport)}
  <td class="why">
    <span class="mono">{r.fields.join(', ')}{#if r.include}{` includes ${r.include.join(', ')}`}{/if}{#if r.where}{` where ${r.where}`}{/if}</span>
    <div class="muted small">{r.reason}</div>
    {#each r.queries ?? [] as q, i (i)}
      <div class="small">{q.what} <code>{q.shape}</code>: {micros(q.microsWithout)} → {micros(q.microsWith)}, {count(q.callsPerHour)} calls per hour</div>
    {/each}
  </td>
  <td class="num">{r.gainMicrosPerHour < 0 ? '−' : ''}{micros(Math.abs(r.gainMicrosPerHour))}</td>
  <td class="num">{micros(r.writeMicrosPerHour)}</td>
  <td class="num">{bytes(r.bytes)}</td>
{/snippet}

{#snippet columns()}<th>Index</th><th class="num">CPU saved per hour</th><th class="num">CPU of writes per hour</th><th class="num">Size</th>{/snippet}

<section class="part">
  <div class="head">
    <h2>Advice</h2>
    {#if advice}
      {@const indexing = advice.indexing}
      <span class="push muted">Mode: {indexing.mode}</span>
      <Act small label="Change mode" title="Automatic indexing of {collection}" begin={() => (mode = indexing.mode)} command={command('index', 'mode', collection, mode)} run={() => apply(data.setIndexing(collection, { ...indexing, mode }))}>
        <label class="field">
          Mode
          <select bind:value={mode}>
            <option value="off">off: no advice</option>
            <option value="advise">advise: only propose indexes</option>
            <option value="auto">auto: create and drop automatic indexes</option>
          </select>
        </label>
      </Act>
    {/if}
  </div>
  {#if error}<p class="muted">No advice: {error}</p>{/if}
  {#if advice?.missing}<p class="warn small">The advice is incomplete. Not responding: {advice.missing.join(', ')}</p>{/if}
  {#if advice?.proposals || advice?.changes || advice?.removals}
    <Scroll label="Index advice">
      <table>
        <thead><tr>{@render columns()}<th><span class="skip">Actions</span></th></tr></thead>
        <tbody>
          {#each [...(advice.proposals ?? []), ...(advice.changes ?? []), ...(advice.removals ?? [])] as r, i (i)}
            <tr>
              {@render evidence(r)}
              <td class="end">
                {#if r.action === 'create'}
                  <Act small label="Create" title="Create {r.name}" command={createCommand(r)} run={() => apply(data.createProposed(collection, r))}>
                    <p>The index is built in the background.</p>
                  </Act>
                {:else if r.action === 'global' || r.action === 'local'}
                  {const scope = $derived(r.action)}
                  <Act
                    small label="Make {scope}" title="Make {r.name} {scope}"
                    command={command('index', 'global', collection, r.name, scope === 'local' && '--off')}
                    run={() => apply(data.changeIndex(collection, r.name, scope))}
                  >
                    <p>With a global index, a lookup reads fewer shard groups, and a write costs more.</p>
                  </Act>
                {:else}
                  <Act small danger label="Drop" title="Drop {r.name}" command={command('index', 'drop', collection, r.name)} run={() => apply(data.changeIndex(collection, r.name, 'drop'))}>
                    <p>Queries that use the index become slower.</p>
                  </Act>
                {/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {:else if advice}<p class="muted">There is nothing to change.</p>{/if}
</section>

{#if advice?.decisions}
  <section class="part">
    <div class="head"><h2>Decisions</h2></div>
    <Scroll label="Decisions">
      <table>
        <thead><tr><th>Time</th><th>Decision</th>{@render columns()}</tr></thead>
        <tbody>
          {#each advice.decisions.toReversed() as r, i (i)}
            <tr><td>{moment(r.unixMilli)}</td><td>{r.action}</td>{@render evidence(r)}</tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </section>
{/if}

<style>
  th.num { white-space: normal; width: 110px; }
  .why { min-width: 260px; overflow-wrap: anywhere; }
</style>
