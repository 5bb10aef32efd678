package plan

import (
	"testing"

	"github.com/impossibledb/idb/fsm/query"
)

// BenchmarkChoose plans a query among six indexes, and with a cache that knows its shape.
func BenchmarkChoose(b *testing.B) {
	orders := pools["orders"]
	indexes := orders.known(b)
	filter, err := query.ParseFilterJSON([]byte(`{"user":"u3000","status":"open"}`), query.Options{})
	if err != nil {
		b.Fatal(err)
	}
	q := Query{Filter: filter, Documents: goldenDocuments, First: 10}
	b.Run("anew", func(b *testing.B) {
		for b.Loop() {
			Choose(q, indexes)
		}
	})
	b.Run("cached", func(b *testing.B) {
		var c Cache
		for b.Loop() {
			c.Choose(1, q, indexes)
		}
	})
	b.Run("shape", func(b *testing.B) {
		for b.Loop() {
			query.Shape(filter.Raw())
		}
	})
}
