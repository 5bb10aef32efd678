package commit

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/fsm/update"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// uniqueDoc is a document with unique values that a transaction writes. What it
// was is named by the request (the version that was read), and so everything
// that follows from it: whoever coordinates the transaction adds the same.
type uniqueDoc struct {
	set    *unique.Set
	view   *placement.View
	coll   *placement.Collection
	id     string
	at     hlc.Timestamp // of the version that was read; 0: there was none
	part   *txn.Part
	write  int // in part
	gives  []unique.Held
	takes  []unique.Held
	values []byte     // the body that takes are of
	no     *api.Error // why the transaction cannot be
}

// uniqueEntry is what a transaction wants of an entry.
type uniqueEntry struct {
	id   string // of the document that takes it, or gives it up
	text string // the field and its value; empty if it is given up
	of   string // the unique index; empty: a unique field
}

// uniqueDocs lists the documents of one collection that may change unique
// values. Each has to have been read: then the commit demands that it is still
// the same. And it has to be younger than every index: an earlier attempt may have
// been committed without entries.
func (t *Transaction) uniqueDocs(v *placement.View, coll *placement.Collection, c *api.TxnCollection) ([]*uniqueDoc, *api.Error) {
	set := unique.SetOf(coll)
	if set == nil {
		return nil, nil
	}
	reads := make(map[string]hlc.Timestamp, len(c.Reads))
	for i := range c.Reads {
		reads[c.Reads[i].ID] = hlc.Timestamp(c.Reads[i].At)
	}
	older := slices.ContainsFunc(coll.Indexes, func(x placement.Index) bool { return x.Holds() && t.ID.Time < x.CreatedAt })
	var docs []*uniqueDoc
	seen := map[string]bool{}
	for i := range c.Writes {
		id := c.Writes[i].ID
		if seen[id] || KeepsUniqueValues(&c.Writes[i], set) {
			continue
		}
		seen[id] = true
		at, read := reads[id]
		read = read || c.Writes[i].Op == api.OpInsert // it fails unless there was no document
		if older || !read && len(coll.Options.Unique) == 0 {
			t.rejection = api.Refuse(api.CodeTxnConflict, "%s: the collection got a unique or global index, so a transaction has to begin after that and read what it writes (run the transaction again; the client library of this version reads it)", router.Subject{Collection: c.Name, ID: id})
			return nil, nil
		}
		if !read {
			return nil, api.Refuse(api.CodeBadRequest, "%s: the collection has unique fields, so a transaction has to read what it writes (the client library does it before the commit)", router.Subject{Collection: c.Name, ID: id})
		}
		part := t.Part(router.PartitionOf(v, coll, id))
		docs = append(docs, &uniqueDoc{
			set: set, view: v, coll: coll, id: id, at: at, part: part,
			write: slices.IndexFunc(part.Writes, func(w txn.Write) bool { return w.Collection == coll.ID && w.ID == id }),
		})
	}
	return docs, nil
}

