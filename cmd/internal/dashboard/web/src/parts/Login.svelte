<script>
  import { onMount } from 'svelte'
  import { hello, session } from '../lib/api.svelte.js'
  import { refresh } from '../lib/cluster.svelte.js'

  let user = $state('')
  let password = $state('')
  let error = $state('')
  let providers = $state([])

  onMount(async () => {
    const me = await fetch('/whoami').then((r) => r.json()).catch(() => null)
    providers = me?.providers ?? []
  })

  function signOn(provider) {
    location.assign(`/login/oidc/${encodeURIComponent(provider)}?page=${encodeURIComponent(location.hash.slice(1))}`)
  }

  async function login(e) {
    e.preventDefault()
    error = ''
    const r = await fetch('/login', {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({ user, password }),
    }).catch(() => null)
    if (!r?.ok) {
      error = r ? (await r.text()).trim() : 'This node is not responding.'
      return
    }
    password = ''
    session.wanted = false
    await hello()
    await refresh()
  }
</script>

<form onsubmit={login}>
  <h1>Log in</h1>
  <p class="lead">This cluster requires authentication.</p>
  <div class="form">
    {#each providers as provider (provider)}
      <div><button type="button" class="main" onclick={() => signOn(provider)}>Continue with {provider}</button></div>
    {/each}
    <label class="field">User<input bind:value={user} autocomplete="username" required /></label>
    <label class="field">Password<input type="password" bind:value={password} autocomplete="current-password" required /></label>
    {#if error}<p class="failure" role="alert">{error}</p>{/if}
    <div><button class="main">Log in</button></div>
  </div>
</form>

<style>
  form { max-width: 320px; margin: 12vh auto 0; }
</style>
