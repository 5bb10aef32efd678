<script lang="ts" module>
  export interface Reference { field: string; to: string; onDelete: string; state?: string }
</script>

<script lang="ts">
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import Act from './Act.svelte'
  import Scroll from './Scroll.svelte'

  const { collection, references, changed }: { collection: string; references: Reference[]; changed: () => Promise<void> } = $props()
  const added = $state<Reference>({ field: '', to: '', onDelete: 'restrict' })

  async function change(operation: string, reference: Reference): Promise<void> {
    await ask(operation, { collection, ...reference })
    await changed()
  }
</script>

<section class="part">
  <div class="head">
    <h3>References</h3>
    <span class="push">
      <Act
        label="Add reference"
        title="Add a reference to {collection}"
        text="Each value of the field must be null or the ID of a document in the target. The field gets an index."
        ready={!!added.field && !!added.to}
        command={command('reference', 'add', collection, added.field || 'FIELD', added.to || 'TARGET', '--on-delete', added.onDelete)}
        run={() => change('addReference', added)}
      >
        <div class="form">
          <label class="field">Field<input bind:value={added.field} required /></label>
          <label class="field">Target collection<input bind:value={added.to} required /></label>
          <label class="field">When the target is deleted<select bind:value={added.onDelete}>{#each ['restrict', 'cascade', 'set-null'] as action (action)}<option>{action}</option>{/each}</select></label>
        </div>
      </Act>
    </span>
  </div>
  {#if references.length}
    <Scroll label="References">
      <table>
        <thead><tr><th>Field</th><th>Target</th><th>On delete</th><th>State</th><th><span class="skip">Actions</span></th></tr></thead>
        <tbody>
          {#each references as r (r.field)}
            <tr>
              <td class="mono">{r.field}</td>
              <td>{r.to}</td>
              <td>{r.onDelete}</td>
              <td>{r.state}</td>
              <td class="end"><Act small danger label="Drop" title="Drop the reference of {r.field}" command={command('reference', 'drop', collection, r.field)} run={() => change('dropReference', r)}><p>Its index stays.</p></Act></td>
            </tr>
          {/each}
        </tbody>
      </table>
    </Scroll>
  {:else}
    <p class="muted">No field references another collection.</p>
  {/if}
</section>
