// Query results as files.
import { compact, Num } from './json.js'
import { cellText, typeOf } from './values.ts'

export type Row = Record<string, unknown>

/** Returns the documents without the given top-level fields. */
export function withoutFields(documents: Row[], omit: string[]): Row[] {
  return documents.map((document) => Object.fromEntries(Object.entries(document).filter(([name]) => !omit.includes(name))))
}

/** Writes one document per line, as `idb import` reads it. Numbers keep their stored form. */
export function toJSONLines(documents: Row[]): string {
  return documents.map((document) => `${compact(document)}\n`).join('')
}

/**
 * Writes RFC 4180 CSV with one column per top-level field. Nested values are JSON.
 * The byte order mark tells spreadsheets that the file is UTF-8.
 */
export function toCSV(documents: Row[]): string {
  const columns = [...new Set(documents.flatMap((document) => Object.keys(document)))]
  const rows = documents.map((document) => columns.map((name) => (Object.hasOwn(document, name) ? document[name] : null)))
  return '\uFEFF' + [columns, ...rows].map((row) => row.map(csvCell).join(',') + '\r\n').join('')
}

// A spreadsheet evaluates a cell that starts like this as a formula, even in quotes.
const formulaStart = /^(?:[\t\r\n]|\s*[=+\-@＝＋－＠])/

function csvCell(value: unknown): string {
  if (value === null) return ''
  if (typeof value === 'number' || typeof value === 'boolean' || value instanceof Num) return String(value)
  const text = cellText(value)
  if (['decimal', 'long'].includes(typeOf(value)) && /^-?[\d.]+(E[+-]\d+)?$/.test(text)) return text
  return `"${(formulaStart.test(text) ? `'${text}` : text).replaceAll('"', '""')}"`
}

/** Has the browser save a text as a file. */
export function download(fileName: string, mediaType: string, text: string): void {
  const link = document.createElement('a')
  link.href = URL.createObjectURL(new Blob([text], { type: mediaType }))
  link.download = fileName
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000) // the download starts asynchronously
}
