// The types of parsed values, which the server writes as Extended JSON.
import { compact, Num } from './json.js'

const wrappers = new Map([
  ['$oid', 'object ID'],
  ['$date', 'date'],
  ['$uuid', 'UUID'],
  ['$numberDecimal', 'decimal'],
  ['$numberLong', 'long'],
])

function unwrap(value: unknown): { type: string; text: string } | undefined {
  const [first, second] = typeof value === 'object' ? Object.entries(value ?? {}) : []
  if (!first || second || typeof first[1] !== 'string') return undefined
  const type = wrappers.get(first[0])
  return type ? { type, text: first[1] } : undefined
}

export function typeOf(value: unknown): string {
  if (value === null) return 'null'
  if (Array.isArray(value)) return 'array'
  if (typeof value === 'number' || value instanceof Num) return /[.e]/i.test(String(value)) ? 'double' : 'integer'
  return unwrap(value)?.type ?? typeof value
}

/** Returns a value for a cell: strings, dates, IDs and numbers without their JSON syntax. */
export function cellText(value: unknown): string {
  return typeof value === 'string' ? value : (unwrap(value)?.text ?? compact(value))
}
