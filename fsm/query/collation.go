package query

import (
	"errors"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
)

// newCollator reads a collation as MongoDB has them: {"locale": "en", "strength": 2}.
// nil: strings compare by their bytes.
func newCollator(raw doc.Raw) (*collation.Order, error) {
	order, err := collation.New(raw)
	var bad *collation.Error
	if !errors.As(err, &bad) {
		return order, err
	}
	at := (*queryPath)(nil).field("collation")
	if bad.Option != "" {
		at = at.field(bad.Option)
	}
	return nil, at.bad(bad.Mongo, "%s", bad.Text)
}

// Order is how the query's strings compare; nil: by their bytes.
func (f *Filter) Order() *collation.Order { return f.opts.collator }

// collated is a value whose strings are keys, for comparisons only.
func (e *evaluator) collated(v doc.Raw) doc.Raw {
	if e.collator == nil || !collation.HasText(v) {
		return v
	}
	start := len(e.buf)
	e.buf = e.collator.Append(e.buf, v)
	return e.since(start)
}
