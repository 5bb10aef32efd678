<script lang="ts">
  import { progress, result, type Job } from '../lib/jobs'

  const { job }: { job: Job } = $props()
</script>

{#if !job.endedAt}
  <progress max={job.total || 1} value={job.done} aria-label="Progress of {job.id}"></progress> <span class="muted">{progress(job)}</span>
{:else if job.error}
  <span class="bad">{job.error}</span>
{:else}
  {result(job)}
{/if}
{#if job.skipped}
  <details>
    <summary>Skipped documents</summary>
    <ul>{#each job.skipped as d, i (i)}<li><span class="mono">{d.collection}/{d.id}</span>: {d.reason}</li>{/each}</ul>
  </details>
{/if}

<style>
  progress { accent-color: var(--accent); }
</style>
