import { ask } from './api.svelte.js'
import { bytes, count } from './format.js'

/** api.JobInfo, as far as the pages show it. */
export interface Job {
  id: string
  kind: string
  collection?: string
  description: string
  user?: string
  state: string
  done: number
  total: number
  tasks?: { node: string; error?: string }[]
  endedAt?: string
  error?: string
  values?: { name: string; value: number }[]
  skipped?: { collection: string; id: string; reason: string }[]
}

export function progress(job: Job): string {
  const amount = job.kind === 'move' ? bytes : count
  return amount(job.done) + (job.total ? ` of ${amount(job.total)}` : '')
}

/** The counters of an ended job, as in "3 restored, 1 deleted". */
export const result = (job: Job): string => job.values?.map((v) => `${count(v.value)} ${v.name}`).join(', ') || 'no documents'

/** Waits for a submitted job and throws its error. When the signal ends the wait, the job goes on. */
export async function awaitJob(job: Job, signal: AbortSignal, report: (job: Job) => void): Promise<Job> {
  report(job)
  if (job.endedAt && job.state !== 'succeeded') throw new Error(job.error || `The job was ${job.state}.`)
  if (job.endedAt) return job
  await new Promise((resolve) => setTimeout(resolve, 300))
  return awaitJob(await ask('job', { id: job.id }, signal), signal, report)
}

/** Converts the value of a datetime-local input to Unix milliseconds. An empty one is 0. */
export const millis = (local: string): number => (local ? new Date(local).getTime() : 0)

/** The value of a datetime-local input as the argument of a flag. */
export const instant = (local: string): string => (local ? new Date(local).toISOString() : 'TIME')
