// Collections, documents and indexes, through the HTTP API.
import { Failure, v1 } from './api.svelte.js'
import { Num, parse, strict } from './json.js'

type Row = Record<string, any>

const quote = JSON.stringify
const at = (collection: string, rest = ''): string => `collections/${encodeURIComponent(collection)}${rest}`
export const call = async (method: string, path: string, body?: object): Promise<Row> => parse((await v1(method, path, body && quote(body))) || '{}')

/** Converts a commit token to Unix milliseconds. */
export const millis = (token: string): number => Number(BigInt(token) >> 16n)

export async function collections(): Promise<Row[]> {
  const all: Row[] = (await call('GET', 'collections')).collections
  return all.filter((c) => c.type !== 'view')
}

/** Returns the documents and bytes of collections, and null for those that cannot be read. */
export async function sizes(names: string[]): Promise<Row> {
  const described = await Promise.all(names.map((name) => call('GET', at(name)).catch(() => null)))
  return Object.fromEntries(names.map((name, i) => [name, described[i]?.documents === undefined ? null : described[i]]))
}

export async function dropped(): Promise<{ name: string; id: number; dropped: number }[]> {
  const all: Row[] = (await call('GET', 'collections?dropped=true')).collections
  return all.map((c) => ({ name: c.name, id: c.number, dropped: millis(c.droppedAt) }))
}

export const create = (name: string, options: object): Promise<Row> => call('PUT', at(name), options)
export const drop = (name: string): Promise<Row> => call('DELETE', at(name))
export const rename = (name: string, to: string, mode: string): Promise<Row> => call('POST', at(name, '/rename'), { to, mode: mode || undefined })
export const undrop = (name: string, number: number, as: string): Promise<Row> => call('POST', at(name, '/undrop'), { number, as })
export const purge = (name: string, number: number): Promise<Row> => call('POST', at(name, '/purge'), { number })

export const indexes = async (collection: string): Promise<Row[]> => (await call('GET', at(collection, '/indexes'))).indexes

/** Creates an index on fields such as "-age" and "name:hashed". */
export function createIndex(collection: string, names: string[], options: object = {}): Promise<Row> {
  const fields = names.map((name) => ({ path: name.replace(/^-|:hashed$/g, ''), descending: name.startsWith('-'), hashed: name.endsWith(':hashed') }))
  return call('POST', at(collection, '/indexes'), { fields, ...options })
}

type IndexChange = 'drop' | 'hide' | 'show' | 'global' | 'local'

export function changeIndex(collection: string, name: string, change: IndexChange): Promise<Row> {
  const path = at(collection, `/indexes/${encodeURIComponent(name)}`)
  if (change === 'global' || change === 'local') return call('PATCH', path, { global: change === 'global' })
  return change === 'drop' ? call('DELETE', path) : call('PATCH', path, { hidden: change === 'hide' })
}

export interface Indexing {
  mode: string
}

export interface IndexReport {
  action: string
  reason: string
  unixMilli?: number
  name: string
  fields: string[]
  include?: string[]
  where?: string // JSON
  collation?: string // JSON
  gainMicrosPerHour: number
  writeMicrosPerHour: number
  bytes: number
  queries?: { what: string; shape: string; callsPerHour: number; microsWithout: number; microsWith: number }[]
}

export interface IndexAdvice {
  indexing: Indexing
  proposals?: IndexReport[]
  changes?: IndexReport[]
  removals?: IndexReport[]
  decisions?: IndexReport[]
  missing?: string[]
}

export const indexAdvice = async (collection: string): Promise<IndexAdvice> => JSON.parse(await v1('GET', at(collection, '/indexing')))
export const setIndexing = (collection: string, indexing: Indexing): Promise<Row> => call('PUT', at(collection, '/indexing'), indexing)
export const createProposed = (collection: string, r: IndexReport): Promise<Row> =>
  createIndex(collection, r.fields, { include: r.include, where: r.where && JSON.parse(r.where), collation: r.collation && JSON.parse(r.collation) })

export interface Query {
  collection: string
  text: string // a filter, or a pipeline
  sort: string[]
  fields: string[] // the projection; "-name" excludes a field
  limit: number
  at: number // Unix milliseconds; 0: now
  cursor?: string
}

