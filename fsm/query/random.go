package query

import (
	"bytes"

	"github.com/impossibledb/idb/client/doc"
)

// sampleRate reads a condition that each document satisfies with a probability.
func (p *parser) sampleRate(at *queryPath, v doc.Raw, depth int) (*node, error) {
	rate, ok := numberOf(v)
	switch {
	case p.inner > 0:
		return nil, at.bad(codeBadValue, "$sampleRate applies to whole documents, not to the elements of an array")
	case !ok || !(rate.float() >= 0 && rate.float() <= 1):
		return nil, at.bad(codeBadValue, "$sampleRate wants a number from 0 to 1, not %s", show(v))
	}
	below, err := doc.Form2.Marshal(doc.D{"$lt": []any{doc.D{"$rand": doc.D{}}, rate.float()}})
	if err != nil {
		return nil, err
	}
	return p.condition(at, "$expr", below, depth)
}

// MayBeRandom reports whether two evaluations of a filter may differ for one document. A value that looks like such
// an operator counts too.
func MayBeRandom(filter doc.Raw) bool {
	return bytes.Contains(filter, []byte("$rand")) || bytes.Contains(filter, []byte("$sampleRate"))
}
