// The metrics that the nodes have recorded, as rows for charts.
import { v1 } from './api.svelte.js'

type Histogram = { counts?: number[] }
type Counter = 'requests' | 'requestMicros' | 'cpuMicros' | 'syncs' | 'syncMicros'
type Sample = Record<Counter | 'time' | 'millis' | 'diskFreeBytes', number> & { latency?: Histogram }
type Figures = Record<string, number | undefined>

/** The figures of each line of a chart at one time, in Unix seconds. */
export interface Row {
  at: number
  recorded?: boolean
  nodes: Record<string, Figures>
}

export interface History {
  nodes: { node: string; error?: string }[]
  rows: Row[]
}

/** Converts the increase of a node's counters during some seconds to rates. Durations are milliseconds. */
export function rates(increase: (name: Counter) => number, seconds: number): Figures {
  const mean = (micros: Counter, count: Counter): number | undefined => (increase(count) ? increase(micros) / increase(count) / 1000 : undefined)
  return {
    requests: increase('requests') / seconds,
    latency: mean('requestMicros', 'requests'),
    cpu: (increase('cpuMicros') / seconds / 1e6) * 100,
    sync: mean('syncMicros', 'syncs'),
  }
}

const firstBucketMillis = 0.05 // each further bucket ends at twice the previous one

/** Estimates a quantile by linear interpolation within its bucket, as Prometheus does. */
function quantile(counts: number[], share: number): number | undefined {
  let rank = share * counts.reduce((sum, n) => sum + n, 0)
  for (const [i, n] of counts.entries()) {
    const upper = firstBucketMillis * 2 ** i
    const lower = i ? upper / 2 : 0
    if (n > 0 && rank <= n) return lower + ((upper - lower) * rank) / n
    rank -= n
  }
  return undefined
}

/** Returns the latency percentiles, in milliseconds, of the requests between two states of a histogram. */
export function percentiles(now?: Histogram, before?: Histogram): Figures {
  const counts = (now?.counts ?? []).map((n, i) => n - (before?.counts?.[i] ?? 0))
  return { p50: quantile(counts, 0.5), p95: quantile(counts, 0.95), p99: quantile(counts, 0.99) }
}

/** Returns the last hour, or with coarse the last four weeks. */
export async function history(coarse: boolean): Promise<History> {
  const nodes: { node: string; error?: string; samples: Sample[] }[] = JSON.parse(await v1('GET', `metric-history?coarse=${coarse}`)).nodes
  const step = coarse ? 900 : 10
  const rows = new Map<number, Row>()
  for (const { node, samples } of nodes) {
    for (const s of samples) {
      const at = Math.floor((s.time - 1) / 1000 / step) * step
      const row = rows.get(at) ?? { at, recorded: true, nodes: {} }
      const disk = s.diskFreeBytes / 2 ** 30 || undefined
      row.nodes[node] = { ...rates((name) => s[name], s.millis / 1000), ...percentiles(s.latency), disk }
      rows.set(at, row)
    }
  }
  return { nodes, rows: [...rows.values()].toSorted((a, b) => a.at - b.at) }
}
