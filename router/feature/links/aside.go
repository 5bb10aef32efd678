package links

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/hlc"
)

// A former primary keeps the writes that its successor lacks as parked changes. They have no merge state, are never
// applied, and outlive the link. A body that does not fit into its record continues in a second one.

func asidePrefix(link string) string { return "aside/" + collectionPrefix(link) + "/" }

func restID(id string) string { return strings.Replace(id, "/parked/", "/rest/", 1) }

// keepsAside reports whether a name is, or was last, that of an exact link into this cluster.
func keepsAside(all *placement.Links, name string) bool {
	if link, err := incoming(all, name); err == nil {
		return link.Spec.Exact
	}
	return slices.ContainsFunc(all.All, func(l placement.Link) bool { return l.Name == name && !l.Outgoing && l.Spec.Exact })
}

// keeper stores the records of one search for unreplicated writes. A repeated search stores the same ones.
type keeper struct {
	*standby
	records      map[string][]byte
	bytes        int
	number, last uint64 // counts the timestamps, and is the last one
	found        bool
}

// keepAside stores the changes after a timestamp, and reports whether there are any.
func (f *standby) keepAside(ctx context.Context, since uint64) (bool, error) {
	now, err := f.snapshot(ctx)
	if err != nil {
		return false, err
	}
	v, err := f.refresh(ctx)
	if err != nil {
		return false, err
	}
	k := &keeper{standby: f, records: map[string][]byte{}}
	if since == 0 {
		err = k.keepDocuments(ctx, v, 0)
	} else if err = k.keepChanges(ctx, v, since, now); router.CodeOf(err) == api.CodeHistoryExpired {
		k.add(since, parkedRecord{Reason: "this list lacks deletes and earlier versions, because their history has expired"})
		err = k.keepDocuments(ctx, v, since)
	}
	if err != nil {
		return false, err
	}
	if since != 0 {
		k.keepDefinitions(v, since)
	}
	return k.found, k.flush(ctx)
}

func (k *keeper) keepChanges(ctx context.Context, v *placement.View, since, now uint64) error {
	if !v.Journal.Covers(since) {
		return api.Refuse(api.CodeHistoryExpired, "the catalog has changed too often")
	}
	names := map[placement.CollectionID]string{}
	for c := range v.Collections.All() {
		if k.mirrors(c) {
			names[c.ID] = c.Name
		}
	}
	numbers := slices.Sorted(maps.Keys(names))
	req := &api.ChangesRequest{After: since, To: now, MaxChanges: pageDocs, MaxBytes: pageBytes}
	for more := true; more; {
		page, e := k.e.Feeds.ReadIDs(ctx, numbers, req)
		if e != nil {
			return e
		}
		for i := range page.Docs {
			if err := k.keep(ctx, names[placement.CollectionID(page.Collections[i])], &page.Docs[i]); err != nil {
				return err
			}
		}
		req.From, more = page.Until, page.More
	}
	return nil
}

func (k *keeper) keepDocuments(ctx context.Context, v *placement.View, since uint64) error {
	for c := range v.Collections.Prefixed("") {
		if !k.mirrors(c) {
			continue
		}
		for d, err := range k.db.Scan(ctx, api.ScanRequest{Collection: c.Name, AnyOrder: true, MaxBytes: pageBytes, Reader: "link " + k.link.Name}) {
			if err == nil && d.UpdatedAt > since {
				err = k.keep(ctx, c.Name, &d)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (k *keeper) keepDefinitions(v *placement.View, since uint64) {
	for _, change := range api.ChangesAfter(v.Journal.Changes, since) {
		switch name := change.Collection.Name; {
		case !concernsStandby(&change) || name == api.MigrationRecords && change.From == "":
		case change.What == api.CatalogCreated:
			k.note(change.Time, name, "the collection was created")
		case change.What == api.CatalogGone:
			k.note(change.Time, name, "the collection was dropped")
		case change.What == api.CatalogAltered && change.From != "":
			k.note(change.Time, name, "the collection got this name")
		}
	}
	for _, r := range v.Revisions(since, false).List {
		if c, exists := v.CollectionByID(placement.CollectionID(r.Collection)); exists && !c.Dropping() && k.mirrors(&c) {
			k.note(r.Time, c.Name, "the definition was changed")
		} else if r.Kind == api.RevisionView {
			k.note(r.Time, r.Name, "the view was changed")
		}
	}
	for _, r := range v.Revisions(since, true).List {
		if k.link.Spec.Users && !placement.IsLinkUser(r.Name) {
			k.note(r.Time, "", "the user, role or provider "+r.Name+" was changed")
		}
	}
	for _, p := range v.Plugins {
		if p.Current.Time > since {
			k.note(p.Current.Time, "", "plugin "+p.Name+" was installed or changed")
		}
	}
}

// note adds a change that concerns no single document.
func (k *keeper) note(at uint64, collection, what string) {
	k.add(at, parkedRecord{Collection: collection, Reason: k.reason(what, at)})
}

func (k *keeper) keep(ctx context.Context, collection string, d *api.Document) error {
	if collection == api.MigrationRecords && d.ID == api.PromotionRecord {
		k.found = true
		return nil
	}
	k.add(d.UpdatedAt, parkedRecord{Collection: collection, ID: []byte(d.ID), Body: d.Body, Reason: k.reason("written", d.UpdatedAt)})
	if len(k.records) < batchDocs && k.bytes < batchBytes {
		return nil
	}
	return k.flush(ctx)
}

func (k *keeper) reason(what string, at uint64) string {
	return fmt.Sprintf("%s at %s, and not replicated to cluster %s", what, engine.TimeText(hlc.Timestamp(at)), k.link.ClusterName())
}

func (k *keeper) add(at uint64, record parkedRecord) {
	if at != k.last {
		k.number, k.last = k.number+1, at
	}
	k.found, k.bytes = true, k.bytes+len(record.Body)
	id := fmt.Sprintf("%sparked/%016x/%s", asidePrefix(k.link.Name), at, stateKey(record.Collection, string(record.ID)))
	record.Number = k.number
	if most := int(k.e.MaxDocument()) - 2*recordOverhead; len(record.Body) > most {
		k.records[restID(id)] = encode(&parkedRecord{Collection: record.Collection, ID: record.ID, Body: record.Body[most:]})
		record.Body, record.Continues = record.Body[:most], true
	}
	k.records[id] = encode(&record)
}

func (k *keeper) flush(ctx context.Context) error {
	if len(k.records) == 0 || mutant.On(mutant.StandbyKeepsNothing) {
		return nil
	}
	err := k.commitDocuments(ctx, nil, func(b *batch) { b.records = k.records })
	k.records, k.bytes = map[string][]byte{}, 0
	return err
}

// parkedBody returns the document of a parked change, or nil for a delete.
func (s *Service) parkedBody(ctx context.Context, id string, record *parkedRecord) ([]byte, error) {
	if record.Key != "" {
		c, err := record.change()
		return c.state.Body(), err
	}
	var rest parkedRecord
	if record.Continues {
		if at, err := s.load(ctx, restID(id), &rest); at == 0 { // it was erased
			return nil, err
		}
	}
	return slices.Concat(record.Body, rest.Body), nil
}
