package feature_test

import (
	"context"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/sample"
	"github.com/impossibledb/idb/router/routertest"
)

// newFeature returns a valid feature, after a change.
func newFeature(change func(*engine.Feature, *engine.Parts)) engine.Feature {
	count := engine.Serve(250, engine.Ordinary, func(context.Context, *engine.Session, *api.CountRequest) (*api.CountReply, error) {
		return &api.CountReply{}, nil
	})
	count.Need = api.Need{Rights: api.RightRead, Scope: api.OnCollection}
	parts := engine.Parts{
		Operations: []engine.Operation{count},
		Jobs: []engine.JobKind{{
			Name:  "new",
			Check: func(context.Context, *engine.Session, doc.Raw) (string, string, error) { return "", "", nil },
			Run:   func(context.Context, *engine.Job) error { return nil },
		}},
	}
	check := func(context.Context, *engine.Session, *placement.View, string, doc.Raw) *api.Error { return nil }
	f := engine.Feature{
		Name:     "new",
		Policies: []engine.PolicyKind{{Name: "new", Check: check, Copies: definition.Always(definition.Carry)}},
		Samples:  sample.Core()[:1],
		Start:    func(*engine.Engine) engine.Parts { return parts },
	}
	change(&f, &parts)
	return f
}

func TestIncompleteFeatureIsRejected(t *testing.T) {
	for want, change := range map[string]func(*engine.Feature, *engine.Parts){
		"needs Samples":           func(f *engine.Feature, _ *engine.Parts) { f.Samples = nil },
		"and Probe":               func(f *engine.Feature, _ *engine.Parts) { f.Samples[0].Probe = nil },
		"no decision for a link":  func(f *engine.Feature, _ *engine.Parts) { f.Policies[0].Copies.Link = definition.Decision{} },
		"cannot leave a part out": func(f *engine.Feature, _ *engine.Parts) { f.Policies[0].Copies.Clone = definition.Ignore },
		`"schema" needs a new`:    func(f *engine.Feature, _ *engine.Parts) { f.Policies[0].Name = api.PolicySchema },
		"250 needs Class":         func(_ *engine.Feature, p *engine.Parts) { p.Operations[0].Class = 0 },
		"Class, Need":             func(_ *engine.Feature, p *engine.Parts) { p.Operations[0].Need = api.Need{} },
		"registered twice":        func(_ *engine.Feature, p *engine.Parts) { p.Operations[0].Kind = api.KindCount },
		"its request names none":  func(_ *engine.Feature, p *engine.Parts) { p.Operations[0].NewRequest = nil },
		"new Name, Check and Run": func(_ *engine.Feature, p *engine.Parts) { p.Jobs[0].Run = nil },
		`"x" needs Name and List`: func(_ *engine.Feature, p *engine.Parts) { p.Tasks = []engine.TaskKind{{Name: "x"}} },
		"needs a Stage":           func(_ *engine.Feature, p *engine.Parts) { p.Hooks = make([]engine.StagedHook, 1) },
	} {
		e := routertest.Component[*engine.Engine](routertest.NewFakeCluster(t, 1, 1).Nodes["n1"].Router)
		if err := e.Register(newFeature(change)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want an error with %q", err, want)
		}
	}
}

// The engine checks the permission of a new operation before its handler runs.
func TestNewOperationIsAuthorized(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		if err := c.ada.Engine().Register(newFeature(func(*engine.Feature, *engine.Parts) {})); err != nil {
			t.Fatal(err)
		}
		stranger := c.user("eve", api.Grant{Rights: api.RightRead, On: "notes"})
		for _, tc := range []struct {
			user       *engine.Session
			collection string
			allowed    bool
		}{{c.ada, "notes", true}, {c.ada, "tasks", false}, {stranger, "notes", true}, {stranger, "other", false}} {
			if _, e := engine.Do[*api.CountReply](t.Context(), tc.user, 250, &api.CountRequest{Collection: tc.collection}); (e == nil) != tc.allowed {
				t.Errorf("%s: %v", tc.collection, e)
			}
		}
	})
}

func TestEveryKindOfRequestIsServed(t *testing.T) {
	e := routertest.Component[*engine.Engine](routertest.NewFakeCluster(t, 1, 1).Nodes["n1"].Router)
	for kind := range 256 {
		_, public := api.NeedOf(api.Kind(kind))
		if _, served := e.Operation(api.Kind(kind)); served != public {
			t.Errorf("%s has permissions: %t, and is served: %t", api.Kind(kind), public, served)
		}
	}
}
