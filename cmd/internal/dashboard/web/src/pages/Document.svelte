<script>
  // One document: its text with the version that it was read with, and its history.
  import { onMount } from 'svelte'
  import * as data from '../lib/data.ts'
  import { about } from '../lib/command.js'
  import { moment } from '../lib/format.js'
  import { fold, parse, pretty, strict } from '../lib/json.js'
  import Act from '../parts/Act.svelte'
  import Command from '../parts/Command.svelte'
  import Diff from '../parts/Diff.svelte'
  import Editor from '../parts/Editor.svelte'
  import Scroll from '../parts/Scroll.svelte'

  let { collection, id, close, done } = $props()

  let dialog = $state()
  let newID = $state('')
  let text = $state('')
  let read = $state.raw(null) // as the editor began
  let theirs = $state.raw(null) // what somebody else has written meanwhile
  let versions = $state.raw(null) // the newest first
  let whole = $state(false) // versions has the oldest one that is kept
  let place = $state(0) // in versions, of the slider
  let tab = $state('edit')
  let error = $state('')
  let busy = $state(false)
  let said = $state('')

  const at = $derived(versions?.[place])
  const older = $derived(versions?.[place + 1])
  const edited = $derived(text !== (read?.text ?? ''))
  // even writes a document in one way, so that only its values differ.
  function even(text) {
    try {
      return pretty(parse(strict(text)))
    } catch {
      return text
    }
  }

  const same = $derived(about('put', [collection, id || newID || undefined, strict(text)], read?.version ? ['--if-version', String(read.version)] : ['--if-absent']))

  async function now() {
    const d = await data.readDocument(collection, id)
    return { ...d, text: fold(d.text) }
  }

  async function load() {
    if (!id) {
      text = '{\n  \n}'
      return
    }
    try {
      read = await now()
      text = read.text
    } catch (e) {
      error = e.message
      if (e.name === 'not_found') await show('history') // it was deleted, and can come back
    }
  }

  onMount(() => {
    dialog.showModal()
    dialog.focus()
    load()
  })

  async function show(t) {
    tab = t
    if (t !== 'history') return
    try {
      versions = await past()
      place = 0
      whole = false
    } catch (e) {
      error = e.message
    }
  }

  // past gives some versions, the newest first: all, or those before one.
  const past = async (before = 0) => (await data.history(collection, id, before)).map((v) => ({ ...v, text: fold(v.text) }))

  // At the end of those that are here, older ones are asked for.
  $effect(() => {
    const now = versions
    if (!now?.length || whole || place < now.length - 1) return
    const last = now.at(-1).version
    const more = last > 1 ? past(last) : Promise.resolve([])
    more.then(
      (older) => {
        if (versions !== now) return
        whole = older.length === 0
        versions = [...now, ...older]
      },
      (e) => (error = e.message),
    )
  })

  async function write(request) {
    busy = true
    error = said = ''
    try {
      const r = await data.write(collection, id || newID, request)
      theirs = null
      done()
      if (!id || request.delete) close()
      else {
        await load()
        said = `Saved as version ${r.version}.`
        if (tab === 'history') await show('history')
      }
    } catch (e) {
      error = e.message
      if (e.name === 'version_conflict' && !request.delete && !request.restore) theirs = await now().catch(gone)
      busy = false
      if (request.delete || request.restore) throw e
    }
    busy = false
  }

  // gone has the next save write the document that somebody has deleted.
  function gone(e) {
    if (e.name === 'not_found') {
      read = { ...read, version: 0 }
      error = 'This document was deleted while you were editing it. Save again to recreate it.'
    }
    return null
  }

  // The keys of save repeat when they are held down.
  const save = () => busy || write({ text: strict(text), ifVersion: read?.version ?? 0 })

  // takeTheirs goes on from the other version; keepMine writes over it, knowing it.
  function takeTheirs() {
    read = theirs
    text = theirs.text
    theirs = null
    error = ''
  }
  function keepMine() {
    read = theirs
    theirs = null
    return save()
  }
</script>

