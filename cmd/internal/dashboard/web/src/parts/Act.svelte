<script>
  // A button that changes something. It asks first, and shows the command that does the same.
  // then takes the button's place when it is done, where the page itself shows no difference yet.
  // run gets a signal that the dialog was closed, for what takes several steps.
  import Command from './Command.svelte'

  let { label, title = label, text = '', command, run, then = '', danger = false, disabled = false, small = false, ready = true, begin = () => {}, children } = $props()
  let dialog = $state()
  let busy = $state(false)
  let error = $state('')
  let open = $state(false)
  let finished = $state(false)
  let closed // an AbortController

  function ask() {
    begin() // fills in what is asked for
    error = ''
    open = true
    dialog.showModal()
  }

  async function act(e) {
    e.preventDefault()
    busy = true
    error = ''
    closed = new AbortController()
    const { signal } = closed
    try {
      await run(signal)
      if (!signal.aborted) dialog.close()
      finished = true
    } catch (e) {
      if (!signal.aborted) error = e.message
    }
    busy = false
  }
</script>

{#if finished && then}
  <span class="good" role="status">{then}</span>
{:else}
  <button class={[small && 'plain', danger && !small && 'danger']} type="button" {disabled} onclick={ask}>{label}</button>
{/if}
<dialog bind:this={dialog} onclose={() => ((open = false), closed?.abort())} aria-label={title}>
  {#if open}
    <form onsubmit={act}>
      <h2>{title}</h2>
      {#if text}<p>{text}</p>{/if}
      {@render children?.()}
      <p class="same">Equivalent command</p>
      <Command text={command} />
      {#if error}<p class="failure" role="alert">{error}</p>{/if}
      <div class="row end">
        <button type="button" onclick={() => dialog.close()}>Cancel</button>
        <button class={danger ? 'danger' : 'main'} disabled={busy || !ready}>{busy ? 'Working…' : label}</button>
      </div>
    </form>
  {/if}
</dialog>

<style>
  dialog { white-space: normal; text-align: left; font-size: 14px; }
  .same { color: var(--muted); font-size: 12.5px; margin: 14px 0 4px; }
  .failure { margin-top: 12px; }
</style>
