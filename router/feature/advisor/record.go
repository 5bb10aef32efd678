package advisor

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
)

const (
	recordFormat = 1
	maxDecisions = 100
	maxGone      = 100 // dropped indexes that a record remembers
	// surprise is by what factor the expected gain of a rejected index must grow for another trial during its pause.
	surprise = 4
)

type phase string

const (
	trial    phase = "trial"    // hidden, and waiting for its replays
	active   phase = "active"   // used by queries, and watched
	retiring phase = "retiring" // hidden, and about to be dropped
	manual   phase = "manual"   // a user has hidden or unhidden it, so it is left alone
	gone     phase = "gone"
)

// record is the state of one collection: a document of api.IndexingRecords, named by the collection's ID.
// Each write requires the version that was read, so a replaced leader decides nothing.
type record struct {
	Format    int
	Entries   []*entry // oldest first
	Decisions []api.IndexReport

	id      string
	version uint64 // of the document; 0: there is none
}

// entry is an automatic index.
type entry struct {
	Spec    api.IndexSpec
	Phase   phase
	Pending bool      // the catalog may not reflect the Phase yet
	Until   time.Time // trial: it is abandoned; retiring: it is dropped; gone: it may be proposed again
	// Expected is the gain that was predicted for it, in microseconds per second.
	Expected float64
	// Strikes counts how often a decision about it was taken back. Each makes the next one more patient.
	Strikes int
	Evicted bool // it is retiring for the budget
	// Restored is when queries last needed it while it was hidden. That counts as a use.
	Restored time.Time `json:",omitzero"`
	// ScopeFixed is until when it stays global or local.
	ScopeFixed time.Time `json:",omitzero"`
}

func (e *entry) isDamaged() bool {
	return e == nil || len(e.Spec.Fields) == 0 || !e.Spec.IsAutomatic() || e.Strikes < 0
}

func (e *entry) patience() float64 { return float64(int(1) << (2 * min(e.Strikes, 5))) }

func (r *record) find(name string) *entry {
	if i := slices.IndexFunc(r.Entries, func(e *entry) bool { return e.Spec.Name == name }); i >= 0 {
		return r.Entries[i]
	}
	return nil
}

// entryFor returns the entry of an index, which is gone if it is new.
func (r *record) entryFor(spec api.IndexSpec) *entry {
	e := r.find(spec.Name)
	if e == nil {
		if all := r.in(gone); len(all) >= maxGone {
			r.Entries = slices.DeleteFunc(r.Entries, func(e *entry) bool { return e == all[0] })
		}
		e = &entry{Spec: spec, Phase: gone}
		r.Entries = append(r.Entries, e)
	}
	return e
}

func (r *record) in(phases ...phase) []*entry {
	return slices.DeleteFunc(slices.Clone(r.Entries), func(e *entry) bool { return !slices.Contains(phases, e.Phase) })
}

// hasRejected reports whether the index for a need was dropped lately. A longer one that failed says nothing
// about it.
func (r *record) hasRejected(n *need, now time.Time) bool {
	return slices.ContainsFunc(r.Entries, func(e *entry) bool {
		return e.Phase == gone && now.Before(e.Until) && n.gain() <= surprise*e.Expected &&
			n.servedBy(&e.Spec) && len(e.Spec.Fields) <= len(n.equal)+len(n.rest) && (len(e.Spec.Include) == 0 || len(n.include) > 0)
	})
}

func (a *Advisor) load(ctx context.Context, v *placement.View, id placement.CollectionID) (*record, error) {
	r := &record{Format: recordFormat, id: fmt.Sprint(id)}
	if _, exists := v.Collection(api.IndexingRecords); !exists {
		return r, nil
	}
	d, err := a.session.Database().Document(ctx, api.IndexingRecords, r.id)
	if d == nil {
		return r, err
	}
	r.version = d.Version
	return r, r.decode(d.Body)
}

func (r *record) decode(body doc.Raw) error {
	field, _ := doc.Field(body, "state")
	text, _ := field.Str()
	switch err := json.Unmarshal([]byte(text), r); {
	case r.Format > recordFormat:
		return api.Refuse(api.CodeUnsupported, "%s/%s has the newer format %d (upgrade this node)", api.IndexingRecords, r.id, r.Format)
	case err != nil || slices.ContainsFunc(r.Entries, (*entry).isDamaged):
		return api.Refuse(api.CodeBadDocument, "%s/%s is damaged (delete it)", api.IndexingRecords, r.id)
	}
	return nil
}

func (a *Advisor) save(ctx context.Context, r *record) error {
	r.Decisions = r.Decisions[max(0, len(r.Decisions)-maxDecisions):]
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	db := a.session.Database()
	item := api.WriteItem{Op: api.OpPut, ID: r.id, IfVersion: r.version}
	item.Body = doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "state"), string(text))
	if r.version == 0 {
		if err := db.EnsureCollection(ctx, api.IndexingRecords, api.CollectionOptions{}); err != nil {
			return err
		}
		item.Op = api.OpInsert
		a.deleteOrphans(ctx)
	}
	results, err := db.WriteEach(ctx, api.IndexingRecords, item)
	if err != nil {
		return err
	}
	if e := results[0].Error; e != nil {
		return e
	}
	r.version = results[0].Version
	return nil
}

// deleteOrphans removes the records of collections that no longer exist. It precedes each new record, which
// bounds their number. A record that stays is removed next time.
func (a *Advisor) deleteOrphans(ctx context.Context) {
	db := a.session.Database()
	var deletes []api.WriteItem
	for d, err := range db.Documents(ctx, api.FindRequest{Collection: api.IndexingRecords}) {
		if err != nil {
			return
		}
		id, _ := strconv.ParseUint(d.ID, 10, 32)
		if _, exists := a.reads.Opts.Placement.View().CollectionByID(placement.CollectionID(id)); !exists {
			deletes = append(deletes, api.WriteItem{Op: api.OpDelete, ID: d.ID})
		}
	}
	if len(deletes) > 0 {
		_, _ = db.WriteEach(ctx, api.IndexingRecords, deletes[:min(len(deletes), api.MaxItems)]...)
	}
}
