<script lang="ts">
  import { onMount } from 'svelte'
  import { command } from '../lib/command.js'
  import { call, millis } from '../lib/data'
  import { count, micros, moment } from '../lib/format.js'
  import { compact, pretty } from '../lib/json.js'
  import Act from '../parts/Act.svelte'
  import Diff from '../parts/Diff.svelte'
  import Scroll from '../parts/Scroll.svelte'

  interface Link { name: string; spec: { sourceName: string }; state: string; error?: string; warnings?: string[]; lagMillis: number; changes: number; parked: number }
  interface Status { clusterName: string; standby: boolean; links: Link[]; peers: { clusterName: string; state: string }[]; conflictCount: number }
  interface Side { cluster: string; time: string; value?: unknown }
  interface Conflict { id: string; collection: string; document: unknown; path: string[]; winner: Side; loser: Side }

  let status = $state.raw<Status>()
  let conflicts = $state.raw<Conflict[]>([])
  let cursor = $state<string>()
  let error = $state('')

  const text = (side: Side): string => (side.value === undefined ? '(deleted)' : pretty(side.value, '', 0))
  const place = (c: Conflict): string => `${c.collection}/${typeof c.document === 'string' ? c.document : compact(c.document)}`

  async function show(request: () => Promise<unknown>): Promise<void> {
    try {
      await request()
      error = ''
    } catch (e) {
      error = (e as Error).message
    }
  }

  async function loadConflicts(after?: string): Promise<void> {
    const page = await call('GET', after ? `conflicts?cursor=${after}` : 'conflicts')
    conflicts = after ? [...conflicts, ...page.conflicts] : page.conflicts
    cursor = page.cursor
  }

  async function load(): Promise<void> {
    status = (await call('GET', 'links')) as Status
    // A list that is being read does not change by itself.
    if (!conflicts.length && status.conflictCount) await loadConflicts()
  }

  async function change(link: Link, action: string): Promise<void> {
    status = (await call('POST', `links/${encodeURIComponent(link.name)}/${action}`, {})) as Status
  }

  async function resolve(id: string, keep: string): Promise<void> {
    await call('POST', `conflicts/${encodeURIComponent(id)}/resolve`, { keep })
    conflicts = conflicts.filter((c) => c.id !== id)
    await load()
  }

  onMount(() => {
    let loading: Promise<void> | undefined
    const poll = () => document.hidden || (loading ??= show(load).finally(() => (loading = undefined)))
    const timer = setInterval(poll, 2000)
    poll()
    return () => clearInterval(timer)
  })
</script>

<h1>Links</h1>
<p class="lead">Asynchronous replication from other clusters into this one. <a href="/docs/links">About links</a></p>
{#if error}<p class="failure" role="alert">{error}</p>{:else if !status}<p class="empty">Loading…</p>{/if}
{#if status?.standby}<p class="warn">This cluster is a read-only standby. <a href="/docs/disaster-recovery#switch-over">Switch over</a></p>{/if}

{#if status?.links.length}
  <Scroll label="Links">
    <table>
      <thead><tr><th>Name</th><th>Source</th><th>State</th><th class="num">Lag</th><th class="num">Changes</th><th class="num">Parked</th><th><span class="skip">Actions</span></th></tr></thead>
      <tbody>
        {#each status.links as link (link.name)}
          {@const [label, action] = link.state === 'paused' ? ['Resume', 'resume'] : ['Pause', 'pause']}
          <tr>
            <td><strong>{link.name}</strong></td>
            <td>{link.spec.sourceName}</td>
            <td>
              {link.state}{#if link.error}<span class="bad">: {link.error}</span>{/if}
              {#each link.warnings ?? [] as warning, i (i)}<div class="warn small">{warning}</div>{/each}
            </td>
            <td class="num">{link.lagMillis ? micros(link.lagMillis * 1000) : 'none'}</td>
            <td class="num">{count(link.changes)}</td>
            <td class="num">{count(link.parked)}</td>
            <td class="end">
              {#if link.parked}<Act small label="Retry" title="Retry parked changes" command={command('link', 'parked', link.name, '--retry')} run={() => change(link, 'parked/retry')}><p>Applies those that this cluster now accepts.</p></Act>{/if}
              <Act small {label} title="{label} link {link.name}" command={command('link', action, link.name)} run={() => change(link, action)}><p>The source retains the changes of a paused link.</p></Act>
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
{:else if status}<p class="muted">This cluster is the target of no link.</p>{/if}
{#if status?.peers.length}<p class="muted small">Peers of {status.clusterName}: {status.peers.map((p) => `${p.clusterName} (${p.state})`).join(', ')}</p>{/if}

<section class="part">
  <div class="head">
    <h2>Conflicts{#if status}: {count(status.conflictCount)}{/if}</h2>
    <button class="plain" onclick={() => show(loadConflicts)}>Refresh</button>
  </div>
  {#each conflicts as c (c.id)}
    <h3>{place(c)} <span class="muted">{c.path.join('.')}</span></h3>
    <p class="small muted">− lost: {c.loser.cluster}, {moment(millis(c.loser.time))}<br />+ won: {c.winner.cluster}, {moment(millis(c.winner.time))}</p>
    <Diff from={text(c.loser)} to={text(c.winner)} />
    <div class="row picks">
      {#each [['loser', `Keep ${c.loser.cluster}`], ['winner', `Keep ${c.winner.cluster}`], ['current', 'Dismiss']] as [keep, label] (keep)}
        <Act {label} title="Resolve {place(c)}" command={command('conflict', 'resolve', c.id, keep)} run={() => resolve(c.id, keep)}>
          <p>{keep === 'current' ? 'The document stays as it is.' : 'The value is written to the document, and replaces any later change of it.'}</p>
        </Act>
      {/each}
    </div>
  {:else}
    {#if status?.conflictCount === 0}<p class="muted">No conflicts.</p>{/if}
  {/each}
  {#if cursor}<button onclick={() => show(() => loadConflicts(cursor))}>More</button>{/if}
</section>

<style>
  .lead { margin-bottom: 12px; }
  h3 { overflow-wrap: anywhere; }
  .picks { margin: 8px 0 24px; }
</style>
