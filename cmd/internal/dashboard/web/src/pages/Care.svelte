<script>
  import { onMount } from 'svelte'
  import { ask, session } from '../lib/api.svelte.js'
  import { cluster, refresh } from '../lib/cluster.svelte.js'
  import { command } from '../lib/command.js'
  import { ago, duration, moment, seconds } from '../lib/format.js'
  import Act from '../parts/Act.svelte'
  import Audit from '../parts/Audit.svelte'
  import Command from '../parts/Command.svelte'
  import Policies from '../parts/Policies.svelte'
  import Scroll from '../parts/Scroll.svelte'
  import TokenLogins from '../parts/TokenLogins.svelte'
  import Why from '../parts/Why.svelte'

  let { section } = $props() // backups, security or settings

  let access = $state(null)
  let error = $state('')
  let name = $state('')
  let password = $state('')
  let roles = $state('')
  let role = $state({ name: '', rights: 'read', on: '', prefix: '' })
  let copy = $state({ to: '', every: '1h', full: '168h', keep: '720h' })
  let retention = $state('')
  let explicit = $state(false)

  const s = $derived(cluster.status)
  const words = (text) => text.split(/[\s,]+/).filter(Boolean)
  const flag = (name, text) => (text && seconds(text) ? [name, duration(seconds(text))] : [])
  const right = (text) => !text || seconds(text) !== undefined

  async function load() {
    try {
      access = await ask('access')
      error = ''
    } catch (e) {
      error = e.message
    }
  }
  onMount(() => void (section === 'security' && load()))

  const user = (change, name, more = {}) => async () => {
    await ask('user', { change, name, ...more })
    password = ''
    await load()
  }
  // present fills in the schedule that there is.
  function present() {
    const { destination, every, full, keep } = s.copies ?? {}
    const time = (n) => (n ? duration(n) : '')
    if (destination) copy = { to: destination, every: time(every), full: time(full), keep: time(keep) }
  }
  async function schedule(off) {
    await ask('copies', off ? {} : { destination: copy.to, every: seconds(copy.every), full: seconds(copy.full) ?? 0, keep: seconds(copy.keep) ?? 0 })
    await refresh()
  }
  async function settings() {
    await ask('settings', { ExplicitCollections: explicit, RetentionSeconds: retention ? seconds(retention) : 0 })
    await refresh()
  }
  async function leaders(place) {
    await ask('leaders', { place })
    await refresh()
  }
</script>

