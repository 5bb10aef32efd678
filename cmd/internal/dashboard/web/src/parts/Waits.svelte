<script>
  // Who waits for whom: a tree below each transaction that holds something and waits for nobody.
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { count, micros, plural, span } from '../lib/format.js'
  import { trees } from '../lib/waits.js'
  import Act from './Act.svelte'

  let { transactions, waits, done } = $props()
  let held = $state({})

  const known = $derived(Object.fromEntries(transactions.map((t) => [t.id, t])))
  const roots = $derived(trees(transactions, waits))

  async function look(id) {
    held = { ...held, [id]: held[id] ? undefined : await ask('transaction', { id }) }
  }
  async function abort(id) {
    await ask('abort', { id })
    done()
  }
</script>

{#snippet what(id)}
  {const t = $derived(known[id])}
  <code>{id}</code>
  {#if t}
    <span class="muted">{t.state}{#if t.age}&nbsp;for {span(t.age / 1000)}{/if}{#if t.writes}, {plural(t.writes, 'write')}{/if}{#if t.locks}, {plural(t.locks, 'lock')}{/if}{#if t.client}, by <span class="client">{t.client}</span>{/if}</span>
  {/if}
  <span class="acts">
    <button class="plain" onclick={() => look(id)} aria-expanded={!!held[id]}>Locks</button>
    <Act small danger label="Abort" title="Abort transaction {id}" text="Its locks are released. Its client receives an error and can retry." command={command('txn', 'abort', id)} run={() => abort(id)} />
  </span>
  {#if held[id]}
    <ul class="held">
      {#each held[id] as h, i (i)}<li><span class="muted">{h.how}</span> <code>{h.collection}/{h.document}</code></li>{:else}<li class="muted">No locks.</li>{/each}
    </ul>
  {/if}
{/snippet}

{#snippet tree(behind)}
  {#if behind.length}
    <ul>
      {#each behind as w, i (i)}
        <li>
          <p>waiting {micros(w.micros)} for <code>{w.collection ? `${w.collection}/${w.document}` : w.group}</code>{#if w.more}&nbsp;and {count(w.more)} more{/if}</p>
          {#if w.id}{@render what(w.id)}{@render tree(w.behind)}{:else}<span>a single-document write</span>{/if}
        </li>
      {/each}
    </ul>
  {/if}
{/snippet}

<div class="waits">
  {#each roots as r (r.id)}
    <div class={['root', r.behind.length && 'blocks']}>
      {#if r.behind.length}<strong>Blocks {plural(r.behind.length, 'operation')}</strong>{/if}
      {@render what(r.id)}
      {@render tree(r.behind)}
    </div>
  {/each}
</div>

<style>
  .acts { display: inline-flex; }
  .client { color: var(--text); }
  .waits { display: grid; gap: 8px; }
  .root { border: 1px solid var(--line); border-radius: 8px; background: var(--surface); padding: 9px 14px; }
  .blocks > strong { display: block; color: var(--warn); }
  ul { list-style: none; padding: 0 0 0 8px; }
  li { position: relative; padding: 6px 0 0 22px; border-left: 1px solid var(--line-strong); }
  li::before { content: ''; position: absolute; left: 0; top: 17px; width: 15px; border-top: 1px solid var(--line-strong); }
  li:last-child { border-left-color: transparent; }
  li:last-child::after { content: ''; position: absolute; left: -1px; top: 0; height: 17px; border-left: 1px solid var(--line-strong); }
  .held li { border: 0; padding: 2px 0 0 14px; }
  .held li::before, .held li::after { display: none; }
</style>
