package node

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// asked gives documents, and calls a function before each one and before the end.
type asked struct {
	pipeline.Source
	before func(n int)
	n      int
}

func (a *asked) Next(ctx context.Context) (doc.Raw, error) {
	a.before(a.n)
	a.n++
	return a.Source.Next(ctx)
}

// TestMergeBatches: $merge gathers no more than some MiB, and writes a document before another one with
// its _id.
func TestMergeBatches(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	into := db.Collection("into")
	one := func(text string) doc.Raw {
		raw, err := doc.Form2.FromJSON([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return raw
	}
	written := func() uint64 {
		n, err := into.Count(t.Context())
		if err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
			t.Fatal(err)
		}
		return n
	}
	how := &pipeline.Merging{On: []string{doc.FieldID}, Matched: "replace", Missing: "insert"}
	store := &pipeline.CollectionWriter{DB: d.nodes[0].engine.NewSession(nil).Database()}
	twice := []doc.Raw{one(`{"_id":"a","n":1}`), one(`{"_id":"a","n":2}`)}
	err := store.Merge(t.Context(), "into", how, &asked{Source: pipeline.List(twice), before: func(n int) {
		if n == 2 && written() != 1 {
			t.Error("two documents with one _id are written at a time")
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	got, err := into.Get(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	if n, _ := doc.Field(doc.Raw(got.Body()), "n"); !n.Equal(doc.AppendInt(nil, 2)) {
		t.Errorf("the last one is %s", got.Body())
	}
	var large []doc.Raw
	for _, id := range []string{"b", "c", "d", "e", "f", "g"} {
		large = append(large, one(`{"_id":"`+id+`","pad":"`+strings.Repeat("x", 1<<20)+`"}`))
	}
	err = store.Merge(t.Context(), "into", how, &asked{Source: pipeline.List(large), before: func(n int) {
		if n == len(large) && written() == 1 {
			t.Error("6 MiB wait to be written")
		}
	}})
	if err != nil || written() != 7 {
		t.Errorf("%d documents were written: %v", written(), err)
	}
}

// TestMergeTogether: two that merge by a unique field meet the same new values, and both succeed.
func TestMergeTogether(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	db := dial(t, d)
	into := db.Collection("into")
	if _, err := db.CreateCollection(t.Context(), "into", client.CollectionOptions{}); err != nil {
		t.Fatal(err)
	}
	index, err := into.CreateIndex(t.Context(), client.Index{Fields: []string{"k"}, Unique: true})
	if err == nil {
		err = into.AwaitIndex(t.Context(), index.Name)
	}
	if err != nil {
		t.Fatal(err)
	}
	const values, writers = 30, 4
	docs := make([]doc.Raw, values)
	for i := range docs {
		raw, err := doc.Form2.FromJSON(fmt.Appendf(nil, `{"k":%d}`, i))
		if err != nil {
			t.Fatal(err)
		}
		docs[i] = raw
	}
	var all sync.WaitGroup
	for range writers {
		all.Go(func() {
			store := &pipeline.CollectionWriter{DB: d.nodes[0].engine.NewSession(nil).Database()}
			how := &pipeline.Merging{On: []string{"k"}, Matched: "merge", Missing: "insert"}
			if err := store.Merge(t.Context(), "into", how, pipeline.List(docs)); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if n, err := into.Count(t.Context()); n != values || err != nil {
		t.Errorf("%d documents, want %d: %v", n, values, err)
	}
}

// TestPipelineHolds: history is held for a pipeline that has read for some seconds, until it is over.
func TestPipelineHolds(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	await := func(want bool) {
		t.Helper()
		for late := time.After(30 * time.Second); ; {
			held := false
			for _, g := range d.nodes[0].host.Groups() {
				for _, l := range g.Machine().Leases() {
					held = held || l.Ended == fsm.LeaseLive && l.Owner == "a pipeline"
				}
			}
			if held == want {
				return
			}
			select {
			case <-late:
				t.Fatalf("history is held: %v, want %v", held, want)
			case <-time.After(20 * time.Millisecond):
			}
		}
	}
	ask(`{"insert":"first","documents":[{"_id":1},{"_id":2}],"$db":"shop"}`)
	ask(`{"insert":"later","documents":[{"_id":3,"n":1}],"$db":"shop"}`)
	for _, end := range []string{`{"getMore":{"$numberLong":"%s"},"collection":"first","$db":"shop"}`, `{"killCursors":"first","cursors":[{"$numberLong":"%s"}],"$db":"shop"}`} {
		// The results are too many for an optimistic read, which needs no history.
		answer := ask(`{"aggregate":"first","pipeline":[{"$unionWith":"later"},{"$set":{"n":{"$range":[0,400]}}},{"$unwind":"$n"}],"cursor":{"batchSize":1},"$db":"shop"}`)
		open := regexp.MustCompile(`"id":([1-9]\d*)`).FindStringSubmatch(answer)
		if open == nil {
			t.Fatal(answer)
		}
		await(true)
		if got := ask(fmt.Sprintf(end, open[1])); !strings.Contains(got, `"ok":1.0`) {
			t.Error(got)
		}
		await(false)
	}
}
