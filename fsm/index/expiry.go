package index

import (
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// Dates is the range of the keys of dates up to one, in an index by which documents expire.
func (x *Index) Dates(to time.Time) Range {
	r, _ := Compared(LessOrEqual, doc.AppendTime(nil, to)) // dates compare
	return x.AppendRange(nil, 0, r)
}

// Expired says whether a document has a date in the index's field that is not after one: with
// several, the earliest counts. A document that a partial index does not have never expires.
func (x *Index) Expired(id string, body doc.Raw, by time.Time) (expired bool) {
	if x.byID {
		body = doc.AppendForeign(nil, id, body)
	}
	exact := *x
	exact.exact = true
	if !exact.holds(&x.partial, body) {
		return false
	}
	x.fields[0].each(body, func(v doc.Raw) {
		at, ok := v.Time()
		expired = expired || ok && !at.After(by)
	})
	return expired
}
