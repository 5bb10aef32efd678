<script lang="ts">
  // Saves all results of a query as a file.
  import { onDestroy } from 'svelte'
  import { allPages, type Query } from '../lib/data.ts'
  import { download, toCSV, toJSONLines, withoutFields, type Row } from '../lib/export.ts'
  import { count } from '../lib/format.js'

  interface Props {
    request: Query
    /** Top-level fields to leave out. */
    omit: string[]
  }

  const { request, omit }: Props = $props()

  const formats = [
    { name: 'JSON', extension: 'ndjson', mediaType: 'application/x-ndjson', encode: toJSONLines },
    { name: 'CSV', extension: 'csv', mediaType: 'text/csv', encode: toCSV },
  ]

  let running = $state<AbortController>()
  let loaded = $state(0)
  let error = $state('')

  async function save({ extension, mediaType, encode }: (typeof formats)[number]): Promise<void> {
    const omitted = omit // another query may run meanwhile
    const pages: Row[][] = []
    running = new AbortController()
    loaded = 0
    error = ''
    try {
      for await (const page of allPages(request, running.signal)) {
        pages.push(withoutFields(page, omitted))
        loaded += page.length
      }
      download(`${request.collection}.${extension}`, mediaType, encode(pages.flat()))
    } catch (e) {
      if (!running.signal.aborted) error = (e as Error).message
    }
    running = undefined
  }

  onDestroy(() => running?.abort())
</script>

<span class="row small muted" role="group" aria-label="Export">
  {#if running}
    Exporting: {count(loaded)}
    <button type="button" class="plain" onclick={() => running?.abort()}>Cancel</button>
  {:else}
    Export all as
    {#each formats as format (format)}
      <button type="button" class="plain" aria-label="Export as {format.name}" onclick={() => save(format)}>
        {format.name}
      </button>
    {/each}
  {/if}
  {#if error}<span class="bad" role="alert">Nothing was exported: {error}</span>{/if}
</span>

<style>
  .row { gap: 2px; }
</style>
