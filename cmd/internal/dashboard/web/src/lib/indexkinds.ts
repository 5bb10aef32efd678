// How the list of indexes describes them.

interface Index {
  kind?: string
  fields?: { path: string; descending?: boolean; hashed?: boolean }[]
  options?: { fields?: { path: string }[]; mappings?: { dynamic?: boolean; fields?: object } }
}

const kindNames: Record<string, string> = {
  '2d': 'geospatial (2d)',
  '2dsphere': 'geospatial (2dsphere)',
  vectorSearch: 'vector search',
}

export function indexKind({ kind, fields = [] }: Index): string {
  if (kind) return kindNames[kind] ?? kind
  if (fields.some((f) => f.path.endsWith('$**'))) return 'wildcard'
  if (fields.some((f) => f.hashed)) return 'hashed'
  return fields.length > 1 ? 'compound' : 'single field'
}

/** Returns the indexed fields, which a search index has in its definition. */
export function indexFields({ fields = [], options = {} }: Index): string[] {
  if (options.mappings) return options.mappings.dynamic ? ['$**'] : Object.keys(options.mappings.fields ?? {})
  if (options.fields) return options.fields.map((f) => f.path)
  return fields.map((f) => (f.descending ? '-' : '') + f.path + (f.hashed ? ':hashed' : ''))
}
