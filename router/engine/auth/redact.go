package auth

import (
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/router"
)

// Shard groups do not know the user, so their errors and statistics may describe any document. The gateway
// removes what its client may not read.

// hiddenDocument stands in errors for the ID of a document that the user may not read.
const hiddenDocument = "a document that the user may not read"

// otherDocument stands for it under an access policy, by which the document may be visible.
const otherDocument = "another document"

// IsRedactedID reports whether an error has a placeholder where it would name a document.
func IsRedactedID(text string) bool { return text == hiddenDocument || text == otherDocument }

// failedIndex stands for the reason of a failed build, which names documents and their values.
const failedIndex = "a document violates the index; the details need the read permission on the whole collection"

// readableByID returns the ID prefixes of the documents that the scope may read whole, whatever they contain.
func (s Scope) readableByID(collection string) []string {
	if _, rules := s.policyRules(collection); rules.LimitsReads() {
		return nil
	}
	return s.Readable(collection)
}

func (s Scope) readsWhole(collection string) bool {
	return slices.Contains(s.Readable(collection), "") && !s.Restricted(collection)
}

// RedactFailure returns the reason of a failed index build as a caller may see it. It keeps MongoDB's code.
func (r *Authorizer) RedactFailure(caller *Principal, collection, reason string) string {
	if r.ScopeOf(caller).readsWhole(collection) {
		return reason
	}
	if code := index.MisfitCode(reason); code != 0 {
		return fmt.Sprintf("%s (code %d)", failedIndex, code)
	}
	return failedIndex
}

// RedactReply removes IDs and values of unreadable documents from a response.
func (r *Authorizer) RedactReply(caller *Principal, req, reply api.Message) {
	name, _ := collectionOf(req)
	restricted := func() bool { return !r.ScopeOf(caller).readsWhole(name) }
	switch m := reply.(type) {
	case *api.WriteReply:
		for i := range m.Results {
			if e := &m.Results[i].Error; *e != nil && (*e).Code == api.CodeDuplicateValue {
				*e = redactHolder(r.ScopeOf(caller), name, *e)
			} else if q, ok := req.(*api.WriteRequest); ok && *e != nil {
				*e = RedactValidation(r.ScopeOf(caller), name, q.Items[i].ID, *e)
			}
		}
	case *api.UniqueValuesReply:
		s := r.ScopeOf(caller)
		for i := range m.Values {
			if v := &m.Values[i]; v.Error != nil && !beginsWithOne(v.Holder, s.readableByID(name)) {
				v.Error, v.Holder = redactHolder(s, name, v.Error), ""
			}
		}
	case *api.IndexesReply:
		for i := range m.Indexes {
			r.RedactReply(caller, req, &m.Indexes[i])
		}
	case *api.IndexInfo:
		if m.Failed != "" && restricted() {
			m.Failed = failedIndex
		}
	case *api.DescribeReply:
		for i := range m.Descriptors {
			r.RedactReply(caller, req, &m.Descriptors[i])
		}
	case *api.Descriptor:
		name = m.Collection.Name
		for i := range m.Indexes {
			if m.Indexes[i].Failed != "" && restricted() {
				m.Indexes = slices.Clone(m.Indexes)
				m.Indexes[i].Failed = failedIndex
			}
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
			return redactHolder(s, c.Name, e)
		}
		if e.Code == api.CodeWriteRejected {
			id, _, _ := strings.Cut(about, ": ")
			return redactRejection(s, c.Name, c.Name+"/"+id, e)
		}
		// A search conflicts with any prepared write in its range, and under a policy so does a scan.
		ranges := len(c.Searches) > 0 || s.Restricted(c.Name)
		written := func(w api.WriteItem) bool { return strings.HasPrefix(about, router.ShowID(w.ID)+": ") }
		if e.Code == api.CodeTxnConflict && ranges && !beginsWithOne(about, s.readableByID(c.Name)) && !slices.ContainsFunc(c.Writes, written) {
			return api.Refuse(e.Code, "%s: another transaction writes in a range that this one has read (run the transaction again)", c.Name)
		}
	}
	return e
}

// RedactValidation removes the values from the rejection of an unreadable document by a schema. After an
// update they may be stored ones. It omits the violations of hidden and masked fields.
func RedactValidation(s Scope, collection, id string, e *api.Error) *api.Error {
	if e.Code != api.CodeWriteRejected {
		return e
	}
	rules, subject := s.Rules(collection), router.Subject{Collection: collection, ID: id}.String()
	if !strings.Contains(e.Message, api.SchemaViolated) {
		return redactRejection(s, collection, subject, e)
	}
	if !rules.ConcealsFields() && beginsWithOne(id, s.Readable(collection)) { // a policy lets no hidden document get here
		return e
	}
	redacted := &api.Error{Code: e.Code, Message: subject + ": " + api.SchemaViolated}
	if e.Validation == nil {
		return redacted
	}
	v := &api.Validation{ID: id}
	if !rules.ConcealsFields() {
		v.Omitted = e.Validation.Omitted
	}
	for _, x := range e.Validation.Violations {
		if !rules.Conceals(x.Path) {
			v.Violations = append(v.Violations, api.Violation{Path: x.Path, Rule: x.Rule, Location: x.Location, Message: x.Message})
		}
	}
	if len(v.Violations) > 0 {
		redacted.Validation, redacted.Message = v, subject+": "+v.String()
	}
	return redacted
}

// redactRejection removes the reason of an index or a migration, which may quote any field. A plugin has seen only
// what the user knows.
func redactRejection(s Scope, collection, subject string, e *api.Error) *api.Error {
	if !s.Rules(collection).ConcealsFields() || strings.HasPrefix(e.Message, subject+": plugin ") ||
		e.Message == subject+": "+s.view.Links.ReadOnly(collection) {
		return e
	}
	return api.Refuse(e.Code, "%s: a rule of the collection rejects the write (the access policy withholds the details)", subject)
}

// redactHolder removes from a duplicate key error (heldBy) the ID of the other document, unless the ID
// shows that it is readable.
func redactHolder(s Scope, collection string, e *api.Error) *api.Error {
	const by = " is held by "
	at := strings.LastIndex(e.Message, by)
	if at < 0 || beginsWithOne(e.Message[at+len(by):], s.readableByID(collection)) {
		return e
	}
	redacted, holder := *e, hiddenDocument
	if s.Restricted(collection) {
		holder = otherDocument
	}
	redacted.Message = e.Message[:at+len(by)] + holder
	if index := strings.LastIndex(e.Message, " (unique index "); index > at {
		redacted.Message += e.Message[index:]
	}
	return &redacted
}
