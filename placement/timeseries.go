package placement

import (
	"iter"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// MetaOrder says whether the objects in the metaField of a time series have their fields sorted by name. It is the
// field MetaOrderOption of the policy, so a backup keeps it with the documents that it describes.
type MetaOrder string

// The states of a time series, in their order. Only Level5 leaves the first.
const (
	MetaUnsorted MetaOrder = ""        // documents are stored as they were written
	MetaSorting  MetaOrder = "sorting" // writes sort the fields, and a job rewrites the stored documents
	MetaSorted   MetaOrder = "sorted"
)

// MetaOrderOption is not among MongoDB's options, so its clients do not see it.
const MetaOrderOption = "metaOrder"

// SeriesMeta returns the metaField of a time series, or "". c may be nil.
func (c *Collection) SeriesMeta() (field string, order MetaOrder) {
	if c == nil {
		return "", MetaUnsorted
	}
	p := c.Policy(api.PolicyTimeSeries)
	if p == nil {
		return "", MetaUnsorted
	}
	text := func(name string) string {
		v, _ := doc.Field(p.Body, name)
		s, _ := v.Str()
		return s
	}
	return text("metaField"), MetaOrder(text(MetaOrderOption))
}

// UnsortedSeries yields the time series that have a metaField and are not MetaSorted.
func (s Collections) UnsortedSeries() iter.Seq[*Collection] { return s.list(listUnsortedSeries, 0) }