// addEntries adds what a transaction takes and gives up to its parts. Values
// may go from one of its documents to another: what is given up comes first.
func (t *Transaction) addEntries(ctx context.Context, docs []*uniqueDoc) *api.Error {
	if len(docs) == 0 || t.rejection != nil {
		return nil
	}
	errs := make([]*api.Error, len(docs))
	var taken atomic.Int64
	t.r.Parallel(min(len(docs), MaxParallelReads), func(int) {
		for n := taken.Add(1); int(n) <= len(docs); n = taken.Add(1) {
			errs[n-1] = t.difference(ctx, docs[n-1])
		}
	})
	for i, e := range errs {
		if e != nil {
			return e
		}
		if docs[i].no != nil {
			t.rejection = docs[i].no
			return nil
		}
	}
	t.entries = map[string]uniqueEntry{}
	for _, d := range docs {
		for _, h := range d.gives {
			t.names[h.In] = d.coll.Name
			t.entries[entryName(&h)] = uniqueEntry{id: d.id}
			t.AddEntry(d.view, d.coll, h, txn.Op{Op: api.OpDelete, Body: h.Give(d.id)})
		}
	}
	for _, d := range docs {
		for _, h := range d.takes {
			t.names[h.In] = d.coll.Name
			name := entryName(&h)
			if other := t.entries[name]; other.text != "" {
				t.rejection = api.Refuse(api.CodeDuplicateValue, "%s: %s is given to %s by the same transaction", router.Subject{Collection: d.coll.Name, ID: d.id}, d.set.Text(h.Constraint, d.values), router.ShowID(other.id))
				return nil
			}
			t.entries[name] = uniqueEntry{d.id, d.set.Text(h.Constraint, d.values), d.set.Index(h.Constraint)}
			t.AddEntry(d.view, d.coll, h, txn.Op{Op: d.set.Take(&h), Body: unique.Body(d.id)})
		}
	}
	for _, part := range t.Parts {
		for i := range part.Writes {
			if w := &part.Writes[i]; len(w.Ops) > txn.MaxOps {
				t.rejection = api.Refuse(api.CodeTooManyItems, "%d documents of the transaction have or had the same value in an index without duplicates, at most %d are allowed (split it)", len(w.Ops), txn.MaxOps)
			}
		}
	}
	if len(t.entries)+t.items > txn.MaxItems {
		t.rejection = api.Refuse(api.CodeTooManyItems, "the transaction reads and writes %d documents, ranges and unique values, at most %d are allowed (split it)", len(t.entries)+t.items, txn.MaxItems)
	}
	return nil
}

func entryName(h *unique.Held) string { return fmt.Sprint(uint32(h.In), "/", h.Entry) }

// difference reads what a document was and finds what the transaction makes of
// its values.
func (t *Transaction) difference(ctx context.Context, d *uniqueDoc) *api.Error {
	s := router.Subject{Collection: d.coll.Name, ID: d.id}
	var old api.Document
	if d.at != 0 {
		was, e := t.was(ctx, d)
		if e != nil {
			return e
		}
		no := was.Error
		if no != nil && no.Code != api.CodeHistoryExpired && no.Code != api.CodeVersionNotFound && no.Code != api.CodeNotFound {
			return no
		}
		if old = was.Doc; no != nil || hlc.Timestamp(old.UpdatedAt) != d.at {
			d.no = api.Refuse(api.CodeTxnConflict, "%s: was written since it was read, and the version that was read is not kept any more (run the transaction again)", s)
			return nil
		}
	}
	live, version, body := d.at != 0, old.Version, old.Body
	write := &d.part.Writes[d.write]
	timed := false
	for i := range write.Ops {
		o := &write.Ops[i]
		var no *fsm.Refused
		body, no = fsm.Evaluate(&api.WriteItem{Op: o.Op, Cond: o.Cond, IfVersion: o.IfVersion, Body: o.Body}, live, version, body, hlc.Timestamp(t.ID.Time), t.r.Limits(d.view))
		if no != nil {
			d.no = t.r.Describe(&api.Error{Code: no.Code, Version: no.Version}, s, no.Detail)
			return nil
		}
		if live, version = body != nil, old.Version+1; o.Op == api.OpUpdate || o.Op == api.OpUpsert {
			u, err := update.Parse(o.Body, doc.Form2)
			timed = timed || err == nil && u.UsesTime() && d.set.Touches(u.Paths())
		}
	}
	if timed && live {
		// A value is the time: it has to be the one that is looked at here.
		write.Ops = []txn.Op{{Op: api.OpPut, Body: body}}
	}
	d.gives, d.takes = ValueChanges(d.set, d.id, old.Body, body)
	if len(d.takes) > 0 {
		d.values = body
	}
	if no := d.set.Check(d.id, body); no != "" {
		d.no = api.Refuse(api.CodeTooManyItems, "%s: %s", s, no)
	}
	return nil
}

// was is the version of a document that was read. If it was written before the history begins, it is
// the newest one or not kept.
func (t *Transaction) was(ctx context.Context, d *uniqueDoc) (was api.GetResult, e *api.Error) {
	for _, at := range [...]hlc.Timestamp{d.at, 0} {
		reply, e := t.r.Get(ctx, &api.GetRequest{Collection: d.coll.Name, IDs: []string{d.id}, AtTime: uint64(at)})
		if e != nil {
			return was, e
		}
		if was = reply.Results[0]; was.Error == nil || was.Error.Code != api.CodeHistoryExpired {
			break
		}
	}
	return was, nil
}