{#if section === 'security'}
  <h1>Security</h1>
  <p class="lead">Users, API keys, identity providers, roles, policies and the audit log.</p>

  <section class="part">
    <div class="head">
      <h2>Users</h2>
      <span class="push">
        <Act label="New user" begin={() => (name = password = roles = '')} ready={name !== '' && password !== ''} command={command('user', 'create', name || 'NAME', ...words(roles).flatMap((r) => ['--role', r]))} run={user('create', name, { password, roles: words(roles) })}>
          <div class="form">
            <label class="field">Name<input bind:value={name} autocomplete="off" required /></label>
            <label class="field">Password<input type="password" bind:value={password} autocomplete="new-password" required /></label>
            <label class="field">Roles<input bind:value={roles} placeholder={access?.users.length ? 'reader' : 'admin'} list="roles" /></label>
            <datalist id="roles">{#each access?.roles ?? [] as r (r.name)}<option value={r.name}></option>{/each}</datalist>
          </div>
        </Act>
      </span>
    </div>
    {#if error}<p class="failure" role="alert">{error}</p>
    {:else if access?.users.length}
      <Scroll label="Users">
        <table>
          <thead><tr><th>User</th><th>Roles</th><th><span class="skip">Actions</span></th></tr></thead>
          <tbody>
            {#each access.users as u (u.name)}
              <tr>
                <td><strong>{u.name}</strong></td>
                <td>{u.roles.join(', ') || 'none (no permissions)'}</td>
                <td class="end">
                  <Act small label="Roles" title="Roles of {u.name}" begin={() => (roles = u.roles.join(', '))} command={command('user', 'roles', u.name, ...words(roles))} run={user('roles', u.name, { roles: words(roles) })}>
                    <div class="form"><label class="field">Roles (replaces the current ones)<input bind:value={roles} /></label></div>
                  </Act>
                  <Act small label="Password" title="New password for {u.name}" begin={() => (password = '')} ready={password !== ''} text="Existing sessions of this user must log in again." command={command('user', 'password', u.name)} run={user('password', u.name, { password })}>
                    <div class="form"><label class="field">Password<input type="password" bind:value={password} autocomplete="new-password" /></label></div>
                  </Act>
                  <Act small danger label="Remove" title="Remove {u.name}" command={command('user', 'drop', u.name)} run={user('drop', u.name)} />
                </td>
              </tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
    {:else if access && session.user}
      <p class="muted">No users are visible to you.</p>
    {:else if access}
      <p>Authentication is disabled because there are no users: anyone who can reach the cluster has full access. The first user must have the admin role, and creating it enables authentication.</p>
    {:else}
      <p class="muted">Loading…</p>
    {/if}
  </section>

  {#if access}
    <TokenLogins />
    <section class="part">
      <div class="head">
        <h2>Roles</h2>
        <span class="push">
          <Act label="Grant" title="Grant permissions to a role" ready={role.name !== '' && role.on !== ''} command={command('role', 'grant', role.name || 'ROLE', role.rights, '--on', role.on || 'COLLECTION', ...(role.prefix ? ['--prefix', role.prefix] : []))} run={async () => (await ask('role', { change: 'grant', ...role }), await load())}>
            <div class="form">
              <label class="field">Role<input bind:value={role.name} required /></label>
              <label class="field">Permissions: read, write, manage, operate, monitor, users, audit, provision<input bind:value={role.rights} required /></label>
              <label class="field">Collection, name pattern (shop.*), or everything (*)<input bind:value={role.on} required /></label>
              <label class="field">Restrict to document IDs with this prefix<input bind:value={role.prefix} placeholder="all" /></label>
            </div>
          </Act>
        </span>
      </div>
      <Scroll label="Roles">
        <table>
          <thead><tr><th>Role</th><th>Permissions</th><th><span class="skip">Actions</span></th></tr></thead>
          <tbody>
            {#each access.roles as r (r.name)}
              <tr>
                <td><strong>{r.name}</strong></td>
                <td>{r.grants.map((g) => `${g.rights.replaceAll(',', ', ')} on ${g.on === '*' ? 'everything' : g.on}${g.prefix ? ` for IDs with the prefix ${g.prefix}` : ''}`).join('; ')}</td>
                <td class="end">{#if r.builtIn}<span class="muted small">built in</span>{:else}<Act small danger label="Remove" title="Remove role {r.name}" command={command('role', 'drop', r.name)} run={async () => (await ask('role', { change: 'drop', name: r.name }), await load())} />{/if}</td>
              </tr>
            {/each}
          </tbody>
        </table>
      </Scroll>
    </section>
    <Policies />
    {#if access.users.length}
      <section class="part">
        <div class="head"><h2>Check a permission</h2></div>
        <Why users={access.users} />
      </section>
    {/if}
  {/if}

  <section class="part">
    <div class="head"><h2>Audit log</h2></div>
    <Audit />
  </section>
{:else if !s}
  <h1>{section === 'backups' ? 'Backups' : 'Settings'}</h1>
  {#if cluster.error}<p class="failure" role="alert">{cluster.error.message}</p>{:else}<p class="lead">Loading…</p>{/if}
{:else if section === 'backups'}
  <h1>Backups</h1>
  <p class="lead">Scheduled backups and point-in-time restore.</p>

  <section class="part">
    <div class="head">
      <h2>Schedule</h2>
      <span class="push row">
        <Act label={s.copies ? 'Change' : 'Schedule'} title="Backup schedule" begin={present} ready={copy.to !== '' && !!seconds(copy.every) && right(copy.full) && right(copy.keep)} command={command('backup', 'schedule', copy.to || 'FOLDER', ...flag('--every', copy.every), ...flag('--full-every', copy.full), ...flag('--expire', copy.keep), ...(s.copies?.encrypted ? ['--key-file', 'KEY'] : []))} run={() => schedule(false)}>
          <div class="form">
            <label class="field">Destination: a directory that every node can access, or s3://BUCKET/FOLDER<input bind:value={copy.to} required /></label>
            <label class="field">Backup interval<input bind:value={copy.every} /></label>
            <label class="field">Full backup interval<input bind:value={copy.full} placeholder="never" /></label>
            <label class="field">Retention<input bind:value={copy.keep} placeholder="forever" /></label>
          </div>
        </Act>
        {#if s.copies}<Act danger label="Stop" title="Stop scheduled backups" text="Existing backups are kept." command="idb backup schedule --off" run={() => schedule(true)} />{/if}
      </span>
    </div>
    {#if s.copies}
      <dl>
        <dt>Destination</dt><dd><code>{s.copies.destination}</code>{s.copies.encrypted ? ', encrypted' : ''}</dd>
        <dt>Interval</dt><dd>{duration(s.copies.every)}{s.copies.full ? `, with a full backup every ${duration(s.copies.full)}` : ''}</dd>
        <dt>Retention</dt><dd>{s.copies.keep ? duration(s.copies.keep) : 'forever'}</dd>
        <dt>Last success</dt><dd class={[s.copies.overdue && 'bad']}>{s.copies.last ? `${moment(s.copies.last)}, ${ago(s.copies.last, s.now)}` : 'none yet'}</dd>
        {#if s.copies.failedAt}<dt>Last failure</dt><dd class="bad">{moment(s.copies.failedAt)}: {s.copies.failure}</dd>{/if}
      </dl>
      <h3>Point-in-time restore</h3>
      <p>You can restore to any time that the backups cover. This command restores a collection, as it was 24 hours ago, under a new name:</p>
      <Command text={command('backup', 'restore', s.copies.destination, '--collection', 'COLLECTION', '--into', 'COLLECTION-before', '--at', '24h', ...(s.copies.encrypted ? ['--key-file', 'KEY'] : []))} />
      <p class="small muted">To recover a single document, open it under Data and restore a version from its history. <a href="/docs/restore">Restore guide</a></p>
    {:else}
      <p>No backups are scheduled. Replication protects against node failures, but not against accidental deletion. <a href="/docs/backup">Backup guide</a></p>
    {/if}
  </section>
{:else}
  <h1>Settings</h1>
  <p class="lead">These settings apply to all nodes. <a href="/docs/configuration">Node settings</a> come from flags or a file.</p>

  <section class="part">
    <div class="head">
      <h2>Cluster</h2>
      <span class="push">
        <Act label="Change" title="Cluster settings" begin={() => ((explicit = s.settings.ExplicitCollections), (retention = ''))} ready={right(retention)} command={command('cluster', 'settings', ...flag('--retention', retention), `--explicit-collections=${explicit}`)} run={settings}>
          <div class="form">
            <label class="field">History retention<input bind:value={retention} placeholder={duration(s.settings.RetentionSeconds || 3600)} /></label>
            <label class="check"><input type="checkbox" bind:checked={explicit} />Reject writes to collections that do not exist</label>
          </div>
        </Act>
      </span>
    </div>
    <dl>
      <dt>History retention</dt><dd>{duration(s.settings.RetentionSeconds || 3600)}</dd>
      <dt>New collections</dt><dd>{s.settings.ExplicitCollections ? 'must be created explicitly' : 'are created by the first write'}</dd>
      <dt>Leader placement</dt>
      <dd>
        {{ together: 'together, on as few nodes as possible', auto: 'automatic, near the clients' }[s.leaders] ?? 'spread across all nodes'}
        {#if s.nodes.length > 1}
          {const other = $derived(s.leaders === 'together' ? 'spread' : 'together')}
          <Act small label={other === 'spread' ? 'Spread' : 'Place together'} title={other === 'spread' ? 'Spread leaders across all nodes' : 'Place leaders on as few nodes as possible'} text={other === 'spread' ? 'Each node serves a share of the reads and writes.' : 'Cross-shard transactions become cheaper, but one node serves all reads and writes.'} command="idb cluster leaders {other}" run={() => leaders(other)} />
        {/if}
      </dd>
    </dl>
  </section>
{/if}

<style>
  dl { display: grid; grid-template-columns: 130px minmax(0, 1fr); gap: 5px 14px; align-items: baseline; }
  dt { color: var(--muted); }
  h3 { margin: 24px 0 2px; }
  h3 ~ p { margin: 6px 0; }
  .row { gap: 8px; }
</style>
