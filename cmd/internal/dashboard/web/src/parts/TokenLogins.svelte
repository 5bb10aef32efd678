<script lang="ts">
  // Who has access without a password: API keys, and the users of identity providers.
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import { moment } from '../lib/format.js'
  import Act from './Act.svelte'
  import Listing from './Listing.svelte'

  /** Lists of api.Key and api.Provider. */
  interface Logins {
    keys: { Name: string; Role: string; Expires: number }[] | null
    providers: { Name: string; Issuer: string; SCIM?: string; Roles: { Group: string; Role: string }[] | null }[] | null
  }

  let logins: Promise<Logins> = $state(ask('tokenLogins'))

  async function revoke(name: string): Promise<void> {
    await ask('revokeKey', { name })
    logins = ask('tokenLogins')
  }
</script>

{#await logins then { keys, providers }}
  <Listing
    title="API keys" empty="No API keys are visible to you."
    columns={['Key', 'Role', 'Expires']} right={['Actions']} rows={keys ?? []}
  >
    {#snippet cells(key)}
      {const expires = $derived(key.Expires * 1000)}
      <td><strong>{key.Name}</strong></td>
      <td>{key.Role}</td>
      <td>{expires ? moment(expires) : 'never'}{expires && expires < Date.now() ? ' (expired)' : ''}</td>
      <td class="end">
        <Act
          small danger label="Revoke" title="Revoke {key.Name}"
          command={command('key', 'revoke', key.Name)} run={() => revoke(key.Name)}
        >
          <p>Clients that use this key lose their permissions.</p>
        </Act>
      </td>
    {/snippet}
  </Listing>
  <Listing
    title="Identity providers" empty="No identity providers are visible to you."
    columns={['Provider', 'Issuer', 'Who can log in', 'Roles by group']} rows={providers ?? []}
  >
    {#snippet cells(provider)}
      <td><strong>{provider.Name}</strong></td>
      <td>{provider.Issuer}</td>
      <td>{provider.SCIM ? 'users provisioned with SCIM' : 'every user with a token'}</td>
      <td>{provider.Roles?.map((r) => `${r.Group === '*' ? 'all users' : r.Group}: ${r.Role}`).join('; ')}</td>
    {/snippet}
  </Listing>
{:catch failure}
  <p class="failure" role="alert">{failure.message}</p>
{/await}
