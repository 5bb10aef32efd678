package transfer

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/catalog"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// settle makes the target's collections, views and indexes equal to the source's. It runs only when the import
// has caught up, because documents can violate a unique index before that.
func (m *liveCopy) settle(ctx context.Context) error {
	if !m.settled {
		if err := m.settleCollections(ctx); err != nil {
			return err
		}
		m.settled = true
	}
	m.indexing.Store(true)
	defer m.indexing.Store(false)
	for _, p := range m.sorted() {
		if !p.unsettled {
			continue
		}
		defined, err := m.wantedIndexes(ctx, p)
		if err != nil {
			return err
		}
		if err := reduceIndexes(ctx, m.db.Collection(p.name), defined); err != nil {
			return err
		}
		failures, err := addIndexes(ctx, m.db.Collection(p.name), defined)
		if err != nil {
			return err
		}
		var problems []string
		for _, err := range failures {
			problems = append(problems, p.name+": "+exit.OneLine(err))
		}
		have, err := listIndexes(ctx, m.store(p))
		if err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) {
			return err
		}
		for _, name := range m.from.searchIndexes(ctx, p.liveCollection) {
			if !slices.ContainsFunc(have, func(x api.IndexInfo) bool { return x.Spec.Name == name && x.Spec.IsSearch() && x.Failed == "" }) {
				problems = append(problems, fmt.Sprintf("%s: the search index %s was not imported (create it with createSearchIndex)", p.name, name))
			}
		}
		m.setProblems(&p.problems, problems)
		p.unsettled = false
	}
	return nil
}

// setProblems replaces a list of problems, and reports those that are new.
func (m *liveCopy) setProblems(list *[]string, problems []string) {
	for _, text := range problems {
		if !slices.Contains(*list, text) {
			m.report("%s", text)
		}
	}
	*list = problems
}

// settleCollections follows the source's list of collections and views. Not every server sends events for them.
func (m *liveCopy) settleCollections(ctx context.Context) error {
	list, err := m.from.collections(ctx, m.wanted)
	if err != nil {
		return err
	}
	for _, name := range slices.Clone(m.mark.Views) {
		if !slices.ContainsFunc(list, func(c liveCollection) bool { return c.name == name && c.kind == "view" }) {
			if err := m.dropView(ctx, name); err != nil {
				return err
			}
		}
	}
	var problems []string
	for _, c := range list {
		options := doc.EmptyMap()
		if len(c.options) > 0 {
			if options, err = bson.Read(c.options); err != nil {
				return fmt.Errorf("the options of %s: %w", c.name, err)
			}
		}
		switch c.kind {
		case "view":
			if !slices.Contains(m.mark.Views, c.name) {
				m.mark.Views = append(m.mark.Views, c.name)
				if err := m.save(ctx); err != nil {
					return err
				}
			}
			if err := m.db.ReplaceView(ctx, importedView(c.name, options)); err != nil {
				problems = append(problems, fmt.Sprintf("view %s was not created: %s", c.name, exit.OneLine(err)))
			}
		default:
			if names := mongodb.UnsupportedOptions(options); len(names) > 0 {
				problems = append(problems, c.name+": "+unsupportedOptionsText(names))
			}
			if m.parts[c.name] == nil {
				if err := m.takeOver(ctx, m.add(c, liveState{})); err != nil {
					return err
				}
			}
			if err := m.followCap(ctx, c); err != nil {
				return err
			}
			rejected, err := m.settlePolicies(ctx, m.parts[c.name], options)
			if err != nil {
				return err
			}
			problems = append(problems, rejected...)
			if p := m.parts[c.name]; !p.state.Copied {
				if err := m.copyWhole(ctx, p); err != nil {
					return err
				}
			}
		}
	}
	m.setProblems(&m.problems, problems)
	return nil
}

