// JSON without loss: a number that JavaScript cannot write as it was read stays a Num.
import { expandLiterals } from './literals.js'

export class Num {
  constructor(source) {
    this.source = source
  }
  toString() {
    return this.source
  }
}

export function parse(text) {
  return JSON.parse(text, (_, value, context) =>
    typeof value === 'number' && context?.source !== undefined && String(value) !== context.source ? new Num(context.source) : value,
  )
}

const isValue = (v) => v === null || typeof v !== 'object' || v instanceof Num

// compact is a value on one line.
export function compact(v) {
  if (v instanceof Num) return v.source
  if (Array.isArray(v)) return '[' + v.map(compact).join(', ') + ']'
  if (v && typeof v === 'object') {
    return '{' + Object.entries(v).map(([k, x]) => JSON.stringify(k) + ': ' + compact(x)).join(', ') + '}'
  }
  return JSON.stringify(v)
}

// pretty is a value on several lines where one would be long.
export function pretty(v, indent = '', width = 76) {
  if (isValue(v)) return compact(v)
  const line = compact(v)
  const all = Array.isArray(v) ? v.map((x) => ['', x]) : Object.entries(v).map(([k, x]) => [JSON.stringify(k) + ': ', x])
  if (all.length === 0 || (indent && line.length + indent.length <= width && !all.some(([, x]) => !isValue(x) && !Array.isArray(x)))) return line
  const [open, close] = Array.isArray(v) ? '[]' : '{}'
  const deeper = indent + '  '
  return open + '\n' + all.map(([k, x]) => deeper + k + pretty(x, deeper, width)).join(',\n') + '\n' + indent + close
}

// fold puts short arrays without others in them on one line, in JSON that has a value on each line.
export function fold(text, width = 76) {
  const lines = text.split('\n')
  const out = []
  for (let i = 0; i < lines.length; i++) {
    out.push(lines[i])
    if (!lines[i].endsWith('[')) continue
    let inside = ''
    for (let j = i + 1; j < lines.length && inside.length <= width - 2; j++) {
      const value = lines[j].trimStart()
      if (value[0] === ']') {
        out[out.length - 1] += inside + value
        i = j
        break
      }
      if (value[0] === '[' || value[0] === '{') break
      inside += (inside && ' ') + value
    }
  }
  return out.join('\n')
}

// tokens cuts JSON into parts with a class each, for colours.
export function tokens(text) {
  const out = []
  const re = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|-?\d[\d.eE+-]*|\b(?:true|false|null)\b|[^"\d\-tfn]+|./gs
  for (const m of text.matchAll(re)) {
    const kind = m[2] ? 'key' : m[1] ? 'string' : /^-?\d/.test(m[0]) ? 'number' : /^(true|false|null)$/.test(m[0]) ? 'word' : ''
    const last = out[out.length - 1]
    if (last && last.kind === kind) last.text += m[0]
    else out.push({ kind, text: m[0] })
  }
  return out
}

// escape writes a part of a text in single quotes as JSON. What is no escape there, as in '\d+', is a backslash.
function escape(all, after) {
  if (after === "'") return after
  if (after === undefined) return JSON.stringify(all).slice(1, -1)
  return /["\\/bfnrtu]/.test(after) ? all : '\\' + all
}

// strict makes JSON of what people type: names without quotes, single quotes, a comma too many, mongosh's literals.
export function strict(text) {
  try {
    JSON.parse(text)
    return text.trim() // it is JSON already
  } catch {
    // It is made JSON.
  }
  return expandLiterals(text)
    .replace(/"[^"\\]*(?:\\.[^"\\]*)*"|'([^'\\]*(?:\\.[^'\\]*)*)'|([A-Za-z_$][\w$.]*)(\s*:)|,(\s*[}\]])/g, (all, single, name, colon, end) => {
      if (single !== undefined) return `"${single.replace(/\\(.)|["\n\r\t]/gs, escape)}"`
      if (name !== undefined) return JSON.stringify(name) + colon
      return end !== undefined ? end : all
    })
    .trim()
}
