package router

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
func (t *transaction) uniqueDocs(v *placement.View, coll *placement.Collection, c *api.TxnCollection) ([]*uniqueDoc, *api.Error) {
	set := unique.SetOf(coll)
	if set == nil {
		return nil, nil
	}
	reads := make(map[string]hlc.Timestamp, len(c.Reads))
	for i := range c.Reads {
		reads[c.Reads[i].ID] = hlc.Timestamp(c.Reads[i].At)
	}
	older := slices.ContainsFunc(coll.Indexes, func(x placement.Index) bool { return x.Holds() && t.id.Time < x.CreatedAt })
	var docs []*uniqueDoc
	seen := map[string]bool{}
	for i := range c.Writes {
		id := c.Writes[i].ID
		if seen[id] || plain(&c.Writes[i], set) {
			continue
		}
		seen[id] = true
		at, read := reads[id]
		read = read || c.Writes[i].Op == api.OpInsert // it fails unless there was no document
		if older || !read && len(coll.Options.Unique) == 0 {
			t.no = refuse(api.CodeTxnConflict, "%s: the collection got a unique or global index, so a transaction has to begin after that and read what it writes (run the transaction again; the client library of this version reads it)", subject{c.Name, id})
			return nil, nil
		}
		if !read {
			return nil, refuse(api.CodeBadRequest, "%s: the collection has unique fields, so a transaction has to read what it writes (the client library does it before the commit)", subject{c.Name, id})
		}
		part := t.part(partitionOf(v, coll, id))
		docs = append(docs, &uniqueDoc{
			set: set, view: v, coll: coll, id: id, at: at, part: part,
			write: slices.IndexFunc(part.Writes, func(w txn.Write) bool { return w.Collection == coll.ID && w.ID == id }),
		})
	}
	return docs, nil
}

// addEntries adds what a transaction takes and gives up to its parts. Values
// may go from one of its documents to another: what is given up comes first.
func (t *transaction) addEntries(ctx context.Context, docs []*uniqueDoc) *api.Error {
	if len(docs) == 0 || t.no != nil {
		return nil
	}
	errs := make([]*api.Error, len(docs))
	var taken atomic.Int64
	t.r.parallel(min(len(docs), uniqueAtOnce), func(int) {
		for n := taken.Add(1); int(n) <= len(docs); n = taken.Add(1) {
			errs[n-1] = t.difference(ctx, docs[n-1])
		}
	})
	for i, e := range errs {
		if e != nil {
			return e
		}
		if docs[i].no != nil {
			t.no = docs[i].no
			return nil
		}
	}
	t.entries = map[string]uniqueEntry{}
	for _, d := range docs {
		for _, h := range d.gives {
			t.names[h.In] = d.coll.Name
			t.entries[entryName(&h)] = uniqueEntry{id: d.id}
			t.entry(d.view, d.coll, h, txn.Op{Op: api.OpDelete, Body: h.Give(d.id)})
		}
	}
	for _, d := range docs {
		for _, h := range d.takes {
			t.names[h.In] = d.coll.Name
			name := entryName(&h)
			if other := t.entries[name]; other.text != "" {
				t.no = refuse(api.CodeDuplicateValue, "%s: %s is given to %s by the same transaction", subject{d.coll.Name, d.id}, d.set.Text(h.Constraint, d.values), showID(other.id))
				return nil
			}
			t.entries[name] = uniqueEntry{d.id, d.set.Text(h.Constraint, d.values), d.set.Index(h.Constraint)}
			t.entry(d.view, d.coll, h, txn.Op{Op: d.set.Take(&h), Body: unique.Body(d.id)})
		}
	}
	for _, part := range t.parts {
		for i := range part.Writes {
			if w := &part.Writes[i]; len(w.Ops) > txn.MaxOps {
				t.no = refuse(api.CodeTooManyItems, "%d documents of the transaction have or had the same value in an index without duplicates, at most %d are allowed (split it)", len(w.Ops), txn.MaxOps)
			}
		}
	}
	if len(t.entries)+t.items > txn.MaxItems {
		t.no = refuse(api.CodeTooManyItems, "the transaction reads and writes %d documents, ranges and unique values, at most %d are allowed (split it)", len(t.entries)+t.items, txn.MaxItems)
	}
	return nil
}

