package cdc

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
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

// A node whose clock is wrong for a moment stores a time that the other nodes do not reach.
func TestWorkerExpiresAfterAClockJump(t *testing.T) {
	const timeout = 30 * time.Second
	now := hlc.FromTime(time.Unix(1e9, 0))
	for _, tc := range []struct {
		name     string
		ahead    time.Duration
		earlier  bool // 0.3.0 stored the worker, without its timeout
		returns  bool // the worker sends a heartbeat to a node with the right time
		after    time.Duration
		replaced bool
	}{
		{name: "right clock", after: timeout},
		{name: "within the tolerance", ahead: hlc.Tolerance},
		{name: "a minute", ahead: time.Minute, replaced: true},
		{name: "a year", ahead: 365 * 24 * time.Hour, replaced: true},
		{name: "earlier record", earlier: true},
		{name: "earlier record, a year", ahead: 365 * 24 * time.Hour, earlier: true, replaced: true},
		{name: "heartbeat", ahead: time.Hour, returns: true, after: timeout},
		{name: "heartbeat, then silence", ahead: time.Hour, returns: true, after: 2 * timeout, replaced: true},
	} {
		st := &consumerState{Slots: make([]consumerSlot, 4)}
		err := st.act("a", api.ConsumeFetch, now.Add(tc.ahead), timeout)
		if tc.earlier {
			st.Workers[0] = consumerWorker{Name: "a", Expires: st.Workers[0].Expires}
		}
		if tc.returns {
			err = errors.Join(err, st.act("a", api.ConsumeHeartbeat, now, timeout))
		}
		err = errors.Join(err, st.act("b", api.ConsumeFetch, now.Add(tc.after), timeout))
		if replaced := st.slotsOf("a") == 0; replaced != tc.replaced || err != nil {
			t.Errorf("%s: the worker is replaced: %t, %v", tc.name, replaced, err)
		}
	}
}

func TestLeaseIsRenewedAfterAClockJump(t *testing.T) {
	e := routertest.Component[*engine.Engine](routertest.NewFakeCluster(t, 1, 1).Nodes["n1"].Router)
	c := &consumer{Consumer: &placement.Consumer{}, e: e}
	for ahead, due := range map[time.Duration]bool{-time.Hour: true, 0: false, hlc.Tolerance: false, time.Hour: true} {
		if got := c.renewalDue(&consumerState{Renewed: uint64(e.Opts.Clock.Now().Add(ahead))}); got != due {
			t.Errorf("renewed %v from now: due: %t", ahead, got)
		}
	}
}
