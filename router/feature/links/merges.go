package links

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/session"
)

// A merge function resolves conflicts as an operator would: by a write that replicates like any other. One cluster
// runs it, so it need not be deterministic or commutative. The write and the removal of the conflict are one
// transaction.

// ancestorPages bounds the search in the history of a merge state.
const ancestorPages = 20

// merger is the service that runs the merge functions of plugins.
type merger interface {
	Merge(ctx context.Context, p *placement.Plugin, name string, input doc.Raw) (doc.Raw, error)
}

// mergeJobs has a job for each plugin whose merge functions are to run at this cluster.
func (s *Service) mergeJobs(v *placement.View) (all []jobs.Job) {
	plugins, ok := engine.ServiceOf[merger](s.e)
	if _, linked := v.Collection(api.LinkRecords); !linked || !ok {
		return nil
	}
	for _, p := range v.Plugins {
		j := mergeJob{s, plugins, p, v.Links.Name}
		if !p.Disabled && slices.ContainsFunc(p.Current.Manifest.Merges, func(h api.PluginHandler) bool { return j.names(h.Cluster, j.cluster) }) {
			all = append(all, j)
		}
	}
	return all
}

type mergeJob struct {
	*Service
	merger  merger
	plugin  *placement.Plugin
	cluster string // the name of this one
}

// names reports whether an entry of the manifest stands for a value.
func (j mergeJob) names(entry, value string) bool {
	r := &j.plugin.Current
	return slices.Contains(r.Manifest.Expand(entry, r.Settings), value)
}

func (j mergeJob) Spec() jobs.Spec {
	return jobs.Spec{ID: "merge-" + j.plugin.Name, Description: "merge conflicts with plugin " + j.plugin.Name, Groups: jobs.Cluster, Revision: fmt.Sprint(j.plugin.Revision)}
}

func (j mergeJob) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "the job ends with its plugin (idb plugin disable %s)", j.plugin.Name)
}

// Step tries each stored conflict once, and then each new one.
func (j mergeJob) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	at, err := j.snapshot(ctx)
	if err != nil {
		return nil, false, err
	}
	for d, err := range j.db.Scan(ctx, api.ScanRequest{Collection: api.LinkRecords, Prefix: conflictPrefix, AtTime: at}) {
		if err == nil {
			err = j.try(ctx, run, &d)
		}
		if err != nil {
			return nil, false, err
		}
	}
	filter := encode(map[string]any{"conflict": map[string]any{"$exists": true}})
	req := api.WatchRequest{Collection: api.LinkRecords, After: at, Filter: filter, WaitMillis: uint32(time.Minute.Milliseconds())}
	for ctx.Err() == nil {
		page, e := j.node.Watch(ctx, &req)
		if e != nil {
			return nil, false, e
		}
		for _, event := range page.Events {
			if event.What != 0 || event.Doc.Deleted {
				continue
			}
			if err := j.try(ctx, run, &event.Doc); err != nil {
				return nil, false, err
			}
		}
		req.From = page.Until
	}
	return nil, false, ctx.Err()
}

// try merges a conflict, if the plugin has a function for it. The conflict stays if that fails, or if its result
// is rejected.
func (j mergeJob) try(ctx context.Context, run *jobs.Run, stored *api.Document) error {
	var record conflictRecord
	var c api.Conflict
	if err := cmp.Or(decode(stored, &record), api.Decode(record.Conflict, &c)); err != nil {
		return err
	}
	field, all := strings.Join(c.Path, "."), j.plugin.Current.Manifest.Merges
	i := slices.IndexFunc(all, func(h api.PluginHandler) bool {
		return j.names(h.Cluster, j.cluster) && j.names(h.Collection, c.Collection) && j.names(h.Field, field)
	})
	if i < 0 || len(c.Loser.Value) == 0 {
		return nil
	}
	base, err := j.ancestor(ctx, &c, record.Common)
	if err != nil {
		return err
	}
	id, _ := doc.IDValue(c.Document) // it is that of a stored document
	err = j.node.Transact(ctx, session.Options{Latest: true}, func(tx *session.Tx) error {
		if still, err := tx.Get(ctx, api.LinkRecords, stored.ID); still == nil || err != nil {
			return err
		}
		d, err := tx.Get(ctx, c.Collection, c.Document)
		if d == nil || err != nil || valueAt(d.Body, c.Path) == nil {
			return err
		}
		input := doc.D{"collection": c.Collection, "id": id, "field": field, "base": base, "ours": valueAt(d.Body, c.Path), "theirs": doc.Raw(c.Loser.Value)}
		value, err := j.merger.Merge(ctx, j.plugin, all[i].Name, encode(input))
		if err != nil {
			return err
		}
		body, _ := merge.Pick(d.Body, c.Path, value) // the path exists
		if !body.Equal(d.Body) {
			if _, err := tx.Write(ctx, c.Collection, writeOf(c.Document, body)); err != nil {
				return err
			}
		}
		_, err = tx.Write(ctx, api.LinkRecords, writeOf(stored.ID, nil))
		return err
	})
	if code := router.CodeOf(err); code != api.CodeOK && code < api.CodeNotLeader && code != api.CodeDiskFull && !router.IsConflict(router.CodeOf(err)) {
		j.e.Log.Info("a conflict was not merged", "plugin", j.plugin.Name, "conflict", c.ID, "code", code)
		return nil
	}
	run.Advance(1)
	return err
}

// ancestor returns the value that all sides of a conflict have started from. It is null if that is no longer retained.
func (j mergeJob) ancestor(ctx context.Context, c *api.Conflict, common merge.Clock) (doc.Raw, error) {
	req := api.HistoryRequest{Collection: api.LinkStates, ID: stateKey(c.Collection, c.Document)}
	for range ancestorPages {
		page, e := j.node.History(ctx, &req)
		if e != nil && e.Code != api.CodeNotFound {
			return nil, e
		}
		if e != nil {
			break
		}
		for i := range page.Versions {
			version := &page.Versions[i]
			req.Before = version.Version
			if earlier, err := entryOf(version); err == nil && common.Includes(earlier.state.Clock()) {
				if value := valueAt(earlier.state.Body(), c.Path); value != nil {
					return value, nil
				}
				return doc.AppendNull(nil), nil
			}
		}
		if !page.More {
			break
		}
	}
	return doc.AppendNull(nil), nil
}

func valueAt(v doc.Raw, path []string) doc.Raw {
	for _, name := range path {
		v, _ = doc.Field(v, name)
	}
	return v
}
