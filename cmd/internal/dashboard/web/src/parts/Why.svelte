<script>
  // Says why a user may do something, or what is missing.
  import { ask } from '../lib/api.svelte.js'
  import { command } from '../lib/command.js'
  import Command from './Command.svelte'

  let { users } = $props()
  const uid = $props.id()
  let user = $state('')
  let operation = $state('read')
  let on = $state('')
  let answer = $state(null)
  let error = $state('')

  async function why(e) {
    e.preventDefault()
    try {
      answer = { ...(await ask('why', { user, operation, on })), command: command('access', 'why', user, operation, on || undefined) }
      error = ''
    } catch (e) {
      answer = null
      error = e.message
    }
  }
</script>

<form class="ask" onsubmit={why}>
  <label class="field">User<input bind:value={user} list="{uid}users" placeholder="name" autocomplete="off" required /></label>
  <datalist id="{uid}users">{#each users as u (u.name)}<option value={u.name}></option>{/each}</datalist>
  <label class="field">Operation<input bind:value={operation} list="{uid}operations" autocomplete="off" required /></label>
  <datalist id="{uid}operations">{#each ['read', 'write', 'manage', 'operate', 'users', 'monitor', 'audit', 'find', 'create_index', 'settings'] as o (o)}<option value={o}></option>{/each}</datalist>
  <label class="field">Resource<input bind:value={on} placeholder="COLLECTION or COLLECTION/ID" autocomplete="off" /></label>
  <button>Check</button>
</form>
{#if error}<p class="failure" role="alert">{error}</p>{/if}
{#if answer}
  <p class={['answer', answer.allowed ? 'good' : 'bad']} role="status">{answer.text}</p>
  <Command text={answer.command} />
{/if}

<style>
  .ask { display: flex; flex-wrap: wrap; gap: 8px 12px; align-items: end; }
  .field { flex: 1 1 150px; max-width: 280px; }
  .answer { margin: 12px 0 6px; white-space: pre-line; overflow-wrap: anywhere; }
  .failure { margin-top: 12px; }
</style>
