<script>
  import { ask, session } from '../lib/api.svelte.js'
  import { cluster, colours, loads, refresh, slow, spare } from '../lib/cluster.svelte.js'
  import { ago, bytes, count, duration, plural, rate, span } from '../lib/format.js'
  import Act from '../parts/Act.svelte'
  import Chart from '../parts/Chart.svelte'
  import Command from '../parts/Command.svelte'
  import LatencyChart from '../parts/LatencyChart.svelte'
  import Connect from '../parts/Connect.svelte'
  import Scroll from '../parts/Scroll.svelte'

  const most = colours.length // nodes that have a line in the charts and a column in the table of groups
  const s = $derived(cluster.status)
  const problems = $derived(s ? [...slow(), ...s.problems].sort((a, b) => a.severity - b.severity) : [])
  const urgent = $derived(problems.filter((p) => p.severity < 2))
  const outage = $derived(problems.find((p) => p.outage))
  const latest = $derived(loads.rows.at(-1)?.nodes ?? {})
  const busiest = $derived(s ? [...s.nodes].sort((a, b) => b.load.requests - a.load.requests).slice(0, most).map((n) => n.id).sort() : [])
  const zones = $derived(s ? new Set(s.nodes.map((n) => [n.region, n.zone].filter(Boolean).join('/')).filter(Boolean)) : new Set())
  let filter = $state('')
  const nodes = $derived(s ? s.nodes.filter((n) => `${n.id} ${n.region} ${n.zone} ${n.state}`.includes(filter)) : [])
  const words = ['Critical', 'Warning', 'Advice']

  const member = (act, node, other) => async () => {
    await ask('members', { act, node, with: other })
    await refresh()
  }
</script>

