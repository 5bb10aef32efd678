package auth

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	. "github.com/impossibledb/idb/router/routertest"
)

// TestEventFlood: a flood of refusals makes few records, and the first of a kind names its document.
func TestEventFlood(t *testing.T) {
	e := events{now: func() uint64 { return 7 }}
	idle := func(func(context.Context)) bool { return true }
	refusal := func(id string, code api.Code) audit.Record {
		return audit.Record{Kind: audit.Write, Action: "insert", Collection: "orders", ID: id, Code: code}
	}
	e.note(refusal("first", api.CodeAlreadyExists), idle)
	now := time.Now()
	if got, _ := e.due(now); len(got) != 1 || got[0].ID != "first" || got[0].Times != 0 || got[0].Time != 7 {
		t.Errorf("the first: %+v", got)
	}
	for i := range 100_000 {
		e.note(refusal(fmt.Sprint(i), api.CodeAlreadyExists), idle)
	}
	if got, _ := e.due(now.Add(time.Second)); len(got) != 0 {
		t.Errorf("a second later: %d records", len(got))
	}
	if got, _ := e.due(now.Add(repeatEvery)); len(got) != 1 || got[0].ID != "" || got[0].Times != 100_000 {
		t.Errorf("a minute later: %+v", got)
	}
	for i := range 100_000 { // a program that has another address each time
		r := refusal("x", api.CodeAlreadyExists)
		r.By = audit.NewBy("", fmt.Sprint(i), "idb")
		e.note(r, idle)
	}
	if got, _ := e.due(now.Add(2 * repeatEvery)); len(got) > maxEvents || len(e.seen) > maxEvents+1 {
		t.Errorf("%d records of %d kinds", len(got), len(e.seen))
	}
}

// TestEventSentAgain: what the placement group refuses, for its disk is full, is sent again, and so is
// what comes after it.
func TestEventSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var freed atomic.Bool
		var sent []string
		e := events{now: func() uint64 { return 7 }, send: func(_ context.Context, records []audit.Record) error {
			if !freed.Load() {
				return &api.Error{Code: api.CodeDiskFull}
			}
			for _, r := range records {
				sent = append(sent, r.Collection)
			}
			return nil
		}}
		start := func(f func(context.Context)) bool { go f(ctx); return true }
		e.note(audit.Record{Collection: "a"}, start)
		time.Sleep(time.Minute)
		freed.Store(true)
		e.note(audit.Record{Collection: "b"}, start)
		time.Sleep(time.Minute)
		synctest.Wait()
		if slices.Sort(sent); !slices.Equal(sent, []string{"a", "b"}) {
			t.Errorf("sent: %v", sent)
		}
		cancel()
	})
}

// events whose first attempt has an unknown outcome are recorded once.
func TestEventAnswerLost(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	r := c.Nodes["n1"].Router
	for range 2 {
		records := []audit.Record{{Kind: audit.Login, Action: "login", Time: Component[*Authorizer](r).events.now()}}
		last := func() uint64 {
			t.Helper()
			if err := Component[*Authorizer](r).events.send(t.Context(), records); err != nil {
				t.Fatal(err)
			}
			page, err := c.Nodes["n1"].Places.Audit(t.Context(), 0, 1<<20)
			if err != nil {
				t.Fatal(err)
			}
			return page.Last
		}
		if once, twice := last(), last(); once == 0 || once != twice {
			t.Errorf("%d records, and %d after another attempt", once, twice)
		}
	}
}

// Events must not keep the bodies of the requests that caused them.
func TestEventsCopyTexts(t *testing.T) {
	e := events{now: func() uint64 { return 7 }}
	CheckCopies(t, func(i int, text string) {
		r := audit.Record{Kind: audit.Refusal, Collection: text, Detail: text, ID: text, Code: api.Code(i)}
		e.note(r, func(func(context.Context)) bool { return true })
	})
}

func TestFlushEndsWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := events{now: func() uint64 { return 7 }, send: func(context.Context, []audit.Record) error {
			return &api.Error{Code: api.CodeUnavailable}
		}}
		flush := func() (bool, time.Duration) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			began := time.Now()
			flushed := e.flush(ctx)
			return flushed, time.Since(began)
		}
		if flushed, took := flush(); !flushed || took != 0 {
			t.Errorf("a flush of no events returned %t after %v", flushed, took)
		}
		e.note(audit.Record{Collection: "a"}, func(f func(context.Context)) bool {
			go f(t.Context())
			return true
		})
		if flushed, took := flush(); flushed || took != time.Second {
			t.Errorf("a flush with a timeout of 1s returned %t after %v", flushed, took)
		}
	})
}
