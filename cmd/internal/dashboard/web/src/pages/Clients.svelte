<script lang="ts">
  // Who is connected, and who follows changes.
  import { count, plural, span } from '../lib/format.js'
  import { poll } from '../lib/poll.svelte.ts'
  import Listing from '../parts/Listing.svelte'

  /** Mirrors engine.NodeClients. */
  interface NodeClients {
    node: string
    error?: string
    omitted?: number
    sessions?: { user: string; program: string; protocol: string; address: string; connections: number }[]
    liveQueries?: { user: string; collection: string; filter: string; subscriptions: number }[]
  }

  /** Mirrors api.ConsumerInfo. */
  interface Consumer extends Record<'delivered' | 'pending' | 'lagMillis' | 'deadLetters', number> {
    name: string
    type: 'group' | 'sink'
    collection: string
    state: string
    error?: string
    destination?: string
    workers?: string[]
  }

  const maxPending = 1000 // the server stops counting at about this
  const progress = ['Delivered', 'Pending', 'Lag']

  const clients = poll<{ nodes: NodeClients[] }>('clients')
  const feeds = poll<{ consumers: Consumer[] }>('consumers')
  const nodes = $derived(clients.value?.nodes ?? [])

  /** Joins a list of all nodes, in an order that is stable between responses. */
  function joined<Row>(list: (n: NodeClients) => Row[] | undefined): [Row, string][] {
    const rows = nodes.flatMap((n) => (list(n) ?? []).map((row): [Row, string] => [row, n.node]))
    return rows.toSorted((a, b) => JSON.stringify(a).localeCompare(JSON.stringify(b)))
  }
</script>

{#snippet consumer(c: Consumer)}
  <td><strong>{c.name}</strong></td>
  <td>{c.collection}</td>
  <td class="long">{c.destination ?? c.workers?.join(', ') ?? '–'}</td>
  <td>
    {c.state}
    {#if c.error}<div class="bad small long">{c.error}</div>{/if}
    {#if c.deadLetters}<div class="warn small">{plural(c.deadLetters, 'dead letter')}</div>{/if}
  </td>
  <td class="num">{count(c.delivered)}</td>
  <td class="num">{count(c.pending)}{c.pending >= maxPending ? '+' : ''}</td>
  <td class="num">{span(c.lagMillis / 1000)}</td>
{/snippet}

<h1>Clients</h1>
<p class="lead">Sessions, live queries, consumer groups and sinks.</p>

{#if clients.error}<p class="failure" role="alert">Sessions and live queries: {clients.error}</p>{/if}
{#if feeds.error}<p class="failure" role="alert">Consumer groups and sinks: {feeds.error}</p>{/if}
{#each nodes as n (n.node)}
  {#if n.error}<p class="warn small">Node {n.node} did not respond: {n.error}</p>{/if}
  {#if n.omitted}<p class="warn small">Node {n.node} has {plural(n.omitted, 'more row')}.</p>{/if}
{/each}

{#if clients.value}
  <Listing
    title="Sessions" empty="No SDK or MongoDB driver is connected."
    columns={['User', 'Program', 'Protocol', 'Host', 'Node']} right={['Connections']} rows={joined((n) => n.sessions)}
  >
    {#snippet cells([session, node])}
      <td><strong>{session.user || '–'}</strong></td>
      <td class="long">{session.program || '–'}</td>
      <td>{session.protocol}</td>
      <td>{session.address}</td>
      <td>{node}</td>
      <td class="num">{count(session.connections)}</td>
    {/snippet}
  </Listing>
  <Listing
    title="Live queries" empty="No live queries are open."
    columns={['Collection', 'Filter', 'User', 'Node']} right={['Subscriptions']} rows={joined((n) => n.liveQueries)}
  >
    {#snippet cells([query, node])}
      <td><strong>{query.collection}</strong></td>
      <td class="long mono">{query.filter}</td>
      <td>{query.user || '–'}</td>
      <td>{node}</td>
      <td class="num">{count(query.subscriptions)}</td>
    {/snippet}
  </Listing>
{:else if !clients.error}<p class="empty">Loading…</p>{/if}

{#if feeds.value}
  <Listing
    title="Consumer groups" empty="No consumer groups." columns={['Group', 'Collection', 'Workers', 'State']}
    right={progress} rows={feeds.value.consumers.filter((c) => c.type === 'group')} cells={consumer}
  />
  <Listing
    title="Sinks" empty="No sinks." columns={['Sink', 'Collection', 'Destination', 'State']}
    right={progress} rows={feeds.value.consumers.filter((c) => c.type === 'sink')} cells={consumer}
  />
{/if}

<style>
  .long { min-width: 160px; overflow-wrap: anywhere; }
</style>
