<script lang="ts">
  // Has the server decide an operation for a chosen user, without running it.
  import { onMount } from 'svelte'
  import { ask } from '../lib/api.svelte.js'
  import { checkAccess, toJSON, type AccessDecision } from '../lib/data.ts'
  import { pretty } from '../lib/json.js'
  import Json from './Json.svelte'

  /** The version is that of the policy. */
  const { collection, version }: { collection: string; version: number } = $props()

  const operations = ['read', 'insert', 'update', 'replace', 'delete']
  const uid = $props.id()
  const form = $state({ user: '', operation: 'read', id: '', groups: '', claims: '', document: '', change: '' })
  const hasToken = $derived(form.user.includes(':'))
  const hasChange = $derived(['update', 'replace'].includes(form.operation))
  const inputs = $derived(JSON.stringify([form, version]))

  let users = $state.raw<{ name: string }[]>([])
  let tried = $state.raw<{ inputs: string; decision: Promise<AccessDecision> }>()

  onMount(() => void ask('access').then((access) => (users = access.users), () => {})) // only for suggestions

  /** An ID is a JSON value, or else a string without its quotes. */
  function idJSON(): string {
    try {
      return toJSON(form.id, 'The ID')
    } catch {
      return JSON.stringify(form.id)
    }
  }

  async function decide(): Promise<AccessDecision> {
    const members = [`"user":${JSON.stringify(form.user)}`, `"operation":"${form.operation}"`]
    if (form.id) members.push(`"id":${idJSON()}`)
    if (form.document) members.push(`"document":${toJSON(form.document, 'The document')}`)
    if (hasChange && form.change) members.push(`"change":${toJSON(form.change, 'The change')}`)
    if (hasToken && form.groups) members.push(`"groups":${JSON.stringify(form.groups.trim().split(/\s*,\s*/))}`)
    if (hasToken && form.claims) members.push(`"claims":${toJSON(form.claims, 'The object of claims')}`)
    return checkAccess(collection, `{${members.join(',')}}`)
  }

  function submit(event: Event): void {
    event.preventDefault()
    tried = { inputs, decision: decide() }
  }
</script>

{#snippet field(label: string, name: keyof typeof form, placeholder: string)}
  <label class="field">{label}<input bind:value={form[name]} {placeholder} /></label>
{/snippet}

<form onsubmit={submit}>
  <div class="head"><h2>Try as a user</h2><span class="muted small">This changes no data.</span></div>
  <div class="form">
    <label class="field">
      User<input bind:value={form.user} list={uid} placeholder="ada, key/NAME or PROVIDER:USER" required />
    </label>
    <datalist id={uid}>{#each users as { name } (name)}<option value={name}></option>{/each}</datalist>
    {#if hasToken}
      {@render field('Groups of the token', 'groups', 'staff, sales')}
      {@render field('Claims of the token', 'claims', '{teams: ["red"]}')}
    {/if}
    <label class="field">
      Operation
      <select bind:value={form.operation}>{#each operations as name (name)}<option>{name}</option>{/each}</select>
    </label>
    {@render field('Document ID', 'id', 't1, 42, "42" or ObjectId("…")')}
    {@render field('Document, instead of a stored one', 'document', '{owner: "ada"}')}
    {#if hasChange}{@render field('Change', 'change', 'an update, or the replacement')}{/if}
  </div>
  <button class="main">Try</button>
</form>

{#if tried?.inputs === inputs}
  <div class="decision">
    {#await tried.decision then decision}
      <div role="status">
        {#if decision.allowed}<h3 class="good">Allowed{form.id || form.document ? '' : ', within the rules'}</h3>
        {:else}<h3 class="bad">Denied: {decision.reason}</h3>{/if}
        {#if decision.document}<Json text={pretty(decision.document)} />{/if}
        {#each decision.rules ?? [] as rule, i (i)}<p class="mono muted">{rule}</p>{/each}
      </div>
    {:catch failure}
      <p class="failure" role="alert">{failure.message}</p>
    {/await}
  </div>
{/if}

<style>
  form { margin-top: 30px; }
  .form { grid-template-columns: repeat(auto-fill, minmax(240px, 1fr)); }
  .decision { margin-top: 14px; overflow-wrap: anywhere; }
</style>
