<script>
  import { onMount } from 'svelte'
  import * as data from '../lib/data.ts'
  import { command } from '../lib/command.js'
  import { bytes, count, duration, plural, seconds } from '../lib/format.js'
  import { load as loadFile } from '../lib/load.js'
  import { go, route } from '../lib/route.svelte.js'
  import Act from '../parts/Act.svelte'
  import CollectionList from '../parts/CollectionList.svelte'
  import Dropped from '../parts/Dropped.svelte'
  import Rename from '../parts/Rename.svelte'
  import Ask from './Ask.svelte'
  import Changes from './Changes.svelte'
  import Documents from './Documents.svelte'
  import Fields from './Fields.svelte'
  import Indexes from './Indexes.svelte'
  import Policy from './Policy.svelte'
  import Schema from './Schema.svelte'

  const shown = 200 // collections in the list at once
  const tabs = [['documents', 'Documents'], ['ask', 'Ask'], ['fields', 'Fields'], ['indexes', 'Indexes'], ['schema', 'Schema'], ['policy', 'Policy'], ['changes', 'Changes']]

  let all = $state(null)
  let sizes = $state({})
  let error = $state('')
  let filter = $state('')
  let name = $state('')
  let separator = $state('')
  let retention = $state('')
  let files = $state(null) // to import
  let loaded = $state(null)
  let imports = $state(0) // after each one, documents are asked for again

  const matching = $derived((all ?? []).filter((c) => c.name.toLowerCase().includes(filter.toLowerCase())))
  const listed = $derived(matching.slice(0, shown))
  const open = $derived(route.path[1])
  const info = $derived(all?.find((c) => c.name === open))
  const tab = $derived(tabs.some(([t]) => t === route.path[2]) ? route.path[2] : 'documents')

  async function load() {
    try {
      all = await data.collections()
      error = ''
    } catch (e) {
      error = e.message
    }
  }
  onMount(load)

  // Sizes of those that can be seen, and of the open one.
  $effect(() => {
    const want = [...listed.slice(0, 50).map((c) => c.name), open].filter((c) => c && !(c in sizes))
    if (want.length) data.sizes([...new Set(want)]).then((s) => (sizes = { ...sizes, ...s }))
  })

  async function create() {
    await data.create(name, { separator, retentionSeconds: retention ? seconds(retention) : 0 })
    const made = name
    name = separator = retention = ''
    await show(made)
  }

  // show opens a collection that has just got its name.
  async function show(name) {
    forget(open)
    forget(name) // it may have been there before
    await load()
    go(['data', name])
  }

  async function drop() {
    await data.drop(open)
    await load()
    go(['data'])
  }

  async function importFile(signal) {
    const said = (so) => (loaded = { ...so })
    let all
    try {
      all = await loadFile(open, files[0], said, signal)
    } finally {
      recount() // a part may be there
      imports++
    }
    const { inserted, present, refused, error } = all
    if (refused) throw new Error(`${plural(refused, 'document')} of ${count(inserted + present + refused)} rejected. First error: ${error}`)
  }

  const recount = () => forget(open)

  // forget has a collection's documents counted again.
  function forget(name) {
    const { [name]: _, ...rest } = sizes
    sizes = rest
  }
</script>

<div class={['data', open && 'chosen']}>
  <div class="list">
    <div class="head">
      <h1>Data</h1>
      <span class="push">
        <Act
          label="New"
          title="New collection"
          ready={name !== '' && (!retention || seconds(retention) !== undefined)}
          command={command('collection', 'create', name || 'NAME', ...(separator ? ['--separator', separator] : []), ...(retention ? ['--retention', duration(seconds(retention) ?? 0)] : []))}
          run={create}
        >
          <div class="form">
            <label class="field">Name<input bind:value={name} required /></label>
            <label class="field">Separator: the part of the ID before it is the shard key<input bind:value={separator} placeholder="none" maxlength="8" /></label>
            <label class="field">History retention<input bind:value={retention} placeholder="cluster default, or a duration such as 1h" /></label>
          </div>
        </Act>
      </span>
    </div>
    {#if error}<p class="failure" role="alert">{error}</p>{:else if !all}<p class="empty">Loading…</p>{/if}
    {#if all?.length > 8}<input type="search" placeholder="Filter {count(all.length)} collections" aria-label="Filter collections" bind:value={filter} />{/if}
    <CollectionList names={listed.map((c) => c.name)} {open} {sizes} />
    {#if matching.length > shown}<p class="muted small">{count(matching.length - shown)} more. Filter by name to see them.</p>{/if}
    {#if all && !all.length}<p class="empty">No collections yet. Create one, or write a document: <code>idb put users ada '&#123;"name":"Ada"&#125;'</code></p>{/if}
  </div>

  <div class="one">
    {#if open}
      <div class="head">
        <a class="back" href="#/data">Collections</a>
        <h2 class="title">{open}</h2>
        <span class="muted">
          {#if sizes[open]}{plural(sizes[open].documents, 'document')}, {bytes(sizes[open].bytes)}{/if}
        </span>
        <span class="push row">
          <button onclick={() => go(['data', open], { ...route.query, doc: ':new' })}>New document</button>
          <Act label="Import" title="Import into {open}" text="Existing documents are not overwritten. If you cancel, the documents imported so far are kept." ready={!!files?.length} command={command('import', open, files?.[0]?.name ?? 'FILE')} run={importFile}>
            <div class="form">
              <label class="field">JSON file: one document per line or an array, optionally compressed (.gz)<input type="file" accept=".json,.jsonl,.ndjson,.gz" bind:files onchange={() => (loaded = null)} /></label>
              {#if loaded}<p role="status">{plural(loaded.inserted, 'document')} imported{#if loaded.present}, {count(loaded.present)} already existed{/if}</p>{/if}
              <p class="small muted">The command line also imports CSV files and mongodump output.</p>
            </div>
          </Act>
          <Rename name={open} renamed={show} />
          <Act small danger label="Drop" title="Drop {open}" text="This deletes all its documents. It can be undropped until its history retention has passed." command={command('collection', 'drop', open)} run={drop} />
        </span>
      </div>
      <span class="tabs sections" role="group" aria-label="Show">
        {#each tabs as [t, title] (t)}<button aria-pressed={tab === t} onclick={() => go(['data', open, ...(t === 'documents' ? [] : [t])])}>{title}</button>{/each}
      </span>
      {#key `${open} ${imports}`}
        {#if tab === 'fields'}<Fields collection={open} separator={info?.separator} />{:else if tab === 'ask'}<Ask collection={open} />{:else if tab === 'indexes'}<Indexes collection={open} />{:else if tab === 'schema'}<Schema collection={open} />
        {:else if tab === 'policy'}<Policy collection={open} />
        {:else if tab === 'changes'}<Changes collection={open} changed={recount} />{:else}<Documents collection={open} changed={recount} />{/if}
      {/key}
    {:else if all}
      {#if all.length}<p class="empty wide">Choose a collection.</p>{/if}
      <Dropped restored={show} />
    {/if}
  </div>
</div>

<style>
  .data { display: grid; grid-template-columns: 190px minmax(0, 1fr); gap: 24px; }
  .list input { width: 100%; margin-bottom: 6px; }
  .sections { margin-bottom: 12px; }
  .title { font-size: 19px; letter-spacing: -0.01em; overflow-wrap: anywhere; }
  .back { display: none; }
  @media (max-width: 760px) {
    .data { display: block; }
    .chosen .list { display: none; }
    .wide { display: none; }
    .back { display: block; width: 100%; }
    .tabs button { padding: 3px 6px; font-size: 13px; }
  }
</style>
