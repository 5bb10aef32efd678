package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine/insight"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

const (
	observationsTimeout = 2 * time.Second // for other nodes
	samplingTimeout     = 5 * time.Second // for the documents of all collections

	// A sample has three parts: both ends of a collection, and recently written documents.
	samplePartDocs  = 250
	samplePartBytes = 1 << 20
	arrayVersions   = 32 // in which an array's growth is measured
)

// registerInsights connects the observer, and lets other nodes read it.
func (r *Engine) startInsights() {
	r.Loads.OnSample, r.Commits.OnConflict = r.Observer.Sampled, r.Observer.Conflict
	r.Handle(api.KindObservations, func(context.Context, []byte) ([]byte, error) { return insight.Encode(r.observations()), nil })
}

func (r *Engine) observations() *insight.Snapshot {
	s := r.Observer.Snapshot()
	s.Node, s.DiskReserve = string(r.Opts.Self), r.diskReserve
	return s
}

// gatherObservations returns the snapshots of the nodes that respond, and names the others.
func (r *Engine) gatherObservations(ctx context.Context, v *placement.View) (nodes []*insight.Snapshot, missing []api.MissingNode) {
	ctx, cancel := context.WithTimeout(ctx, observationsTimeout)
	defer cancel()
	all, errs := make([]*insight.Snapshot, len(v.Nodes)), make([]error, len(v.Nodes))
	r.Parallel(len(v.Nodes), func(i int) {
		if v.Nodes[i].ID == r.Opts.Self {
			all[i] = r.observations()
			return
		}
		var body []byte
		if body, errs[i] = r.Opts.Peers.Call(ctx, v.Nodes[i].ID, api.KindObservations, nil); errs[i] == nil {
			all[i], errs[i] = insight.Decode[insight.Snapshot](body)
		}
	})
	for i, err := range errs {
		if err != nil {
			missing = append(missing, api.MissingNode{Node: string(v.Nodes[i].ID), Error: err.Error()})
		} else {
			nodes = append(nodes, all[i])
		}
	}
	return nodes, missing
}

// MetricHistory returns the metrics that the nodes have recorded.
func (s *Session) MetricHistory(ctx context.Context, req *api.MetricHistoryRequest) (*api.MetricHistoryReply, *api.Error) {
	return run(ctx, s, api.KindMetricHistory, req, func(ctx context.Context, req *api.MetricHistoryRequest) (*api.MetricHistoryReply, *api.Error) {
		v, e := s.e.ReadyView()
		if e != nil {
			return nil, e
		}
		nodes, missing := s.e.gatherObservations(ctx, v)
		reply := &api.MetricHistoryReply{}
		for _, n := range nodes {
			samples := append([]api.MetricSample{}, n.History.Samples(s.e.Opts.Clock.Now().Time(), req.Coarse)...)
			reply.Nodes = append(reply.Nodes, api.NodeMetrics{Node: n.Node, Samples: samples})
		}
		for _, n := range missing {
			reply.Nodes = append(reply.Nodes, api.NodeMetrics{Node: n.Node, Error: n.Error, Samples: []api.MetricSample{}})
		}
		return reply, nil
	})
}

// Insights returns the problems in the workload and the data. It leaves out IDs and field names of the
// collections that the principal may not read in full.
func (s *Session) Insights(ctx context.Context, req *api.InsightsRequest) (*api.InsightsReply, *api.Error) {
	return run(ctx, s, api.KindInsights, req, s.insights)
}

func (s *Session) insights(ctx context.Context, req *api.InsightsRequest) (*api.InsightsReply, *api.Error) {
	v, e := s.e.ReadyView()
	if e != nil {
		return nil, e
	}
	if _, ok := v.Collection(req.Collection); !ok && req.Collection != "" {
		return nil, api.Refuse(api.CodeCollectionNotFound, "there is no collection %.200q (idb collection list shows the names)", req.Collection)
	}
	reply := &api.InsightsReply{}
	cluster := &insight.Cluster{Now: s.e.Opts.Clock.Now().Time(), Collections: s.insightCollections(v)}
	cluster.Nodes, reply.Missing = s.e.gatherObservations(ctx, v)
	if cluster.Incomplete = len(reply.Missing) > 0; cluster.Incomplete {
		reply.Notes = append(reply.Notes, "Anomalies and unused collections were not checked, because that needs all nodes.")
	}
	all := slices.DeleteFunc(cluster.Detect(), func(x api.Insight) bool { return req.Collection != "" && x.Collection != req.Collection })

	ctx, cancel := context.WithTimeout(ctx, samplingTimeout)
	defer cancel()
	reader := &Session{e: s.e, caller: s.caller, unobserved: true}
	written := cluster.Written()
	var denied, failed int
	var failure *api.Error
	for _, id := range slices.Sorted(maps.Keys(cluster.Collections)) {
		c := cluster.Collections[id]
		stored, _ := v.Collection(c.Name)
		switch {
		case req.Collection != "" && c.Name != req.Collection:
		case !c.Readable:
			denied++
		case stored.Policy(api.PolicyStreams) == nil: // each type of event has its own fields
			found, e := reader.documentInsights(ctx, c.Name, written[id])
			if all = append(all, found...); e != nil {
				failed, failure = failed+1, e
			}
		}
	}
	if denied > 0 {
		reply.Notes = append(reply.Notes, fmt.Sprintf("The documents and queries of %s were not checked, because that needs the permission to read all documents.", router.Plural(denied, "collection")))
	}
	if failed > 0 {
		reply.Notes = append(reply.Notes, fmt.Sprintf("The documents of %s could not be sampled (request one collection at a time): %s", router.Plural(failed, "collection"), failure.Message))
	}
	ranked, notes := insight.Rank(all)
	reply.Insights, reply.Notes = ranked, append(reply.Notes, notes...)
	return reply, nil
}

