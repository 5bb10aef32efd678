// @ts-check
// The constructors and regular expressions of mongosh, as Extended JSON. Tests import this file without a compiler.

const constructors = new Map([
  ['ObjectId', '$oid'],
  ['ISODate', '$date'],
  ['Date', '$date'],
  ['UUID', '$uuid'],
  ['NumberDecimal', '$numberDecimal'],
  ['NumberLong', '$numberLong'],
])

const string = /"[^"\\]*(?:\\.[^"\\]*)*"|'[^'\\]*(?:\\.[^'\\]*)*'/.source
const regex = /\/((?:\\.|\[(?:\\.|[^\]\\\n])*\]|[^/\\[\n])+)\/([a-z]*)/.source
const call = String.raw`(?:new\s+)?([A-Z]\w*)\(\s*(?:(${string})|(-?\d[\d.eE+-]*))\s*\)`
const token = new RegExp(`${string}|${regex}|${call}`, 'g')

const shortDate = /^["'](\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(:[\d.]+)?(Z|[+-]\d\d:\d\d)?)?["']$/

/** @type {(all: string, day: string, time?: string, seconds?: string, zone?: string) => string} */
const fullDate = (_, day, time = '00:00', seconds = ':00', zone = 'Z') => `"${day}T${time}${seconds}${zone}"`

/**
 * Replaces the literals outside of strings. Mistakes are left for the JSON parser and the server to report.
 * @param {string} text
 * @returns {string}
 */
export function expandLiterals(text) {
  return text.replace(token, (all, pattern, flags, name, quoted, number) => {
    if (pattern) return JSON.stringify({ $regularExpression: { pattern, options: [...flags].toSorted().join('') } })
    const key = constructors.get(name)
    if (key === '$date') return `{"$date":${number ?? quoted.replace(shortDate, fullDate)}}`
    return key ? `{"${key}":${quoted ?? `"${number}"`}}` : all
  })
}
