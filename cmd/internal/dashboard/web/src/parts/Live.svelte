<script lang="ts">
  // A switch that keeps the results of the last query up to date, through /v1/live.
  import { findMembers, type Query } from '../lib/data.ts'
  import type { Row } from '../lib/export.ts'
  import { compact, parse } from '../lib/json.js'

  interface Props {
    /** The query that has run. */
    request: Query
    /** Receives each new result. */
    show: (result: { documents: Row[]; ids: string[]; more: boolean; cursor: undefined }) => void
  }

  const { request, show }: Props = $props()

  let wanted = $state(false)
  let problem = $state('')
  let attempt = $state(0)
  const possible = $derived(!request.text.startsWith('[') && !request.at && !request.fields.includes('-_id'))

  const idText = (id: unknown): string => (typeof id === 'string' && !id.startsWith(':') ? id : `:${compact(id)}`)

  $effect(() => {
    if (!wanted || !possible) return undefined
    const next = attempt + 1
    const message = `{"subscribe":[{"id":1,"collection":${JSON.stringify(request.collection)},${findMembers(request)},"limit":${request.limit + 1}}]}`
    const socket = new WebSocket(`${location.origin.replace(/^http/, 'ws')}/v1/live`)
    const listening = new AbortController()
    const options = { signal: listening.signal }
    let all: Row[] = []
    let retry: ReturnType<typeof setTimeout>

    function receive(event: MessageEvent<string>): void {
      const delivery = parse(event.data)
      const update = delivery.updates?.[0]
      const error = delivery.error ?? update?.error
      problem = error?.detail ?? ''
      if (error && error.status !== 503) wanted = false
      if (error || !update) return
      if (update.reset) all = []
      for (const patch of update.patches) {
        if (patch.op !== 'enter') all.splice(patch.from, 1)
        if (patch.op !== 'leave') all.splice(patch.to, 0, patch.document)
      }
      const documents = all.slice(0, request.limit)
      show({ documents, ids: documents.map((d) => idText(d['_id'])), more: all.length > documents.length, cursor: undefined })
    }

    function reconnect(event: CloseEvent): void {
      const tooLarge = event.code === 1009
      problem = tooLarge ? 'The filter is too long for a live query.' : 'Reconnecting…'
      if (tooLarge) wanted = false
      else retry = setTimeout(() => (attempt = next), 1000)
    }

    socket.addEventListener('open', () => socket.send(message), options)
    socket.addEventListener('message', receive, options)
    socket.addEventListener('close', reconnect, options)
    return () => {
      listening.abort()
      clearTimeout(retry)
      socket.close()
    }
  })
</script>

<label class="row small" title={possible ? 'Update the results as the data changes' : 'Only a filter on current data, with _id, can be live'}>
  <input type="checkbox" role="switch" bind:checked={wanted} disabled={!possible} onchange={() => (problem = '')} />
  Live
</label>
{#if problem}<span class="small muted" role="alert">{problem}</span>{/if}
