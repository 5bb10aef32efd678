<script lang="ts">
  import { onMount } from 'svelte'
  import { v1 } from '../lib/api.svelte.js'
  import { colours } from '../lib/cluster.svelte.js'
  import { history, type Row } from '../lib/history'
  import Chart from '../parts/Chart.svelte'
  import Command from '../parts/Command.svelte'
  import LatencyChart from '../parts/LatencyChart.svelte'

  interface Insight {
    summary: string
    evidence: string
    advice: string
    command: string
    unit?: string
    points?: { time: number; value: number; expected?: number }[]
  }

  let report = $state.raw<{ insights: Insight[]; missing?: { node: string; error: string }[]; notes?: string[] }>()
  let error = $state('')
  let loading = $state(false)
  let coarse = $state(false)
  const recorded = $derived(history(coarse))

  // Insights sample documents, so the page does not poll.
  async function load(): Promise<void> {
    loading = true
    try {
      report = JSON.parse(await v1('GET', 'insights'))
      error = ''
    } catch (e) {
      error = (e as Error).message
    }
    loading = false
  }

  onMount(load)

  const rowsOf = (x: Insight): Row[] =>
    (x.points ?? []).map((p) => ({ at: p.time / 1000, nodes: { observed: { value: p.value }, expected: { value: p.expected } } }))
</script>

<div class="head">
  <h1>Insights</h1>
  <button class="push" type="button" disabled={loading} onclick={load}>Refresh</button>
</div>
<p class="lead">Problems in the workload and the data. <a href="/docs/monitoring#insights">What is checked</a></p>
{#if error}<p class="failure" role="alert">{error}</p>{:else if !report}<p class="empty">Loading…</p>{/if}
{#each report?.missing ?? [] as n (n.node)}<p class="warn small">Node {n.node} did not respond: {n.error}</p>{/each}
{#each report?.notes ?? [] as note (note)}<p class="muted small">{note}</p>{/each}

{#if report?.insights.length}
  <ul aria-label="Insights">
    {#each report.insights as x (x)}
      <li>
        <div>
          <h2>{x.summary}</h2>
          <p>{x.evidence}</p>
          <p class="muted">{x.advice}</p>
          <Command text={x.command} />
        </div>
        {#if x.points}
          <Chart title="Observed" unit={x.unit} of="value" nodes={['observed', 'expected']} headline="observed" source={{ rows: rowsOf(x) }} />
        {/if}
      </li>
    {/each}
  </ul>
{:else if report}<p class="empty">No problems were found.</p>{/if}

<section class="part">
  <div class="head">
    <h2>History</h2>
    <select class="push" aria-label="Period" bind:value={coarse}>
      <option value={false}>Last hour</option>
      <option value={true}>Last four weeks</option>
    </select>
  </div>
  {#await recorded then source}
    {@const nodes = source.nodes.slice(0, colours.length).map((n) => n.node)}
    <div class="charts">
      <Chart title="Requests" unit="per second" of="requests" {nodes} {source} />
      <LatencyChart {nodes} {source} />
      <Chart title="CPU" unit="% of a core" of="cpu" {nodes} {source} />
      <Chart title="Free disk space" unit="GiB" of="disk" {nodes} {source} />
    </div>
    <p class="small">
      {#each source.nodes as n, i (n.node)}
        <span class="key" style:border-color={colours[i] ?? 'transparent'}>{n.node}{#if n.error}&nbsp;<span class="warn">did not respond</span>{/if}</span>
      {/each}
    </p>
  {:catch failure}
    <p class="failure" role="alert">{failure.message}</p>
  {/await}
</section>

<style>
  .head { display: flex; align-items: center; }
  ul { list-style: none; padding: 0; margin-top: 18px; border: 1px solid var(--line); border-radius: 8px; background: var(--surface); }
  li { display: grid; grid-template-columns: minmax(0, 2fr) minmax(0, 1fr); gap: 22px; padding: 14px; overflow-wrap: anywhere; }
  li + li { border-top: 1px solid var(--line); }
  li h2 { font-size: 14px; }
  li p { margin: 6px 0; }
  .charts { display: grid; grid-template-columns: repeat(2, minmax(0, 1fr)); gap: 22px; }
  .key { display: inline-block; margin-right: 14px; padding-left: 6px; border-left: 3px solid; }
  @media (max-width: 760px) { li { grid-template-columns: minmax(0, 1fr); } }
</style>