<dialog bind:this={dialog} tabindex="-1" onclose={close} aria-label={id ? `Document ${id}` : 'New document'}>
  <div class="head">
    <h2 class="clip">{id || 'New document'}</h2>
    {#if read?.version}<span class="muted small">version {read.version}, {moment(read.updated)}</span>{/if}
    <button class="plain push" onclick={() => dialog.close()}>Close</button>
  </div>

  {#if id}
    <div class="tabs" role="group" aria-label="Show">
      <button aria-pressed={tab === 'edit'} onclick={() => show('edit')}>Document</button>
      <button aria-pressed={tab === 'history'} onclick={() => show('history')}>History</button>
    </div>
  {:else}
    <label class="field">ID<input bind:value={newID} placeholder="generated if empty" /></label>
  {/if}

  {#if tab === 'edit'}
    {#if theirs}
      <div class="conflict" role="alert">
        <h3>This document changed while you were editing it</h3>
        <p>You edited version {read.version}, and the current version is {theirs.version}. Lines marked − are the current version, and lines marked + are yours.</p>
        <Scroll label="Differences" className="diff"><Diff from={even(theirs.text)} to={even(text)} /></Scroll>
        <div class="row">
          <button onclick={takeTheirs}>Discard mine</button>
          <button class="main" onclick={keepMine} disabled={busy}>Overwrite with mine</button>
          <button onclick={() => ((read = theirs), (theirs = null), (error = ''))}>Keep editing</button>
        </div>
      </div>
    {:else if error}<p class="failure" role="alert">{error}</p>{/if}
    {#if said}<p class="good" role="status">{said}</p>{/if}
    {#if !theirs && (read || !id)}
      <Editor bind:value={text} label="The document, JSON" run={save} least="12em" />
      <div class="row">
        <button class="main" disabled={busy || !edited} onclick={save}>Save</button>
        {#if read}
          <button disabled={!edited} onclick={() => (text = read.text)}>Undo changes</button>
          <span class="push"><Act danger disabled={!read.version} label="Delete" title="Delete {id}" text="You can restore it from its history during the retention period." command={about('delete', [collection, id], ['--if-version', String(read.version)])} run={() => write({ delete: true, ifVersion: read.version })} /></span>
        {/if}
      </div>
      {#if edited}<Command text={same} />{/if}
    {/if}
  {:else if at}
    <label class="slide">
      <span><strong>Version {at.version}</strong> <span class="muted">{moment(at.updated)}{#if at.deleted}, deleted{/if}</span></span>
      <input type="range" min="0" max={Math.max(versions.length - 1, 1)} value={versions.length - 1 - place} disabled={versions.length < 2} oninput={(e) => (place = versions.length - 1 - e.target.value)} aria-label="Version" aria-valuetext="Version {at.version}, {moment(at.updated)}" />
      <span class="ends muted small"><span>version {versions.at(-1).version}</span><span>version {versions[0].version}</span></span>
    </label>
    <p class="muted small">{older ? `Changes since version ${older.version}${place ? '' : '. Move the slider to an older version to restore it.'}` : whole ? 'This is the oldest retained version' : error || 'Loading older versions…'}</p>
    <Scroll label="Changes" className="diff"><Diff from={older ? older.text : at.text} to={at.text} /></Scroll>
    {#if place > 0 && !at.deleted}
      <div><Act label="Restore this version" title="Restore version {at.version}" text="Its content is written as a new version." command={about('restore', [collection, id, String(at.version)])} run={() => write({ restore: at.version, ifVersion: versions[0].deleted ? 0 : versions[0].version })} /></div>
    {/if}
  {:else if error}<p class="failure" role="alert">{error}</p>{/if}
</dialog>

<style>
  dialog[open] { display: grid; gap: 12px; align-content: start; width: min(620px, 100vw); max-width: none; height: 100dvh; max-height: none; margin: 0 0 0 auto; border-radius: 0; border-width: 0 0 0 1px; overflow: auto; }
  dialog:focus-visible { outline: none; }
  .head { margin: 0; flex-wrap: nowrap; }
  .head h2 { margin: 0; }
  .push { margin-left: auto; }
  .tabs { justify-self: start; }
  :global(.scroll.diff) { padding: 8px 0; max-height: 56vh; }
  .conflict { display: grid; gap: 10px; }
  .slide { display: grid; gap: 4px; }
  .slide input { width: 100%; padding: 0; accent-color: var(--accent); }
  .ends { display: flex; justify-content: space-between; }
</style>
