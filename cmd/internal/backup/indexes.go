package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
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
	Kind          string   `json:"kind,omitempty"`
	Options       []byte   `json:"options,omitempty"`
	Definition    []byte   `json:"definition,omitempty"`
	Unbuilt       bool     `json:"unbuilt,omitempty"`
}

// indexesOf leaves out indexes whose build has failed.
func indexesOf(all []client.IndexInfo) (out []Index) {
	for _, x := range all {
		if x.Failed == "" {
			out = append(out, indexOf(x.Index))
		}
	}
	return out
}

func indexOf(x client.Index) Index {
	if x.Unbuilt {
		return Index{Name: x.Name, Hidden: x.Hidden, Definition: x.Definition, Unbuilt: true}
	}
	return Index{
		Name: x.Name, Fields: x.Fields, Sparse: x.Sparse, Hidden: x.Hidden, Unique: x.Unique,
		Expires: x.Expire, ExpireSeconds: uint64(x.ExpireAfter / time.Second),
		Where: rawOf(x.Where), Collation: rawOf(x.Collation), Project: rawOf(x.Project), Options: rawOf(x.Options),
		Global: x.Global, Include: x.Include, Version: x.Version, Kind: x.Kind, Definition: x.Definition,
	}
}

func (x Index) equal(other Index) bool {
	if x.Unbuilt != other.Unbuilt { // a restore builds a stored definition if it can
		return x.Name == other.Name && bytes.Equal(x.Definition, other.Definition)
	}
	x.Version, other.Version = max(x.Version, 1), max(other.Version, 1)
	x.Definition, other.Definition = nil, nil
	return sameJSON(x, other)
}

func rawOf(v any) []byte {
	raw, _ := v.(doc.Raw)
	return raw
}

// Client is the index as the client library has it.
func (x Index) Client() client.Index {
	out := client.Index{
		Name: x.Name, Fields: x.Fields, Sparse: x.Sparse, Hidden: x.Hidden, Unique: x.Unique,
		Expire: x.Expires, ExpireAfter: time.Duration(x.ExpireSeconds) * time.Second,
		Global: x.Global, Include: x.Include, Version: max(1, x.Version), Kind: x.Kind, Definition: x.Definition, Unbuilt: x.Unbuilt,
	}
	for _, part := range []struct {
		from []byte
		to   *any
	}{{x.Where, &out.Where}, {x.Collation, &out.Collation}, {x.Project, &out.Project}, {x.Options, &out.Options}} {
		if len(part.from) > 0 {
			*part.to = doc.Raw(part.from)
		}
	}
	return out
}

// awaitIndexes waits until queries use the indexes of a restored collection.
func (r *restoring) awaitIndexes(ctx context.Context, p *part) error {
	to, say := r.to, r.Say
	for i := range p.Indexes {
		x := &p.Indexes[i]
		err := to.AwaitIndex(ctx, p.Name, x.Name)
		if errors.Is(err, client.ErrWriteRejected) {
			r.out.FailedIndexes = append(r.out.FailedIndexes, x.Name+" of "+p.Name)
		}
		if errors.Is(err, client.ErrDuplicate) || errors.Is(err, client.ErrWriteRejected) {
			// The index was not complete at the restored moment, was dropped before it, or was only a definition.
			say("%s: not restored: %v", p.Name, err)
			continue
		}
		if err != nil {
			return err
		}
		if x.Expires {
			say("%s: the TTL index %s is active again, and deletes documents that have expired since (--no-indexes keeps them)", p.Name, x.Name)
		}
	}
	return nil
}

// IndexConflictError rejects a restore into an existing collection that has an index which the
// restored one did not have, and which would delete or reject restored documents.
type IndexConflictError struct{ Collection, Index string }

func (e *IndexConflictError) Error() string {
	return fmt.Sprintf("%s exists with the index %s, which differs from what is being restored and could delete or reject documents (idb index drop %[1]s %[2]s, or restore under another name with --into)", e.Collection, e.Index)
}

// checkIndexes compares the indexes of an existing collection with those to be restored.
func checkIndexes(ctx context.Context, to Target, p *part, o *RestoreOptions) error {
	have, err := to.Indexes(ctx, p.Name)
	if err != nil {
		return err
	}
	for _, x := range indexesOf(have) {
		sameName := slices.ContainsFunc(p.Indexes, func(wanted Index) bool { return wanted.Name == x.Name })
		switch same := slices.ContainsFunc(p.Indexes, x.equal); {
		case same && !(x.Expires && o.NoIndexes):
		case x.Expires || x.Unique || sameName && !o.NoIndexes:
			return &IndexConflictError{p.Name, x.Name}
		default:
			o.Say("%s keeps its index %s, which it did not have at the restored moment", p.Name, x.Name)
		}
	}
	return nil
}
