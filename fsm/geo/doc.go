// Package geo reads geospatial values, compares them, and divides the sphere and the plane into cells.
//
// It knows documents (client/doc), and nothing of filters, indexes or storage. It follows MongoDB: the
// earth is a sphere, an edge is the shorter arc of a great circle, a ring encloses the smaller side, and
// a border belongs to its shape.
//
//	Shape   a stored value: GeoJSON, or a legacy pair
//	Region  the argument of $geoWithin or $geoIntersects
//	Near    the argument of $near
//	Grid    the cells of an index
//
// # Frozen arithmetic
//
// Apply calls Parse and Grid.Cells, so their results must be the same on every CPU and in every later
// build. Distances must be too, because a cursor may continue on another node. The compiler fuses x*y+z
// on some CPUs, also inside package math and golang/geo. Therefore this package
//
//   - rounds every product with a conversion before it adds to it,
//   - has its own sine, cosine and arc tangent (arithmetic.go), and
//   - takes from golang/geo only predicates whose results are exact.
//
// A change to which values are valid, or to their cells, needs a new kind of index. TestGoldenCells pins them.
package geo
