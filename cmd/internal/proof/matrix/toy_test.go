package matrix

import (
	"context"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/sample"
	"github.com/impossibledb/idb/router/routertest"
)

// toy is a whole feature. Its policy rejects documents with the field "unlucky". Its operation and its job count
// the documents that had the field before.
var toy = engine.Feature{
	Name: "toy",
	Policies: []engine.PolicyKind{{
		Name:   toyPolicy,
		Check:  func(context.Context, *engine.Session, *placement.View, string, doc.Raw) *api.Error { return nil },
		Copies: definition.Always(definition.CarryLast),
	}},
	Samples: []sample.Sample{{
		Name: "toy", Term: "toy", Scope: sample.Collection,
		Fixture: sample.Steps{sample.Run("policy toy {}")},
		Probe:   sample.Steps{sample.Fails(`put $C $ID {$FIELDS,"unlucky":true}`, "toy")},
	}},
	Start: func(*engine.Engine) engine.Parts {
		count := engine.Serve(toyKind, engine.Ordinary, countUnlucky)
		count.Need = api.Need{Rights: api.RightRead, Scope: api.OnCollection}
		return engine.Parts{
			Operations: []engine.Operation{count},
			Jobs:       []engine.JobKind{{Name: "toy", Check: checkToyJob, Run: runToyJob}},
			Hooks:      []engine.StagedHook{{Stage: engine.StageValidate, Hook: toyHook{}}},
		}
	},
}

const (
	toyPolicy          = "toy"
	toyKind   api.Kind = 250
)

var unlucky = engine.Object("unlucky", doc.AppendBool(nil, true))

type toyHook struct{}

func (toyHook) Applies(c *placement.Collection) bool { return c.Policy(toyPolicy) != nil }
func (toyHook) Sees(o hook.Origin) bool              { return o != hook.Restore }

func (toyHook) Before(_ context.Context, c *hook.Change) error {
	if _, has := doc.Field(c.New, "unlucky"); has {
		return hook.Reject("the toy policy allows no unlucky document")
	}
	return nil
}

func countUnlucky(ctx context.Context, s *engine.Session, req *api.CountRequest) (*api.CountReply, error) {
	page, err := s.Engine().NewSession(nil).FindPage(ctx, &api.FindRequest{Collection: req.Collection, Filter: unlucky, Want: api.WantCount})
	if err != nil {
		return nil, err
	}
	return &api.CountReply{Count: page.Count}, nil
}

func checkToyJob(_ context.Context, s *engine.Session, _ doc.Raw) (collection, description string, err error) {
	return "items", "count unlucky documents", s.Require(api.RightRead, "items")
}

func runToyJob(ctx context.Context, j *engine.Job) error {
	return j.Visit(ctx, engine.Visit{Collection: "items", Filter: unlucky, Batch: func(_ context.Context, b *engine.Batch) error {
		b.Add("unlucky", uint64(len(b.Docs)))
		return nil
	}})
}

func TestToyFeature(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 2)
	e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
	if err := e.Register(toy); err != nil {
		t.Fatal(err)
	}
	c.Put("n1", "items", "a", routertest.M{"unlucky": true})
	c.Put("n1", "items", "b", routertest.M{})
	ctx, cancel := context.WithCancel(t.Context())
	var runner sync.WaitGroup
	defer runner.Wait()
	defer cancel()
	runner.Go(func() { e.Jobs.Run(ctx) })

	node := e.NewSession(nil)
	if _, failure := node.SubmitJob(ctx, &api.JobSubmission{ID: "j", Kind: "toy", Args: doc.EmptyMap()}); failure != nil {
		t.Fatal(failure)
	}
	if job, failure := node.AwaitJob(ctx, "j"); failure != nil || job.Value("unlucky") != 1 {
		t.Errorf("the job: %+v, %v", job, failure)
	}
	if reply, failure := engine.Do[*api.CountReply](ctx, node, toyKind, &api.CountRequest{Collection: "items"}); failure != nil || reply.Count != 1 {
		t.Errorf("the operation: %+v, %v", reply, failure)
	}
}
