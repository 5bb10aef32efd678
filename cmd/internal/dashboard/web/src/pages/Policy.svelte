<script lang="ts">
  // The editor of a collection's access policy.
  import { onMount } from 'svelte'
  import { session } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import * as data from '../lib/data.ts'
  import { fold, strict } from '../lib/json.js'
  import Act from '../parts/Act.svelte'
  import Editor from '../parts/Editor.svelte'
  import TryAccess from '../parts/TryAccess.svelte'

  const { collection }: { collection: string } = $props()

  const example = '{version: 2, roles: {member: {read: {owner: "$$user.id"}, hidden: ["notes"]}}}'

  let stored = $state.raw<data.VersionedText>()
  let text = $state('')
  let error = $state('')

  async function load(): Promise<void> {
    stored = await data.policy(collection)
    text = fold(stored.text)
  }

  onMount(() => void load().catch((e: Error) => (error = e.message)))
</script>

{#if error}<p class="failure" role="alert">{error}</p>{/if}
{#if stored}
  {const version = $derived(stored.version)}
  <div class="form">
    <p>
      {#if !version}This collection has no access policy.
      {:else if session.user}Saved version {version} is in force.
      {:else}Saved version {version} has no effect until the cluster has users.{/if}
      <a href="/docs/policies#rules">How to write rules</a>
    </p>
    <Editor bind:value={text} label="Policy" hint={example} least="6em" />
    <div class="row">
      <Act
        label="Set policy" title="Set the policy of {collection}" disabled={!text.trim()}
        command={command('policy', 'set', collection, strict(text), '--if-version', String(version))}
        run={() => data.setPolicy(collection, text, version).then(load)}
      >
        <p>It applies at once, also to open feeds and live queries.</p>
      </Act>
      <Act
        danger label="Remove policy" title="Remove the policy of {collection}" disabled={!version}
        command={command('policy', 'remove', collection)} run={() => data.removePolicy(collection).then(load)}
      >
        <p>Users then have their permissions on all documents and fields.</p>
      </Act>
      {#if text !== fold(stored.text)}<span class="warn small">Set the policy to try your changes.</span>{/if}
    </div>
  </div>
  <TryAccess {collection} {version} />
{/if}
