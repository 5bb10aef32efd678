<script>
  import { onMount } from 'svelte'
  import { fieldsFor, indexCommand, needsIndex, ofShape } from '../lib/advice.js'
  import { ask } from '../lib/api.svelte.js'
  import { createIndex } from '../lib/data.ts'
  import { cluster } from '../lib/cluster.svelte.js'
  import { command } from '../lib/command.js'
  import { bytes, count, micros, plural, span } from '../lib/format.js'
  import Act from '../parts/Act.svelte'
  import Scroll from '../parts/Scroll.svelte'
  import Waits from '../parts/Waits.svelte'

  let work = $state.raw(null)
  let error = $state('')
  let by = $state('micros')
  let open = $state(null)
  let timer
  let left = false

  const orders = { micros: 'Total time', mean: 'Mean time', calls: 'Calls', docs: 'Documents examined' }
  const value = { micros: (s) => s.micros, mean: (s) => s.micros / s.calls, calls: (s) => s.calls, docs: (s) => s.docs }
  const shapes = $derived(work ? [...work.shapes].sort((a, b) => value[by](b) - value[by](a)).slice(0, 50) : [])
  const key = (s) => `${s.collection} ${s.what} ${s.shape}`

  async function load() {
    clearTimeout(timer)
    if (!document.hidden) {
      try {
        work = await ask('work')
        error = ''
      } catch (e) {
        error = e.message
      }
    }
    clearTimeout(timer) // another load may have set it meanwhile
    if (!left) timer = setTimeout(load, 2000)
  }
  onMount(() => {
    load()
    return () => {
      left = true
      clearTimeout(timer)
    }
  })

  async function cancel(id) {
    await ask('cancel', { id })
    await load()
  }

  function advice(s) {
    if (!/^collection scan(?!, after an index)/.test(s.plan)) return null
    if (!needsIndex(s.docs / s.calls, s.found / s.calls)) return null
    const q = ofShape(s.shape)
    const fields = q && fieldsFor(q.filter, q.sort)
    return fields?.length ? fields : null
  }
</script>

<h1>Queries</h1>
<p class="lead">Running queries, active transactions and the most expensive query shapes.</p>
{#if error}<p class="failure" role="alert">{error}</p>{:else if !work}<p class="empty">Loading…</p>{/if}

{#if work}
  {#if work.silent.length}<p class="warn small">This page is incomplete. Not responding: {work.silent.join('; ')}</p>{/if}

  <section class="part">
    <div class="head"><h2>Running queries</h2></div>
    {#if work.running.length}
      <Scroll label="Running queries">
        <table>
          <thead><tr><th>Query</th><th class="num">Duration</th><th class="num">Examined</th><th class="num">Returned</th><th>Client</th><th><span class="skip">Actions</span></th></tr></thead>
          <tbody>
            {#each work.running as q (q.id)}
              <tr>
                <td class="shape">{q.what} <strong>{q.collection}</strong> <code>{q.shape}</code></td>
                <td class="num">{micros(q.micros)}</td><td class="num">{count(q.docs)}</td><td class="num">{count(q.found)}</td>
                <td>{q.client}{#if q.waiting}<span class="muted">, idle cursor</span>{/if}</td>
                <td class="end"><Act small danger label="Cancel query" title="Cancel query {q.id}" text="Its client receives an error." command={command('query', 'cancel', q.id)} run={() => cancel(q.id)} /></td>
              </tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
    {:else}<p class="muted">No queries are running.</p>{/if}
  </section>

  <section class="part">
    <div class="head"><h2>Transactions</h2>{#if work.leftOut}<span class="muted">{count(work.leftOut)} more are not shown</span>{/if}</div>
    {#if work.transactions.length || work.waits.length}<Waits transactions={work.transactions} waits={work.waits} done={load} />
    {:else}<p class="muted">No active transactions or lock waits.</p>{/if}
  </section>

  {#if cluster.status?.jobs.length}
    <section class="part">
      <div class="head"><h2>Background jobs</h2></div>
      <ul class="jobs">
        {#each cluster.status.jobs as j, i (i)}
          <li>{j.what}{#if j.of}&nbsp;<progress max={j.of} value={j.done} aria-label={j.what}></progress> <span class="muted">{bytes(j.done)} of {bytes(j.of)}{#if j.left}, about {span(j.left)} left{/if}</span>{:else if j.done}<span class="muted">, {bytes(j.done)}</span>{/if}</li>
        {/each}
      </ul>
    </section>
  {/if}

  <section class="part">
    <div class="head">
      <h2>Top queries</h2>
      <label class="push small muted">Order by <select bind:value={by}>{#each Object.entries(orders) as [v, title] (v)}<option value={v}>{title}</option>{/each}</select></label>
    </div>
    {#if shapes.length}
      <Scroll label="Top queries">
        <table>
          <thead><tr><th>Query shape</th><th class="num">Calls</th><th class="num">Total</th><th class="num">Mean</th><th class="num">Max</th><th class="num">Mean examined</th><th class="num">Mean returned</th></tr></thead>
          <tbody>
            {#each shapes as s (key(s))}
              {const fields = $derived(advice(s))}
              <tr class="pick" onclick={() => (open = open === key(s) ? null : key(s))}>
                <td class="shape">
                  <button class="plain toggle" aria-expanded={open === key(s)}>{s.what} {s.collection}</button> <code>{s.shape}</code>
                  {#if fields}<span class="warn small">needs an index</span>{/if}
                  {#if s.failed}<span class="bad small">{plural(s.failed, 'error')}</span>{/if}
                </td>
                <td class="num">{count(s.calls)}</td><td class="num">{micros(s.micros)}</td><td class="num">{micros(s.micros / s.calls)}</td><td class="num">{micros(s.max)}</td>
                <td class="num">{count(Math.round(s.docs / s.calls))}</td><td class="num">{count(Math.round(s.found / s.calls))}</td>
              </tr>
              {#if open === key(s)}
                <tr>
                  <td colspan="7" class="plan">
                    <p><span class="muted">Latest plan:</span> {s.plan || 'lookup by ID'}</p>
                    {#if fields}
                      <div class="row">
                        An index on <strong>{fields.join(', ')}</strong> would avoid the collection scan.
                        <Act label="Create index" then="The index is building. This query will use it when it is ready." title="Create an index on {s.collection}" text="The index is built in the background without blocking reads or writes." command={indexCommand(s.collection, fields)} run={() => createIndex(s.collection, fields)} />
                      </div>
                    {/if}
                  </td>
                </tr>
              {/if}
            {/each}
          </tbody>
        </table>
      </Scroll>
    {:else}<p class="muted">No queries have been recorded.</p>{/if}
  </section>
{/if}

<style>
  .shape { min-width: 260px; overflow-wrap: anywhere; }
  .toggle { padding: 0; min-height: 0; font-weight: 600; }
  .jobs { list-style: none; padding: 0; display: grid; gap: 5px; }
  .plan { background: var(--ground); }
  .plan .row { margin-top: 8px; }
  progress { accent-color: var(--accent); }
</style>
