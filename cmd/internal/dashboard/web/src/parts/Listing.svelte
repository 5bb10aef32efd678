<script lang="ts" generics="Row">
  // A section with a table, or with a sentence if there are no rows.
  import type { Snippet } from 'svelte'
  import Scroll from './Scroll.svelte'

  interface Props {
    title: string
    empty: string
    columns: string[]
    /** Columns after the others, aligned to the right. */
    right?: string[]
    rows: Row[]
    cells: Snippet<[Row]>
  }

  const { title, empty, columns, right = [], rows, cells }: Props = $props()
</script>

<section class="part">
  <div class="head"><h2>{title}</h2></div>
  {#if rows.length}
    <Scroll label={title}>
      <table>
        <thead>
          <tr>
            {#each columns as name (name)}<th>{name}</th>{/each}
            {#each right as name (name)}<th class="num">{name}</th>{/each}
          </tr>
        </thead>
        <tbody>{#each rows as row, i (i)}<tr>{@render cells(row)}</tr>{/each}</tbody>
      </table>
    </Scroll>
  {:else}<p class="muted">{empty}</p>{/if}
</section>
