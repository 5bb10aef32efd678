import { onMount } from 'svelte'
import { call } from './data.ts'

const pauseMillis = 2000

/** Reads a route of the HTTP API repeatedly, while the calling component is mounted and the page is visible. */
export function poll<T>(path: string): { value?: T; error?: string } {
  const latest: { value?: T; error?: string } = $state({})
  let mounted = true

  async function load(): Promise<void> {
    if (!mounted) return
    try {
      if (!document.hidden) Object.assign(latest, { value: await call('GET', path), error: undefined })
    } catch (e) {
      Object.assign(latest, { value: undefined, error: (e as Error).message })
      if ((e as Error).name === 'not_allowed') return // every denial is written to the audit log
    }
    setTimeout(load, pauseMillis)
  }

  onMount(() => {
    void load()
    return () => (mounted = false)
  })
  return latest
}