// unlessCommitted refuses a transaction for what its entries would be. They follow
// from the catalog and from what is stored now, and an earlier attempt may have been
// committed before that, or be the very reason. So home is asked, and aborts the
// transaction if it is undecided. Of a document that has changed since it was read
// nothing follows: that is the reason then.
func (t *Transaction) unlessCommitted(ctx context.Context, no *api.Error) (txn.Answer, *api.Error) {
	a, err := t.r.Step(ctx, &fsm.Txn{ID: t.ID, Partition: t.Coordinator, Settle: &fsm.Settle{Abort: true}})
	if err == nil {
		a, err = shardgroup.Inquire(ctx, t.r, t.ID, t.Coordinator, true, 0, a)
	}
	switch {
	case err != nil:
		return a, t.r.ToError(err, router.Subject{})
	case a.State == txn.Aborted:
		if e := t.Verify(ctx); e != nil {
			no = e
		}
		return a, no
	}
	return a, nil
}

// entryConflict words a conflict about an entry.
func (t *Transaction) entryConflict(c *txn.Conflict) *api.Error {
	e := t.entries[entryName(&unique.Held{In: c.Collection, Entry: c.ID})]
	s := router.Subject{Collection: t.names[c.Collection], ID: e.id}
	value := e.text
	if value == "" {
		value = "an indexed value"
	}
	switch c.Code {
	case api.CodeTxnConflict:
		return api.Refuse(c.Code, "%s: %s is held by transaction %s (run the transaction again)", s, value, c.Rival)
	case api.CodeDuplicateValue:
		if e.of != "" {
			return api.Refuse(c.Code, "%s: %s is held by %s (unique index %s)", s, value, router.ShowID(c.Detail), e.of)
		}
		return api.Refuse(c.Code, "%s: %s is held by %s", s, value, router.ShowID(c.Detail))
	case api.CodeStaleEpoch:
		return api.Refuse(api.CodeTxnConflict, "%s: a unique or global index came or went meanwhile (run the transaction again)", s)
	}
	return t.r.Describe(&api.Error{Code: c.Code}, s, c.Detail)
}

// MaxParallelReads is how many such writes of one request are carried at once: each
// holds two versions of its document.
const MaxParallelReads = 16

// KeepsUniqueValues says that a write cannot change a unique value, whatever it finds: it
// is a write as any other.
func KeepsUniqueValues(item *api.WriteItem, set *unique.Set) bool {
	if set == nil {
		return true
	}
	if item.Op != api.OpUpdate && item.Op != api.OpUpsert {
		return false
	}
	if item.Op == api.OpUpsert && len(set.Values(item.ID, doc.EmptyMap())) > 0 {
		return false // a document that it makes holds that it lacks the field
	}
	u, err := update.Parse(item.Body, doc.Form2)
	return err == nil && !set.Touches(u.Paths())
}

// ValueChanges is which values a document gives up and which it takes.
func ValueChanges(set *unique.Set, id string, was, is doc.Raw) (gives, takes []unique.Held) {
	old, now := set.Values(id, was), set.Values(id, is)
	has := make(map[unique.Held]bool, len(old)+len(now))
	for _, h := range now {
		has[h] = true
	}
	for _, h := range old {
		if !has[h] {
			gives = append(gives, h)
		}
	}
	clear(has)
	for _, h := range old {
		has[h] = true
	}
	for _, h := range now {
		if !has[h] && set.Takes(&h) {
			takes = append(takes, h)
		}
	}
	return gives, takes
}

// AddEntry adds an operation on an entry to the part of its partition. Of one
// entry, what gives it up has to come before what takes it.
func (t *Transaction) AddEntry(v *placement.View, c *placement.Collection, h unique.Held, op txn.Op) {
	part := t.Part(unique.Partition(c.Name, h.Entry, v.Partitions()))
	for i := range part.Writes {
		if w := &part.Writes[i]; w.Collection == h.In && w.ID == h.Entry {
			w.Ops = append(w.Ops, op)
			return
		}
	}
	part.Writes = append(part.Writes, txn.Write{Collection: h.In, ID: h.Entry, Ops: []txn.Op{op}})
}
