<script lang="ts">
  import { onMount } from 'svelte'
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { count, moment, plural } from '../lib/format.js'
  import { parse, pretty } from '../lib/json.js'
  import { link } from '../lib/route.svelte.js'
  import Act from '../parts/Act.svelte'
  import Diff from '../parts/Diff.svelte'
  import Editor from '../parts/Editor.svelte'
  import References, { type Reference } from '../parts/References.svelte'
  import Scroll from '../parts/Scroll.svelte'

  interface Draft { text: string; validator: boolean; level: string; action: string }
  interface Version extends Draft { version: number; time: number }
  interface Violation { id: string; path: string; rule: string; message: string; value?: string; documents: number }

  const { collection }: { collection: string } = $props()
  let stored = $state.raw<{ versions: Version[]; references: Reference[] | null }>()
  let draft = $state<Draft>({ text: '', validator: false, level: 'strict', action: 'error' })
  let base = 0 // the version that the draft replaces
  let report = $state.raw<{ invalid: number; listed: number; rules: Violation[]; violations: Violation[] }>()
  let language = $state('go')
  let source = $state('')
  let notice = $state('')
  let error = $state('')
  let busy = $state(false)
  let timer: ReturnType<typeof setTimeout> | undefined
  let mounted = true

  const current = $derived(stored?.versions[0]?.text ? stored.versions[0] : undefined)
  const flags = $derived([draft.validator && '--validator', '--level', draft.level, '--action', draft.action])

  function edit(v: Version): void {
    draft = { text: pretty(parse(v.text)), validator: v.validator, level: v.level || 'strict', action: v.action || 'error' }
  }

  async function load(): Promise<void> {
    stored = await ask('schema', { collection })
    clearTimeout(timer)
    if (mounted && stored?.references?.some((r) => r.state === 'checking')) timer = setTimeout(() => load().catch(() => {}), 500)
  }

  async function reload(): Promise<void> {
    await load()
    base = current?.version ?? 0
    if (current) edit(current)
  }

  async function change(operation: string): Promise<void> {
    await ask(operation, { collection, ...draft, version: base })
    await reload()
  }

  /** Replaces the previous output with that of a request. */
  async function show(request: () => Promise<unknown>): Promise<void> {
    error = notice = source = ''
    report = undefined
    busy = true
    await request().catch((e: Error) => (error = e.message))
    busy = false
  }

  async function infer(): Promise<void> {
    const proposal = await ask('inferSchema', { collection })
    draft = { ...draft, text: pretty(parse(proposal.text)), validator: false }
    notice = `Proposed from ${plural(proposal.documents, 'document')}. It is not set yet.`
  }

  onMount(() => {
    show(reload)
    return () => {
      mounted = false
      clearTimeout(timer)
    }
  })
</script>

{#if stored}
  <p class="lead top">{current ? `Version ${current.version} is set.` : 'This collection has no schema.'} <a href="/docs/schemas">About schemas</a></p>
  <Editor bind:value={draft.text} label="Schema" hint={'{"required": ["name"]}'} least="8em" />
  <div class="row top">
    <select aria-label="Dialect" bind:value={draft.validator}><option value={false}>JSON Schema</option><option value={true}>MongoDB validator</option></select>
    <label class="row small muted">Level <select bind:value={draft.level}><option>strict</option><option>moderate</option><option>off</option></select></label>
    <label class="row small muted">Action <select bind:value={draft.action}><option>error</option><option>warn</option></select></label>
  </div>
  <div class="row top">
    <button disabled={busy} onclick={() => show(infer)}>Infer</button>
    <button disabled={busy || !draft.text} onclick={() => show(async () => (report = await ask('checkSchema', { collection, ...draft })))}>Check</button>
    <Act label="Set schema" title="Set the schema of {collection}" text="Later writes must satisfy it. Stored documents are not checked." disabled={!draft.text} command={command('schema', 'set', collection, '--file', 'schema.json', ...flags)} run={() => change('setSchema')}>
      <div class="changes"><Scroll label="Changes of the schema"><Diff from={current ? pretty(parse(current.text)) : ''} to={draft.text} /></Scroll></div>
    </Act>
    {#if current}<Act small danger label="Remove" title="Remove the schema of {collection}" command={command('schema', 'remove', collection)} run={() => change('removeSchema')}><p>Writes are no longer validated.</p></Act>{/if}
    <span class="row push">
      <select aria-label="Language" bind:value={language}><option value="go">Go</option><option value="typescript">TypeScript</option><option value="python">Python</option><option value="rust">Rust</option></select>
      <button disabled={busy || !draft.text} onclick={() => show(async () => (source = await ask('schemaTypes', { collection, ...draft, language })))}>Show types</button>
    </span>
  </div>
{/if}
{#if error}<p class="failure" role="alert">{error}</p>{/if}
{#if busy}<p class="muted">Working…</p>{/if}
{#if notice}<p role="status">{notice}</p>{/if}
{#if source}<Scroll label="Types"><pre>{source}</pre></Scroll>{/if}
{#if report?.invalid}
  <p class="bad top" role="status">{plural(report.invalid, 'document violates', 'documents violate')} this schema.</p>
  <Scroll label="Failed rules">
    <table>
      <thead><tr><th>Path</th><th>Rule</th><th class="num">Documents</th></tr></thead>
      <tbody>{#each report.rules as r, i (i)}<tr><td class="mono">{r.path}</td><td><strong>{r.rule}</strong>: {r.message}</td><td class="num">{count(r.documents)}</td></tr>{/each}</tbody>
    </table>
  </Scroll>
  <p class="muted small top">{report.listed < report.invalid ? `The first ${count(report.listed)} documents` : 'The documents'}</p>
  <Scroll label="Invalid documents">
    <table>
      <thead><tr><th>Document</th><th>Path</th><th>Rule</th><th>Value</th></tr></thead>
      <tbody>
        {#each report.violations as v, i (i)}
          <tr><td><a href={link(['data', collection], { doc: v.id })}>{v.id}</a></td><td class="mono">{v.path}</td><td>{v.message}</td><td class="mono">{v.value}</td></tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
{:else if report}
  <p class="good" role="status">All documents satisfy this schema.</p>
{/if}

{#if stored}
  <References {collection} references={stored.references ?? []} changed={load} />
  {#if stored.versions.length}
    <section class="part">
      <div class="head"><h3>History</h3></div>
      <Scroll label="Schema history">
        <table>
          <thead><tr><th class="num">Version</th><th>Time</th><th>Schema</th><th><span class="skip">Actions</span></th></tr></thead>
          <tbody>
            {#each stored.versions as v (v.version)}
              <tr>
                <td class="num">{v.version}</td>
                <td>{moment(v.time)}</td>
                <td>{v.text ? (v.validator ? 'MongoDB validator' : 'JSON Schema') : 'removed'}</td>
                <td class="end">{#if v.text}<button class="plain" onclick={() => edit(v)}>Open in the editor</button>{/if}</td>
              </tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
    </section>
  {/if}
{/if}

<style>
  .top { margin: 10px 0; }
  .push { margin-left: auto; }
  select { color: var(--text); font-size: 14px; }
  pre { margin: 0; padding: 10px 14px; }
  .changes { margin-top: 10px; }
  .changes :global(.scroll) { max-height: 40vh; }
</style>
