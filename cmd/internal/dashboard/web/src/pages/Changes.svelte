<script lang="ts">
  // Compares a collection with its past or with another one, and reverts it.
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { awaitJob, instant, millis, type Job } from '../lib/jobs'
  import Act from '../parts/Act.svelte'
  import Differences from '../parts/Differences.svelte'
  import JobResult from '../parts/JobResult.svelte'

  const { collection, changed }: { collection: string; changed: () => void } = $props()
  let at = $state('')
  let other = $state('')
  let from = $state.raw<{ collection: string; at: number }>()
  let where = $state('')
  let dryRun = $state(false)
  let job = $state.raw<Job>()
  let counted = $state(false) // the job is a dry run

  function compare(e?: Event): void {
    e?.preventDefault()
    from = { collection: other || collection, at: millis(at) }
  }

  async function revert(signal: AbortSignal): Promise<void> {
    counted = dryRun
    await awaitJob(await ask('revert', { collection, to: millis(at), where, dryRun }), signal, (j) => (job = j))
    changed()
    compare()
  }
</script>

<form class="row top" onsubmit={compare}>
  <label class="row small muted">Compare with <input bind:value={other} placeholder={collection} size="14" /></label>
  <label class="row small muted">As of <input type="datetime-local" step="1" bind:value={at} /></label>
  <button class="main" disabled={!at && !other}>Compare</button>
</form>
<div class="row top">
  <Act
    danger
    label="Revert"
    title="Revert {collection}"
    text="Restores changed and deleted documents, and deletes inserted ones. If you close this dialog, the job continues."
    disabled={!at || !!other}
    begin={() => (job = undefined)}
    command={command('collection', 'revert', collection, '--to', instant(at), ...(where ? ['--where', where] : []), dryRun && '--dry-run')}
    run={revert}
  >
    <div class="form">
      <label class="field">Only documents that match<input bind:value={where} placeholder="all documents" /></label>
      <label class="check"><input type="checkbox" bind:checked={dryRun} />Dry run: only count the documents</label>
      {#if job && !job.endedAt}<div><JobResult {job} /></div>{/if}
    </div>
  </Act>
  {#if job?.state === 'succeeded'}<div role="status">{counted ? 'Dry run' : 'Reverted'}: <JobResult {job} /></div>{/if}
</div>
{#if from}<Differences {from} to={{ collection }} />{:else}<p class="empty">Choose a time within the history retention, or another collection.</p>{/if}

<style>
  .top { margin: 10px 0; }
  input { color: var(--text); font-size: 14px; }
</style>
