package transfer

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/definition"
)

// postponedIndex is a TTL index that follows the references; see definition.Referenced.
type postponedIndex struct {
	collection string
	meta       *dumpMetadata
	index      api.IndexInfo
}

// referencedBy returns the targets of the references in the metadata of some files.
func referencedBy(jobs []importJob) definition.Referenced {
	referenced := definition.Referenced{}
	for _, job := range jobs {
		meta, _ := readDumpMetadata(job.path) // load reports the error
		if meta != nil {
			referenced.Add(meta.policies)
		}
	}
	return referenced
}

// expiringField returns the field of a TTL index of the descriptor, and "" for another index.
func (m *dumpMetadata) expiringField(x *api.IndexInfo) string {
	if _, expires := doc.Field(x.Definition, "expireAfterSeconds"); expires {
		key, _ := doc.Field(x.Definition, "key")
		fields := key.Iter()
		if fields.Next() {
			return string(fields.Key())
		}
	}
	for _, n := range m.native {
		if n.Name == x.Spec.Name && n.Expire && len(n.Fields) > 0 {
			return n.Fields[0]
		}
	}
	return ""
}

// createIndex creates an index of a file, or leaves it to startExpiry.
func (m *Importer) createIndex(ctx context.Context, collection string, meta *dumpMetadata, x *api.IndexInfo) error {
	field := meta.expiringField(x)
	if field != "" && m.referenced.Postpones(collection, meta.policies, field) {
		m.postponed = append(m.postponed, postponedIndex{collection, meta, *x})
		return nil
	}
	return meta.createIndex(ctx, m.db.Collection(collection), x)
}

// startExpiry creates the postponed indexes, except in collections that lack a reference to them. It returns how
// many are missing.
func (m *Importer) startExpiry(ctx context.Context) (missing int) {
	for _, p := range m.postponed {
		err := errors.New("a reference to the collection is missing (add it, and then the index)")
		if !m.unprotected[p.collection] {
			err = p.meta.createIndex(ctx, m.db.Collection(p.collection), &p.index)
		}
		if err != nil {
			missing++
			m.say("%s: the TTL index %s was not imported: %s", p.collection, p.index.Spec.Name, exit.OneLine(err))
		}
	}
	return missing
}
