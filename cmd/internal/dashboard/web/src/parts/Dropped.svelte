<script lang="ts">
  // The collections that can be undropped.
  import * as data from '../lib/data.ts'
  import { command } from '../lib/command.js'
  import { moment } from '../lib/format.js'
  import Act from './Act.svelte'
  import Scroll from './Scroll.svelte'

  interface Dropped { name: string; id: number; dropped: number }

  const { restored }: { restored: (name: string) => Promise<void> } = $props()
  const shown = 50
  let all = $state.raw<Dropped[]>([])
  let name = $state('')
  let error = $state('')

  async function load(): Promise<void> {
    all = (await data.dropped()).toReversed()
  }
  load().catch((e: Error) => (error = e.message))

  async function undrop(c: Dropped): Promise<void> {
    await data.undrop(c.name, c.id, name)
    await restored(name)
  }
</script>

{#if error}<p class="failure" role="alert">{error}</p>{/if}
{#if all.length}
  <div class="head"><h2>Dropped collections</h2></div>
  <Scroll label="Dropped collections">
    <table>
      <thead><tr><th>Name</th><th>Dropped</th><th><span class="skip">Actions</span></th></tr></thead>
      <tbody>
        {#each all.slice(0, shown) as c (c.id)}
          <tr>
            <td>{c.name}</td>
            <td>{moment(c.dropped)}</td>
            <td class="end">
              <Act small label="Undrop" title="Undrop {c.name}" begin={() => (name = c.name)} ready={!!name} command={command('collection', 'undrop', c.name, '--id', String(c.id), ...(name === c.name ? [] : ['--as', name]))} run={() => undrop(c)}>
                <div class="form"><label class="field">Restore under the name<input bind:value={name} required /></label></div>
              </Act>
              <Act small danger label="Purge" title="Purge {c.name}" command={command('collection', 'purge', c.name, '--id', String(c.id))} run={() => data.purge(c.name, c.id).then(load)}><p>This frees its space. Only a backup can restore it then.</p></Act>
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
  {#if all.length > shown}<p class="muted small">These are the latest {shown}. <code>idb collection list --dropped</code> lists all.</p>{/if}
{/if}