/** Converts typed text to the text of exactly one JSON value. The error begins with the subject. */
export function toJSON(typed: string, subject: string): string {
  const text = strict(typed)
  try {
    JSON.parse(text)
  } catch (e) {
    throw new Failure({ name: 'bad_query', message: `${subject} is not valid JSON: ${(e as Error).message}` })
  }
  return text
}

/** Reads a sort or a projection: "a,-b", or a document with the values 1 and minus. fieldsMember rejects other documents. */
export function fieldNames(typed: string, minus: number): string[] {
  const text = typed.trim().replace(/^[^{].*:\s*-?[01]$/, '{$&}')
  if (!text.startsWith('{')) return text.split(',').map((name) => name.trim()).filter(Boolean)
  try {
    const fields = Object.entries(JSON.parse(strict(text)))
    if (fields.some(([, value]) => value !== 1 && value !== minus)) return [text]
    return fields.map(([name, value]) => (value === 1 ? name : `-${name}`))
  } catch {
    return [text]
  }
}

/** Returns a sort or a projection as a further member. Names with the prefix "-" get the value minus, others 1. */
function fieldsMember(member: string, names: string[], minus: number): string {
  if (names[0]?.startsWith('{')) throw new Failure({ name: 'bad_query', message: `write the ${member} as a,-b or {a: 1, b: ${minus}}` })
  const fields = names.map((name) => `${quote(name.replace(/^-/, ''))}:${name.startsWith('-') ? minus : 1}`)
  return fields.length ? `,"${member}":{${fields.join(',')}}` : ''
}

/** Returns the members of a request for a query that is not a pipeline. */
export const findMembers = (q: Query): string =>
  `"filter":${q.text || '{}'}${fieldsMember('sort', q.sort, -1)}${fieldsMember('projection', q.fields, 0)}`

/** Runs a query. Its text goes into the request as it is, because parsing would reorder numeric keys. */
export async function query(q: Query, signal: AbortSignal): Promise<Row> {
  const text = toJSON(q.text || '{}', 'The query')
  const parsed: unknown = JSON.parse(text)
  const start = performance.now()
  const options = { explain: 'run', at: q.at ? new Date(q.at).toISOString() : undefined }
  const post = async (route: string, members: string, more: object): Promise<Row> => {
    const page = parse(await v1('POST', at(q.collection, route), `{${members},${quote({ ...options, ...more }).slice(1)}`, {}, signal))
    return { ...page, micros: Math.round((performance.now() - start) * 1000) }
  }
  if (!Array.isArray(parsed)) {
    const page = await post('/find', findMembers(q), { limit: q.limit, cursor: q.cursor, withIds: true })
    return { ...page, more: !!page.cursor, cost: page.explain.cost, uses: page.explain.plans }
  }
  const writer = ['$out', '$merge'].find((stage) => parsed.at(-1)?.[stage] !== undefined)
  if (writer) throw new Failure({ name: 'bad_query', message: `the query editor is read-only (use idb aggregate to run a pipeline with ${writer})` })
  const page = await post('/aggregate', `"pipeline":${text.slice(0, -1)}${parsed.length ? ',' : ''}{"$limit":${q.limit + 1}}]`, {})
  return { ...page, documents: page.documents.slice(0, q.limit), more: page.documents.length > q.limit, stages: page.explain.stages }
}

const largestPage = 10_000
const maxExportCharacters = 128 << 20

/** Yields all results of a query, from one snapshot. The function query must have accepted it, so it only reads. */
export async function* allPages(q: Query, signal: AbortSignal): AsyncGenerator<Row[]> {
  const isPipeline = q.text.startsWith('[')
  const path = at(q.collection, isPipeline ? '/aggregate' : '/find')
  const members = isPipeline ? `"pipeline":${q.text}` : `${findMembers(q)},"limit":${largestPage}`
  const time = q.at ? `,"at":${quote(new Date(q.at))}` : ''
  let cursor = ''
  let characters = 0
  do {
    const text = await v1('POST', path, `{${members}${time}${cursor}}`, {}, signal)
    characters += text.length
    if (characters > maxExportCharacters) throw new Error('the results exceed 128 MiB (use idb export)')
    const page = parse(text)
    yield page.documents
    cursor = page.cursor ? `,"cursor":${quote(page.cursor)}` : ''
  } while (cursor)
}

// JavaScript puts numeric keys first. So an editor's document is parsed with a prefix on every key.
const stringOrKey = /"[^"\\]*(?:\\.[^"\\]*)*"(\s*:)?/g
const parseInOrder = (text: string): Row => parse(text.replace(stringOrKey, (all, colon) => (colon ? `"~${all.slice(1)}` : all)))
const exact = (_: string, v: unknown): unknown => (v instanceof Num ? (JSON as Row).rawJSON(v.source) : v)

/** Returns a value from parseInOrder as text. */
const textOf = (value: unknown, indent = 0): string =>
  quote(value, exact, indent).replace(stringOrKey, (all, colon) => (colon ? `"${all.slice(2)}` : all))

export const stagesOf = (pipeline: string): string[] =>
  parseInOrder(toJSON(pipeline, 'The query')).map((stage: unknown) => textOf(stage))

/** Returns the fields of a document from parseInOrder as text, without those that the database adds. */
function fieldsText(document: Row): string {
  const fields = Object.entries(document).filter(([name]) => !['~_id', '~_version', '~_createdAt', '~_updatedAt'].includes(name))
  return textOf(Object.fromEntries(fields), 2)
}

interface Version {
  version: number
  updated: number // Unix milliseconds
  deleted?: boolean
  text: string
}

const idPath = (id: string): string => encodeURIComponent(id === '.' || id === '..' ? `:"${id}"` : id)

export async function readDocument(collection: string, id: string): Promise<Version> {
  const d = parseInOrder(await v1('GET', at(collection, `/documents/${idPath(id)}`)))
  return { version: d['~_version'], updated: Date.parse(d['~_updatedAt']), text: fieldsText(d) }
}

/** Returns some versions, newest first: from the newest, or those before one. */
export async function history(collection: string, id: string, before: number): Promise<Version[]> {
  const page = parseInOrder(await v1('GET', at(collection, `/history/${idPath(id)}?limit=200${before ? `&before=${before}` : ''}`)))
  return page['~versions'].map((v: Row) => {
    const document = v['~document']
    return { version: v['~version'], updated: millis(v['~time']), deleted: !document, text: document ? fieldsText(document) : '' }
  })
}

interface Write {
  ifVersion: number // 0: the document must not exist
  text?: string
  restore?: number
  delete?: boolean
}

/** Writes a document. An empty id means the one in the text, or a new one. */
export async function write(collection: string, id: string, w: Write): Promise<{ version: number }> {
  const condition = w.ifVersion ? { 'If-Match': `"${w.ifVersion}"` } : {}
  const path = at(collection, `/documents/${idPath(id)}`)
  if (w.restore) return parse(await v1('POST', at(collection, `/history/${idPath(id)}`), quote({ version: w.restore }), condition))
  if (w.delete) return parse(await v1('DELETE', path, undefined, condition))
  if (!id) return parse(await v1('POST', at(collection, '/documents'), w.text))
  return parse(await v1('PUT', path, w.text, w.ifVersion ? condition : { 'If-None-Match': '*' }))
}

export interface VersionedText {
  version: number
  text: string
}

/** Reads a top-level field. The text of a missing one is empty. */
export async function readField(collection: string, id: string, field: string): Promise<VersionedText> {
  const { version, text } = await readDocument(collection, id)
  const value = parseInOrder(text)[`~${field}`]
  return { version, text: value === undefined ? '' : textOf(value) }
}

export const update = (collection: string, id: string, operators: string, ifVersion: number): Promise<string> =>
  v1('PATCH', at(collection, `/documents/${idPath(id)}`), operators, { 'If-Match': `"${ifVersion}"` })

/** Reads the access policy. The version is 0 if there is none. */
export async function policy(collection: string): Promise<VersionedText> {
  try {
    const stored = parseInOrder(await v1('GET', at(collection, '/policy')))
    return { version: stored['~version'], text: textOf(stored['~policy'], 2) }
  } catch (e) {
    if ((e as Error).name === 'not_found') return { version: 0, text: '' }
    throw e
  }
}

export const setPolicy = (collection: string, typed: string, ifVersion: number): Promise<string> =>
  v1('PUT', at(collection, `/policy?ifVersion=${ifVersion}`), toJSON(typed, 'The policy'))

export const removePolicy = (collection: string): Promise<Row> => call('DELETE', at(collection, '/policy'))

export interface AccessDecision {
  allowed: boolean
  reason?: string
  rules?: string[]
  document?: Row
}

export const checkAccess = async (collection: string, request: string): Promise<AccessDecision> =>
  parse(await v1('POST', at(collection, '/access'), request))
