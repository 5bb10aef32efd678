package engine

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// checkAccess serves api.AccessCheck with the functions that decide real requests. It runs no hook, so it does
// not consider schemas, references or unique indexes.
func (s *Session) checkAccess(ctx context.Context, req *api.AccessRequest) (*api.AccessReply, *api.Error) {
	if req.Query == nil {
		return nil, api.Refuse(api.CodeBadRequest, "the access check has no query")
	}
	q := *req.Query
	v, e := s.e.CurrentView(ctx, q.Collection)
	if e != nil {
		return nil, e
	}
	who, e := s.e.Auth.Assume(v, s.caller, req)
	if e = cmp.Or(e, splitDocuments(&q)); e != nil {
		return nil, e
	}
	scope := s.e.Auth.ScopeOf(who)
	kind, sample, e := sampleRequest(&q, scope.MayInsert(q.Collection))
	if e != nil {
		return nil, e
	}
	rules, description, e := s.completeRules(ctx, v, scope.RulesOfName(q.Collection), who == s.caller)
	if e != nil {
		return nil, e
	}
	decision := &api.AccessDecision{Rules: description}
	if subject := scope.Subject(); subject != nil {
		decision.Roles = subject.Roles
	}
	own := s.e.Auth.ScopeOf(s.caller)
	denial := s.e.Auth.Authorize(who, kind, sample)
	switch {
	case denial != nil || q.Operation == api.AccessManage:
	case who != s.caller && readsStored(&q) && own.Restricted(q.Collection) && own.Rules(q.Collection).ConcealsFields():
		return nil, own.Denial(api.RightRead, q.Collection) // the other user's view could have those fields
	case q.ID != "" || q.Document != nil:
		if decision.Document, denial, e = s.decide(ctx, &q, rules); e != nil {
			return nil, e
		}
	case allowsNone(rules, q.Operation):
		denial = api.Refuse(api.CodeNotAllowed, "the access policy allows it for no document")
	}
	if decision.Allowed = denial == nil; denial != nil {
		decision.Reason = strings.TrimSuffix(strings.TrimPrefix(denial.Message, "permission denied: "), " (see idb access why)")
	}
	return &api.AccessReply{Decision: decision}, nil
}

// readsStored reports whether a query is decided on a stored document.
func readsStored(q *api.AccessQuery) bool {
	return q.ID != "" && q.Document == nil && q.Operation != api.AccessInsert
}

// completeRules reads the lookups of some rules, and describes the result. Without the read permission on their
// collections, a user can ask only about the own rules, and gets the names of the lookups in place of their values.
func (s *Session) completeRules(ctx context.Context, v *placement.View, rules *access.Rules, own bool) (_ *access.Rules, lines []string, e *api.Error) {
	if len(rules.Lookups()) == 0 {
		return rules, describeRules(rules), nil
	}
	var names []doc.Raw
	caller, readable := s.e.Auth.ScopeOf(s.caller), true
	for _, l := range rules.Lookups() {
		if readable = readable && caller.Has(api.RightRead, l.Collection); !own && !readable {
			return nil, nil, caller.Denial(api.RightRead, l.Collection)
		}
		names = append(names, doc.AppendString(doc.AppendArrayHead(nil, 1), "$$lookup."+l.Name))
		lines = append(lines, fmt.Sprintf("lookup %s: %s of %s where %s", l.Name, l.Field, l.Collection, doc.Form2.AppendJSON(nil, l.Filter)))
	}
	now, e := s.e.SnapshotNow(ctx)
	if e != nil {
		return nil, nil, e
	}
	found, e := s.e.Commits.ReadLookups(ctx, v, rules, now, true)
	if e != nil {
		return nil, nil, e
	}
	shown := found.Rules
	if !readable {
		shown = rules.With(names)
	}
	return found.Rules, append(describeRules(shown), lines...), nil
}

// allowsNone reports whether rules allow an operation for no document.
func allowsNone(r *access.Rules, operation string) bool {
	if r == nil {
		return false
	}
	filters := r.Operation(operation)
	return access.MatchesNothing(r.Read) && operation != api.AccessInsert ||
		access.MatchesNothing(r.Write) && operation != api.AccessRead ||
		len(filters) > 0 && !slices.ContainsFunc(filters, func(f *query.Filter) bool { return !access.MatchesNothing(f) })
}

// splitDocuments validates the documents of a query, and moves their _id into its ID.
func splitDocuments(q *api.AccessQuery) *api.Error {
	changes := q.Operation == api.AccessUpdate || q.Operation == api.AccessReplace
	if len(q.Change) > 0 && (!changes || q.ID == "" && len(q.Document) == 0) {
		return api.Refuse(api.CodeBadRequest, "a change needs the operation update or replace, and an ID or a document")
	}
	whole := []*[]byte{&q.Document}
	if q.Operation == api.AccessReplace {
		whole = append(whole, &q.Change)
	}
	for _, d := range whole {
		if len(*d) == 0 {
			*d = nil
			continue
		}
		if err := CheckValue(*d, api.MaxDocumentBytes); err != nil {
			return api.Refuse(api.CodeBadDocument, "%v", err)
		}
		id, body, err := doc.Form2.SplitMeta(*d)
		if err != nil {
			return api.Refuse(api.CodeBadDocument, "%v", err)
		}
		if q.ID, *d = cmp.Or(q.ID, id), body; id != "" && id != q.ID {
			return api.Refuse(api.CodeBadID, "the document's _id is %s, not %s", router.ShowID(id), router.ShowID(q.ID))
		}
	}
	return nil
}

