// What the query editor offers: the fields that the collection's documents really have, their
// values, and operators.

const operators = {
  $eq: 'equal', $ne: 'not equal', $gt: 'greater', $gte: 'greater or equal', $lt: 'less', $lte: 'less or equal',
  $in: 'matches any value', $nin: 'matches no value', $exists: 'field exists', $type: 'has a type', $regex: 'regular expression',
  $all: 'array contains all values', $elemMatch: 'an array element matches', $size: 'array length', $not: 'negation',
}
const logic = { $and: 'all conditions match', $or: 'any condition matches', $nor: 'no condition matches', $expr: 'aggregation expression' }
const stages = {
  $match: 'filter documents', $group: 'group and accumulate', $sort: 'sort documents', $limit: 'limit the results', $skip: 'skip results', $project: 'select and compute fields',
  $set: 'add fields', $unset: 'remove fields', $lookup: 'join another collection', $unwind: 'one document per array element', $count: 'count', $sortByCount: 'count values',
  $sample: 'random sample', $facet: 'several sub-pipelines', $bucket: 'group into ranges', $setWindowFields: 'window functions', $unionWith: 'append another collection',
}

const options = (all, type) => Object.entries(all).map(([name, detail]) => ({ label: name, detail, type }))

// place tells what stands at the end of a text: a name or a value, and below which names.
export function place(text) {
  const open = []
  let name = null
  let after = ''
  for (const m of text.matchAll(/"(?:[^"\\]|\\.)*"?|[[\]{}:,]|[^\s"[\]{}:,]+/g)) {
    const t = m[0]
    if (t === '{' || t === '[') {
      open.push({ kind: t, name })
      name = null
    } else if (t === '}' || t === ']') {
      open.pop()
      name = null
    } else if (t === ',') name = null
    else if (t !== ':' && after !== ':') name = t.replace(/^"|"$/g, '')
    after = t
  }
  const inside = open.at(-1)
  return { value: after === ':' || inside?.kind === '[', name: after === ':' ? name : inside?.name, stage: open.length === 2 && open[0].kind === '[', depth: open.length }
}

// replace puts text in the place of what was typed, with the quotes around it.
const replace = (text) => (view, _, from, to) => {
  const at = (i) => view.state.sliceDoc(i, i + 1)
  if (from > 0 && at(from - 1) === '"') from--
  if (at(to) === '"') to++
  if (text.endsWith(': ') && at(to) === ':') text = text.slice(0, -2)
  view.dispatch({ changes: { from, to, insert: text }, selection: { anchor: from + text.length }, userEvent: 'input.complete' })
}

// completer offers what fits where the cursor is. fields gives what samples of the documents tell.
export function completer(fields) {
  return (context) => {
    const word = context.matchBefore(/[\w$.]*/)
    const before = context.state.sliceDoc(0, word.from).replace(/"$/, '')
    if (word.from === word.to && !context.explicit && !/[{:,[]\s*$/.test(before)) return null
    const at = place(before)
    const named = (o) => ({ ...o, apply: replace(JSON.stringify(o.label) + ': ') })
    let found
    if (at.value) {
      found = (fields().find((f) => f.path === at.name)?.examples ?? []).map((e) => ({ label: e.replace(/^"|"$/g, ''), type: 'constant', apply: replace(e) }))
    } else if (at.stage) {
      found = options(stages, 'keyword').map(named)
    } else {
      const compares = at.name && !at.name.startsWith('$')
      found = [
        ...(compares ? [] : fields().map((f) => named({ label: f.path, type: 'property', detail: Object.keys(f.types).join(', '), boost: 10 }))),
        ...options(compares ? operators : logic, 'keyword').map(named),
      ]
    }
    return found.length ? { from: word.from, options: found, validFor: /^[\w$.]*$/ } : null
  }
}
