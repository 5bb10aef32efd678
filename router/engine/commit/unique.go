package commit

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/fsm/update"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// uniqueEntry describes a transaction's change to a unique index entry.
type uniqueEntry struct {
	id   string // the document that acquires or releases it
	text string // the field and its value; empty for a release
	of   string // the unique index; empty: a unique field
	read bool   // the commit validates the document's version; an insert may be blind
}

// addEntries adds a transaction's changes of unique index entries to its parts. A value may move between its
// documents, so the deletions come first.
func (t *Transaction) addEntries(docs []*evaluatedDoc) {
	t.entries = map[string]uniqueEntry{}
	if t.rejection = rejectLargeArrays(docs); t.rejection != nil {
		return
	}
	for _, d := range docs {
		// In the next phase of a spread, another attempt would add the entry elsewhere.
		t.exclusive = t.exclusive || slices.ContainsFunc(d.takes, d.set.IsSpreading)
		for _, h := range d.gives {
			t.names[h.Collection] = d.coll.Name
			t.entries[entryName(&h)] = uniqueEntry{id: d.id()}
			t.AddEntry(d.view, d.coll, h, txn.Op{Op: api.OpDelete, Body: h.ReleaseBody(d.id())})
		}
	}
	for _, d := range docs {
		var entry uniqueEntry // describing a constraint reads the document, so its values share that
		for i, h := range d.takes {
			if i == 0 || h.Constraint != d.takes[i-1].Constraint {
				entry = uniqueEntry{d.id(), d.set.Text(h.Constraint, d.values), d.set.Index(h.Constraint), d.read || d.fetched}
			}
			t.names[h.Collection] = d.coll.Name
			name := entryName(&h)
			take := TakeOp(d.set, &h, d.id())
			other := t.entries[name]
			if isTaken := other.text != "" && take.Op == api.OpInsert; isTaken && d.changed {
				t.rejection = t.asRejection(d.duplicateNull())
				return
			} else if isTaken {
				t.rejection = api.Refuse(api.CodeDuplicateValue, "%s: %s is given to %s by the same transaction", d.subject(), d.set.Text(h.Constraint, d.values), router.ShowID(other.id))
				return
			}
			t.entries[name] = entry
			t.AddEntry(d.view, d.coll, h, take)
		}
	}
	for _, part := range t.Parts {
		for i := range part.Writes {
			if w := &part.Writes[i]; len(w.Ops) > txn.MaxOps {
				t.rejection = api.Refuse(api.CodeTooManyItems, "%d documents of the transaction have or had the same value in an index without duplicates, at most %d are allowed (split it)", len(w.Ops), txn.MaxOps)
			}
		}
	}
	if most, _ := t.r.limits(); len(t.entries)+t.items > most {
		t.rejection = api.Refuse(api.CodeTooManyItems, "the transaction reads and writes %d documents, ranges and unique values, at most %d are allowed (split it)", len(t.entries)+t.items, most)
	}
}

// rejectLargeArrays bounds the entries of several documents with large arrays, so that their commit ends in time. A
// batch is then split.
func rejectLargeArrays(docs []*evaluatedDoc) *api.Error {
	large, entries := 0, 0
	for _, d := range docs {
		// No document of cluster level 4 counts. During a spread, a value of a global index has two entries.
		if d.set != nil && max(len(d.gives), len(d.takes)) > d.set.Constraints()*2*index.MaxKeys {
			large++
			entries += len(d.gives) + len(d.takes)
		}
	}
	if large < 2 || entries <= index.MaxValues {
		return nil
	}
	const format = "%d documents of the transaction change %d unique values of large arrays, at most %d are allowed (split it)"
	return api.Refuse(api.CodeTooManyItems, format, large, entries, index.MaxValues)
}

// TakeOp returns the operation by which a document takes a value.
func TakeOp(set *unique.Set, h *unique.Claim, id string) txn.Op {
	return txn.Op{Op: set.AcquireOp(h), Body: set.AcquireBody(h, id)}
}

// searchRange returns the range of a search: a part of a local index, or of the entries by value.
func searchRange(coll *placement.Collection, s *api.TxnSearch) txn.Range {
	r := txn.Range{Collection: placement.CollectionID(s.Index), From: string(s.From), To: string(s.To), At: hlc.Timestamp(s.At)}
	if !unique.IsEntries(r.Collection) {
		r.Collection, r.Index, r.Traits = coll.ID, placement.IndexID(s.Index), s.Traits
	}
	return r
}

// hasEntries reports whether a range is of the present entries of one of a collection's indexes. After
// another spread, the query that has read it may have missed a bucket.
func hasEntries(v *placement.View, coll *placement.Collection, r *txn.Range, spreads uint8) bool {
	isValid := v.Level >= placement.Level5 && max(len(r.From), len(r.To)) <= v.Level.MaxIDBytes()
	return isValid && slices.ContainsFunc(coll.Indexes, func(x placement.Index) bool {
		generation := unique.Generation(&x)
		isPresent := strings.HasPrefix(r.From, generation) && strings.HasPrefix(r.To, generation) || mutant.On(mutant.GlobalGenerationsAlike)
		return unique.IndexEntries(x.ID) == r.Collection && x.Locates() && isPresent && x.Spreads == spreads
	})
}

