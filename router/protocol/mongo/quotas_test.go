package mongo

import (
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/router/routertest"
)

type emptySource struct{ pipeline.Source }

func (emptySource) Held(bool) int { return 0 }
func (emptySource) Close()        {}

func TestCursorQuota(t *testing.T) {
	state := &placement.State{Level: placement.Level5, Settings: api.Settings{Quotas: api.UserQuotas{Cursors: 1}}}
	state.Users = []placement.User{{User: api.User{Name: "ada"}}, {User: api.User{Name: "root", Roles: []string{"admin"}}}}
	logins := auth.NewLogins(func() *placement.View { return placement.NewView(state) })
	cs := newCursors(10, 1<<20, time.Minute)
	open := func(user string) (int64, error) {
		return cs.keep(&cursor{user: user, scope: logins.Scope(&auth.Identity{User: user}), from: emptySource{}})
	}
	first, _ := open("ada")
	if _, err := open("ada"); err == nil || !strings.Contains(err.Error(), "cursors=1") {
		t.Errorf("a second cursor: %v", err)
	}
	cs.kill(first, "ada")
	for _, user := range []string{"ada", "root", "root"} {
		if _, err := open(user); err != nil {
			t.Errorf("%s: %v", user, err)
		}
	}
}

// Without memory a batch is smaller, unless it is the only one.
func TestBatchesShrink(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
	routertest.Fill(t, c, "d.c", strings.Split("abcdefghijklmnopqrst", ""), 40<<10)
	e.Memory.Batches = memory.NewPool(0)
	_, addr := serve(t, Options{Engine: e})
	k := dial(t, addr)
	for option, want := range map[string]int{"": 6, `"singleBatch":true,`: 20} {
		if got := strings.Count(k.ask(`{"find":"c",`+option+`"$db":"d"}`), `"_id"`); got != want {
			t.Errorf("with %q the first batch has %d documents, want %d", option, got, want)
		}
	}
}
