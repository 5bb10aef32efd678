package auth

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
)

// Shard groups do not know the user, so their errors and statistics may describe any document. The gateway
// removes what its client may not read.

// hiddenDocument stands in errors for the ID of a document that the user may not read.
const hiddenDocument = "a document that the user may not read"

// RedactReply removes IDs and values of unreadable documents from a response.
func (r *Authorizer) RedactReply(caller *Principal, req, reply api.Message) {
	name, _ := collectionOf(req)
	restricted := func() bool {
		s := r.ScopeOf(caller)
		return !slices.Contains(s.Readable(name), "") || s.Restricted(name)
	}
	switch m := reply.(type) {
	case *api.WriteReply:
		for i := range m.Results {
			if e := &m.Results[i].Error; *e != nil && (*e).Code == api.CodeDuplicateValue {
				*e = redactHolder(*e, r.ScopeOf(caller).Readable(name))
			} else if q, ok := req.(*api.WriteRequest); ok && *e != nil {
				*e = RedactValidation(r.ScopeOf(caller), name, q.Items[i].ID, *e)
			}
		}
	case *api.UniqueValuesReply:
		readable := r.ScopeOf(caller).Readable(name)
		for i := range m.Values {
			if v := &m.Values[i]; v.Error != nil && !BeginsWithOne(v.Holder, readable) {
				v.Error, v.Holder = redactHolder(v.Error, nil), ""
			}
		}
	case *api.IndexesReply:
		for i := range m.Indexes {
			r.RedactReply(caller, req, &m.Indexes[i])
		}
	case *api.IndexInfo:
		if m.Failed != "" && restricted() {
			m.Failed = "a document violates the index; the details need the read permission on the whole collection"
		}
	case *api.FindPage:
		if restricted() {
			m.Cost = RedactCost(m.Cost)
			for i, u := range m.Uses {
				for j, s := range u.Steps {
					u.Steps[j] = api.PlanStep{Depth: s.Depth, What: s.What, Index: s.Index}
				}
				m.Uses[i] = api.IndexUse{Group: u.Group, Index: u.Index, How: u.How, Found: u.Found, Steps: u.Steps}
			}
		}
	}
}

// RedactCost removes the counters, which include the index entries and documents of others.
func RedactCost(c api.Cost) api.Cost {
	return api.Cost{WaitMicros: c.WaitMicros, ReadVersion: c.ReadVersion}
}

// RedactCommit removes the ID of an unreadable document from the error of a commit.
func RedactCommit(s Scope, req *api.CommitRequest, e *api.Error) *api.Error {
	for i := range req.Collections {
		c := &req.Collections[i]
		about, ok := strings.CutPrefix(e.Message, c.Name+"/")
		if !ok {
			continue
		}
		if e.Validation != nil {
			return RedactValidation(s, c.Name, e.Validation.ID, e)
		}
		if e.Code == api.CodeDuplicateValue {
			return redactHolder(e, s.Readable(c.Name))
		}
		// A search of an index conflicts with any prepared write in its range.
		written := func(w api.WriteItem) bool { return strings.HasPrefix(about, router.ShowID(w.ID)+": ") }
		if e.Code == api.CodeTxnConflict && len(c.Searches) > 0 && !BeginsWithOne(about, s.Readable(c.Name)) && !slices.ContainsFunc(c.Writes, written) {
			return api.Refuse(e.Code, "%s: another transaction writes in an index range that this one searched (run the transaction again)", c.Name)
		}
	}
	return e
}

// RedactValidation removes the values from the rejection of an unreadable document by a schema. After an
// update they may be stored ones.
func RedactValidation(s Scope, collection, id string, e *api.Error) *api.Error {
	if e.Code != api.CodeWriteRejected || !strings.Contains(e.Message, api.SchemaViolated) || BeginsWithOne(id, s.Readable(collection)) {
		return e
	}
	redacted := &api.Error{Code: e.Code, Message: api.SchemaViolated}
	if v := e.Validation; v != nil {
		redacted.Validation = &api.Validation{ID: id, Omitted: v.Omitted}
		for _, x := range v.Violations {
			redacted.Validation.Violations = append(redacted.Validation.Violations, api.Violation{Path: x.Path, Rule: x.Rule, Location: x.Location, Message: x.Message})
		}
		redacted.Message = redacted.Validation.String()
	}
	redacted.Message = router.Subject{Collection: collection, ID: id}.String() + ": " + redacted.Message
	return redacted
}

// redactHolder removes from a duplicate key error (heldBy) the ID of the other document, unless it begins
// with a readable prefix.
func redactHolder(e *api.Error, readable []string) *api.Error {
	const by = " is held by "
	at := strings.LastIndex(e.Message, by)
	if at < 0 || BeginsWithOne(e.Message[at+len(by):], readable) {
		return e
	}
	redacted := *e
	redacted.Message = e.Message[:at+len(by)] + hiddenDocument
	if index := strings.LastIndex(e.Message, " (unique index "); index > at {
		redacted.Message += e.Message[index:]
	}
	return &redacted
}
