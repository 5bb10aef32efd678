<script lang="ts">
  import { onDestroy } from 'svelte'
  import { ask, session } from '../lib/api.svelte.js'
  import { micros, plural } from '../lib/format.js'
  import { compact } from '../lib/json.js'
  import { link } from '../lib/route.svelte.js'
  import Json from '../parts/Json.svelte'
  import Scroll from '../parts/Scroll.svelte'

  interface Answer {
    pipeline: string
    costMicros: number
    costKnown: boolean
    results: Record<string, unknown>[]
    truncated: string
  }

  const { collection }: { collection: string } = $props()
  let question = $state('')
  let sendValues = $state(false)
  let answer = $state.raw<Answer | null>(null)
  let busy = $state(false)
  let error = $state('')

  const columns = $derived([...new Set(answer?.results.flatMap((result) => Object.keys(result)))].slice(0, 40))
  const leaving = new AbortController()
  onDestroy(() => leaving.abort())

  function cell(result: Record<string, unknown>, column: string): string {
    const value = Object.hasOwn(result, column) ? result[column] : ''
    return (typeof value === 'string' ? value : compact(value)).slice(0, 200)
  }

  async function submit(event: SubmitEvent): Promise<void> {
    event.preventDefault()
    busy = true
    answer = null
    error = ''
    try {
      answer = await ask('ask', { collection, question, sendValues }, leaving.signal)
    } catch (e) {
      error = (e as Error).message
    }
    busy = false
  }
</script>

{#if session.model}
  <form onsubmit={submit}>
    <div class="row">
      <input class="question" bind:value={question} aria-label="Question" placeholder="Ask a question about {collection}" required />
      <button class="main" disabled={busy}>{busy ? 'Asking…' : 'Ask'}</button>
    </div>
    <p class="small muted">The question and the names and types of the fields go to the language model at {session.model}. Results do not.</p>
    <label class="row small"><input type="checkbox" bind:checked={sendValues} /> Also send stored values: enumerations, ranges, keys and error messages</label>
  </form>
{:else}
  <p class="empty">Questions need a language model. Start the node with <code>--ask-url</code>, as <a href="/docs/assistants#ask-questions-in-plain-language">the manual</a> describes.</p>
{/if}

{#if error}<p class="failure" role="alert">{error}</p>{/if}

{#if answer}
  <section>
    <Scroll label="The pipeline" className="pipeline"><Json text={answer.pipeline} /></Scroll>
    <p class="small muted">
      Estimated cost: {answer.costKnown ? micros(answer.costMicros) : 'withheld by an access policy'}. A valid pipeline can still be wrong, so read it.
      <a href={link(['data', collection], { q: answer.pipeline })}>Open it in the query editor</a>
    </p>
    <p role="status">{plural(answer.results.length, 'result')}{#if answer.truncated}, truncated at {answer.truncated}{/if}</p>
    {#if answer.results.length}
      <Scroll label="Results">
        <table>
          <thead><tr>{#each columns as column (column)}<th>{column}</th>{/each}</tr></thead>
          <tbody>
            {#each answer.results as result, i (i)}
              <tr>{#each columns as column (column)}<td class="clip">{cell(result, column)}</td>{/each}</tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
    {/if}
  </section>
{/if}

<style>
  form, section { display: grid; grid-template-columns: minmax(0, 1fr); gap: 8px; margin-bottom: 16px; }
  .question { flex: 1; }
  section :global(.pipeline) { padding: 10px 14px; }
  a { text-decoration: underline; }
  td { max-width: 340px; }
</style>
