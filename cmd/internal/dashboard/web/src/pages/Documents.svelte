<script>
  import { onMount } from 'svelte'
  import { ask } from '../lib/api.svelte.js'
  import * as data from '../lib/data.ts'
  import { fieldsFor, indexCommand, needsIndex } from '../lib/advice.js'
  import { command } from '../lib/command.js'
  import { completer } from '../lib/complete.js'
  import { count, micros, plural } from '../lib/format.js'
  import { compact, Num, parse, pretty, strict } from '../lib/json.js'
  import { locationPath, nameOf, pointOf } from '../lib/places.js'
  import { go, route } from '../lib/route.svelte.js'
  import { cellText, typeOf } from '../lib/values.ts'
  import Act from '../parts/Act.svelte'
  import Cell from '../parts/Cell.svelte'
  import Command from '../parts/Command.svelte'
  import Editor from '../parts/Editor.svelte'
  import Export from '../parts/Export.svelte'
  import Json from '../parts/Json.svelte'
  import Live from '../parts/Live.svelte'
  import Plan from '../parts/Plan.svelte'
  import Scroll from '../parts/Scroll.svelte'
  import Stages from '../parts/Stages.svelte'
  import Document from './Document.svelte'

  let { collection, changed } = $props()

  const views = [['table', 'Table'], ['json', 'JSON'], ['map', 'Map']]
  const kept = ['_version', '_createdAt', '_updatedAt']

  let text = $state(route.query.q ?? '')
  let sort = $state(route.query.sort ?? '')
  let projection = $state(route.query.fields ?? '')
  let limit = $state(+(route.query.limit ?? 50))
  let at = $state('')
  let explain = $state(false)
  let previewed = $state.raw(null) // the query whose stages are shown
  let answer = $state.raw(null)
  let asked = $state.raw({})
  let busy = $state(false)
  let error = $state('')
  let fields = []
  let running
  let otherText

  const view = $derived(views.some(([v]) => v === route.query.view) ? route.query.view : 'table')
  const open = $derived(route.query.doc)
  const pipeline = $derived(strict(text).startsWith('['))
  const aggregated = $derived(asked.request?.text.startsWith('[') ?? false) // the results are a pipeline's, whatever is typed now
  const points = $derived((answer?.documents ?? []).map((d) => ({ at: pointOf(d), name: cell(nameOf(d)), document: d })).filter((p) => p.at))
  const located = $derived(asked.filter && points.length ? locationPath(points[0].document) : '') // the field that an area on the map filters
  const area = $derived(asked.filter?.[located]?.$geoWithin?.$centerSphere)
  const omitted = $derived(kept.filter((name) => !asked.request?.fields.includes(name)))
  const columns = $derived.by(() => {
    const seen = new Set()
    for (const d of answer?.documents ?? []) for (const k of Object.keys(d)) if (!omitted.includes(k)) seen.add(k)
    return [...seen].slice(0, 40)
  })
  const most = $derived(Math.min(limit || 50, 1000)) // no number: as at first
  const then = $derived(at ? ['--at', new Date(at).toISOString()] : [])
  const typed = $derived({
    collection, text: strict(text), sort: data.fieldNames(sort, -1), fields: data.fieldNames(projection, 0), limit: most,
    at: at ? +new Date(at) : 0,
  })
  const isTyped = (request) => JSON.stringify({ ...request, cursor: undefined }) === JSON.stringify(typed)
  const explained = $derived(explain && !previewed && isTyped(asked.request))
  const listFlag = (flag, names) => (names.length ? [flag, names.join(',')] : [])
  const shaping = $derived([...listFlag('--sort', typed.sort), ...listFlag('--fields', typed.fields)])
  const same = $derived(
    pipeline
      ? command('aggregate', collection, strict(text), ...then)
      : command('find', collection, strict(text) || '{}', ...shaping, '--limit', String(most), ...then),
  )
  const advice = $derived.by(() => {
    if (!answer?.cost || !needsIndex(answer.cost.Docs, answer.documents.length) || !asked.filter) return null
    const wanted = fieldsFor(asked.filter, asked.sort)
    return wanted.length && !answer.uses?.some((u) => u.Index) ? wanted : null
  })

  const place = (more) => go(route.path, { ...route.query, ...more }, true)

  async function run(cursor) {
    const next = typeof cursor === 'string' ? cursor : ''
    running?.abort()
    running = new AbortController()
    previewed = null
    busy = true
    error = ''
    try {
      const q = next ? asked.request.text : strict(text)
      const request = next ? { ...asked.request, cursor: next } : typed
      let filter = null
      try {
        filter = q ? parse(q) : {}
      } catch {
        // data.query says what is wrong.
      }
      const got = await data.query(request, running.signal)
      asked = { request, filter: Array.isArray(filter) ? null : filter, sort: request.sort }
      answer = next ? { ...got, documents: [...answer.documents, ...got.documents], ids: [...(answer.ids ?? []), ...(got.ids ?? [])] } : got
      if (!next) place({ q: text, sort, fields: projection, limit: most === 50 ? '' : most })
    } catch (e) {
      if (e.name === 'AbortError') return
      error = e.message
    }
    busy = false
  }

  onMount(() => {
    run()
    ask('fields', { collection }).then((f) => (fields = f.fields), () => {})
    return () => running?.abort()
  })

  // The server writes the IDs: a browser puts the keys of an object in another order.
  const ids = $derived(new Map((answer?.ids ?? []).map((id, i) => [answer.documents[i], id])))
  const idOf = (d) => ids.get(d)
  const pick = (d) => !aggregated && idOf(d) !== undefined && place({ doc: idOf(d) })
  const typeName = (v) => (v === undefined ? undefined : typeOf(v))
  const isNumber = (v) => typeof v === 'number' || v instanceof Num
  const cell = (v) => (v === undefined ? '' : cellText(v))

  // An update would take a name with a dot or a leading $ for a path or an operator.
  const editable = (field) => !aggregated && !asked.request.at && field !== '_id' && !kept.includes(field) &&
    /^[^$.][^.]*$/.test(field)

  function edited(id, field, value) {
    const documents = answer.documents.map((d) => (idOf(d) === id ? { ...d, [field]: value } : d))
    answer = { ...answer, documents }
  }

  function toggleExplain() {
    explain = !explained
    if (explain) run()
  }

  function draw(circle) {
    text = compact({ ...asked.filter, [located]: { $geoWithin: { $centerSphere: circle } } })
    run()
  }

  // switchType keeps the text of the other query type. A first pipeline starts from the filter.
  function switchType() {
    const next = otherText ?? (pipeline ? '' : `[\n  {$match: ${text.trim() || '{}'}},\n]`)
    otherText = text
    previewed = null
    text = next.trimStart().startsWith('[') === pipeline ? (pipeline ? '' : '[]') : next
  }

  function done() {
    run()
    changed()
  }