{#if !s}
  <h1>{cluster.error ? 'Cluster status unavailable' : 'Loading…'}</h1>
  {#if cluster.error}<p class="failure" role="alert">{cluster.error.message}</p>{/if}
{:else}
  <h1 class={[outage && 'bad']}>
    {#if outage}Outage: {outage.what[0].toLowerCase() + outage.what.slice(1)}{:else if cluster.error}Cluster status unavailable{:else if urgent.length === 0}The cluster is healthy{:else}{plural(urgent.length, 'problem')}{/if}
  </h1>
  <p class="lead">
    {plural(s.nodes.length, 'node')}{#if zones.size > 1}&nbsp;in {plural(zones.size, 'zone')}{/if}, {plural(Math.max(s.groups.length - 1, 0), 'shard group')},
    {#if s.documents}{plural(s.documents, 'document')} in {plural(s.collections, 'collection')}, {bytes(s.bytes)}
    {:else}{plural(s.collections, 'collection')}{/if}<!-- A narrow role gets no counts. -->
  </p>
  {#if cluster.error}<p class="failure stale" role="alert">{cluster.error.message} The status below is out of date.</p>{/if}

  {#if problems.length}
    <ul class="problems" aria-label="Problems">
      {#each problems as p (p.what + p.why)}
        <li class="s{p.severity}">
          <span class="mark">{words[p.severity]}</span>
          <div>
            <h2>{p.what}</h2>
            {#if p.why}<p>{p.why}</p>{/if}
          </div>
          {#if p.command}<Command text={p.command} />{/if}
        </li>
      {/each}
    </ul>
  {/if}

  <section class="part charts" aria-label="Load">
    <Chart title="Requests" unit="per second" of="requests" nodes={busiest} />
    <LatencyChart nodes={busiest} />
    <Chart title="CPU" unit="% of a core" of="cpu" nodes={busiest} />
    <Chart title="Log sync" unit="ms" of="sync" nodes={busiest} />
  </section>

  <section class="part">
    <div class="head">
      <h2>Nodes</h2>
      {#if s.nodes.length > most}<input class="push" type="search" placeholder="Filter" aria-label="Filter nodes" bind:value={filter} />{/if}
    </div>
    <Scroll label="Nodes">
      <table>
        <thead>
          <tr>
            <th>Node</th><th>State</th><th>Zone</th><th class="num" title="Groups led by this node, out of its replicas">Leaders</th><th class="num">Requests/s</th>
            <th class="num" title="Mean latency of client requests to this node, including time spent on other nodes">Latency</th><th class="num">CPU</th>
            <th class="num" title="Mean time to sync the Raft log to disk">Log sync</th><th class="num">Memory</th><th>Disk</th><th class="num">Uptime</th><th><span class="skip">Actions</span></th>
          </tr>
        </thead>
        <tbody>
          {#each nodes as n (n.id)}
            {const l = $derived(latest[n.id] ?? {})}
            {const away = $derived(n.state === 'down' || n.state === 'lost')}
            {const late = $derived(n.state === 'ready' && problems.some((p) => p.node === n.id))}
            {const other = $derived(s.waiting.find((id) => !s.nodes.some((m) => m.id === id)))}
            <tr>
              <td><span class="key" style:background={colours[busiest.indexOf(n.id)] ?? 'transparent'}></span><strong>{n.id}</strong></td>
              <td class={late || n.state === 'starting' ? 'warn' : n.state === 'ready' ? 'good' : 'bad'}>{n.drained ? 'drained' : late ? 'slow' : n.state === 'starting' ? 'not ready' : n.state}</td>
              <td>{[n.region, n.zone].filter(Boolean).join('/') || '–'}</td>
              <td class="num">{n.leads} of {n.replicas}</td>
              <td class="num">{rate(l.requests)}</td>
              <td class="num">{l.latency === undefined ? '–' : l.latency.toFixed(1) + ' ms'}</td>
              <td class="num">{l.cpu === undefined ? '–' : Math.round(l.cpu) + ' %'}</td>
              <td class="num">{l.sync === undefined ? '–' : l.sync.toFixed(1) + ' ms'}</td>
              <td class="num">{away ? '–' : bytes(n.memory)}</td>
              <td>
                {#if !away}
                  <span class="disk">
                    <meter min="0" max={n.diskUsed + n.diskFree} value={n.diskUsed} aria-label="Disk used by {n.id}"></meter>
                    {bytes(n.diskUsed)}, {bytes(n.diskFree)} free
                  </span>
                {:else}–{/if}
              </td>
              <td class="num">{away ? '–' : span(n.uptime)}</td>
              <td class="end">
                {#if n.drained}
                  <Act small label="Undrain" title="Return {n.id} to service" command="idb cluster add {n.id}" run={member('add', n.id)} />
                {:else if s.waiting.includes(n.id)}<!-- it has a row below -->
                {:else if away && other}
                  <Act small label="Replace" title="Replace {n.id} with {other}" text="{n.id} is removed permanently, and its replicas are rebuilt on {other}." command="idb cluster replace {n.id} --with {other}" run={member('replace', n.id, other)} />
                {:else if !away && s.nodes.length > 1}
                  <Act small label="Drain" title="Drain node {n.id}" text={spare(n.id) ? 'Its replicas move to other nodes while the cluster stays online. The node remains a member.' : 'No other node can take its replicas. Groups would have one replica fewer and could lose their quorum at the next failure. Add a node first.'} command="idb cluster drain {n.id}" run={member('drain', n.id)} />
                {/if}
              </td>
            </tr>
          {/each}
          {#each s.waiting as id (id)}
            <tr>
              <td><strong>{id}</strong></td>
              {#if s.nodes.some((n) => n.id === id)}
                <td class="warn" colspan="10">waiting to rejoin without its data</td>
                <td class="end"><Act small label="Replace" title="Rebuild node {id}" text="Its replicas are rebuilt from the other nodes." command="idb cluster replace {id}" run={member('replace', id)} /></td>
              {:else}
                <td class="warn" colspan="10">waiting to join</td>
                <td class="end"><Act small label="Add" title="Add node {id}" text="Replicas and leaders are rebalanced to include it." command="idb cluster add {id}" run={member('add', id)} /></td>
              {/if}
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </section>

  {#if session.ports}<Connect nodes={s.nodes} node={session.node} user={session.user} ports={session.ports} />{/if}

  <section class="part">
    <div class="head">
      <h2>Shard groups</h2>
      <span class="muted small"><span class="dot lead-dot"></span> leader &nbsp;<span class="dot"></span> follower &nbsp;<span class="dot unknown"></span> unreachable. A number is the replication lag in log entries.</span>
    </div>
    <Scroll label="Groups" className="fit">
      <table class="groups">
        <thead>
          <tr>
            <th>Group</th><th class="num">Documents</th><th class="num">Size</th>
            {#if s.nodes.length <= most}{#each s.nodes as n (n.id)}<th class="cell">{n.id}</th>{/each}{:else}<th>Replicas</th>{/if}
          </tr>
        </thead>
        <tbody>
          {#each s.groups as g (g.id)}
            <tr>
              <td><strong>{g.name}</strong>{#if !g.leader}&nbsp;<span class="bad">no leader</span>{/if}</td>
              <td class="num">{g.id ? count(g.documents) : '–'}</td>
              <td class="num">{g.id ? bytes(g.bytes) : '–'}</td>
              {#if s.nodes.length <= most}
                {#each s.nodes as n (n.id)}
                  {const r = $derived(g.replicas.find((r) => r.node === n.id))}
                  <td class="cell">
                    {#if r}
                      <span class={[`dot ${r.state}`, r.node === g.leader && 'lead-dot']} role="img" aria-label={r.node === g.leader ? 'leader' : r.state} title={r.error || r.state}></span>{#if r.lag > 0}<span class="small muted">{count(r.lag)}</span>{/if}
                    {/if}
                  </td>
                {/each}
              {:else}
                <td>{#each g.replicas as r (r.node)}<span class={['chip', r.node === g.leader && 'leads']}>{r.node}{#if r.lag > 0}&nbsp;({r.lag}){/if}{#if r.state === 'unknown'}&nbsp;?{/if}</span>{/each}</td>
              {/if}
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </section>

  <section class="part">
    <h2>Backups</h2>
    {#if s.copies}
      <p>
        {s.copies.last ? `The last successful backup was ${ago(s.copies.last, s.now)}` : 'No backup has completed yet'}. Backups are written to <code>{s.copies.destination}</code> every {duration(s.copies.every)}.
      </p>
    {:else}
      <p class="muted">No backups are scheduled. <a href="#/backups">Set up a schedule</a></p>
    {/if}
  </section>
{/if}

<style>
  .stale { margin-top: 12px; }
  .problems { list-style: none; padding: 0; margin-top: 18px; border: 1px solid var(--line); border-radius: 8px; background: var(--surface); }
  .problems li { display: grid; grid-template-columns: 64px minmax(0, 1fr) auto; gap: 4px 12px; align-items: baseline; padding: 10px 14px; }
  .problems li + li { border-top: 1px solid var(--line); }
  .problems h2 { font-size: 14px; }
  .problems p { color: var(--muted); overflow-wrap: anywhere; }
  .mark { font-size: 12.5px; font-weight: 600; color: var(--muted); }
  .s0 .mark { color: var(--bad); }
  .s1 .mark { color: var(--warn); }
  .charts { display: grid; grid-template-columns: repeat(4, minmax(0, 1fr)); gap: 22px; }
  .disk { display: flex; align-items: center; gap: 8px; white-space: nowrap; }
  meter { width: 54px; height: 9px; }
  th, td { padding-inline: 9px; }
  td { white-space: nowrap; }
  .key { display: inline-block; width: 12px; height: 3px; border-radius: 2px; margin-right: 7px; vertical-align: 3.5px; }
  .cell { text-align: center; width: 64px; }
  .groups th.cell { text-align: center; }
  :global(.scroll.fit) { width: fit-content; max-width: 100%; min-width: min(560px, 100%); }
  .groups td:nth-child(2), .groups td:nth-child(3) { width: 110px; }
  .dot { display: inline-block; width: 9px; height: 9px; border-radius: 50%; border: 2px solid var(--line-strong); vertical-align: -0.5px; margin-right: 3px; }
  .dot.lead-dot { background: var(--accent); border-color: var(--accent); }
  .dot.stopped { background: var(--bad); border-color: var(--bad); }
  .dot.unknown { border-style: dotted; }
  .chip { display: inline-block; margin-right: 10px; color: var(--muted); }
  .chip.leads { color: var(--accent); font-weight: 600; }
  @media (max-width: 1100px) { .charts { grid-template-columns: repeat(2, minmax(0, 1fr)); } }
  @media (max-width: 760px) {
    .problems li { grid-template-columns: minmax(0, 1fr); }
    .charts { gap: 16px; }
  }
</style>
