package exec

import (
	"cmp"
	"context"
	"math"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// Every read binds its caller's rules to the collection that it has found. Shard groups apply them to a find.
// Scans and counts under a policy are finds, and the gateway filters gets and histories.

// PlanWithheld is the only plan that a query under an access policy explains. The choice of a plan depends on
// the statistics of hidden data.
const PlanWithheld = "withheld by the access policy"

// hides reports whether an access policy hides documents or fields. ID prefixes alone only narrow a range.
func hides(rules *access.Rules) bool { return rules.LimitsReads() && rules.Policy }

// bind sets the rules of a scan or a find that has located its collection.
func (s *scanExecution) bind(ctx context.Context) (e *api.Error) {
	if s.rules, e = auth.ReadRules(ctx, s.caller, s.view, s.req.Collection, s.coll); e != nil {
		return e
	}
	if s.rules, e = s.lookups.complete(ctx, s.rules); e != nil {
		return e
	}
	if s.within = s.rules.Within(s.req.Prefix); s.within != nil && len(s.within) == 0 {
		return api.Refuse(api.CodeNotAllowed, "permission denied: the user has lost the read permission on these IDs of %s", s.req.Collection)
	}
	return nil
}

type forClientKey struct{}

// ForClient marks a find whose response a client gets as it is.
func ForClient(ctx context.Context) context.Context {
	return context.WithValue(ctx, forClientKey{}, true)
}

// restrict adds the caller's rules to a find that has located its collection.
func (f *findExecution) restrict() *api.Error {
	switch {
	case !hides(f.rules) && (f.within == nil || f.view.Level < placement.Level4):
		return nil // the range is readable, or Authorize has added the prefixes to the filter for older nodes
	case hides(f.rules) && f.want.MaxCost != 0:
		return api.Refuse(api.CodeNotAllowed, "permission denied: the access policy of %s withholds costs, so a query cannot have a cost limit (use a timeout)", f.want.Collection)
	}
	f.query.Rules = f.rules
	if f.query.Rank == nil && f.named == nil {
		f.nameIDs()
		f.groups = f.holders()
	}
	return nil
}

// withhold removes from a response what depends on hidden data.
func (f *findExecution) withhold(page *api.FindPage) {
	if !hides(f.rules) {
		return
	}
	if page.Cost, page.Uses = auth.RedactCost(page.Cost), nil; f.want.Explain {
		page.Uses = []api.IndexUse{{How: PlanWithheld}}
	}
}

var (
	byIDDescending, _ = doc.FromJSON([]byte(`{"_id": -1}`))
	onlyID, _         = doc.FromJSON([]byte(`{"_id": 1}`))
)

// findVisible returns the plan of a scan under a policy, whose filter may then use an index.
func (s *scanExecution) findVisible() (Operator, *api.Error) {
	want := &api.FindRequest{Collection: s.req.Collection, Prefix: s.req.Prefix, Limit: uint64(min(s.docsLeft, defaultScanDocs) + 1)}
	if s.from.reverse {
		want.Sort = byIDDescending
	}
	if s.req.NoBody { // a find without bodies may answer from an index, which has no versions
		want.Fields = onlyID
	}
	f := s.r.newFind(s.caller, nil, want, s.start)
	f.view, f.coll, f.from, f.shrink, f.rules, f.query.Rules = s.view, s.coll, s.from, s.shrink, s.rules, s.rules
	e := f.parse(s.from.time.Time())
	if e == nil {
		f.access, e = f.allowedAccess()
	}
	if e != nil {
		return nil, e
	}
	f.groups, f.past.ID = f.holders(), s.from.after
	if f.query.Sort != nil && f.past.ID != "" {
		f.past.Key, _ = f.query.Sort.AppendKey(nil, doc.EmptyMap(), doc.Meta{ID: f.past.ID}) // the cursor's ID is valid
	}
	return visibleScan{&topK{f: f, query: f.query, first: int(want.Limit), maxBytes: min(s.bytesLeft, scanMemory/2>>s.shrink)}, s.req.NoBody}, nil
}

// visibleScan records its find as a query, so that the index advisor sees which indexes a policy needs.
type visibleScan struct {
	*topK
	onlyIDs bool
}

func (o visibleScan) Next(ctx context.Context, out *Batch) error {
	err := o.topK.Next(ctx, out)
	for i := 0; o.onlyIDs && i < len(out.Docs); i++ {
		out.Docs[i].Body = nil
	}
	if err == nil && len(out.Docs) > 0 {
		o.f.r.recordQuery(o.f.want, o.f, &api.FindPage{Docs: out.Docs}, nil)
	}
	return err
}

// countVisible counts the documents that a policy's filter admits.
func (r *Executor) countVisible(ctx context.Context, caller *auth.Principal, req *api.CountRequest) (*api.CountReply, *api.Error) {
	page, e := r.Find(ctx, caller, &api.FindRequest{Collection: req.Collection, Prefix: req.Prefix, Want: api.WantCount}, nil)
	if e != nil {
		return nil, e
	}
	return &api.CountReply{Count: page.Count, Cost: page.Cost}, nil
}

// underRules runs a read that finds its collection by itself. It repeats the read if a newer catalog has
// arrived meanwhile that has other rules, or if their lookups have changed.
func underRules[A any](ctx context.Context, r *Executor, caller *auth.Principal, name string, at uint64, read func(*access.Rules) (*A, *api.Error)) (*A, *api.Error) {
	bind := func(v *placement.View) (*access.Rules, *api.Error) {
		c, _ := v.Collection(name)
		if at != 0 {
			if former, ok := v.Former(name, at); ok {
				c = former
			}
		}
		return auth.ReadRules(ctx, caller, v, name, c)
	}
	v := r.Opts.Placement.View()
	rules, denied := bind(v)
	lookups := lookupReads{r: r, at: at}
	for denied == nil {
		used, e := lookups.complete(ctx, rules)
		if e != nil {
			return nil, e
		}
		reply, e := read(used)
		again, failed := lookups.validate(ctx)
		if failed != nil {
			return nil, failed
		}
		if now := r.Opts.Placement.View(); now != v {
			v = now
			rules, denied = bind(v)
		}
		if denied == nil && !again && rules.ReadsAlike(used) {
			return reply, e
		}
	}
	return nil, denied
}

// GetFor is Get for a caller. A hidden document gives the error of one that has never existed.
func (r *Executor) GetFor(ctx context.Context, caller *auth.Principal, req *api.GetRequest) (*api.GetReply, *api.Error) {
	if e := r.CheckForwarded(caller == nil, req.Collection, req.Epoch); e != nil {
		return nil, e
	}
	return underRules(ctx, r, caller, req.Collection, req.AtTime, func(rules *access.Rules) (*api.GetReply, *api.Error) {
		if hides(rules) {
			return r.getVisible(ctx, rules, req)
		}
		reply, e := r.Get(ctx, req)
		if stale := r.CheckForwarded(caller == nil, req.Collection, req.Epoch); stale != nil {
			return nil, stale // the policy has arrived since the first check, and may have routed the read
		}
		return reply, e
	})
}

// getVisible reads every document before it applies the response's limit, so that only visible ones are left out.
func (r *Executor) getVisible(ctx context.Context, rules *access.Rules, req *api.GetRequest) (*api.GetReply, *api.Error) {
	l := &lookup{r: r, req: req, results: make([]api.GetResult, len(req.IDs))}
	room := min(documentBudget(req), int64(cmp.Or(req.MaxBytes, math.MaxUint32)))
	stored := *req
	stored.NoBody, stored.MaxBytes = false, 0
	todo := make([]int, len(req.IDs))
	for i := range todo {
		todo[i] = i
	}
	for {
		reply, e := r.Get(ctx, &stored)
		if e != nil {
			return nil, e
		}
		var again []int
		stored.IDs = nil
		for n, i := range todo {
			res := l.visible(rules, i, reply.Results[n])
			if res.Error != nil && res.Error.Code == api.CodeFrameTooLarge {
				again, stored.IDs = append(again, i), append(stored.IDs, req.IDs[i])
			} else if size := int64(len(res.Doc.Body)); size > room {
				res = api.GetResult{Error: l.leftOut(i)}
			} else {
				room -= size
			}
			l.results[i] = res
		}
		if len(again) == len(todo) {
			return nil, api.Refuse(api.CodeOverloaded, "%s: the node has no memory for the documents (back off, then retry)", req.Collection)
		}
		if todo = again; len(todo) == 0 {
			return &api.GetReply{Results: l.results, Now: reply.Now, Cost: auth.RedactCost(reply.Cost)}, nil
		}
	}
}

// visible returns a result as the rules show it. Why a version is missing would tell that the document exists.
func (l *lookup) visible(rules *access.Rules, i int, res api.GetResult) api.GetResult {
	switch e := res.Error; {
	case e == nil && rules.Show(&res.Doc):
		if l.req.NoBody {
			res.Doc.Body = nil
		}
		return res
	case e != nil && (l.req.AtVersion == 0 || e.Code != api.CodeVersionNotFound && e.Code != api.CodeHistoryExpired):
		return res
	}
	absent := &api.Error{Code: api.CodeNotFound}
	if l.req.AtTime != 0 {
		absent.Code = api.CodeVersionNotFound
	}
	return api.GetResult{Error: l.describeGet(l.r.ToReadError(absent, l.subject(i)), i)}
}

// HistoryFor is History for a caller.
func (r *Executor) HistoryFor(ctx context.Context, caller *auth.Principal, req *api.HistoryRequest) (*api.HistoryReply, *api.Error) {
	if e := r.CheckForwarded(caller == nil, req.Collection, req.Epoch); e != nil {
		return nil, e
	}
	return underRules(ctx, r, caller, req.Collection, 0, func(rules *access.Rules) (*api.HistoryReply, *api.Error) {
		if hides(rules) {
			return r.visibleHistory(ctx, rules, req)
		}
		reply, e := r.History(ctx, req)
		if stale := r.CheckForwarded(caller == nil, req.Collection, req.Epoch); stale != nil {
			return nil, stale // the policy has arrived since the first check, and may have routed the read
		}
		return reply, e
	})
}

// visibleHistory lists the versions that the rules show, and the deletions of such versions.
func (r *Executor) visibleHistory(ctx context.Context, rules *access.Rules, req *api.HistoryRequest) (*api.HistoryReply, *api.Error) {
	stored, reply := *req, &api.HistoryReply{}
	limit, size := min(cmp.Or(int(req.Limit), defaultVersions), maxVersions), 0
	stored.NoBody, stored.Limit = false, uint32(max(limit+1, defaultVersions))
	add := func(d api.Document) {
		if req.NoBody {
			d.Body = nil
		}
		size += len(d.ID) + len(d.Body)
		if reply.More = reply.More || len(reply.Versions) == limit || len(reply.Versions) > 0 && size > router.HistoryBytes; !reply.More {
			reply.Versions = append(reply.Versions, d)
		}
	}
	var newer api.Document
	for more := true; more && !reply.More; {
		page, e := r.History(ctx, &stored)
		if e != nil {
			return nil, e
		}
		for _, d := range page.Versions {
			if !d.Deleted && rules.Show(&d) {
				if newer.Deleted {
					add(newer)
				}
				add(d)
			}
			newer, stored.Before = d, d.Version
		}
		more, reply.Cost = page.More, auth.RedactCost(page.Cost)
	}
	if len(reply.Versions) == 0 {
		return nil, r.ToReadError(&api.Error{Code: api.CodeNotFound}, router.Subject{Collection: req.Collection, ID: req.ID})
	}
	return reply, nil
}
