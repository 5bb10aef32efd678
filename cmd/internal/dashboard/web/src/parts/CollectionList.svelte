<script lang="ts">
  // Links to collections, grouped by database.
  import { count } from '../lib/format.js'
  import { link } from '../lib/route.svelte.js'

  interface Props {
    names: string[]
    open?: string
    sizes: Record<string, { documents: number } | null>
  }

  const { names, open, sizes }: Props = $props()

  const defaultDatabase = 'idb'
  const databaseOf = (name: string): string => (name.includes('.') ? name.split('.')[0] : defaultDatabase)
  const databases = $derived([...new Set(names.map(databaseOf))].toSorted())
</script>

{#each databases as database (database)}
  <details open>
    <summary class="small muted clip">{database}</summary>
    <ul aria-label="Database {database}">
      {#each names.filter((name) => databaseOf(name) === database) as name (name)}
        <li>
          <a href={link(['data', name])} title={name} aria-current={name === open || undefined}>
            <span class="clip">{name.slice(name.indexOf('.') + 1)}</span>
            {#if sizes[name]}<span class="muted small">{count(sizes[name].documents)}</span>{/if}
          </a>
        </li>
      {/each}
    </ul>
  </details>
{/each}

<style>
  summary { cursor: pointer; padding: 8px 0 2px; font-weight: 600; }
  ul { list-style: none; padding: 0; }
  a { display: flex; gap: 8px; justify-content: space-between; align-items: baseline; }
  a { padding: 4px 8px 4px 13px; border-radius: 6px; color: inherit; text-decoration: none; }
  a:hover { background: var(--raised); }
  a[aria-current] { background: var(--accent-soft); color: var(--accent); font-weight: 600; }
  a[aria-current] .small { font-weight: 400; color: inherit; }
  @media (max-width: 760px) { a { padding-block: 9px; } }
</style>
