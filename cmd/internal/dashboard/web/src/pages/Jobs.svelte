<script lang="ts">
  import { onMount } from 'svelte'
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { bytes, count } from '../lib/format.js'
  import Act from '../parts/Act.svelte'
  import Scroll from '../parts/Scroll.svelte'

  /** api.JobInfo, as far as this page shows it. */
  interface Job {
    id: string
    kind: string
    collection?: string
    description: string
    user?: string
    state: string
    done: number
    total: number
    tasks?: { node: string; error?: string }[]
  }

  let list = $state.raw<{ jobs: Job[] | null; unreachable: string[] | null }>()
  let error = $state('')
  let effect = $state('')

  async function load(): Promise<void> {
    try {
      list = await ask('jobs')
      error = ''
    } catch (e) {
      error = (e as Error).message
    }
  }

  onMount(() => {
    let loading: Promise<void> | undefined
    const poll = () => document.hidden || (loading ??= load().finally(() => (loading = undefined)))
    const timer = setInterval(poll, 1000)
    poll()
    return () => clearInterval(timer)
  })

  async function cancel(id: string): Promise<void> {
    effect = `Canceled ${id}: ${await ask('cancelJob', { id })}.`
    await load()
  }

  function progress(job: Job): string {
    const amount = job.kind === 'move' ? bytes : count
    return amount(job.done) + (job.total ? ` of ${amount(job.total)}` : '')
  }
</script>

<h1>Jobs</h1>
<p class="lead">Index builds, TTL indexes, partition moves, scheduled backups and large writes. <a href="/docs/jobs">What canceling does</a></p>
{#if error}<p class="failure" role="alert">{error}</p>{:else if !list}<p class="empty">Loading…</p>{/if}
{#if effect}<p class="good" role="status">{effect}</p>{/if}
{#if list?.unreachable}<p class="warn small">This page is incomplete. Not responding: {list.unreachable.join('; ')}</p>{/if}

{#if list?.jobs}
  <Scroll label="Jobs">
    <table>
      <thead><tr><th>ID</th><th>Job</th><th>State</th><th class="num">Progress</th><th>Nodes</th><th><span class="skip">Actions</span></th></tr></thead>
      <tbody>
        {#each list.jobs as job (job.id)}
          {@const failure = job.tasks?.find((t) => t.error)?.error}
          <tr>
            <td>{job.id}</td>
            <td><strong>{job.collection}</strong> {job.description}{#if job.user}<span class="muted">, by {job.user}</span>{/if}</td>
            <td>{job.state}{#if failure}<span class="warn">: {failure}</span>{/if}</td>
            <td class="num">{progress(job)}</td>
            <td>{[...new Set(job.tasks?.map((t) => t.node))].toSorted().join(', ')}</td>
            <td class="end"><Act small danger label="Cancel job" title="Cancel job {job.id}" command={command('job', 'cancel', job.id)} run={() => cancel(job.id)}><p>{job.collection} {job.description}</p></Act></td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
{:else if list}<p class="muted">No jobs are running.</p>{/if}
