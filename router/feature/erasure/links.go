package erasure

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// linkRecord has the fields of merge states, conflicts and parked changes that an erasure needs.
type linkRecord struct {
	Collection string `json:"collection"`
	ID         []byte `json:"id"`
	Through    *int64 `json:"through"` // only a merge state has it
	Deleted    uint64 `json:"deleted"`
	State      []byte `json:"state"`
	Conflict   []byte `json:"conflict"`
	Body       []byte `json:"body"`   // of a write that a standby has kept aside, or a part of it
	Reason     string `json:"reason"` // of a parked change; it may name any document of its transaction
}

// isLinkCopy matches the merge states, conflicts and parked changes that have the data of an erasure.
func (x *erasure) isLinkCopy(v *fsm.Stored, superseded hlc.Timestamp) bool {
	var record linkRecord
	if doc.Raw(v.Body).Decode(&record) != nil {
		return false
	}
	if superseded != 0 || record.Through == nil {
		return x.isOfPerson(&record) || x.mentions([]byte(record.Reason))
	}
	// While a link covers the collection, the current state is the tombstone or a later document.
	linked := slices.ContainsFunc(x.view.Links.All, func(l placement.Link) bool {
		_, covered := l.Settings(record.Collection)
		return covered && l.Merges()
	})
	return !linked && record.Deleted == 0 && x.isOfPerson(&record)
}

// isOfPerson reports whether a record's document was erased, or the record has a version that is selected.
func (x *erasure) isOfPerson(record *linkRecord) bool {
	id := string(record.ID)
	if id == "" {
		return false
	}
	c, exists := x.view.Collection(record.Collection)
	if !exists {
		c = &placement.Collection{Name: record.Collection}
	} else if x.erased[documentKey{c.ID, id}] != nil {
		return true
	}
	selectors := x.selectorsOf(x.view, c)
	for _, t := range x.targets {
		if t.NamedAt != 0 && x.erased[documentKey{t.ID, id}] != nil { // the record may have its former name
			selectors = append(selectors, x.selectorsOf(x.view, t.Collection)...)
		}
	}
	if len(selectors) == 0 {
		return false
	}
	// The collection has never had a parked change, and its history may be shorter than that of the copies.
	selected := func(body doc.Raw) bool { return x.isSelected(selectors, id, body) }
	if len(record.Body) > 0 && doc.Check(record.Body, doc.Limits{Form: doc.Form2, MaxBytes: doc.Form2.MaxBytes(), MaxDepth: doc.Form2.MaxDepth()}) == nil {
		return selected(record.Body)
	}
	return selected(nil) || slices.ContainsFunc(linkedBodies(record.State, record.Conflict), selected)
}

// eraseLinkCopy deletes a record that isLinkCopy matches. The parked change of another person loses only its reason.
func (x *erasure) eraseLinkCopy(ctx context.Context, tx *session.Tx, collection string, d *api.Document) error {
	var record linkRecord
	if err := doc.Raw(d.Body).Decode(&record); err != nil {
		return err
	}
	if x.isOfPerson(&record) {
		return deleteDocument(ctx, tx, collection, d)
	}
	unset, _ := doc.FromJSON([]byte(`{"$unset": {"reason": 1}}`))
	_, err := tx.Write(ctx, collection, api.WriteItem{Op: api.OpUpdate, ID: d.ID, Body: unset})
	return err
}

// linkedBodies returns the values of an encoded merge state or conflict, each as a document.
func linkedBodies(state, conflict []byte) (bodies []doc.Raw) {
	add := func(path []string, value doc.Raw) {
		if len(value) == 0 {
			return
		}
		for _, name := range slices.Backward(path) {
			value, _ = merge.Pick(doc.EmptyMap(), []string{name}, value) // it fails only without an object
		}
		bodies = append(bodies, value)
	}
	if s, err := merge.Decode(state); err == nil {
		add(nil, s.Body())
		for _, c := range s.Conflicts() {
			add(c.Path, c.Loser.Value)
		}
	}
	if c := new(api.Conflict); api.Decode(conflict, c) == nil {
		add(c.Path, c.Winner.Value)
		add(c.Path, c.Loser.Value)
	}
	return bodies
}
