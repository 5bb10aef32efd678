package cdc

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

func FuzzReceipt(f *testing.F) {
	e := routertest.Component[*engine.Engine](routertest.NewFakeCluster(f, 1, 1).Nodes["n1"].Router)
	c := &consumer{Consumer: &placement.Consumer{Start: 1}, e: e}
	st, _ := c.state(nil)
	f.Add(c.encodeReceipt(receipt{slots: 5, generation: 2, events: 3, until: st.Slots[0].Position}))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := c.decodeReceipt(t.Context(), b)
		if err != nil || len(b) == 0 {
			return
		}
		if again, err := c.decodeReceipt(t.Context(), c.encodeReceipt(r)); err != nil || fmt.Sprint(again) != fmt.Sprint(r) {
			t.Errorf("%+v was decoded as %+v, %v", r, again, err)
		}
	})
}