// insightCollections describes the users' collections for the detectors.
func (s *Session) insightCollections(v *placement.View) map[placement.CollectionID]insight.Collection {
	sources, consumed := map[string]bool{}, map[placement.CollectionID]bool{}
	for _, view := range v.Views {
		addViewSources(sources, view)
	}
	for i := range s.e.parts {
		if reads := s.e.parts[i].Reads; reads != nil {
			for _, name := range reads(v) {
				sources[name] = true
			}
		}
	}
	for _, c := range v.Consumers {
		consumed[c.Collection] = true
	}
	scope := s.e.Auth.ScopeOf(s.caller)
	all := map[placement.CollectionID]insight.Collection{}
	for c := range v.Collections.All() {
		if _, live := v.Numbered(c.Name, c.ID); live && !IsSystem(c.Name) && c.Policy(api.PolicyKeyVault) == nil {
			needed := sources[c.Name] || consumed[c.ID] || len(v.Collections.Referrers(c.Name)) > 0
			all[c.ID] = insight.Collection{Name: c.Name, Readable: scope.Has(api.RightRead, c.Name), Needed: needed}
		}
	}
	return all
}

// addViewSources adds the names that a view reads: its source, and those in stages such as $lookup.
func addViewSources(sources map[string]bool, view api.View) {
	sources[view.On] = true
	database, _ := catalog.Namespace(view.Name)
	env := &pipeline.Env{Query: query.Options{Foreign: true, Now: time.Now(), Collation: view.Collation, Functions: query.Unresolved}}
	env.Collection = func(db, name string) (string, error) {
		name, err := relativeTo(database)(db, name)
		sources[name] = true
		return name, err
	}
	_, _ = pipeline.Parse(view.Pipeline, env, view.On) // validated when the view was defined
}

// documentInsights examines a sample of a collection.
func (s *Session) documentInsights(ctx context.Context, collection string, written []string) ([]api.Insight, *api.Error) {
	if err := ctx.Err(); err != nil {
		return nil, s.e.ToReadError(err, router.Subject{Collection: collection})
	}
	sample, e := s.sampleDocuments(ctx, collection, written)
	if e != nil {
		return nil, e
	}
	all := insight.TypeDrift(collection, sample)
	reported := map[string]bool{}
	for _, array := range insight.LongArrays(sample) {
		if reported[array.Path] {
			continue
		}
		history, e := s.History(ctx, &api.HistoryRequest{Collection: collection, ID: array.ID, Limit: arrayVersions})
		if e != nil {
			return all, e
		}
		if x, ok := insight.UnboundedArray(collection, array, history.Versions); ok {
			all, reported[array.Path] = append(all, x), true
		}
	}
	return all, nil
}

func (s *Session) sampleDocuments(ctx context.Context, collection string, written []string) (sample []api.Document, _ *api.Error) {
	seen := map[string]bool{}
	add := func(docs ...api.Document) {
		for _, d := range docs {
			if !seen[d.ID] {
				sample, seen[d.ID] = append(sample, d), true
			}
		}
	}
	for _, reverse := range []bool{false, true} {
		last, e := s.ScanPage(ctx, api.ScanRequest{
			Collection: collection, Limit: samplePartDocs, MaxBytes: samplePartBytes, Reverse: reverse,
		})
		if e != nil {
			return nil, e
		}
		if add(last.Docs...); len(last.Cursor) == 0 {
			return sample, nil // these are all documents
		}
	}
	if len(written) == 0 {
		return sample, nil
	}
	reply, e := s.Get(ctx, &api.GetRequest{Collection: collection, IDs: written[:min(len(written), samplePartDocs)], MaxBytes: 4 * samplePartBytes})
	if e != nil {
		return nil, e
	}
	for _, r := range reply.Results {
		if r.Error == nil { // others were deleted, or do not fit
			add(r.Doc)
		}
	}
	return sample, nil
}
