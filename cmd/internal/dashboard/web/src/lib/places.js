// Where documents are on the earth.

const pair = (v) => Array.isArray(v) && v.length >= 2 && typeof +v[0] === 'number' && Math.abs(v[0]) <= 180 && Math.abs(v[1]) <= 90

const pairNames = /^(location|loc|coordinates|position|geo|point)$/i

const names = [['lon', 'lat'], ['lng', 'lat'], ['longitude', 'latitude'], ['long', 'lat'], ['x', 'y']]

// pointOf finds a point in a document: GeoJSON, a pair, or two fields. It gives [longitude, latitude].
export function pointOf(d, depth = 0) {
  if (!d || typeof d !== 'object' || depth > 3) return null
  if (d.type === 'Point' && pair(d.coordinates)) return [+d.coordinates[0], +d.coordinates[1]]
  for (const [x, y] of names.slice(0, depth ? 5 : 4)) {
    if (d[x] != null && d[y] != null && pair([+d[x], +d[y]])) return [+d[x], +d[y]]
  }
  for (const [name, v] of Object.entries(d)) {
    if (pairNames.test(name) && pair(v)) return [+v[0], +v[1]]
    if (v && typeof v === 'object' && !Array.isArray(v)) {
      const p = pointOf(v, depth + 1)
      if (p) return p
    }
  }
  return null
}

export const nameOf = (d) => d.name ?? d.title ?? d.properties?.place ?? d.properties?.name ?? d._id

// locationPath is the path of a document's first GeoJSON point or pair, which a geospatial filter can use. It is '' if there is none.
export function locationPath(d, depth = 0) {
  for (const [name, v] of Object.entries(depth > 3 ? {} : d)) {
    if (!v || typeof v !== 'object') continue
    if ((v.type === 'Point' && pair(v.coordinates)) || (pairNames.test(name) && pair(v))) return name
    const inner = Array.isArray(v) ? '' : locationPath(v, depth + 1)
    if (inner) return `${name}.${inner}`
  }
  return ''
}

const degree = Math.PI / 180

// angleBetween is the distance between two positions on the earth, in radians.
export function angleBetween([x0, y0], [x1, y1]) {
  const h = Math.sin(((y1 - y0) * degree) / 2) ** 2 + Math.cos(y0 * degree) * Math.cos(y1 * degree) * Math.sin(((x1 - x0) * degree) / 2) ** 2
  return 2 * Math.asin(Math.sqrt(Math.min(h, 1)))
}

// circleOutline lists positions around a circle, which is given as in $centerSphere: [center, radians].
export function circleOutline([[x, y], radius]) {
  const [sin, cos] = [Math.sin(y * degree), Math.cos(y * degree)]
  return Array.from({ length: 72 }, (_, i) => {
    const bearing = (i + 0.5) * 5 * degree
    const lat = Math.asin(sin * Math.cos(radius) + cos * Math.sin(radius) * Math.cos(bearing))
    return [+x + Math.atan2(Math.sin(bearing) * Math.sin(radius) * cos, Math.cos(radius) - sin * Math.sin(lat)) / degree, lat / degree]
  })
}
