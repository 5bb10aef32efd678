<script lang="ts">
  import * as data from '../lib/data.ts'
  import { command } from '../lib/command.js'
  import Act from './Act.svelte'

  const { name, renamed }: { name: string; renamed: (to: string) => Promise<void> } = $props()
  let to = $state('')
  let mode = $state('')

  async function rename(): Promise<void> {
    await data.rename(name, to, mode)
    await renamed(to)
  }
</script>

<Act small label="Rename" title="Rename {name}" text="Permissions and views stay with the name." begin={() => (to = mode = '')} ready={!!to} command={command('collection', 'rename', name, to || 'NAME', !!mode && `--${mode}`)} run={rename}>
  <div class="form">
    <label class="field">New name<input bind:value={to} required /></label>
    <label class="field">If that collection exists
      <select bind:value={mode}><option value="">Fail</option><option value="replace">Replace it</option><option value="swap">Swap the two</option></select>
    </label>
  </div>
</Act>
