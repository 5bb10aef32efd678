<script lang="ts">
  // The chart of request latency, as a mean or a percentile.
  import type { History } from '../lib/history.ts'
  import Chart from './Chart.svelte'

  const { nodes, source }: { nodes: string[]; source?: History } = $props()
  let statistic = $state('latency')
</script>

<div>
  <select class="small" aria-label="Latency statistic" bind:value={statistic}>
    <option value="latency">mean</option>
    <option>p50</option>
    <option>p95</option>
    <option>p99</option>
  </select>
  <Chart title="Latency" unit="ms" of={statistic} {nodes} {source} />
</div>

<style>
  div { position: relative; }
  div :global(figcaption) { margin-right: 64px; overflow: hidden; text-overflow: ellipsis; white-space: nowrap; }
  select { position: absolute; right: 0; padding: 1px 2px; min-height: 0; }
</style>
