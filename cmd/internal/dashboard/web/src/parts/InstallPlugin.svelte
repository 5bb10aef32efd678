<script lang="ts">
  // Installs or upgrades a plugin, with exactly the capabilities that the dialog shows.
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { type Capabilities, type Offer, capabilityLines, grantFlags } from '../lib/plugins'
  import Act from './Act.svelte'

  interface Needs { all: Capabilities; more: Capabilities }

  const { registry, offer, done }: { registry: string; offer: Offer; done: () => Promise<void> } = $props()
  const manifest = $derived(offer.manifest)
  const label = $derived(offer.upgrade ? 'Upgrade' : 'Install')

  let values = $state<string[]>([]) // in the order of the manifest's settings
  let needs = $state.raw<Needs>()
  let problem = $state('')
  let granted = $state(false)
  let pending: AbortController | undefined

  const settings = $derived((manifest.settings ?? []).map(({ name, secret }, i) => ({ name, secret, value: values[i] })).filter((s) => s.value))
  const request = $derived({ registry, manifest, sha256: offer.sha256, settings, upgrade: offer.upgrade })
  const asked = $derived(capabilityLines(needs?.more ?? {}))
  const flags = $derived(settings.flatMap((s) => (s.secret ? ['--set-file', `${s.name}=FILE`] : ['--set', `${s.name}=${s.value}`])))
  const line = $derived(command('plugin', label.toLowerCase(), `${registry}/${manifest.name}@${manifest.version}`, ...flags, ...grantFlags(needs?.more ?? {})))

  /** Settings can name collections and hosts, so a change withdraws the grant. */
  async function check(): Promise<void> {
    pending?.abort()
    const { signal } = (pending = new AbortController())
    granted = false
    needs = undefined
    problem = ''
    try {
      const result: Needs = await ask('pluginNeeds', request, signal)
      if (!signal.aborted) needs = result
    } catch (e) {
      if (!signal.aborted) problem = (e as Error).message
    }
  }

  function set(i: number, value: string): void {
    values[i] = value
    check()
  }

  async function install(): Promise<void> {
    await ask('installPlugin', { ...request, grant: needs?.more })
    await done()
  }
</script>

<Act small {label} title="{label} {manifest.name} {manifest.version}" command={line} begin={check} run={install} ready={!!needs && (granted || !asked.length)}>
  <div class="about">
    <p>{manifest.description}</p>
    <p class="muted small">Signed by {offer.publisher}, in the registry {registry}{#if manifest.license}. License: {manifest.license}{/if}</p>
    <ul>{#each offer.handlers as handler (handler)}<li>{handler}</li>{/each}</ul>
    {#if manifest.settings}
      <div class="form">
        {#each manifest.settings as s, i (s.name)}
          <label class="field">
            {s.name}{s.required ? ' (required)' : ''}{s.description ? `: ${s.description}` : ''}
            <input type={s.secret ? 'password' : 'text'} autocomplete="off" value={values[i] ?? ''} placeholder={offer.upgrade ? 'unchanged' : s.default} oninput={(e) => set(i, e.currentTarget.value)} />
          </label>
        {/each}
      </div>
    {/if}
    <h3>Capabilities</h3>
    {#if needs}
      <ul aria-label="Capabilities">
        {#each capabilityLines(needs.all) as capability (capability)}
          <li>{capability}{#if offer.upgrade && asked.includes(capability)}<strong class="warn">&nbsp;(new)</strong>{/if}</li>
        {:else}
          <li>none</li>
        {/each}
      </ul>
      {#if asked.length}<label class="check"><input type="checkbox" bind:checked={granted} />Grant these capabilities</label>{/if}
    {:else}
      <p>{offer.access}</p>
      <p class="warn" role="status">{problem}</p>
    {/if}
  </div>
</Act>

<style>
  .about { overflow-wrap: anywhere; }
  ul { margin: 6px 0 10px; padding-left: 20px; }
</style>
