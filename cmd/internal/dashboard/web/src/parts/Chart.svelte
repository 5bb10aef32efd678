<script>
  // What each node does over time.
  import uPlot from 'uplot'
  import 'uplot/dist/uPlot.min.css'
  import { onMount } from 'svelte'
  import { colours, loads } from '../lib/cluster.svelte.js'
  import { rate } from '../lib/format.js'

  let { title, unit, of, nodes, source = undefined, headline = undefined } = $props()
  const samples = $derived((source ?? loads).rows)
  let place = $state()
  let plot
  let shown = ''

  const shortest = 60 // seconds from side to side, at least

  let pointed = $state(null) // the row under the mouse, in any of the charts
  const row = $derived(samples[pointed] ?? samples.at(-1))
  const values = $derived(nodes.map((n) => row?.nodes[n]?.[of]).filter((v) => v !== undefined))
  const sum = $derived(values.reduce((a, b) => a + b, 0))
  const now = $derived(headline ? row?.nodes[headline]?.[of] : values.length ? (of === 'requests' ? sum : of === 'latency' ? sum / values.length : of === 'disk' ? Math.min(...values) : Math.max(...values)) : undefined)

  const clock = (seconds, exact) =>
    new Date(seconds * 1000).toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit', second: exact ? '2-digit' : undefined })

  const date = (seconds) => new Date(seconds * 1000).toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })

  const sides = (times) => {
    const last = times.at(-1) || Date.now() / 1000
    return [Math.min(times[0] || last, last - shortest), last]
  }

  // labels leaves out a time that the right side would cut off.
  const labels = (u, times, _, __, step) => {
    const { min, max } = u.scales.x
    return times.map((t) => (max - t < 0.14 * (max - min) ? '' : step >= 86400 ? date(t) : clock(t, step < 60)))
  }

  function make() {
    plot?.destroy()
    const css = getComputedStyle(document.documentElement)
    const ink = css.getPropertyValue('--muted')
    const grid = css.getPropertyValue('--line')
    const axis = { stroke: ink, font: '11px system-ui', grid: { stroke: grid, width: 1 }, ticks: { show: false } }
    plot = new uPlot(
      {
        width: place.clientWidth,
        height: 118,
        legend: { show: false },
        cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 }, sync: { key: source ? null : 'loads' } },
        hooks: { setCursor: [(u) => (pointed = u.cursor.left < 0 ? null : u.cursor.idx)] },
        padding: [6, 4, 0, 0],
        scales: { x: { range: (u) => sides(u.data[0]) }, y: { range: (_, __, max) => [0, Math.max(max * 1.1, of === 'cpu' ? 10 : 1)] } },
        axes: [
          { ...axis, space: 70, size: 22, values: labels },
          { ...axis, space: 34, size: 42, values: (_, all) => all.map((v) => v.toLocaleString('en', { notation: 'compact' })) },
        ],
        series: [{}, ...nodes.map((n, i) => ({ label: n, stroke: colours[i], width: 1.5, spanGaps: true, points: { show: (u) => u.data[0].length === 1, size: 4 } }))],
      },
      data(),
      place,
    )
  }

  const data = () => [samples.map((r) => r.at), ...nodes.map((n) => samples.map((r) => r.nodes[n]?.[of] ?? null))]

  onMount(() => {
    const sizes = new ResizeObserver(() => plot?.setSize({ width: place.clientWidth, height: 118 }))
    const themes = new MutationObserver(make)
    sizes.observe(place)
    themes.observe(document.documentElement, { attributeFilter: ['data-theme'] })
    const system = matchMedia('(prefers-color-scheme: dark)')
    system.addEventListener('change', make)
    return () => {
      sizes.disconnect()
      themes.disconnect()
      system.removeEventListener('change', make)
      plot?.destroy()
    }
  })

  $effect(() => {
    const rows = data()
    if (shown !== nodes.join()) {
      shown = nodes.join()
      make()
    } else {
      plot.setData(rows)
    }
  })
</script>

<figure data-points={samples.length}>
  <figcaption><span>{title}</span> <strong>{rate(now)}</strong> <span class="muted">{unit}{#if row && pointed !== null}, {date(row.at)} {clock(row.at, true)}{/if}</span></figcaption>
  <div bind:this={place} aria-hidden="true"></div>
</figure>

<style>
  figure { margin: 0; min-width: 0; }
  figcaption { font-size: 12.5px; padding-bottom: 4px; }
  figcaption strong { font-size: 17px; font-weight: 650; margin-left: 6px; font-variant-numeric: tabular-nums; }
  div { height: 118px; overflow: hidden; }
</style>
