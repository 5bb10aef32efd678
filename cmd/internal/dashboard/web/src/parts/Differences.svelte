<script lang="ts">
  // The differences between two collections, databases or moments.
  import { ask } from '../lib/api.svelte.js'
  import { count } from '../lib/format.js'
  import Scroll from './Scroll.svelte'

  interface Side { collection?: string; database?: string; at?: number }
  interface Difference {
    collection: string
    kind: string
    id: string
    change: string
    fields: { path: string; old: string; new: string }[]
    omitted: number
  }

  const { from, to }: { from: Side; to: Side } = $props()
  const answer: Promise<{ differences: Difference[]; more: boolean }> = $derived(ask('diff', { from, to }))
</script>

{#await answer}
  <p class="empty">Comparing…</p>
{:then { differences, more }}
  {#if differences.length}
    <Scroll label="Differences">
      <table>
        <thead><tr><th>What</th><th>Change</th><th>Values</th></tr></thead>
        <tbody>
          {#each differences as d, i (i)}
            <tr>
              <td>{#if to.database}{d.collection}{' '}{/if}<span class="muted">{d.kind}</span> <strong>{d.id}</strong></td>
              <td>{d.change}</td>
              <td class="mono">
                {#each d.fields as f, k (k)}
                  <div>{#if f.path}{f.path}:{/if} {#if f.old}<del>{f.old}</del>{/if} {#if f.new}<ins>{f.new}</ins>{/if}</div>
                {/each}
                {#if d.omitted}<span class="muted">and {count(d.omitted)} more</span>{/if}
              </td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
    {#if more}<p class="muted small">These are the first {count(differences.length)}. <code>idb diff</code> lists all.</p>{/if}
  {:else}
    <p class="empty">No differences.</p>
  {/if}
{:catch e}
  <p class="failure" role="alert">{e.message}</p>
{/await}

<style>
  del { background: var(--drop); }
  ins { background: var(--add); text-decoration: none; }
  .mono { overflow-wrap: anywhere; min-width: 200px; }
</style>
