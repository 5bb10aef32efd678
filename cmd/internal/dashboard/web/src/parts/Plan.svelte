<script>
  // How a query was answered, drawn from the rows that were read up to what came out.
  import { count, micros } from '../lib/format.js'

  let { uses = [], stages = [] } = $props()

  // Shard groups that did the same are one plan.
  const plans = $derived.by(() => {
    const all = new Map()
    for (const u of uses) {
      const key = (u.Steps ?? []).map((s) => `${s.Depth} ${s.What}`).join('\n') || u.How
      const p = all.get(key)
      if (!p) all.set(key, { ...u, groups: 1, Steps: (u.Steps ?? []).map((s) => ({ ...s })) })
      else {
        p.groups++
        for (const name of ['Docs', 'Found', 'Keys']) p[name] += u[name]
        p.Micros = Math.max(p.Micros, u.Micros)
        p.Steps.forEach((s, i) => {
          s.Rows += u.Steps[i].Rows
          s.Expected += u.Steps[i].Expected
        })
      }
    }
    return [...all.values()]
  })
  const withheld = $derived(uses[0]?.How === 'withheld by the access policy') // exec.PlanWithheld
  const title = (p) => (p.Index ? `Index ${p.Index}` : p.How === 'by ID' ? 'Lookup by ID' : 'Collection scan')
  const widest = (all, of) => Math.max(1, ...all.map(of))
  const part = (n, of) => Math.max((100 * n) / of, n ? 1 : 0)
</script>

{#if withheld}<p class="muted">No plan is shown, because the access policy withholds it.</p>{/if}
{#each withheld ? [] : plans as p, i (i)}
  <div class="plan">
    <p class="head2"><strong>{title(p)}</strong> <span class="muted">{p.groups} {p.groups === 1 ? 'shard group' : 'shard groups'}, {micros(p.Micros)}</span></p>
    {#if p.Steps.length}
      {const most = $derived(widest(p.Steps, (s) => s.Rows))}
      <ol>
        {#each p.Steps as s, i (i)}
          <li style:--depth={s.Depth}>
            <span class="what">{s.What}</span>
            <span class="bar" aria-hidden="true"><span style:width="{part(s.Rows, most)}%"></span></span>
            <span class="rows">{count(s.Rows)}<span class="skip"> rows</span>{#if s.Expected}<span class="muted">&nbsp;(estimated {count(s.Expected)})</span>{/if}</span>
          </li>
        {/each}
      </ol>
    {:else}<p class="muted">{p.How}</p>{/if}
    {#if p.Others?.length}
      <details>
        <summary>Rejected plans</summary>
        <ul>{#each p.Others as o, i (i)}<li><strong>{o.Index || 'Collection scan'}</strong>: {o.Why || o.How}</li>{/each}</ul>
      </details>
    {/if}
  </div>
{/each}

{#if stages.length}
  {const most = $derived(widest(stages, (s) => Math.max(s.In, s.Out)))}
  <div class="plan">
    <ol>
      {#each stages as s, i (i)}
        <li style:--depth={s.Depth}>
          <span class="what">{s.Stage}{#if s.How}<span class="muted">&nbsp;{s.How}</span>{/if}{#if s.Spilled}<span class="warn">&nbsp;spilled to disk</span>{/if}</span>
          <span class="bar" aria-hidden="true"><span style:width="{part(s.Out, most)}%"></span></span>
          <span class="rows">{count(s.In)} → {count(s.Out)}<span class="muted">&nbsp;in {micros(s.Micros)}</span></span>
        </li>
      {/each}
    </ol>
  </div>
{/if}

<style>
  .plan { border: 1px solid var(--line); border-radius: 8px; background: var(--surface); padding: 10px 14px; margin-top: 8px; }
  ol { list-style: none; padding: 0; margin-top: 6px; }
  ol li { display: grid; grid-template-columns: minmax(0, 1fr) 130px 220px; gap: 14px; align-items: center; padding: 3px 0 3px calc(var(--depth) * 18px); }
  .what { overflow-wrap: anywhere; }
  .bar { height: 7px; background: var(--raised); border-radius: 4px; overflow: hidden; }
  .bar span { display: block; height: 100%; background: var(--accent); }
  .rows { font-variant-numeric: tabular-nums; }
  details { margin-top: 8px; font-size: 13px; }
  summary { cursor: pointer; color: var(--muted); }
  details ul { padding-left: 18px; }
  @media (max-width: 760px) { ol li { grid-template-columns: minmax(0, 1fr) auto; gap: 8px; } .bar { display: none; } }
</style>
