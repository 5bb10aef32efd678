<script lang="ts">
  // Links to the access policies.
  import { ask } from '../lib/api.svelte.js'
  import { link } from '../lib/route.svelte.js'

  const collections: Promise<string[]> = ask('policies')
</script>

<section class="part">
  <div class="head"><h2>Access policies</h2></div>
  {#await collections then names}
    <p class="row">
      {#each names as name (name)}<a class="button clip" href={link(['data', name, 'policy'])}>{name}</a>{/each}
      <span class="muted">To add a policy, open a collection under Data and choose Policy.</span>
    </p>
  {:catch failure}
    <p class="failure" role="alert">{failure.message}</p>
  {/await}
</section>
