<script lang="ts">
  import { onMount } from 'svelte'
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { progress, type Job } from '../lib/jobs'
  import Act from '../parts/Act.svelte'
  import JobResult from '../parts/JobResult.svelte'
  import Scroll from '../parts/Scroll.svelte'

  let list = $state.raw<{ jobs: Job[] | null; ended: Job[] | null; unreachable: string[] | null }>()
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
</script>

<h1>Jobs</h1>
<p class="lead">Index builds, TTL indexes, partition moves, scheduled backups, migrations and large writes. <a href="/docs/jobs">What canceling does</a></p>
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

{#if list?.ended}
  <section class="part">
    <div class="head"><h2>Ended</h2></div>
    <Scroll label="Ended jobs">
      <table>
        <thead><tr><th>ID</th><th>Job</th><th>State</th><th>Result</th><th><span class="skip">Actions</span></th></tr></thead>
        <tbody>
          {#each list.ended.toReversed() as job (job.id)}
            <tr>
              <td>{job.id}</td>
              <td><strong>{job.collection}</strong> {job.description}</td>
              <td>{job.state}</td>
              <td><JobResult {job} /></td>
              <td class="end">
                {#if job.state !== 'succeeded'}
                  <Act small label="Resume" title="Resume job {job.id}" command={command('job', 'resume', job.id)} run={() => ask('resumeJob', { id: job.id }).then(load)}><p>It continues after its last committed batch.</p></Act>
                {/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </section>
{/if}
