<script lang="ts">
  // Saves the loaded query results as a file.
  import { download, toCSV, toJSONLines, withoutFields, type Row } from '../lib/export.ts'
  import { count } from '../lib/format.js'

  interface Props {
    /** The file name, without an extension. */
    name: string
    documents: Row[]
    /** Top-level fields to leave out. */
    omit: string[]
    /** The query has more results than are loaded. */
    partial: boolean
  }

  const { name, documents, omit, partial }: Props = $props()

  function save(extension: string, mediaType: string, encode: (rows: Row[]) => string): void {
    download(`${name}.${extension}`, mediaType, encode(withoutFields(documents, omit)))
  }
</script>

{#if documents.length}
  <span class="row small muted" role="group" aria-label="Export">
    {partial ? `Export these ${count(documents.length)} as` : 'Export as'}
    <button class="plain" aria-label="Export as JSON" onclick={() => save('ndjson', 'application/x-ndjson', toJSONLines)}>JSON</button>
    <button class="plain" aria-label="Export as CSV" onclick={() => save('csv', 'text/csv', toCSV)}>CSV</button>
  </span>
{/if}

<style>
  .row { gap: 2px; }
</style>
