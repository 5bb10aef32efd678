package backup

import (
	"context"
	"errors"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// Index is an index of a collection, as client.Index has it. Filters and orders of strings
// are documents in the encoding of documents.
type Index struct {
	Name          string   `json:"name"`
	Fields        []string `json:"fields"`
	Sparse        bool     `json:"sparse,omitempty"`
	Where         []byte   `json:"where,omitempty"`
	Hidden        bool     `json:"hidden,omitempty"`
	Unique        bool     `json:"unique,omitempty"`
	Expires       bool     `json:"expires,omitempty"`
	ExpireSeconds uint64   `json:"expireSeconds,omitempty"`
	Collation     []byte   `json:"collation,omitempty"`
	Project       []byte   `json:"project,omitempty"`
	Global        bool     `json:"global,omitempty"`
	Include       []string `json:"include,omitempty"`
	Version       uint32   `json:"version,omitempty"` // absent: 1
}

// indexesOf leaves out those that could not be: two documents had the same value.
func indexesOf(all []client.IndexInfo) (out []Index) {
	for _, x := range all {
		if x.Failed != "" {
			continue
		}
		out = append(out, Index{
			Name: x.Name, Fields: x.Fields, Sparse: x.Sparse, Hidden: x.Hidden, Unique: x.Unique,
			Expires: x.Expire, ExpireSeconds: uint64(x.ExpireAfter / time.Second),
			Where: rawOf(x.Where), Collation: rawOf(x.Collation), Project: rawOf(x.Project),
			Global: x.Global, Include: x.Include, Version: x.Version,
		})
	}
	return out
}

func rawOf(v any) []byte {
	raw, _ := v.(doc.Raw)
	return raw
}

// Client is the index as the client library has it.
func (x *Index) Client() client.Index {
	out := client.Index{
		Name: x.Name, Fields: x.Fields, Sparse: x.Sparse, Hidden: x.Hidden, Unique: x.Unique,
		Expire: x.Expires, ExpireAfter: time.Duration(x.ExpireSeconds) * time.Second,
		Global: x.Global, Include: x.Include, Version: max(1, x.Version),
	}
	for _, part := range []struct {
		from []byte
		to   *any
	}{{x.Where, &out.Where}, {x.Collation, &out.Collation}, {x.Project, &out.Project}} {
		if len(part.from) > 0 {
			*part.to = doc.Raw(part.from)
		}
	}
	return out
}

// restoreIndexes gives a restored collection its indexes, and waits until queries use them.
// That is faster than to keep them while the documents are written.
func restoreIndexes(ctx context.Context, to Target, p *part, say func(string, ...any)) error {
	for i := range p.Indexes {
		if err := to.CreateIndex(ctx, p.Name, p.Indexes[i].Client()); err != nil {
			return err
		}
	}
	for i := range p.Indexes {
		x := &p.Indexes[i]
		err := to.AwaitIndex(ctx, p.Name, x.Name)
		if errors.Is(err, client.ErrDuplicate) {
			// The moment is earlier than the index.
			say("%s: %v", p.Name, err)
			err = nil
		}
		if err != nil {
			return err
		}
		if x.Expires {
			say("%s: documents expire by the index %s again, also those that were due since the copy", p.Name, x.Name)
		}
	}
	return nil
}
