<script lang="ts">
  // A top-level field of a result, which a click edits. The editor reads the field again, because the table may
  // show an old value, or only the projected part of it.
  import { tick } from 'svelte'
  import { about } from '../lib/command.js'
  import * as data from '../lib/data.ts'
  import { parse, strict } from '../lib/json.js'
  import { typeOf } from '../lib/values.ts'
  import Command from './Command.svelte'

  interface Props {
    collection: string
    id: string
    field: string
    shown: string
    saved: (id: string, field: string, value: unknown) => void
  }

  const { collection, id, field, shown, saved }: Props = $props()

  let version = $state(0) // of the document that is being edited; 0: none
  let text = $state('')
  let storedType = $state('')
  let error = $state('')
  let busy = $state(false)
  let button = $state<HTMLButtonElement>()
  const update = $derived(`{"$set":{${JSON.stringify(field)}:${strict(text)}}}`)
  const newType = $derived(typeOfText(text))
  const changesType = $derived(Boolean(storedType && newType) && newType !== storedType)

  /** Returns nothing for a text that is not a value. */
  function typeOfText(json: string): string {
    try {
      return typeOf(parse(strict(json)))
    } catch {
      return ''
    }
  }

  async function attempt(event: Event, action: () => Promise<void>): Promise<void> {
    event.preventDefault()
    busy = true
    error = ''
    await action().catch((e: Error) => (error = e.message))
    busy = false
  }

  async function edit(): Promise<void> {
    const stored = await data.readField(collection, id, field)
    text = stored.text
    storedType = typeOfText(text)
    version = stored.version
  }

  async function save(): Promise<void> {
    const value = data.toJSON(text, 'The value')
    const target = id // the row may show another document by the time of the response
    await data.update(collection, target, update, version)
    saved(target, field, parse(value))
    await close()
  }

  async function close(): Promise<void> {
    version = 0
    error = ''
    await tick()
    button?.focus()
  }
</script>

{#if version}
  <form class="row" onsubmit={(e) => attempt(e, save)}>
    <input
      class="mono" aria-label="Value of {field}, as JSON" placeholder={'"text", 5 or {a: 1}'} required
      bind:value={text} onkeydown={(e) => e.key === 'Escape' && close()} {@attach (input) => input.focus()}
    />
    <button class="main" disabled={busy || changesType}>Save</button>
    {#if changesType}<button type="button" disabled={busy} onclick={(e) => attempt(e, save)}>Save as {newType}</button>{/if}
    <button type="button" onclick={close}>Cancel</button>
    <Command text={about('update', [collection, id, update], ['--if-version', String(version)])} />
  </form>
  {#if text && !newType}<p class="muted small">Put text in quotes.</p>
  {:else if changesType}<p class="small">This changes the type from {storedType} to {newType}.</p>{/if}
{:else}
  <button class="value clip" title="Edit {field}" bind:this={button} onclick={(e) => attempt(e, edit)}>{shown}</button>
{/if}
{#if error}<p class="failure small" role="alert">{error}</p>{/if}

<style>
  .value { display: block; width: 100%; min-height: 1.5em; padding: 0; border: 0; border-radius: 2px; }
  .value { background: none; text-align: inherit; cursor: text; user-select: text; }
  .value:empty::before { content: '\a0' / ''; } /* gives it a baseline */
  .value:hover { outline: 1px solid var(--line-strong); outline-offset: 3px; }
  form, p { width: 316px; white-space: normal; text-align: left; }
  input { width: 100%; }
  p { margin-top: 6px; }
</style>
