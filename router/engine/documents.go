package engine

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/hook"
)

// writeAudited serves KindWrite.
func (r *Engine) writeAudited(ctx context.Context, caller *auth.Principal, req *api.WriteRequest) (*api.WriteReply, *api.Error) {
	reply, e := r.Writes.Write(ctx, caller, req)
	if e != nil {
		r.Auth.RecordRejectedWrite(caller, req.Collection, "", "write", e)
		return nil, e
	}
	r.evictAfter(ctx, req.Collection, req.Items)
	if r.Auth.ScopeOf(caller).Restricted(req.Collection) { // cascades and unique values count
		reply.Cost = auth.RedactCost(reply.Cost)
	}
	for i := range reply.Results {
		rejection := reply.Results[i].Error
		if rejection == nil {
			continue
		}
		if c, ok := r.Opts.Placement.View().Collection(req.Collection); ok && caller != nil && rejection.Code == api.CodeVersionConflict {
			r.Observer.Conflict(c.ID, req.Items[i].ID)
		}
		action := "update"
		switch req.Items[i].Op {
		case api.OpInsert:
			action = "insert"
		case api.OpDelete:
			action = "delete"
		}
		r.Auth.RecordRejectedWrite(caller, req.Collection, req.Items[i].ID, action, rejection)
	}
	return reply, nil
}

// commitAudited serves KindCommit.
func (s *Session) commitAudited(ctx context.Context, req *api.CommitRequest) (*api.CommitReply, *api.Error) {
	r, caller := s.e, s.caller
	scope := r.Auth.ScopeOf(caller)
	writing := hook.WithWriter(ctx, hook.Writer{Actor: r.Auth.Actor(caller), Origin: s.origin})
	reply, e := r.Commits.Commit(commit.WithSubject(writing, scope.Subject()), req)
	if e == nil {
		for i := range req.Collections {
			if s.origin != hook.Revert { // a revert may exceed the cap temporarily
				r.evictAfter(ctx, req.Collections[i].Name, req.Collections[i].Writes)
			}
		}
		if slices.ContainsFunc(req.Collections, func(c api.TxnCollection) bool { return scope.Restricted(c.Name) }) {
			reply.Cost = auth.RedactCost(reply.Cost)
		}
		return reply, nil
	}
	s.auditCommit(ctx, req, e)
	return nil, e
}

// confineRanges keeps a client from probing hidden documents with the ranges of a commit, whose bounds, filters
// and timestamps it can choose. Under a policy a range covers a whole partition key, or the collection.
func (s *Session) confineRanges(req *api.CommitRequest) *api.Error {
	scope := s.e.Auth.ScopeOf(s.caller)
	for i := range req.Collections {
		c := &req.Collections[i]
		if len(c.Ranges)+len(c.Searches) == 0 || !scope.Restricted(c.Name) {
			continue
		}
		if len(c.Searches) > 0 { // a query under a policy returns none
			return api.Refuse(api.CodeNotAllowed, "permission denied: %s has an access policy, so a commit cannot name ranges of its indexes (run the transaction again)", c.Name)
		}
		coll, _ := s.e.Opts.Placement.View().Collection(c.Name)
		for j, g := range c.Ranges {
			if g.From != "" && g.From == g.To {
				c.Ranges[j].Filter = nil
				continue
			}
			c.Ranges[j] = api.TxnRange{At: g.At}
			if coll != nil && coll.Options.Separator != "" {
				if key, _, found := strings.Cut(g.Prefix, coll.Options.Separator); found {
					c.Ranges[j].Prefix = key + coll.Options.Separator
				}
			}
		}
	}
	return nil
}

// lockFor serves KindLock. A hidden document is locked like one that does not exist.
func (r *Engine) lockFor(ctx context.Context, caller *auth.Principal, req *api.LockRequest) (*api.LockReply, *api.Error) {
	reply, e := r.Commits.Lock(ctx, caller, req)
	if e != nil || req.Document == "" || reply.Result.Error != nil {
		return reply, e
	}
	// The lock may have taken long, and the user may have lost the permission meanwhile.
	rules := r.Auth.ScopeOf(caller).Rules(req.Collection)
	if e := r.Auth.Authorize(caller, api.KindLock, req); e != nil {
		return nil, e
	}
	if rules, e = r.Reads.CompleteRules(ctx, rules); e != nil {
		return nil, e
	}
	if !rules.Show(&reply.Result.Doc) {
		absent := &fsm.Error{Code: api.CodeNotFound}
		reply.Result = api.GetResult{Error: r.ToReadError(absent, router.Subject{Collection: req.Collection, ID: req.Document})}
	}
	return reply, nil
}

// checkLabel keeps a client from hiding its writes from the readers of feeds.
func (s *Session) checkLabel(req *api.CommitRequest) *api.Error {
	if s.caller == nil || len(req.Label) == 0 {
		return nil
	}
	for i := range s.e.parts {
		if reserves := s.e.parts[i].ReservesLabel; reserves != nil && reserves(string(req.Label)) {
			return api.Refuse(api.CodeBadRequest, "the label %.70q is reserved for the cluster's own transactions", req.Label)
		}
	}
	return nil
}

// evaluate serves KindEvaluate. The result has the fields that hooks derive, unless the user sees only a part of
// the document. It is the commit that reports a rejection by these hooks.
func (s *Session) evaluate(ctx context.Context, req *api.EvaluateRequest) (*api.EvaluateReply, *api.Error) {
	reply, e := s.e.Commits.Evaluate(ctx, req)
	s.auditFailedUpdate(ctx, req.Collection, req.Document.ID, e)
	if e != nil || reply.Body == nil {
		return reply, e
	}
	v := s.e.Opts.Placement.View()
	c, exists := v.Collection(req.Collection)
	if !exists || !c.InfoForWriters().Derives {
		return reply, nil
	}
	if s.e.Auth.ScopeOf(s.caller).Rules(c.Name).ConcealsFields() {
		return reply, nil
	}
	change := hook.Change{Collection: c, ID: req.Document.ID, New: reply.Body}
	if old := req.Document.Body; len(old) > 0 && CheckValue(old, api.MaxFrameBytes) == nil {
		change.Old = old
	}
	var deriving hook.Chain
	for _, h := range s.e.hooks {
		if h.Stage == StageDerive || h.Stage == StageFinish {
			deriving = append(deriving, h.Hook)
		}
	}
	rejection, err := deriving.For(c, hook.User).Run(ctx, &change, s.e.Limits(v))
	if err != nil {
		return nil, s.toError(err)
	}
	if rejection == nil {
		reply.Body = change.New
	}
	return reply, nil
}
