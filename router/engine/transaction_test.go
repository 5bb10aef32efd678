package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

func nodeSession(c *routertest.FakeCluster) *Session {
	return routertest.Component[*Engine](c.Nodes["n1"].Router).NewSession(nil)
}

// TestCommitRetries: a commit that loses responses for longer than one attempt lasts is applied once, and
// its outcome stays unknown until a response arrives.
func TestCommitRetries(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	s, ctx := nodeSession(c), t.Context()
	c.Put("n1", "c", "a", routertest.M{"n": 0})
	for _, g := range c.Groups {
		g.Lose = 30 // the coordinator has time for 26 proposals
	}
	tx := s.Begin(session.Options{Timeout: time.Second}) // the coordinator tries for a second longer
	if _, err := tx.Write(ctx, "c", api.WriteItem{Op: api.OpUpdate, ID: "a", Body: routertest.Value(t, `{"$inc":{"n":1}}`)}); err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Commit(ctx); err != nil {
		t.Fatal(err)
	}
	if d, err := s.Begin(session.Options{}).Get(ctx, "c", "a"); err != nil {
		t.Fatal(err)
	} else if got := doc.Raw(d.Body).String(); got != `{"n":1}` {
		t.Errorf("the increment was applied twice: %s", got)
	}

	// The retry of an applied commit is rejected, which says nothing about the first attempt.
	codes := []api.Code{api.CodeOutcomeUnknown, api.CodeOverloaded, api.CodeNotAllowed}
	_, err := retryRequest(ctx, true, false, func() (*api.CommitReply, *api.Error) {
		defer func() { codes = codes[1:] }()
		return nil, api.Refuse(codes[0], "no")
	})
	if api.CodeOf(err) != api.CodeOutcomeUnknown || len(codes) != 0 {
		t.Errorf("a lost attempt is reported as not done: %v", err)
	}
}

// TestTransactionReadsEverything: gets, scans and queries return all pages, with the transaction's writes.
func TestTransactionReadsEverything(t *testing.T) {
	c := routertest.NewFakeCluster(t, 3, 4)
	s, ctx := nodeSession(c), t.Context()
	var ids []string
	for i := range 50 {
		ids = append(ids, fmt.Sprintf("d%02d", i))
	}
	routertest.Fill(t, c, "c", ids, 10)
	attempts := 0
	err := s.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		docs, err := tx.GetMany(ctx, "c", append([]string{"none"}, ids...))
		if err != nil || docs[0] != nil || docs[50].ID != "d49" {
			t.Fatalf("get: %v, %v", docs, err)
		}
		if attempts++; attempts == 1 {
			c.Put("n2", "c", "d07", routertest.M{"changed": true})
		}
		done, err := tx.WriteWhere(ctx, &session.FilterWrite{Delete: true, Query: api.FindRequest{Collection: "c", Filter: routertest.Value(t, `{"_id":{"$lt":"d10"}}`), MaxDocs: 3}})
		if err != nil || done.Modified != 10 {
			t.Fatalf("delete: %+v, %v", done, err)
		}
		scanned, found := 0, 0
		for _, err := range tx.Scan(ctx, api.ScanRequest{Collection: "c", Limit: 7}, 0) {
			if scanned++; err != nil {
				return err
			}
		}
		cur, err := tx.Find(ctx, api.FindRequest{Collection: "c", MaxDocs: 7, Limit: 30})
		for d := new(api.Document); err == nil && d != nil; found++ {
			d, err = cur.Next(ctx)
		}
		if scanned != 40 || found-1 != 30 {
			t.Errorf("scanned %d documents and found %d", scanned, found-1)
		}
		return err
	})
	if err != nil || attempts != 2 {
		t.Fatalf("%d attempts: %v", attempts, err)
	}
	done, err := s.WriteWhere(ctx, &session.FilterWrite{Batched: true, Query: api.FindRequest{Collection: "c", Update: routertest.Value(t, `{"$set":{"x":1}}`), MaxDocs: 16}})
	if err != nil || done.Modified != 40 || done.Next != "" || done.Timestamp == 0 {
		t.Errorf("batched update: %+v, %v", done, err)
	}
}
