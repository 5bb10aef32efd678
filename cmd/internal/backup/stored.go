package backup

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/catalog"
)

// foldStored adds the index definitions and views that a cluster below level 4 stored as documents.
func (p *restorePlan) foldStored(ctx context.Context, s Store, all []*Copy, o RestoreOptions) error {
	err := p.eachStored(ctx, s, all, o, catalog.StoredViews, func(r *Record) error {
		p.views = append(slices.DeleteFunc(p.views, func(v api.View) bool { return v.Name == r.ID }), catalog.View(r.ID, r.Body))
		return nil
	})
	if err != nil || o.NoIndexes {
		return err
	}
	return p.eachStored(ctx, s, all, o, catalog.StoredIndexes, func(r *Record) error {
		at := slices.IndexFunc(p.parts, func(x part) bool { return x.Name == catalog.StoredCollection(r.ID) })
		if at < 0 {
			return nil
		}
		stored, err := catalog.StoredIndex(r.ID, r.Body)
		indexes := slices.Clone(p.parts[at].Indexes)
		switch i := slices.IndexFunc(indexes, func(x Index) bool { return x.Name == stored.Spec.Name }); {
		case err != nil:
			o.Say("not restored: %v", err)
		case i >= 0:
			indexes[i].Definition = stored.Definition
		case stored.Failed == "":
			indexes = append(indexes, indexOf(client.IndexOf(stored)))
		}
		p.parts[at].Indexes = indexes
		return nil
	})
}

// eachStored reads a collection of definitions, unless it is itself to be restored.
func (p *restorePlan) eachStored(ctx context.Context, s Store, all []*Copy, o RestoreOptions, name string, each func(*Record) error) (err error) {
	say := o.Say
	o.Collections, o.At, o.Say = []string{name}, p.at, func(string, ...any) {}
	own, err := plan(all, &o)
	if missing := (*MomentError)(nil); errors.As(err, &missing) {
		say("not restored: the definitions in %v", err)
		p.incomplete = append(p.incomplete, name)
		return nil
	}
	if err != nil || len(own.parts) == 0 || p.has(name) {
		return err
	}
	if err := checkFiles(ctx, s, own.parts); err != nil {
		return err
	}
	m, done, err := mergeAll(ctx, s, own.parts[0].files, o.Key, uint64(p.at))
	if err != nil {
		return err
	}
	for err == nil {
		var r *Record
		if r, err = m.at(uint64(p.at)); err == nil && r != nil {
			err = each(r)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return errors.Join(err, done())
}
