package pipeline

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Trace notes what the stages of a pipeline take, for explain. The zero value is ready for a
// pipeline (Env.Trace); below it each stage has a Trace of its own. A nil Trace notes nothing.
//
//	the pipeline
//	├── cities: $match
//	└── $lookup
//	    └── countries: $match    a pipeline within the stage
type Trace struct {
	run   api.StageRun  // without Depth, In and Micros
	took  time.Duration // with the stages before it
	inner []*Trace      // the stages of the pipelines within, in their order
	apart bool          // inner are whole pipelines, which have the same input
}

// step is the Trace of a stage of the pipeline. A pipeline that runs again for the next
// document adds to the same ones.
func (t *Trace) step(i int, name string) *Trace {
	if t == nil {
		return nil
	}
	for len(t.inner) <= i {
		t.inner = append(t.inner, &Trace{})
	}
	t.inner[i].run.Stage = name
	return t.inner[i]
}

// uses is where a query of the stage tells how the shard groups found documents.
func (t *Trace) uses() *[]api.IndexUse {
	if t == nil {
		return nil
	}
	t.run.Uses = joinUses(t.run.Uses)
	return &t.run.Uses
}

// chose notes which way a stage went.
func (t *Trace) chose(how string) {
	if t != nil {
		t.run.How = how
	}
}

// watch notes what comes out of a source.
func (t *Trace) watch(from Source) Source {
	if t == nil {
		return from
	}
	return &watched{from, t}
}

type watched struct {
	Source
	t *Trace
}

func (w *watched) Next(ctx context.Context) (doc.Raw, error) {
	start := time.Now()
	d, err := w.Source.Next(ctx)
	w.t.took += time.Since(start)
	if d != nil {
		w.t.run.Out++
		w.t.run.Bytes += uint64(len(d))
	}
	return d, err
}

// Stages are what the stages took. No Source of the pipeline may be in use.
func (t *Trace) Stages() []api.StageRun { return t.stages(nil, 0) }

func (t *Trace) stages(out []api.StageRun, depth uint32) []api.StageRun {
	var before *Trace
	for _, s := range t.inner {
		run := s.run
		run.Depth, run.Uses = depth, joinUses(run.Uses)
		took := s.took
		if before != nil {
			run.In = before.run.Out
			took -= min(took, before.took)
		} else if run.Shards {
			for i := range run.Uses {
				run.In += run.Uses[i].Docs
			}
		}
		if run.Micros = uint64(took.Microseconds()); run.Stage != "" {
			out = s.stages(append(out, run), depth+1)
		}
		if !t.apart {
			before = s
		}
	}
	return out
}

// joinUses puts together what a shard group did by the same plan.
func joinUses(all []api.IndexUse) (out []api.IndexUse) {
	for _, u := range all {
		out = api.JoinUse(out, u, func(s api.IndexUse) bool { return s.Group == u.Group && s.Index == u.Index && s.How == u.How })
	}
	return out
}

// beginning names what the pipeline begins with, and says whether the shard groups do it.
func (p *Pipeline) beginning() (name string, shards bool) {
	switch {
	case p.fused:
		return "", false
	case p.start != nil:
		return "$documents", false
	case p.collection == "":
		return "", false
	case len(p.pushedNames) == 0:
		return p.collection, true
	}
	return p.collection + ": " + strings.Join(slices.Compact(p.pushedNames), ", "), true
}
