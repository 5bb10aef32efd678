<script>
  import { onMount } from 'svelte'
  import { hello, logout, session } from './lib/api.svelte.js'
  import { cluster, slow, watch } from './lib/cluster.svelte.js'
  import { route } from './lib/route.svelte.js'
  import Login from './parts/Login.svelte'
  import Overview from './pages/Overview.svelte'

  const pages = [
    { name: '', title: 'Overview' },
    { name: 'data', title: 'Data' },
    { name: 'queries', title: 'Queries', was: 'work' },
    { name: 'clients', title: 'Clients' },
    { name: 'insights', title: 'Insights' },
    { name: 'migrations', title: 'Migrations' },
    { name: 'jobs', title: 'Jobs' },
    { name: 'links', title: 'Links' },
    { name: 'plugins', title: 'Plugins' },
    { name: 'backups', title: 'Backups' },
    { name: 'security', title: 'Security', was: 'care' },
    { name: 'settings', title: 'Settings' },
  ]
  const now = $derived(pages.find((p) => [p.name, p.was].includes(route.path[0] ?? '')) ?? pages[0])
  const problems = $derived([...slow(), ...(cluster.status?.problems ?? [])].filter((p) => p.severity < 2))
  const worst = $derived(Math.min(...problems.map((p) => p.severity)))
  const outage = $derived(cluster.status?.problems.find((p) => p.outage))
  let theme = $state(localStorage.getItem('theme') ?? '')

  onMount(() => {
    hello().catch(() => {})
    return watch()
  })

  $effect(() => {
    document.title = [route.path[1], now.title, 'ImpossibleDB'].filter(Boolean).join(' · ')
  })

  function choose() {
    if (theme) {
      localStorage.setItem('theme', theme)
      document.documentElement.dataset.theme = theme
    } else {
      localStorage.removeItem('theme')
      delete document.documentElement.dataset.theme
    }
  }
</script>

<a class="skip" href="#content" onclick={(e) => (e.preventDefault(), document.getElementById('content').focus())}>Skip to content</a>
<div class="shell">
  <header class="side">
    <a class="brand" href="#/"><img src="/ui/icon.svg" alt="" width="20" height="20" />ImpossibleDB</a>
    <nav aria-label="Dashboard">
      {#each pages as p (p.name)}
        <a href="#/{p.name}" aria-current={p === now ? 'page' : undefined}>
          {p.title}
          {#if p.name === '' && problems.length}
            <span class={['badge', worst === 0 && 'bad']}>{problems.length}<span class="skip"> problems</span></span>
          {/if}
        </a>
      {/each}
      <a href="/docs/">Docs</a>
    </nav>
    <footer>
      {#if session.user}<span class="row">{session.user} <button class="plain" onclick={logout}>Log out</button></span>{/if}
      {#if session.node}<span class="wide">node {session.node}<br />{session.version || 'unknown version'}</span>{/if}
      <select aria-label="Theme" bind:value={theme} onchange={choose}>
        <option value="">Auto</option>
        <option value="light">Light</option>
        <option value="dark">Dark</option>
      </select>
    </footer>
  </header>
  <main class="page" id="content" tabindex="-1">
    {#if outage && (now.name !== '' || session.wanted)}
      <p class="failure outage" role="alert"><strong>Outage.</strong> {outage.what}. <a href="#/">See the cause</a></p>
    {/if}
    {#if session.wanted}
      <Login />
    {:else if now.name === ''}
      <Overview />
    {:else if now.name === 'data'}
      {#await import('./pages/Data.svelte') then page}<page.default />{/await}
    {:else if now.name === 'queries'}
      {#await import('./pages/Work.svelte') then page}<page.default />{/await}
    {:else if now.name === 'clients'}
      {#await import('./pages/Clients.svelte') then page}<page.default />{/await}
    {:else if now.name === 'insights'}
      {#await import('./pages/Insights.svelte') then page}<page.default />{/await}
    {:else if now.name === 'migrations'}
      {#await import('./pages/Migrations.svelte') then page}<page.default />{/await}
    {:else if now.name === 'jobs'}
      {#await import('./pages/Jobs.svelte') then page}<page.default />{/await}
    {:else if now.name === 'links'}
      {#await import('./pages/Links.svelte') then page}<page.default />{/await}
    {:else if now.name === 'plugins'}
      {#await import('./pages/Plugins.svelte') then page}<page.default />{/await}
    {:else}
      {#key now.name}{#await import('./pages/Care.svelte') then page}<page.default section={now.name} />{/await}{/key}
    {/if}
  </main>
</div>