func entryName(h *unique.Held) string { return fmt.Sprint(uint32(h.In), "/", h.Entry) }

// difference reads what a document was and finds what the transaction makes of
// its values.
func (t *transaction) difference(ctx context.Context, d *uniqueDoc) *api.Error {
	s := subject{d.coll.Name, d.id}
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
			d.no = refuse(api.CodeTxnConflict, "%s: was written since it was read, and the version that was read is not kept any more (run the transaction again)", s)
			return nil
		}
	}
	live, version, body := d.at != 0, old.Version, old.Body
	write := &d.part.Writes[d.write]
	timed := false
	for i := range write.Ops {
		o := &write.Ops[i]
		var no *fsm.Refused
		body, no = fsm.Evaluate(&api.WriteItem{Op: o.Op, Cond: o.Cond, IfVersion: o.IfVersion, Body: o.Body}, live, version, body, hlc.Timestamp(t.id.Time), t.r.limits(d.view))
		if no != nil {
			d.no = t.r.word(&api.Error{Code: no.Code, Version: no.Version}, s, no.Detail)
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
	d.gives, d.takes = difference(d.set, d.id, old.Body, body)
	if len(d.takes) > 0 {
		d.values = body
	}
	if no := d.set.Check(d.id, body); no != "" {
		d.no = refuse(api.CodeTooManyItems, "%s: %s", s, no)
	}
	return nil
}

// was is the version of a document that was read. If it was written before the history begins, it is
// the newest one or not kept.
func (t *transaction) was(ctx context.Context, d *uniqueDoc) (was api.GetResult, e *api.Error) {
	for _, at := range [...]hlc.Timestamp{d.at, 0} {
		reply, e := t.r.get(ctx, &api.GetRequest{Collection: d.coll.Name, IDs: []string{d.id}, AtTime: uint64(at)})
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
func (t *transaction) unlessCommitted(ctx context.Context, no *api.Error) (txn.Answer, *api.Error) {
	a, err := t.r.Step(ctx, &fsm.Txn{ID: t.id, Partition: t.home, Settle: &fsm.Settle{Abort: true}})
	if err == nil {
		a, err = shardgroup.Inquire(ctx, t.r, t.id, t.home, true, 0, a)
	}
	switch {
	case err != nil:
		return a, t.r.wireError(err, subject{})
	case a.State == txn.Aborted:
		if e := t.verify(ctx); e != nil {
			no = e
		}
		return a, no
	}
	return a, nil
}

// entryConflict words a conflict about an entry.
func (t *transaction) entryConflict(c *txn.Conflict) *api.Error {
	e := t.entries[entryName(&unique.Held{In: c.Collection, Entry: c.ID})]
	s := subject{t.names[c.Collection], e.id}
	value := e.text
	if value == "" {
		value = "an indexed value"
	}
	switch c.Code {
	case api.CodeTxnConflict:
		return refuse(c.Code, "%s: %s is held by transaction %s (run the transaction again)", s, value, c.Rival)
	case api.CodeDuplicateValue:
		if e.of != "" {
			return refuse(c.Code, "%s: %s is held by %s (unique index %s)", s, value, showID(c.Detail), e.of)
		}
		return refuse(c.Code, "%s: %s is held by %s", s, value, showID(c.Detail))
	case api.CodeStaleEpoch:
		return refuse(api.CodeTxnConflict, "%s: a unique or global index came or went meanwhile (run the transaction again)", s)
	}
	return t.r.word(&api.Error{Code: c.Code}, s, c.Detail)
}
