<script lang="ts">
  import { onMount } from 'svelte'
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { count } from '../lib/format.js'
  import { progress, type Job } from '../lib/jobs'
  import { parse, pretty } from '../lib/json.js'
  import Act from '../parts/Act.svelte'
  import Branches, { type Branch } from '../parts/Branches.svelte'
  import Diff from '../parts/Diff.svelte'
  import JobResult from '../parts/JobResult.svelte'
  import Scroll from '../parts/Scroll.svelte'

  // The types of package migrate, as far as this page shows them.
  interface Status { number: number; name: string; state: string; problem?: string; steps: { what: string; state: string; error?: string }[] }
  interface StepEvent { migration: string; what: string; state: string; job?: Job }
  interface PlannedStep {
    migration: string
    what: string
    counted: boolean
    matched: number
    changed: number
    failed: number
    lossy: number
    samples?: { id: string; before?: string; after?: string; error?: string }[]
  }

  let branches = $state.raw<Branch[]>([])
  let branch = $state('')
  let files: Record<string, string> = {} // in base64, because the server detects their encoding
  let all = $state.raw<Status[]>()
  let plan = $state.raw<PlannedStep[]>()
  let ended = $state.raw<StepEvent[]>([])
  let running = $state.raw<StepEvent>()
  let error = $state('')
  let busy = $state(false)

  const begun = $derived(all?.filter((m) => m.state !== 'pending') ?? [])
  const pending = $derived(all?.some((m) => m.state !== 'applied' && m.state !== 'expanded'))
  const base64 = async (f: File) => btoa(Array.from(new Uint8Array(await f.arrayBuffer()), (b) => String.fromCharCode(b)).join(''))
  const lines = (json?: string): string => (json ? pretty(parse(json), '', 0) : '')
  const cli = (...words: string[]): string => command('migrate', ...words, ...(branch ? ['--branch', branch] : []))

  async function load(): Promise<void> {
    plan = undefined
    branches = await ask('branches')
    if (!branches.some((b) => b.name === branch)) branch = ''
    all = await ask('migrations', { branch, files })
  }

  async function show(request: () => Promise<unknown>): Promise<void> {
    error = ''
    busy = true
    await request().catch((e: Error) => (error = e.message))
    busy = false
  }

  async function choose(chosen: FileList | null): Promise<void> {
    files = Object.fromEntries(await Promise.all([...(chosen ?? [])].map(async (f) => [f.name, await base64(f)])))
    await load()
  }

  async function drive(action: string, number: number, signal: AbortSignal): Promise<void> {
    const answer = await ask('runMigrations', { branch, files, do: action, number }, signal)
    ended = [...ended, ...answer.ended]
    running = answer.last
    if (!answer.done) await drive(action, number, signal)
  }

  const run = (action: string, number = 0) => async (signal: AbortSignal) => {
    ended = []
    try {
      await drive(action, number, signal)
    } finally {
      running = undefined
      await show(load)
    }
  }

  onMount(() => void show(load))
</script>

{#snippet working()}
  <p class="muted small" role="status">
    {#if running?.job}{running.what}: {progress(running.job)}.{/if} If you close this dialog, the current step continues, and later ones do not start.
  </p>
{/snippet}

<h1>Migrations</h1>
<p class="lead">What the cluster has recorded. Choose your migration files to compare, plan and apply them. <a href="/docs/migrations">About migrations</a></p>
<div class="row top">
  <label class="row small muted">On
    <select bind:value={branch} onchange={() => show(load)}><option value="">the live data</option>{#each branches as b (b.name)}<option value={b.name}>branch {b.name}</option>{/each}</select>
  </label>
  <label class="row small muted">Files <input type="file" multiple accept=".yaml,.yml,.json" onchange={({ currentTarget: { files: chosen } }) => show(() => choose(chosen))} /></label>
  <button disabled={busy || !pending} onclick={() => show(async () => (plan = await ask('planMigrations', { branch, files })))}>Plan</button>
  <Act label="Apply" title="Apply the pending migrations" disabled={busy || !pending} command={cli('up')} run={run('up')}>{@render working()}</Act>
</div>
{#if error}<p class="failure" role="alert">{error}</p>{:else if busy}<p class="muted">Working…</p>{/if}
{#each ended as e, i (i)}
  <div role="status">{e.migration}: {e.what}: {e.state === 'pending' ? 'undone' : e.state}{#if e.job}, <JobResult job={e.job} />{/if}</div>
{/each}

{#if all?.length}
  <div class="top">
    <Scroll label="Migrations">
      <table>
        <thead><tr><th>Migration</th><th>State</th><th>Steps</th><th><span class="skip">Actions</span></th></tr></thead>
        <tbody>
          {#each all as m (m.number)}
            <tr>
              <td><strong>{m.name}</strong></td>
              <td>{m.state}{#if m.problem}<span class="bad">, file {m.problem}</span>{/if}</td>
              <td>{#each m.steps as s, i (i)}<div>{s.what} <span class="muted">{s.state}</span> {#if s.error}<span class="bad">{s.error}</span>{/if}</div>{/each}</td>
              <td class="end">
                {#if m.state === 'expanded'}
                  <Act small label="Finish" title="Finish {m.name}" text="Documents lose their old fields. No application version may still use them." command={cli('finish', String(m.number))} run={run('finish', m.number)}>{@render working()}</Act>
                {/if}
                {#if m === begun.at(-1)}
                  {@const previous = begun.at(-2)?.number ?? 0}
                  <Act small danger label="Undo" title="Undo {m.name}" text="Runs its reverse steps, or restores the previous versions from history." command={cli('down', '--to', String(previous))} run={run('down', previous)}>{@render working()}</Act>
                {/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  </div>
{:else if all}
  <p class="empty">No migration has run.</p>
{/if}

{#each plan ?? [] as step, i (i)}
  <section class="part">
    <h2>{step.migration}: {step.what}</h2>
    {#if step.counted}
      <p>
        {count(step.matched)} matched, {count(step.changed)} would change{#if step.failed}, <span class="bad">{count(step.failed)} would fail</span>{/if}{#if step.lossy}, <span class="warn">{count(step.lossy)} cannot be reversed exactly</span>{/if}
      </p>
    {/if}
    {#each step.samples ?? [] as sample, k (k)}
      <h3 class="top">{sample.id}</h3>
      {#if sample.error}<p class="bad">{sample.error}</p>{:else}<Diff from={lines(sample.before)} to={lines(sample.after)} />{/if}
    {/each}
  </section>
{/each}

<Branches {branches} changed={load} />

<style>
  .top { margin: 12px 0; }
  select, input { color: var(--text); font-size: 14px; max-width: 100%; }
</style>
