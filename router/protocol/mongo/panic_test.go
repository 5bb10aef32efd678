package mongo

import (
	"context"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

func TestPanicEndsOnlyItsCommand(t *testing.T) {
	e := routertest.Component[*engine.Engine](routertest.NewFakeCluster(t, 1, 1).Nodes["n1"].Router)
	feature := engine.Feature{Name: "panic", Start: func(*engine.Engine) engine.Parts {
		return engine.Parts{Hooks: []engine.StagedHook{{Stage: engine.StageValidate, Hook: routertest.PanicHook("d.broken")}}}
	}}
	if err := e.Register(feature); err != nil {
		t.Fatal(err)
	}
	var tracer trace.Tracer
	begin := func(ctx context.Context, _, name, collection string) (context.Context, *trace.Span) {
		return ctx, tracer.Start(trace.Context{}, name+" "+collection)
	}
	_, addr := serve(t, Options{Engine: e, Trace: begin})
	k := dial(t, addr)
	got := k.ask(`{"insert":"broken","documents":[{"_id":1}],"$db":"d"}`)
	if !strings.Contains(got, "internal error") || strings.Contains(got, "secret") || e.Panics() == 0 {
		t.Errorf("after %d panics: %s", e.Panics(), got)
	}
	if got := k.ask(`{"insert":"c","documents":[{"_id":1}],"$db":"d"}`); strings.Contains(got, "errmsg") {
		t.Errorf("the next command of the connection: %s", got)
	}
	spans, _ := tracer.Take()
	if len(spans) != 2 || spans[0].Name != "insert d.broken" || spans[0].Failed == "" || spans[1].Failed != "" {
		t.Errorf("spans: %+v", spans)
	}
}
