package httpapi

import (
	"net/http"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/protocol/web"
	"github.com/impossibledb/idb/router/routertest"
)

// A leader comes back with an empty disk before its group has elected another one.
func TestForwardToEmptiedNode(t *testing.T) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		c := routertest.NewFakeCluster(t, 3, 1)
		c.Put("n1", "c", "a", routertest.M{"n": 0})
		e := routertest.Component[*engine.Engine](c.Nodes["n1"].Router)
		s := New(Options{Engine: e, Gate: web.NewGate(web.Options{View: e.Opts.Placement.View})})
		t.Cleanup(s.Close)
		c.Mu.Lock()
		c.Intercept = func(_, to placement.NodeID, _ api.Kind) error {
			if to == "n2" {
				return api.Refuse(api.CodeNotInitialised, "node n2 belongs to no cluster yet")
			}
			return nil
		}
		c.Mu.Unlock()
		for path, body := range map[string]string{
			"bulk":   `{"operations":[{"put":{"id":"b","document":{}}}]}`,
			"update": `{"filter":{},"update":{"$inc":{"n":1}}}`,
			"find":   `{}`,
		} {
			c.Groups[1].SetLeader("n2")
			elected := time.Now().Add(time.Second)
			time.AfterFunc(time.Second, func() { c.Groups[1].SetLeader("n3") })
			w := post(t.Context(), s, "collections/c/"+path, body)
			if w.Code != http.StatusOK || time.Now().Before(elected) {
				t.Errorf("%s did not wait for the new leader: %d %s", path, w.Code, w.Body)
			}
			time.Sleep(time.Until(elected) + time.Millisecond)
		}
	})
}
