// Package vector is the index kind "vectorSearch", and the ranked find $vectorSearch.
//
// It owns definitions, the codes that index entries store, and the search of one request. It knows nothing
// of shard groups, consistency or pipelines.
//
// A document has one entry for each vector field, and all entries of a field have the same key. An entry
// stores a code of four bits per dimension and the document's filter fields. The method is that of RaBitQ
// (Gao and Long, SIGMOD 2024): a fixed random rotation spreads a vector evenly over its dimensions, so a
// code gives an unbiased estimate of an inner product, with a known error. A search narrows in four steps:
//
//	cells of similar codes, in memory → sign bits → whole codes → documents, with exact scores
//
// The search reads cells until they stop supplying candidates. Each later step passes on whatever its error
// allows to be among the best. The filter is applied before a code counts as one of the best, so it does not
// lower the recall.
//
// Codes are computed in Apply. Their arithmetic is frozen, and the same on every CPU: each product is
// converted explicitly, so that the compiler cannot fuse it with an addition.
package vector
