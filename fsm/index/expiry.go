package index

import (
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// Dates returns the key range of the dates up to and including to, in a TTL index.
func (x *Index) Dates(to time.Time) Range {
	r, _ := Compared(LessOrEqual, doc.AppendTime(nil, to)) // dates are always comparable
	return x.AppendRange(nil, 0, r)
}

// Expired reports whether a document has a date in the index's field that is not after by. Of several dates, the
// earliest counts. A document outside a partial index never expires.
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
