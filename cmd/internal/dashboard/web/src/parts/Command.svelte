<script>
  // A command line of idb, to copy.
  let { text, label = 'Copy the command' } = $props()
  let copied = $state(false)

  async function copy() {
    try {
      await navigator.clipboard.writeText(text)
    } catch {
      return // not over plain HTTP from elsewhere; the text can be selected
    }
    copied = true
    setTimeout(() => (copied = false), 1500)
  }
</script>

<span class="command">
  <code>{#each text.split(/(?<= )(--[a-z-]{1,30})/) as part, i (i)}<span class:flag={i % 2}>{part}</span>{/each}</code>
  <button class="plain" onclick={copy} type="button" aria-label={label}>{copied ? 'Copied' : 'Copy'}</button>
</span>

<style>
  .command { display: inline-flex; max-width: 100%; align-items: center; background: var(--raised); border-radius: 6px; padding: 1px 2px 1px 9px; }
  code { white-space: pre-wrap; overflow-wrap: anywhere; }
  .flag { white-space: nowrap; }
  .plain { font-size: 12.5px; min-height: 0; }
</style>