// followCap gives a collection the source's cap. It also precedes the changes, which a smaller cap would evict.
func (m *liveCopy) followCap(ctx context.Context, c liveCollection) error {
	options, _ := bson.Read(c.options) // settleCollections reports options that it cannot read
	want, _ := mongodb.OrderOptions(options)
	if want.CappedBytes == 0 {
		return nil
	}
	changes := client.CollectionChanges{InsertionOrder: true, CappedBytes: want.CappedBytes, CappedDocuments: &want.CappedDocuments}
	if _, err := m.db.AlterCollection(ctx, c.name, changes); !exit.HasCode(err, api.CodeCollectionNotFound) {
		return err
	}
	return nil
}

func unsupportedOptionsText(names []string) string {
	return "unsupported collection options were not imported: " + strings.Join(names, ", ")
}

func (m *liveCopy) dropView(ctx context.Context, name string) error {
	if err := m.db.DropView(ctx, name); err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) {
		return err
	}
	m.mark.Views = slices.DeleteFunc(m.mark.Views, func(view string) bool { return view == name })
	return nil
}

// wantedIndexes returns the source's index definitions as the target is to have them. Until the cut-over only the
// source expires documents, because it can still change or drop its TTL index. A repeated --once keeps a TTL
// that is already active, which saves rebuilding the index.
func (m *liveCopy) wantedIndexes(ctx context.Context, p *livePart) ([]doc.Raw, error) {
	defined, err := m.from.indexes(ctx, p.liveCollection)
	options, _ := bson.Read(p.options) // settleCollections has read them
	if index := catalog.TimeIndexOf(options); index != nil {
		defined = append(defined, index)
	}
	p.deferredTTL = false
	for i, index := range defined {
		if _, ttl := doc.Field(index, "expireAfterSeconds"); !ttl || m.cutOver {
			continue
		}
		if m.once && slices.ContainsFunc(p.state.TTL, func(t liveTTL) bool { return t.Index == indexName(index) }) {
			continue
		}
		defined[i], p.deferredTTL = withoutTTL(index), true
	}
	return defined, err
}

// liveTTL is a TTL index of the target.
type liveTTL struct {
	Index   string `idb:"index"`
	Field   string `idb:"field"`
	Seconds int64  `idb:"seconds"`
}

// noteTTL records the target's active TTL indexes, which an earlier --once leaves. They may have deleted
// documents that the source still has.
func (m *liveCopy) noteTTL(ctx context.Context, p *livePart) error {
	indexes, err := m.store(p).Indexes(ctx)
	if err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) {
		return err
	}
	known := len(p.state.TTL)
	for _, x := range indexes {
		t := liveTTL{x.Name, strings.TrimPrefix(x.Fields[0], "-"), int64(x.ExpireAfter / time.Second)}
		if x.Expire && !slices.Contains(p.state.TTL, t) {
			p.state.TTL = append(p.state.TTL, t)
		}
	}
	if len(p.state.TTL) == known {
		return nil
	}
	return m.savePart(ctx, p)
}

// mayHaveExpired reports whether one of the recorded TTL indexes deletes a document.
func (p *livePart) mayHaveExpired(body doc.Raw) bool {
	return slices.ContainsFunc(p.state.TTL, func(t liveTTL) bool {
		return hasDateBefore(body, t.Field, time.Now().Add(-time.Duration(t.Seconds)*time.Second))
	})
}

// hasDateBefore follows a path through objects and arrays.
func hasDateBefore(v doc.Raw, path string, limit time.Time) bool {
	if v.Kind() == doc.KindArray {
		for it := v.Iter(); it.Next(); {
			if hasDateBefore(it.Value(), path, limit) {
				return true
			}
		}
		return false
	}
	if path == "" {
		t, ok := v.Time()
		return ok && t.Before(limit)
	}
	name, rest, _ := strings.Cut(path, ".")
	field, ok := doc.Field(v, name)
	return ok && hasDateBefore(field, rest, limit)
}
