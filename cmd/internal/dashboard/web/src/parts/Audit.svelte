<script>
  // The newest records of the audit log.
  import { onMount } from 'svelte'
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { duration, moment, plural, seconds } from '../lib/format.js'
  import Command from './Command.svelte'
  import Scroll from './Scroll.svelte'

  let filter = $state({ user: '', collection: '', kind: '', since: '24h' })
  let found = $state(null)
  let error = $state('')
  let denied = $state('') // this user may not read the log

  const text = $derived(command('audit', 'list', ...Object.entries(filter).flatMap(([name, value]) => (value ? ['--' + name, name === 'since' && seconds(value) ? duration(seconds(value)) : value] : []))))

  async function load(e) {
    e?.preventDefault()
    try {
      found = await ask('audit', { ...filter, since: seconds(filter.since) ?? 0 })
      error = ''
    } catch (e) {
      found = null
      if (e.name === 'not_allowed') denied = e.message
      else error = e.message
    }
  }
  onMount(load)

  const what = (r) => [r.action, r.collection && r.collection + (r.id ? '/' + r.id : ''), r.version && `version ${r.version}`, r.times > 1 && `${r.times} times`].filter(Boolean).join(' ')
</script>

{#if denied}<p class="muted">{denied}</p>{:else}
<form class="ask" onsubmit={load}>
  <label class="field">User<input bind:value={filter.user} placeholder="all" autocomplete="off" /></label>
  <label class="field">Collection<input bind:value={filter.collection} placeholder="all" autocomplete="off" /></label>
  <label class="field">Type
    <select bind:value={filter.kind}>
      <option value="">all</option>
      {#each ['login', 'refusal', 'admin', 'read', 'write', 'log'] as k (k)}<option>{k}</option>{/each}
    </select>
  </label>
  <label class="field">In the last<input bind:value={filter.since} placeholder="all time" /></label>
  <button disabled={filter.since !== '' && !seconds(filter.since)}>Show</button>
</form>
{#if error}<p class="failure" role="alert">{error}</p>
{:else if found?.records.length}
  <div class="log">
    <Scroll label="Audit log">
      <table>
        <thead><tr><th>Time</th><th>User</th><th>Client</th><th>Action</th><th>Outcome</th></tr></thead>
        <tbody>
          {#each found.records as r (r.chain + ' ' + r.n)}
            <tr>
              <td class="time">{moment(Date.parse(r.at))}</td>
              <td>{r.user ?? '–'}</td>
              <td>{r.address ?? '–'}</td>
              <td class="what">{what(r)}{#if r.detail}<span class="muted small"> {r.detail}</span>{/if}</td>
              <td class={[r.code && 'bad']}>{r.outcome}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </div>
  {#if found.more}<p class="small muted">Showing the newest {plural(found.records.length, 'matching record')}.</p>{/if}
{:else if found}<p class="empty">No matching records. To audit the writes to a collection, run <code>idb audit on COLLECTION</code>.</p>
{:else}<p class="empty">Loading…</p>{/if}
<Command {text} />
{/if}

<style>
  .ask { display: flex; flex-wrap: wrap; gap: 8px 12px; align-items: end; margin-bottom: 12px; }
  .field { flex: 1 1 120px; max-width: 220px; }
  .log { margin-bottom: 8px; }
  .log :global(.scroll) { max-height: 420px; }
  .time { white-space: nowrap; }
  .what { min-width: 220px; overflow-wrap: anywhere; }
  .what .small { margin-left: 6px; }
</style>