// sampleRequest returns a request that needs the same permissions as a query's operation.
func sampleRequest(q *api.AccessQuery, mayInsertAll bool) (api.Kind, api.Message, *api.Error) {
	if q.Collection == "" && (q.ID != "" || q.Document != nil) {
		return 0, nil, api.Refuse(api.CodeBadRequest, "a document needs a collection")
	}
	switch q.Operation {
	case api.AccessRead:
		if q.ID == "" {
			return api.KindFind, &api.FindRequest{Collection: q.Collection}, nil
		}
		return api.KindGet, &api.GetRequest{Collection: q.Collection, IDs: []string{q.ID}}, nil
	case api.AccessInsert, api.AccessUpdate, api.AccessReplace, api.AccessDelete:
		write := &api.WriteRequest{Collection: q.Collection}
		if q.Operation == api.AccessInsert && (q.ID != "" || mayInsertAll) {
			write.Items = []api.WriteItem{{Op: api.OpInsert, ID: q.ID}}
		} else if q.ID != "" {
			write.Items = []api.WriteItem{{Op: api.OpDelete, ID: q.ID}}
		}
		return api.KindWrite, write, nil
	case api.AccessManage:
		return api.KindDropCollection, &api.DropCollectionRequest{Name: q.Collection}, nil
	}
	return 0, nil, api.Refuse(api.CodeBadRequest, "unknown operation %.40q (use read, insert, update, replace, delete or manage)", q.Operation)
}

// decide applies rules to the document of a query. seen is the result of an allowed read.
func (s *Session) decide(ctx context.Context, q *api.AccessQuery, rules *access.Rules) (seen doc.Raw, denial, e *api.Error) {
	now, id := uint64(s.e.Opts.Clock.Now()), cmp.Or(q.ID, "example")
	stored := api.Document{ID: id, Version: 1, CreatedAt: now, UpdatedAt: now, Body: q.Document}
	if q.Operation == api.AccessInsert {
		stored = api.Document{}
	} else if q.Document == nil {
		if stored, e = s.storedDocument(ctx, q.Collection, id); e != nil {
			return nil, nil, e
		}
	}
	if rules != nil && !rules.Policy && q.ID != "" { // Authorize has checked the ID's prefix
		rules = nil
	}
	guard := rules.Guard(id, stored, now)
	next := guard.Visible.Body // of an update or a replacement without a change
	switch {
	case q.Operation == api.AccessInsert && q.Document == nil:
		next = doc.EmptyMap()
	case q.Operation == api.AccessInsert:
		next = q.Document
	case guard.Visible.Body == nil:
		return nil, api.Refuse(api.CodeNotAllowed, "the access policy hides the document"), nil
	case q.Operation == api.AccessRead:
		return guard.Visible.Body, nil, nil
	case q.Operation == api.AccessDelete:
		next = nil
	case len(q.Change) == 0:
	case q.Operation == api.AccessReplace:
		next = q.Change
	default:
		if denial := rules.CheckUpdate(q.Change); denial != nil {
			return nil, denial, nil
		}
		update := api.WriteItem{Op: api.OpUpdate, ID: id, Body: q.Change}
		updated, e := s.e.Commits.Evaluate(ctx, &api.EvaluateRequest{Collection: q.Collection, Document: guard.Visible, Items: []api.WriteItem{update}})
		if e != nil {
			return nil, nil, e
		}
		next = updated.Body
	}
	merged, denial := guard.Merge(next, api.MaxDocumentBytes)
	return nil, cmp.Or(denial, guard.Admit(merged)), nil
}

// storedDocument returns a document with its concealed fields, which rules may read, if the caller can see it.
func (s *Session) storedDocument(ctx context.Context, collection, id string) (d api.Document, e *api.Error) {
	for _, reader := range []*Session{s, s.e.NewSession(nil)} {
		reply, e := reader.Get(ctx, &api.GetRequest{Collection: collection, IDs: []string{id}})
		if e != nil {
			return d, e
		}
		if d, e = reply.Results[0].Doc, reply.Results[0].Error; e != nil {
			return d, e
		}
	}
	return d, nil
}

// describeRules returns a line for each part of the rules of a policy.
func describeRules(r *access.Rules) (lines []string) {
	if r == nil || !r.Policy {
		return nil
	}
	if len(r.Roles) == 0 {
		return []string{"policy rules: none"}
	}
	filter := func(f *query.Filter) string {
		switch {
		case f == nil:
			return "all documents"
		case access.MatchesNothing(f):
			return "no documents"
		}
		return string(doc.Form2.AppendJSON(nil, f.Raw()))
	}
	lines = []string{"policy rules: " + strings.Join(r.Roles, ", "), "read: " + filter(r.Read), "write: " + filter(r.Write)}
	for _, operation := range []string{api.AccessInsert, api.AccessUpdate, api.AccessDelete} {
		for _, f := range r.Operation(operation) {
			if f != nil && (r.Write == nil || !f.Raw().Equal(r.Write.Raw())) {
				lines = append(lines, operation+": "+filter(f))
			}
		}
	}
	fields := func(what string, paths []string) {
		if len(paths) > 0 {
			lines = append(lines, fmt.Sprintf("%s: %s", what, strings.Join(paths, ", ")))
		}
	}
	fields("hidden", slices.DeleteFunc(slices.Clone(r.Hidden), func(path string) bool { return path == api.ExpansionMarker }))
	fields("masked", r.Masked)
	fields("read-only", r.ReadOnly)
	return lines
}
