<script lang="ts">
  // Connection strings for the MongoDB protocol and the native one.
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
    const query = options.filter(Boolean).join('&')
    return `${scheme}://${user && `${encodeURIComponent(user)}@`}${hosts.join(',')}/${query && `?${query}`}`
  }

  const seeds = $derived(nodes.filter((n) => n.state !== 'lost').slice(0, maxSeeds).map((n) => n.client))
  const native = $derived(
    url('idb', seeds, [ports.tls && 'tls_ca=CA_FILE', ports.clientCertificate && 'tls_cert=CERT_FILE&tls_key=KEY_FILE', user !== '' && 'password_file=PASSWORD_FILE']),
  )
  const mongo = $derived(
    url('mongodb', [ports.mongo], [ports.tls && 'tls=true&tlsCAFile=CA_FILE', ports.clientCertificate && 'tlsCertificateKeyFile=CERT_AND_KEY_FILE']),
  )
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
    <dt>Go client, IDB_ADDR</dt>
    <dd><Command text={native} label="Copy the native connection string" /></dd>
  </dl>
</section>

<style>
  dl { display: grid; grid-template-columns: max-content minmax(0, 1fr); gap: 6px 16px; align-items: baseline; }
  dt { color: var(--muted); }
  @media (max-width: 760px) { dl { grid-template-columns: minmax(0, 1fr); } }
</style>
