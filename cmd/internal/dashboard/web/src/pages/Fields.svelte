<script>
  import { ask } from '../lib/api.svelte.js'
  import { count } from '../lib/format.js'
  import Scroll from '../parts/Scroll.svelte'

  let { collection, separator } = $props()
  const got = $derived(ask('fields', { collection }))
  const share = (n, of) => Math.round((100 * n) / of)
</script>

{#await got then schema}
  {#if schema.fields.length}
    <p class="muted note">Based on a sample of {count(schema.samples)} documents: the first and last by ID.{#if separator}&nbsp;The part of the ID before “{separator}” is the shard key.{/if}</p>
    <Scroll label="Fields">
      <table>
        <thead><tr><th>Field</th><th>Types</th><th class="num">Present in</th><th>Examples</th></tr></thead>
        <tbody>
          {#each schema.fields as f (f.path)}
            <tr>
              <td class="mono">{f.path}</td>
              <td>{Object.entries(f.types).sort((a, b) => b[1] - a[1]).map(([t, n]) => (n === f.in ? t : `${t} ${share(n, f.in)} %`)).join(', ')}</td>
              <td class="num">{share(f.in, schema.samples)} %</td>
              <td class="mono muted">{f.examples.join('  ')}</td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {:else}<p class="empty">The collection is empty, or its documents have no fields.</p>{/if}
{:catch e}
  <p class="failure" role="alert">{e.message}</p>
{/await}

<style>
  .note { margin: 10px 0; }
  td:last-child { overflow-wrap: anywhere; }
</style>
