package engine

import (
	"bytes"
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// Statement is one write: an insert, or an update or a delete of the documents that match a filter. It sees
// documents as api.FindRequest.Foreign describes. In a collection that does not exist, nothing matches.
type Statement struct {
	Collection string
	Insert     *Insertion // if not nil, the fields up to Return are not used

	Filter       doc.Raw
	Update       doc.Raw // operators, a replacement or a pipeline; nil: the documents are deleted
	ArrayFilters doc.Raw
	Sort         doc.Raw // chooses the document, unless Multi
	Collation    doc.Raw
	Let          doc.Raw
	Fields       doc.Raw // the projection of the returned document
	Multi        bool    // write all matching documents, in several transactions if necessary; not retryable
	Upsert       bool
	Return       session.Return

	// Err is why the protocol has rejected the statement. The statement fails with it in its turn.
	Err error

	functions query.Functions // of the session that executes it
	inherits  bool            // Collation is the collection's default, by a catalog that may be outdated
}

// StatementResult is what a statement did.
type StatementResult struct {
	Matched, Modified uint64        // an inserted document counts as both, an upserted one as neither
	Upserted          doc.Raw       // the _id of the document that an upsert inserted, or nil
	Document          doc.Raw       // see Statement.Return; nil: there is none
	Timestamp         hlc.Timestamp // of the last commit; 0: nothing was written, or not committed yet
	Err               error         // why it failed; a Multi statement may have committed some documents

	duplicates []int      // of an unordered insert: the documents whose ID or unique value exists
	causes     []error    // why each document of an insert is a duplicate, or nil; not recorded
	rejected   *api.Error // of an unordered insert: why its only document failed
	byGet      bool       // its document was read in the transaction, and only a commit validates that
}

// Written is how many documents were written.
func (r *StatementResult) Written() uint64 {
	if r.Upserted != nil {
		return r.Modified + 1
	}
	return r.Modified
}

func (r *StatementResult) committedAt(at hlc.Timestamp) {
	if r.Written() > 0 {
		r.Timestamp = at
	}
}

// Check returns the error that the statement has whatever is stored, or nil.
func (st *Statement) Check() error {
	_, err := st.parse()
	return err
}

// parsed is a valid statement's filter, projection and update. The update is nil if it has none.
type parsed struct {
	filter *query.Filter
	fields *query.Projection
	update *query.Update
}

// ranked reports whether an index decides which documents match, or which is the first.
func (p parsed) ranked() bool {
	name, _ := scan.RankInFilter(p.filter)
	return name != ""
}

// parse validates a statement.
func (st *Statement) parse() (p parsed, err error) {
	if st.Err != nil || st.Insert != nil {
		return p, st.Err
	}
	options := query.Options{Foreign: true, Now: time.Now().UTC().Truncate(time.Millisecond), Let: st.Let, Collation: st.Collation}
	if options.Functions = st.functions; st.functions == nil {
		options.Functions = query.Unresolved
	}
	p.filter, err = query.ParseFilter(st.Filter, options.WithText())
	if err == nil {
		_, err = query.ParseFindSort(st.Sort, options)
	}
	if err == nil {
		p.fields, err = query.ParseProjection(st.Fields, options)
	}
	if err != nil || st.Update == nil {
		return p, err
	}
	p.update, err = query.ParseUpdate(query.UpdateSpec{Update: st.Update, ArrayFilters: st.ArrayFilters}, p.filter, options)
	if err == nil && p.update.Replaces() && st.Multi {
		err = api.Refuse(api.CodeBadUpdate, "multi update is not supported for replacement-style update")
	}
	return p, err
}

// NewID returns the _id of the document that the statement inserts, as the client wrote it. It is nil if
// the statement inserts none, and an upsert that names none returns another one each time.
func (st *Statement) NewID() doc.Raw {
	if st.Insert != nil {
		return st.Insert.Key
	}
	p, err := st.parse()
	if err != nil || p.update == nil || !st.Upsert {
		return nil
	}
	id, _, _ := p.update.Insert() // an error counts only if nothing matches
	return id
}

// filterID returns the ID of the only document that a filter can match, or "".
func filterID(filter doc.Raw) string {
	v, ok := doc.Field(filter, doc.FieldID)
	if !ok || v.Kind() == doc.KindMap || v.Kind() == doc.KindRegex || v.Kind() == doc.KindArray {
		return ""
	}
	id, err := doc.StoredID(v)
	if err != nil {
		return ""
	}
	return id
}

// OnlyID returns the ID that a filter names if it has no other condition, or "".
func OnlyID(filter doc.Raw) string {
	if filter.Len() != 1 {
		return ""
	}
	return filterID(filter)
}

// target returns the ID of the document that every attempt of the statement writes, or "".
func (st *Statement) target() string {
	switch {
	case st.Insert != nil:
		return st.Insert.target()
	case st.Multi:
		return ""
	}
	return filterID(st.Filter)
}

// documentID returns the ID of the document that the statement inserts, or that its filter names, or "".
func (st *Statement) documentID() string {
	if st.Insert != nil {
		return st.Insert.ID
	}
	return filterID(st.Filter)
}

// byID returns the ID of the statement's document if a get can replace the query, or "".
func (st *Statement) byID() string {
	if st.Multi || st.Fields.Len() > 0 {
		return ""
	}
	return st.onlyID()
}

// onlyID returns the ID of the only document that the filter can match if it has no other condition, or "".
func (st *Statement) onlyID() string {
	if id, _ := doc.Field(st.Filter, doc.FieldID); st.Collation != nil && collation.HasText(id) {
		return ""
	}
	return OnlyID(st.Filter)
}

// attempt says how a statement reads.
type attempt int

const (
	// optimistic reads a document outside the transaction, and the write requires the version that was read.
	// It locks a contended document instead.
	optimistic attempt = iota
	// shared reads through a transaction that other statements write in.
	shared
	// exact follows a failure. It reads all that it depends on, so that an error is the statement's own.
	exact
)

// apply runs a statement in a transaction.
func (b *batch) apply(ctx context.Context, tx *session.Tx, st *Statement, p parsed, how attempt) (r StatementResult, err error) {
	if st.Insert != nil {
		return b.insert(ctx, tx, st.Collection, []Insertion{*st.Insert}, how == exact || b.Tx != nil)
	}
	if id := st.byID(); id != "" && how != exact && !st.returnsDerived(b.s) {
		return b.applyByID(ctx, tx, st, p, id, how)
	}
	return st.result(tx.WriteWhere(ctx, b.filterWrite(st)))
}

func (b *batch) filterWrite(st *Statement) *session.FilterWrite {
	w := &session.FilterWrite{Delete: st.Update == nil, Return: st.Return, Query: api.FindRequest{
		Collection: st.Collection, Filter: st.Filter, Update: st.Update, Upsert: st.Upsert,
		Collation: st.Collation, Let: st.Let, Foreign: true, Within: b.Within,
	}}
	if st.inherits {
		w.Query.Collation = nil // the query inherits that of the collection which it reads
	}
	if st.Sort.Len() > 0 && st.onlyID() == "" { // a needless sort could fail
		w.Query.Sort = st.Sort
	}
	if st.Fields.Len() > 0 {
		w.Query.Fields = st.Fields
	}
	if st.ArrayFilters.Len() > 0 {
		w.Query.ArrayFilters = st.ArrayFilters
	}
	if !st.Multi {
		w.Query.Limit = 1
	}
	if st.Upsert {
		w.UpsertID, _ = doc.StoredID(doc.AppendObjectID(nil, doc.NewObjectID())) // an object ID is valid
	}
	return w
}

// result converts the result of a write by filter.
func (st *Statement) result(did session.Result, err error) (StatementResult, error) {
	r := StatementResult{Matched: did.Matched, Modified: did.Modified, Timestamp: did.Timestamp}
	if err != nil {
		return r, unlessMissing(err)
	}
	if d := did.Document; d != nil && st.Fields.Len() > 0 {
		r.Document = d.Body
	} else if d != nil {
		r.Document = doc.AppendForeign(nil, d.ID, d.Body)
	}
	if did.UpsertedID == "" {
		return r, nil
	}
	r.Upserted = st.NewID()
	if id, err := doc.StoredID(r.Upserted); err != nil || id != did.UpsertedID {
		if r.Upserted, err = doc.IDValue(did.UpsertedID); err != nil {
			r.Upserted = doc.AppendString(nil, did.UpsertedID)
		}
	}
	return r, nil
}

// unlessMissing returns err, or nil if it says that the collection does not exist. A collection that was
// dropped during the statement remains an error, and so does a view.
func unlessMissing(err error) error { return pipeline.IgnoreMissing(err, false) }

// collationOutdated reports whether the statement was parsed with the default collation of an earlier collection.
// It is called after a read, which has refreshed an outdated catalog unless another node has served it.
func (st *Statement) collationOutdated(s *Session) bool {
	return st.inherits && !bytes.Equal(st.Collation, s.DefaultCollation(st.Collection))
}

// returnsDerived reports whether the statement returns a document with fields that a hook computes.
func (st *Statement) returnsDerived(s *Session) bool {
	if st.Return != session.ReturnNew {
		return false
	}
	info := (&backend{s: s}).CachedCollection(st.Collection)
	return info != nil && info.Derives
}

// applyByID reads a document with a get and evaluates the update on this node.
func (b *batch) applyByID(ctx context.Context, tx *session.Tx, st *Statement, p parsed, id string, how attempt) (r StatementResult, err error) {
	var old *api.Document
	outside := how == optimistic && !(b.s.e.contention.Has(st.Collection, id) && b.s.e.HasCollection(st.Collection))
	if outside {
		old, err = b.s.Document(ctx, st.Collection, id)
	} else {
		if st.Upsert {
			err = tx.Create(ctx, st.Collection)
		}
		if err == nil {
			old, err = tx.Get(ctx, st.Collection, id)
		}
	}
	if err == nil && st.collationOutdated(b.s) {
		return st.result(tx.WriteWhere(ctx, b.filterWrite(st)))
	}
	if err = unlessMissing(err); err != nil || old == nil && !st.Upsert {
		return StatementResult{byGet: !outside}, err
	}
	if _, isDated := doc.Field(st.Update, "$currentDate"); isDated {
		// Parsing takes the time, which must not precede that of the version just read.
		if p, err = st.parse(); err != nil {
			return r, err
		}
	}
	r, item, err := st.evaluate(ctx, p, old)
	if err == nil && outside && r.Written() == 0 && st.inherits && st.Collation != nil {
		// No commit will confirm that the collection still has this collation, and a forwarded get has not.
		return st.result(tx.WriteWhere(ctx, b.filterWrite(st)))
	}
	if r.byGet = !outside; err != nil || r.Written() == 0 {
		return r, err
	}
	if outside && old != nil {
		item.IfVersion = old.Version
		tx.Found(st.Collection)
	}
	_, err = tx.Write(ctx, st.Collection, item)
	return r, err
}

// evaluate computes the result of a statement for a matching document, or with nil for an upsert. item is its
// write, unless it changes nothing.
func (st *Statement) evaluate(ctx context.Context, p parsed, old *api.Document) (r StatementResult, item api.WriteItem, err error) {
	var meta doc.Meta
	changed := true
	if old != nil {
		r.Matched, item.ID, meta = 1, old.ID, scan.MetaOf(old)
	}
	switch {
	case old == nil:
		item.Op = api.OpInsert
		if r.Upserted, item.Body, err = p.update.InsertContext(ctx); err == nil {
			item.ID, err = doc.StoredID(r.Upserted)
		}
	case p.update == nil:
		item.Op = api.OpDelete
	default:
		item.Op, item.Paths = api.OpPut, api.ChangedPaths(st.Update)
		item.Body, changed, err = p.update.ApplyContext(ctx, old.Body, meta)
	}
	if changed {
		r.Modified = r.Matched
	}
	var returned doc.Raw
	if st.Return == session.ReturnNew {
		returned = item.Body
	} else if st.Return == session.ReturnOld && old != nil {
		returned = old.Body
	}
	switch {
	case err != nil || returned == nil:
	case st.Fields.Len() > 0:
		r.Document, err = p.fields.ShowContext(ctx, nil, returned, meta, -1)
	default:
		r.Document = doc.AppendForeign(nil, item.ID, returned)
	}
	return r, item, err
}

// GetsLikeFinds reports whether Document can stand in for a query by ID. A get is denied an ID outside the caller's
// prefixes, which a query omits, and it has another audit record.
func (s *Session) GetsLikeFinds(collection string) bool {
	c, ok := s.e.Opts.Placement.View().Collection(collection)
	return ok && c.Audit.Audited&api.AuditReads == 0 && s.e.Auth.ScopeOf(s.caller).Has(api.RightRead, collection)
}

// Document returns the newest version of a document, or nil.
func (s *Session) Document(ctx context.Context, collection, id string) (*api.Document, error) {
	docs, err := (&backend{s: s}).Get(ctx, collection, []string{id}, 0)
	if err != nil {
		return nil, err
	}
	return docs[0], nil
}
