<script lang="ts">
  // The first results of each stage of a pipeline. Every preview runs the pipeline up to its stage.
  import { onMount } from 'svelte'
  import * as data from '../lib/data.ts'
  import type { Row } from '../lib/export.ts'
  import { compact } from '../lib/json.js'
  import Json from './Json.svelte'

  const { request }: { request: data.Query } = $props()

  const limit = 3
  const maxCharacters = 600 // of a result

  let stages = $state<{ text: string; documents?: Row[]; more?: boolean; error?: string }[]>([])
  let error = $state('')

  async function previewFrom(i: number, texts: string[], signal: AbortSignal): Promise<void> {
    if (i === texts.length) return
    stages[i] = { text: texts[i] }
    try {
      const text = `[${texts.slice(0, i + 1).join(',')}]`
      const page = await data.query({ ...request, text, limit }, signal)
      stages[i] = { text: texts[i], documents: page.documents, more: page.more }
      await previewFrom(i + 1, texts, signal)
    } catch (e) {
      stages[i].error = (e as Error).message
    }
  }

  onMount(() => {
    const running = new AbortController()
    try {
      void previewFrom(0, data.stagesOf(request.text), running.signal)
    } catch (e) {
      error = (e as Error).message
    }
    return () => running.abort()
  })
</script>

{#if error}<p class="failure" role="alert">{error}</p>{/if}
<ol aria-label="Stages">
  {#each stages as stage, i (i)}
    <li>
      <h3>Stage {i + 1} <code>{stage.text}</code></h3>
      {#each stage.documents?.map(compact) ?? [] as text, j (j)}
        <Json text={text.length > maxCharacters ? text.slice(0, maxCharacters) + '…' : text} />
      {/each}
      {#if stage.error}<p class="failure" role="alert">{stage.error}</p>
      {:else if !stage.documents}<p class="muted small">Running…</p>
      {:else if stage.more}<p class="muted small">These are the first {limit} results.</p>
      {:else if !stage.documents.length}<p class="muted small">No results.</p>{/if}
    </li>
  {/each}
</ol>

<style>
  ol { list-style: none; padding: 0; }
  li { display: grid; gap: 4px; margin-top: 8px; padding: 10px 14px; overflow-wrap: anywhere; }
  li { border: 1px solid var(--line); border-radius: 8px; background: var(--surface); }
  code { margin-left: 8px; }
</style>
