<script lang="ts">
  // Connection strings for the MongoDB protocol and the native one, and code that uses them.
  import { curlSnippet, sdkSnippets, usesToken } from '../lib/snippets.ts'
  import Command from './Command.svelte'

  /** Mirrors dashboard.Ports. */
  interface Ports {
    mongo: string
    tls: boolean
    clientCertificate: boolean
  }

  interface Props {
    nodes: { client: string; state: string }[]
    /** The node that serves this page. */
    node: string
    /** The logged-in user; empty without authentication. */
    user: string
    ports: Ports
  }

  const { nodes, node, user, ports }: Props = $props()

  // A client learns the other nodes from any of these.
  const maxSeeds = 5

  function url(scheme: string, hosts: string[], options: (string | false)[]): string {
    const login = user && !usesToken(user) ? `${encodeURIComponent(user)}@` : ''
    const query = options.filter(Boolean).join('&')
    return `${scheme}://${login}${hosts.join(',')}/${query && `?${query}`}`
  }

  const seeds = $derived(nodes.filter((n) => n.state !== 'lost').slice(0, maxSeeds).map((n) => n.client))
  const secret = $derived(user && (usesToken(user) ? 'token_file=TOKEN_FILE' : 'password_file=PASSWORD_FILE'))
  const native = $derived(
    url('idb', seeds, [ports.tls && 'tls_ca=CA_FILE', ports.clientCertificate && 'tls_cert=CERT_FILE&tls_key=KEY_FILE', secret]),
  )
  const mongo = $derived(
    url('mongodb', [ports.mongo], [
      ports.tls && 'tls=true&tlsCAFile=CA_FILE',
      ports.clientCertificate && 'tlsCertificateKeyFile=CERT_AND_KEY_FILE',
      usesToken(user) && 'authMechanism=MONGODB-OIDC',
    ]),
  )
  const snippets: Record<string, string> = $derived({
    ...sdkSnippets(native),
    curl: curlSnippet(location.origin, user, ports.clientCertificate),
  })
  let client = $state('TypeScript')
</script>

<section class="part" aria-label="Connection strings">
  <div class="head">
    <h2>Connect</h2>
    {#if user || ports.tls}<span class="muted small">Replace the names in capitals with the paths of your files.</span>{/if}
  </div>
  <dl>
    <dt>MongoDB drivers, mongosh</dt>
    <dd>
      {#if ports.mongo}
        <Command text={mongo} label="Copy the MongoDB connection string" />
        {#if nodes.length > 1}<span class="muted small">This is node {node}. For failover, list the other nodes too.</span>{/if}
      {:else}
        <span class="muted">Disabled on node {node}. Start it with <code>--mongo-addr HOST:PORT</code>.</span>
      {/if}
    </dd>
    <dt>SDKs, IDB_ADDR</dt>
    <dd><Command text={native} label="Copy the native connection string" /></dd>
    <dt>Code</dt>
    <dd>
      <div class="tabs" role="group" aria-label="Client">
        {#each Object.keys(snippets) as name (name)}
          <button aria-pressed={client === name} onclick={() => (client = name)}>{name}</button>
        {/each}
      </div>
      <p><Command text={snippets[client]} label="Copy the code" /></p>
    </dd>
  </dl>
</section>

<style>
  dl { display: grid; grid-template-columns: max-content minmax(0, 1fr); gap: 6px 16px; align-items: baseline; }
  p { margin-top: 6px; }
  dt { color: var(--muted); }
  @media (max-width: 760px) { dl { grid-template-columns: minmax(0, 1fr); } }
</style>