</script>

<form class="ask" onsubmit={(e) => (e.preventDefault(), run())}>
  <Editor bind:value={text} {run} label="Query: a filter or an aggregation pipeline" hint={'A filter such as {country: "IS"}. Leave it empty to match all documents.'} complete={completer(() => fields)} />
  <div class="row options">
    {#if !pipeline}
      <label class="field grow">Projection<input bind:value={projection} placeholder="name,age or -notes" /></label>
      <label class="field grow">Sort<input bind:value={sort} placeholder="name,-age" /></label>
    {/if}
    <label class="field">Limit<input type="number" min="1" max="1000" bind:value={limit} /></label>
    <label class="field">As of<input type="datetime-local" step="1" bind:value={at} /></label>
  </div>
  <div class="row">
    <span class="tabs" role="group" aria-label="Query type">
      <button type="button" aria-pressed={!pipeline} onclick={() => pipeline && switchType()}>Filter</button>
      <button type="button" aria-pressed={pipeline} onclick={() => pipeline || switchType()}>Pipeline</button>
    </span>
    <button class="main" title="Ctrl+Enter">{busy ? 'Running…' : 'Run'}</button>
    <button type="button" aria-pressed={explained} onclick={toggleExplain}>Explain</button>
    {#if pipeline}<button type="button" onclick={() => (previewed = { ...typed })}>Preview stages</button>{/if}
    {#if answer?.documents.length && !previewed}
      <span class="push"><Export request={asked.request} omit={aggregated ? [] : omitted} /></span>
    {/if}
  </div>
</form>

{#if error}<p class="failure" role="alert">{error}</p>{/if}

{#if previewed}
  {#key previewed}<Stages request={previewed} />{/key}
{:else if answer}
  <div class="head result">
    <span role="status">
      {plural(answer.documents.length, aggregated ? 'result' : 'document')}{#if answer.more}, more available{/if}
      <span class="muted">in {micros(answer.micros)}{#if answer.cost?.Docs}, {count(answer.cost.Docs)} examined{/if}</span>
    </span>
    <Live request={asked.request} show={(result) => (answer = { ...answer, ...result })} />
    <span class="tabs push" role="group" aria-label="Show results as">
      {#each views as [v, title] (v)}<button aria-pressed={view === v} onclick={() => place({ view: v === 'table' ? '' : v })}>{title}</button>{/each}
    </span>
  </div>

  {#if advice}
    <div class="advice">
      <p>This query examined {count(answer.cost.Docs)} documents to return {count(answer.documents.length)}. An index on <strong>{advice.join(', ')}</strong> would avoid the collection scan.</p>
      {#key answer}
        <Act label="Create index" then="The index is building. This query will use it when it is ready." title="Create an index" text="The index is built in the background without blocking reads or writes." command={indexCommand(collection, advice)} run={() => data.createIndex(collection, advice)} />
      {/key}
    </div>
  {/if}
  {#if explained}
    <div class="plans"><Plan uses={answer.uses ?? answer.stages?.[0]?.Uses ?? []} stages={answer.stages} /></div>
  {/if}

  {#if view === 'map'}
    {#if points.length}
      {#await import('../parts/Map.svelte') then map}<map.default {points} {pick} {area} draw={located ? draw : null} />{/await}
      {#if points.length < answer.documents.length}<p class="muted small">{count(answer.documents.length - points.length)} have no coordinates.</p>{/if}
    {:else}<p class="empty">None of these documents has coordinates: a GeoJSON point, or fields such as lat and lon.</p>{/if}
  {:else if view === 'json'}
    <div class="json">
      {#each answer.documents as d, i (i)}
        <Scroll label="A document" className="one"><Json text={pretty(Object.fromEntries(Object.entries(d).filter(([k]) => !omitted.includes(k))))} /></Scroll>
      {/each}
    </div>
  {:else if answer.documents.length}
    <Scroll label="Results" className="table">
      <table>
        <thead><tr>{#each columns as c (c)}<th class={[isNumber(answer.documents[0][c]) && 'num']}>{c}</th>{/each}</tr></thead>
        <tbody>
          {#each answer.documents as d, i (idOf(d) ?? i)}
            <tr class={[!aggregated && open === idOf(d) && 'picked']}>
              {#each columns as c (c)}
                {const v = $derived(Object.hasOwn(d, c) ? d[c] : undefined)}
                <td class={['clip', isNumber(v) && 'num', v === null && 'muted']} title={cell(v).length > 40 ? cell(v).slice(0, 500) : typeName(v)}>
                  {#if c === '_id' && !aggregated}<button class="plain id" onclick={() => pick(d)}>{cell(v).slice(0, 200)}</button>
                  {:else if editable(c)}
                    {#key idOf(d)}
                      <Cell {collection} id={idOf(d)} field={c} shown={cell(v).slice(0, 200)} saved={edited} />
                    {/key}
                  {:else}{cell(v).slice(0, 200)}{/if}
                </td>
              {/each}
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {:else}
    <p class="empty">No documents match.</p>
  {/if}
  {#if answer.more && answer.cursor}<p class="more"><button onclick={() => run(answer.cursor)} disabled={busy}>Show more</button></p>{/if}
  <p class="same"><Command text={same} /></p>
{/if}

{#if open}
  {#key open}<Document {collection} id={open === ':new' ? '' : open} close={() => place({ doc: '' })} {done} />{/key}
{/if}

<style>
  .ask { display: grid; gap: 8px; }
  .options { gap: 8px 12px; }
  .grow { flex: 1 1 130px; }
  .options input { height: 32px; }
  .push { margin-left: auto; }
  input[type='number'] { width: 80px; }
  input[type='datetime-local'] { width: 228px; }
  input { color: var(--text); font-size: 14px; }
  .failure { margin-top: 12px; white-space: pre-wrap; }
  .result { margin-top: 18px; align-items: center; }
  :global(.scroll.table) { max-height: 70vh; }
  thead th { position: sticky; top: 0; background: var(--surface); box-shadow: inset 0 -1px var(--line); }
  td { max-width: 340px; }
  .id { padding: 0; min-height: 0; font-weight: 500; }
  .json { display: grid; gap: 8px; }
  :global(.scroll.one) { padding: 10px 14px; }
  .advice { display: flex; flex-wrap: wrap; gap: 8px 16px; align-items: center; justify-content: space-between; background: var(--warn-soft); border-radius: 8px; padding: 9px 14px; margin-bottom: 10px; }
  .advice > p { flex: 1 1 300px; }
  .plans { margin-bottom: 12px; }
  .more { margin-top: 10px; }
  .same { margin-top: 14px; }
</style>
