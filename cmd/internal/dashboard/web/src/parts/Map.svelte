<script>
  // Documents on a map: longitude and latitude as they are, with the outlines of countries.
  import borders from 'world-atlas/countries-50m.json' // a path, in hundredths of a degree (vite.config.js)
  import { angleBetween, circleOutline } from '../lib/places.js'

  // points: [{at: [lon, lat], name, document}]. area: the query's circle, as in $centerSphere.
  // draw gets a circle that the user has drawn; without it the map offers no drawing.
  let { points, pick, area, draw } = $props()

  const ratio = 2 // width to height

  let box = $state({ x: 0, y: 0, w: 360 }) // centre in degrees, and the width
  let over = $state(null)
  let grip = null
  let drawing = $state(false)
  let sketch = $state.raw(null) // the circle under the pointer
  let svg = $state()

  const squeeze = $derived(Math.max(Math.cos((box.y * Math.PI) / 180), 0.2)) // a degree of longitude is shorter away from the equator
  const w = $derived(box.w * squeeze)
  const h = $derived(w / ratio)
  const view = $derived(`${box.x * squeeze - w / 2} ${-box.y - h / 2} ${w} ${h}`)
  const step = $derived([0.1, 0.5, 1, 5, 10, 30].find((s) => box.w / s < 14) ?? 30)
  const range = (from, to) => {
    const out = []
    for (let v = Math.ceil(from / step) * step; v <= to; v += step) out.push(+v.toFixed(1))
    return out
  }
  const meridians = $derived(range(Math.max(box.x - box.w / 2, -180), Math.min(box.x + box.w / 2, 180)))
  const parallels = $derived(range(Math.max(box.y - h / 2, -90), Math.min(box.y + h / 2, 90)))

  $effect(() => {
    if (!points.length) return
    const xs = points.map((p) => p.at[0])
    const ys = points.map((p) => p.at[1])
    const [x0, x1, y0, y1] = [Math.min(...xs), Math.max(...xs), Math.min(...ys), Math.max(...ys)]
    const y = (y0 + y1) / 2
    const k = Math.max(Math.cos((y * Math.PI) / 180), 0.2)
    box = { x: (x0 + x1) / 2, y, w: Math.min(Math.max((x1 - x0) * 1.15, ((y1 - y0) * 1.25 * ratio) / k, 2), 360 / k) }
  })

  const zoom = (by) => (box = { ...box, w: Math.min(Math.max(box.w * by, 0.2), 720) })

  const outline = $derived((sketch ?? area) ? circleOutline(sketch ?? area).map(([x, y]) => `${x * squeeze},${-y}`).join(' ') : '')

  function positionOf(e) {
    const p = new DOMPoint(e.clientX, e.clientY).matrixTransform(svg.getScreenCTM().inverse())
    const clamp = (v, most) => +Math.min(Math.max(v, -most), most).toFixed(4)
    return [clamp(p.x / squeeze, 180), clamp(-p.y, 90)]
  }

  function press(e) {
    if (drawing) sketch = [positionOf(e), 0]
    else grip = { ...box, px: e.clientX, py: e.clientY }
  }

  function release() {
    if (sketch?.[1] > 0) {
      drawing = false
      draw(sketch)
    }
    grip = sketch = null
  }

  function move(e) {
    if (sketch) sketch = [sketch[0], +angleBetween(sketch[0], positionOf(e)).toPrecision(4)]
    if (!grip) return
    const perPixel = w / svg.clientWidth
    box = { ...box, x: grip.x - ((e.clientX - grip.px) * perPixel) / squeeze, y: Math.min(Math.max(grip.y + (e.clientY - grip.py) * perPixel, -88), 88) }
  }
</script>

<div class="map">
  <!-- svelte-ignore a11y_no_noninteractive_element_interactions -->
  <svg
    bind:this={svg}
    class={{ drawing }}
    viewBox={view}
    role="img"
    aria-label="Map with {points.length} documents. The table view lists the same documents."
    onwheel={(e) => (e.preventDefault(), zoom(e.deltaY > 0 ? 1.2 : 1 / 1.2))}
    onpointerdown={press}
    onpointermove={move}
    onpointerup={release}
    onpointerleave={release}
  >
    {#each meridians as x (x)}<line class="grid" x1={x * squeeze} x2={x * squeeze} y1="-90" y2="90" />{/each}
    {#each parallels as y (y)}<line class="grid" x1={-180 * squeeze} x2={180 * squeeze} y1={-y} y2={-y} />{/each}
    <g transform="scale({squeeze / 100},-0.01)"><path class="land" d={borders} /></g>
    {#if outline}<polygon class="area" points={outline} />{/if}
    {#each points as p, i (i)}
      <!-- svelte-ignore a11y_click_events_have_key_events, a11y_no_static_element_interactions -->
      <circle class={[over === p && 'over']} cx={p.at[0] * squeeze} cy={-p.at[1]} r={w / 190} onpointerenter={() => (over = p)} onclick={() => pick(p.document)} />
    {/each}
    {#if over}
      <text x={over.at[0] * squeeze + w / 110} y={-over.at[1] - w / 180} font-size={w / 52}>{over.name}</text>
    {/if}
  </svg>
  <div class="tools">
    <button onclick={() => zoom(1 / 1.6)} aria-label="Zoom in">+</button>
    <button onclick={() => zoom(1.6)} aria-label="Zoom out">−</button>
    {#if draw}<button onclick={() => (drawing = !drawing)} aria-pressed={drawing} aria-label="Draw a query area" title="Draw a query area: drag from its center">○</button>{/if}
  </div>
</div>

<style>
  .map { position: relative; border: 1px solid var(--line); border-radius: 8px; overflow: hidden; background: var(--surface); }
  svg { display: block; width: 100%; aspect-ratio: 2; cursor: grab; touch-action: none; user-select: none; }
  svg.drawing { cursor: crosshair; }
  svg.drawing circle { pointer-events: none; }
  .area { fill: var(--accent); fill-opacity: 0.08; stroke: var(--accent); stroke-width: 1.5; vector-effect: non-scaling-stroke; pointer-events: none; }
  .grid { stroke: var(--line); stroke-width: 1; vector-effect: non-scaling-stroke; }
  .land { fill: none; stroke: var(--line-strong); stroke-width: 1; vector-effect: non-scaling-stroke; opacity: 0.75; }
  circle { fill: var(--accent); fill-opacity: 0.6; cursor: pointer; }
  circle.over { fill: var(--word); fill-opacity: 1; }
  text { fill: var(--text); font-weight: 600; paint-order: stroke; stroke: var(--surface); stroke-width: 4px; stroke-linejoin: round; vector-effect: non-scaling-stroke; pointer-events: none; }
  .tools { position: absolute; top: 10px; right: 10px; display: grid; gap: 4px; }
  .tools button { width: 32px; padding: 3px 0; }
</style>
