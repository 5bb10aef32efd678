<script lang="ts" module>
  export interface Branch { name: string; source: string; at: number; collections: string[] }
</script>

<script lang="ts">
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { moment } from '../lib/format.js'
  import { awaitJob, instant, millis, type Job } from '../lib/jobs'
  import Act from './Act.svelte'
  import Differences from './Differences.svelte'
  import JobResult from './JobResult.svelte'
  import Scroll from './Scroll.svelte'

  const { branches, changed }: { branches: Branch[]; changed: () => Promise<void> } = $props()
  let name = $state('')
  let list = $state('')
  let at = $state('')
  let job = $state.raw<Job>()
  let compared = $state.raw<Branch>()
  const collections = $derived(list.split(',').map((c) => c.trim()).filter(Boolean))

  async function create(signal: AbortSignal): Promise<void> {
    await awaitJob(await ask('createBranch', { name, collections, at: millis(at) }), signal, (j) => (job = j))
    await changed()
  }

  async function drop(b: Branch): Promise<void> {
    compared = undefined
    await ask('dropBranch', { name: b.name })
    await changed()
  }
</script>

<section class="part">
  <div class="head">
    <h2>Branches</h2>
    <span class="push">
      <Act label="New branch" text="A writable copy in a database of its own. If you close this dialog, the copy continues." begin={() => (job = undefined)} ready={!!name} command={command('branch', 'create', name || 'NAME', ...collections, ...(at ? ['--at', instant(at)] : []))} run={create}>
        <div class="form">
          <label class="field">Name<input bind:value={name} required /></label>
          <label class="field">Collections, comma-separated<input bind:value={list} placeholder="all whose names have no dot" /></label>
          <label class="field">As of<input type="datetime-local" step="1" bind:value={at} /></label>
          {#if job && !job.endedAt}<div><JobResult {job} /></div>{/if}
        </div>
      </Act>
    </span>
  </div>
  {#if branches.length}
    <Scroll label="Branches">
      <table>
        <thead><tr><th>Branch</th><th>Copy of</th><th>As of</th><th><span class="skip">Actions</span></th></tr></thead>
        <tbody>
          {#each branches as b (b.name)}
            <tr>
              <td><strong>{b.name}</strong></td>
              <td>{b.collections.join(', ')}</td>
              <td>{moment(b.at)}</td>
              <td class="end">
                <button class="plain" onclick={() => (compared = { ...b })}>Compare</button>
                <Act small danger label="Drop" title="Drop the branch {b.name}" command={command('branch', 'drop', b.name, '--yes')} run={() => drop(b)}><p>This drops all its collections and views.</p></Act>
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {:else}
    <p class="muted">No branches. Create one to rehearse a migration.</p>
  {/if}
</section>
{#if compared}
  <section class="part">
    <div class="head"><h2>From {compared.source} to {compared.name}</h2></div>
    <Differences from={{ database: compared.source }} to={{ database: compared.name }} />
  </section>
{/if}
