package client

import (
	"cmp"
	"encoding/binary"
	"math"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Similarities of vectors, with the score that each gives.
const (
	Cosine     = "cosine"     // (1 + cosine) / 2
	DotProduct = "dotProduct" // (1 + inner product) / 2
	Euclidean  = "euclidean"  // 1 / (1 + distance²)
)

// VectorField is a field that has vectors: arrays of numbers, or the results of PackVector.
type VectorField struct {
	Path       string
	Dimensions int
	Similarity string // empty: Cosine
}

// VectorIndex returns the definition of an index that serves the option Similar. Filters that read only the
// filter fields are evaluated in the index. docs/vector-search.md has the details.
//
//	articles.CreateIndex(ctx, client.VectorIndex("vectors", client.VectorField{Path: "embedding", Dimensions: 384}, "year"))
func VectorIndex(name string, vector VectorField, filterFields ...string) Index {
	fields := []D{{"type": "vector", "path": vector.Path, "numDimensions": vector.Dimensions, "similarity": cmp.Or(vector.Similarity, Cosine)}}
	for _, path := range filterFields {
		fields = append(fields, D{"type": "filter", "path": path})
	}
	return Index{Name: name, Kind: api.VectorIndex, Options: D{"fields": fields}}
}

// PackVector returns a vector as a BSON binary value. It takes 4 bytes per dimension, and an array 9.
func PackVector(v []float32) doc.Binary {
	const subtype, float32Elements = 9, 0x27
	data := append(make([]byte, 0, 2+4*len(v)), float32Elements, 0)
	for _, x := range v {
		data = binary.LittleEndian.AppendUint32(data, math.Float32bits(x))
	}
	return doc.Binary{Subtype: subtype, Data: data}
}

// VectorQuery is a search for the documents whose vectors are most similar to one.
type VectorQuery struct {
	Vector []float32
	// Index and Path may be empty if the collection has one vector index, and that has one vector field.
	Index, Path string
	// Exact finds the best documents with certainty, and reads more to do so.
	Exact bool
	// Candidates is how many of the best estimates an approximate search keeps, from the number of results
	// to 10,000. More raise the recall and the time. 0: four for each result.
	Candidates int
	// Filter may read only the index's filter fields. It is for Stage; Find takes any filter of its own. nil: none.
	Filter any
}

// Similar has a query return the most similar documents that match its filter, the best first. The query needs a
// Limit, and has no Sort. Document.Score is the similarity.
//
//	articles.Find(ctx, nil, client.Similar(client.VectorQuery{Vector: embedding}), client.Limit(10))
func Similar(q VectorQuery) ReadOption { return ReadOption{kind: optRank, any: q} }

// Stage returns the search as the first stage of a pipeline, or of an input of $rankFusion.
func (q VectorQuery) Stage(limit int) D {
	const perResult, maxCandidates = 4, 10_000
	spec := D{"queryVector": PackVector(q.Vector), "limit": limit}
	if q.Exact || q.Candidates == 0 && limit > maxCandidates {
		spec["exact"] = true
	} else {
		spec["numCandidates"] = min(perResult*limit, maxCandidates)
	}
	if q.Candidates != 0 {
		spec["numCandidates"] = q.Candidates
	}
	if q.Index != "" {
		spec["index"] = q.Index
	}
	if q.Path != "" {
		spec["path"] = q.Path
	}
	if q.Filter != nil {
		spec["filter"] = q.Filter
	}
	return D{"$vectorSearch": spec}
}