// changedEntries returns a conflict if the transaction has read entries by value, and their collection has changed
// since the transaction was built. The groups cannot tell that from a validation with the view's epoch.
func (t *Transaction) changedEntries(v *placement.View) *api.Error {
	for _, part := range t.Parts {
		for _, r := range part.Ranges {
			if !unique.IsEntries(r.Collection) {
				continue
			}
			if owner, ok := unique.Owner(v.State, r.Collection); ok && owner.Epoch > t.built {
				return t.entryConflict(&txn.Conflict{Code: api.CodeTxnConflict, Collection: r.Collection})
			}
		}
	}
	return nil
}

func entryName(h *unique.Claim) string { return fmt.Sprint(uint32(h.Collection), "/", h.Entry) }

// unlessCommitted rejects a transaction unless an earlier attempt has committed. The rejection follows from the current
// catalog and data, which that attempt may predate or have changed. So the coordinator partition decides, and aborts an
// undecided transaction. If a document has changed since it was read, that conflict replaces the rejection.
func (t *Transaction) unlessCommitted(ctx context.Context, rejection *api.Error) (txn.Response, *api.Error) {
	a, err := t.r.Step(ctx, &fsm.Txn{ID: t.ID, Partition: t.Coordinator, Push: &fsm.PushTxn{Abort: true}})
	if err == nil {
		a, err = shardgroup.RecoverStatus(ctx, t.r, t.ID, t.Coordinator, true, 0, a)
	}
	switch {
	case err != nil:
		return a, t.r.ToError(err, router.Subject{})
	case a.State == txn.Aborted:
		if e := t.Verify(ctx); e != nil {
			rejection = e
		}
		return a, rejection
	}
	return a, nil
}

// entryConflict returns the error for a conflict on an index entry.
func (t *Transaction) entryConflict(c *txn.Conflict) *api.Error {
	e, isWritten := t.entries[entryName(&unique.Claim{Collection: c.Collection, Entry: c.ID})]
	s := router.Subject{Collection: t.names[c.Collection], ID: e.id}
	if c.Code == api.CodeTxnConflict && (!isWritten || c.Holder == txn.ID{}) {
		return api.Refuse(c.Code, "%s: an index has changed where it was searched (run the transaction again)", cmp.Or(s.Collection, "a collection"))
	}
	value := e.text
	value = cmp.Or(value, "an indexed value")
	switch c.Code {
	case api.CodeTxnConflict:
		return api.Refuse(c.Code, "%s: %s is held by transaction %s (run the transaction again)", s, value, c.Holder)
	case api.CodeDuplicateValue:
		if e.read && c.Detail == e.id { // a validation of the reads misses a document that has come and gone
			return api.Refuse(api.CodeTxnConflict, "%s: was written since it was read (run the transaction again)", s)
		}
		if e.of != "" {
			return api.Refuse(c.Code, "%s: %s is held by %s (unique index %s)", s, value, router.ShowID(c.Detail), e.of)
		}
		return api.Refuse(c.Code, "%s: %s is held by %s", s, value, router.ShowID(c.Detail))
	case api.CodeStaleEpoch:
		return api.Refuse(api.CodeTxnConflict, "%s: a unique or global index came or went meanwhile (run the transaction again)", s)
	}
	return t.r.Describe(&api.Error{Code: c.Code}, s, c.Detail)
}

// KeepsUniqueValues reports whether a write leaves the unique values of any document unchanged.
func KeepsUniqueValues(item *api.WriteItem, set *unique.Set) bool {
	if set == nil {
		return true
	}
	if item.Op != api.OpUpdate && item.Op != api.OpUpsert || item.FullLanguage {
		return false
	}
	if item.Op == api.OpUpsert && len(set.Values(item.ID, doc.EmptyMap())) > 0 {
		return false // a new document has an entry for the missing field
	}
	u, err := update.Parse(item.Body, doc.Form2)
	return err == nil && !set.Touches(u.Paths())
}

// ValueChanges returns the unique values that a document releases and acquires.
func ValueChanges(set *unique.Set, id string, was, is doc.Raw) (gives, takes []unique.Claim) {
	old, now := set.Values(id, was), set.Values(id, is)
	has := make(map[unique.Claim]bool, len(old)+len(now))
	for _, h := range now {
		has[h] = true
	}
	for _, h := range old {
		if !has[h] {
			gives = set.AppendDeleted(gives, h)
		}
	}
	clear(has)
	for _, h := range old {
		has[h] = true
	}
	for _, h := range now {
		if !has[h] && set.Acquires(&h) {
			takes = append(takes, set.Added(h))
		}
	}
	return gives, takes
}

// AddEntry adds an operation on an index entry to its partition's part. A release must precede an acquisition.
func (t *Transaction) AddEntry(v *placement.View, c *placement.Collection, h unique.Claim, op txn.Op) {
	part := t.Part(unique.Partition(c.Hash(), h.Entry, v.Partitions()))
	for i := range part.Writes {
		if w := &part.Writes[i]; w.Collection == h.Collection && w.ID == h.Entry {
			w.Ops = append(w.Ops, op)
			return
		}
	}
	part.Writes = append(part.Writes, txn.Write{Collection: h.Collection, ID: h.Entry, Ops: []txn.Op{op}})
}
