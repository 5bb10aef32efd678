<script lang="ts">
  import { onMount } from 'svelte'
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { call } from '../lib/data'
  import { type Offer, type Plugin, type Registry, capabilityLines } from '../lib/plugins'
  import Act from '../parts/Act.svelte'
  import InstallPlugin from '../parts/InstallPlugin.svelte'
  import Scroll from '../parts/Scroll.svelte'

  /** How many packages of a registry are shown at once. */
  const MOST = 100

  let plugins = $state.raw<Plugin[]>()
  let registries = $state.raw<Registry[]>()
  let errors = $state({ plugins: '', registries: '' })
  let search = $state('')

  async function attempt(part: keyof typeof errors, request: () => Promise<unknown>): Promise<void> {
    try {
      await request()
      errors[part] = ''
    } catch (e) {
      errors[part] = (e as Error).message
    }
  }

  async function load(): Promise<void> {
    await Promise.all([
      attempt('plugins', async () => (plugins = (await call('GET', 'plugins')).plugins)),
      attempt('registries', async () => (registries = await ask('pluginCatalog'))),
    ])
  }

  async function change(name: string, action: string): Promise<void> {
    await (action === 'remove' ? call('DELETE', `plugins/${name}`) : call('POST', `plugins/${name}/${action}`, {}))
    await load()
  }

  function matches({ manifest, publisher }: Offer): boolean {
    const text = `${manifest.name} ${manifest.description ?? ''} ${publisher}`.toLowerCase()
    return search.toLowerCase().split(/\s+/).every((word) => text.includes(word))
  }

  onMount(() => void load())
</script>

<h1>Plugins</h1>
<p class="lead">WebAssembly modules that extend this cluster. <a href="/docs/plugins">About plugins</a></p>
{#if errors.plugins}<p class="failure" role="alert">{errors.plugins}</p>{:else if !plugins}<p class="empty">Loading…</p>{/if}

{#if plugins?.length}
  <Scroll label="Installed plugins">
    <table>
      <thead><tr><th>Name</th><th>Version</th><th>From</th><th>State</th><th>Capabilities</th><th><span class="skip">Actions</span></th></tr></thead>
      <tbody>
        {#each plugins as { name, disabled, current, previous, triggers } (name)}
          {@const [label, action] = disabled ? ['Enable', 'enable'] : ['Disable', 'disable']}
          <tr>
            <td><strong>{name}</strong></td>
            <td>{current.manifest.version}</td>
            <td>{current.origin.registry ? `${current.origin.registry}, by ${current.origin.publisher}` : 'a file'}</td>
            <td>
              {disabled ? 'disabled' : 'enabled'}
              {#each triggers ?? [] as t, i (i)}{#if t.error}<div class="bad small">Trigger {t.name}: {t.error}</div>{/if}{/each}
              {#each registries ?? [] as r (r.name)}{#if Object.hasOwn(r.advisories, name)}<div class="bad small">Yanked by {r.name}: {r.advisories[name]}</div>{/if}{/each}
            </td>
            <td>{capabilityLines(current.grant).join(', ') || 'none'}</td>
            <td class="end">
              {#if previous}
                <Act small label="Roll back" title="Roll back {name}" command={command('plugin', 'rollback', name)} run={() => change(name, 'rollback')}>
                  <p>Returns to version {previous.manifest.version}, with its settings and capabilities: {capabilityLines(previous.grant).join(', ') || 'none'}.</p>
                </Act>
              {/if}
              <Act small {label} title="{label} {name}" command={command('plugin', action, name)} run={() => change(name, action)}><p>Writes skip the hooks of a disabled plugin, its calls fail, and its triggers wait.</p></Act>
              <Act small danger label="Remove" title="Remove {name}" command={command('plugin', 'remove', name)} run={() => change(name, 'remove')}><p>The documents that it has written stay.</p></Act>
            </td>
          </tr>
        {/each}
      </tbody>
    </table>
  </Scroll>
{:else if plugins}<p class="muted">No plugins are installed.</p>{/if}

<section class="part">
  <div class="head">
    <h2>Catalog</h2>
    {#if registries?.length}<input class="push" type="search" aria-label="Search the catalog" placeholder="Search" bind:value={search} />{/if}
  </div>
  {#if errors.registries}<p class="failure" role="alert">{errors.registries}</p>{/if}
  {#each registries ?? [] as r (r.name)}
    {@const found = r.offers.filter(matches)}
    <h3>{r.name} <span class="muted small">{r.location}</span></h3>
    {#if r.error}
      <p class="failure" role="alert">{r.error}</p>
    {:else if found.length}
      <Scroll label="Packages of {r.name}">
        <table>
          <thead><tr><th>Name</th><th>Version</th><th>Publisher</th><th>Description</th><th>Capabilities</th><th><span class="skip">Actions</span></th></tr></thead>
          <tbody>
            {#each found.slice(0, MOST) as offer (offer.sha256)}
              <tr>
                <td><strong>{offer.manifest.name}</strong></td>
                <td>{offer.manifest.version}</td>
                <td>{offer.publisher}</td>
                <td>{offer.manifest.description}{#if offer.advisory}<div class="bad small">Yanked: {offer.advisory}</div>{/if}</td>
                <td>{offer.access}</td>
                <td class="end">
                  {#if !offer.upgrade && plugins?.some((p) => p.name === offer.manifest.name)}
                    <span class="muted">installed</span>
                  {:else if !offer.advisory}
                    <InstallPlugin registry={r.name} {offer} done={load} />
                  {/if}
                </td>
              </tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
      {#if found.length > MOST}<p class="muted small">Search to see the other {found.length - MOST} packages.</p>{/if}
    {:else}<p class="muted">No packages found.</p>{/if}
  {/each}
  {#if registries?.length === 0}<p class="muted">The cluster has no registries. An administrator adds one with <code>idb registry add</code>. <a href="/docs/plugins#install-a-plugin">About registries</a></p>{/if}
</section>

<style>
  .lead { margin-bottom: 12px; }
  h3 { margin: 14px 0 6px; overflow-wrap: anywhere; }
</style>
