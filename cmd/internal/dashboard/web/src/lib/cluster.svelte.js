import { ask } from './api.svelte.js'
import { history, percentiles, rates } from './history'

const every = 2000 // milliseconds, on average
const kept = 3600 // seconds

// colours tell nodes apart in charts, as many as have a line there.
export const colours = ['#0f8b7e', '#c9780c', '#5b6fd6', '#c04c86', '#6f8f1f', '#8a5fc0', '#2b88b8', '#b0583c', '#3f9b55', '#a08a1c', '#7a7f88', '#d0524a']

// cluster is its status, asked for again and again while somebody looks, and what follows from it.
export const cluster = $state({ status: null, error: null })

// loads are rates of each node, one row for each answer: {at, nodes:
// {n1: {requests, latency, cpu, sync, answer}}}. Times are milliseconds.
export const loads = $state({ rows: [] })

let before = null

export async function refresh() {
  try {
    const s = await ask('status')
    if (!before) seed()
    note(s)
    cluster.status = s
    cluster.error = null
  } catch (e) {
    cluster.error = e
  }
}

export function watch() {
  let timer
  const tick = async () => {
    if (!document.hidden) await refresh()
    // With a pause of one length it could miss a node's regular stalls each time.
    timer = setTimeout(tick, every * (0.75 + Math.random() / 2))
  }
  tick()
  return () => clearTimeout(timer)
}

// seed starts the charts with what the nodes have recorded. Without it they start empty.
async function seed() {
  const { rows } = await history(false).catch(() => ({ rows: [] }))
  loads.rows = [...rows.filter((r) => !(r.at >= loads.rows[0]?.at)), ...loads.rows]
}

// note turns the nodes' counters into rates.
function note(s) {
  const at = performance.now() / 1000
  if (before) {
    const passed = at - before.at
    const nodes = {}
    for (const n of s.nodes) {
      const old = before.loads[n.id]
      const d = (name) => n.load[name] - old[name]
      if (!old || !n.uptime || d('requests') < 0 || d('syncs') < 0) continue // it was started again
      nodes[n.id] = { ...rates(d, passed), ...percentiles(n.load.latency, old.latency), answer: n.answer / 1000 }
    }
    loads.rows = [...loads.rows.filter((r) => r.at > Date.now() / 1000 - kept), { at: Date.now() / 1000, nodes }]
  }
  before = { at, loads: Object.fromEntries(s.nodes.map((n) => [n.id, n.load])) }
}

// spare says whether other nodes can take all replicas of a node's shard groups: no group has two
// on one node.
export function spare(id) {
  const s = cluster.status
  const others = s.nodes.filter((n) => n.id !== id && !n.drained && n.state !== 'down' && n.state !== 'lost')
  return s.groups.every((g) => !g.id || !g.replicas.some((r) => r.node === id) || g.replicas.length <= others.length)
}

// typical is a value that one time out of the ordinary does not change.
const typical = (all) => [...all].sort((a, b) => a - b)[Math.floor(0.6 * all.length)]

// slow finds nodes that were much slower than the others over the last half minute: to sync their
// log, or to answer at all. A long way to a node is no reason: what counts is how much longer than
// at its best an answer takes.
export function slow() {
  const syncs = {}
  const waits = {}
  for (const row of loads.rows.slice(-15).filter((r) => !r.recorded)) {
    for (const [id, l] of Object.entries(row.nodes)) {
      if (l.sync !== undefined) (syncs[id] ??= []).push(l.sync)
      if (l.answer) (waits[id] ??= []).push(l.answer)
    }
  }
  const order = (all, of) =>
    Object.entries(all)
      .filter(([, values]) => values.length >= 3)
      .map(([id, values]) => ({ id, ms: of(values) }))
      .sort((a, b) => a.ms - b.ms)
  // usual is the median of the others, or less.
  const odd = (nodes, least) => {
    const usual = nodes[Math.floor((nodes.length - 1) / 2)]?.ms
    return nodes.length < 2 ? [] : nodes.filter((n) => n.ms > least && n.ms > 4 * usual).map((n) => ({ ...n, usual }))
  }
  // To move its replicas away helps only where another node can have them.
  const problem = (id, what, look) => {
    const move = cluster.status.nodes.some((n) => n.id === id && n.replicas > 0) && spare(id)
    return { severity: 1, node: id, what: `Node ${id} is slow`, why: `${what} ${look}${move ? ', or drain the node' : ''}.`, command: move ? `idb cluster drain ${id}` : '' }
  }
  // Where the process stalls, its syncs take long too, whatever the disk does.
  const stalled = odd(order(waits, (values) => typical(values) - Math.min(...values)), 50)
  const disks = odd(order(syncs, typical), 5).filter((n) => !stalled.some((s) => s.id === n.id))
  return [
    ...stalled.map((n) => problem(n.id, `It responds ${n.ms.toFixed(0)} ms late, so its process or network is stalling.`, 'Check the machine for CPU saturation, swapping and packet loss')),
    ...disks.map((n) => problem(n.id, `A log sync takes ${n.ms.toFixed(0)} ms on its disk, compared with ${n.usual.toFixed(1)} ms on other nodes.`, 'Check for other processes that use the disk')),
  ]
}
