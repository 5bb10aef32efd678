package check

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// TestUniqueValues: entries of unique values that do not fit the documents are
// found and named, also if the entries are read in parts, and nothing else is.
func TestUniqueValues(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	d, err := node.StartDev(ctx, node.DevConfig{Dir: t.TempDir(), Nodes: 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := d.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	}()
	db, err := client.Dial(ctx, "idb://"+strings.Join(d.Addrs(), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	info, err := db.CreateCollection(ctx, "users", client.CollectionOptions{Unique: []client.Unique{{Fields: []string{"email"}}, {Fields: []string{"team", "nr"}}}})
	if err != nil {
		t.Fatal(err)
	}
	users := db.Collection("users")
	for i := range 40 {
		if _, err := users.Put(ctx, fmt.Sprintf("u%02d", i), client.D{"email": fmt.Sprint(i), "team": "red", "nr": i}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := users.Delete(ctx, "u39"); err != nil {
		t.Fatal(err)
	}
	if _, err := users.CreateIndex(ctx, client.Index{Name: "seat", Fields: []string{"nr"}, Unique: true}); err != nil {
		t.Fatal(err)
	}
	if err := users.AwaitIndex(ctx, "seat"); err != nil {
		t.Fatal(err)
	}
	run := func() *Report {
		t.Helper()
		r, err := Run(ctx, db, Options{})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	r := run()
	if err := r.Err(); err != nil || len(r.Unique) != 2 || r.Unique[0].Documents != 39 || r.Unique[0].Entries != 78 || r.Unique[1].Index != "seat" || r.Unique[1].Entries != 39 {
		t.Fatalf("a healthy cluster: %v, %+v", err, r.Unique)
	}

	// Entries are changed as no write changes them.
	status, err := db.Status(ctx)
	if err != nil {
		t.Fatal(err)
	}
	indexes, err := users.Indexes(ctx)
	if err != nil {
		t.Fatal(err)
	}
	wire := indexes[0].Wire()
	seat := placement.IndexOf(&wire)
	seats := unique.SetOf(&placement.Collection{Indexes: []placement.Index{seat}})
	set := unique.SetOf(&placement.Collection{ID: placement.CollectionID(info.ID), Options: info.Options})
	entry := func(set *unique.Set, i int) string {
		body, err := users.Get(ctx, fmt.Sprintf("u%02d", i))
		if err != nil {
			t.Fatal(err)
		}
		return set.Values(body.ID, body.Body())[0].Entry
	}
	spoil := func(in placement.CollectionID, item api.WriteItem) {
		t.Helper()
		p := unique.Partition("users", item.ID, uint32(len(status.Topology.Owners)))
		item.RequestID = db.NewRequestID()
		c := fsm.Command{Write: &fsm.Write{Partition: p, Epoch: placement.Epoch(status.Topology.Epoch), Collection: in, Item: item}}
		for _, n := range d.Nodes() {
			g, ok := n.Host().Group(placement.GroupID(status.Topology.Owners[p]))
			if !ok {
				continue
			}
			if res, err := g.Propose(ctx, c); err == nil && res.Wire.Error == nil {
				return
			}
		}
		t.Fatalf("entry %s could not be spoilt", item.ID)
	}
	missing, wrong, strange := entry(set, 3), entry(set, 4), "1:"+strings.Repeat("x", 43)
	fields := unique.Entries(placement.CollectionID(info.ID))
	empty := entry(seats, 7)
	spoil(unique.IndexEntries(seat.ID), api.WriteItem{Op: api.OpDelete, ID: empty})
	spoil(fields, api.WriteItem{Op: api.OpDelete, ID: missing})
	spoil(fields, api.WriteItem{Op: api.OpPut, ID: wrong, Body: unique.Body("u05")})
	spoil(fields, api.WriteItem{Op: api.OpInsert, ID: strange, Body: unique.Body("nobody")})
	want := []string{
		"users/nobody: the entry " + strange + " of a unique value names the document, and no document holds it: it cannot be taken",
		"users/u03: the document holds a unique value, and its entry " + missing + " is missing: another may take it",
		"users/u04: the document holds a unique value whose entry " + wrong + " names u05",
		"users/u07: the document holds a unique value, and its entry " + empty + " is missing: another may take it",
	}
	r = run()
	var got []string
	for _, f := range r.All() {
		got = append(got, f.String())
	}
	if slices.Sort(got); !slices.Equal(got, want) || r.Verdict() != Wrong || r.Unique[0].Found != 3 {
		t.Errorf("found %s: %s", r.Verdict(), strings.Join(got, "\n"))
	}
	// In parts, and with a global index.
	defer func(n uint64) { uniqueAtOnce = n }(uniqueAtOnce)
	uniqueAtOnce = 10
	if _, err := users.CreateIndex(ctx, client.Index{Name: "team", Fields: []string{"team"}, Global: true}); err != nil {
		t.Fatal(err)
	}
	if err := users.AwaitIndex(ctx, "team"); err != nil {
		t.Fatal(err)
	}
	if parts := run().Unique; parts[0].Documents != 39 || parts[0].Entries != 78 || parts[0].Found != 3 || parts[2].Entries != 39 || parts[2].Found != 0 {
		t.Errorf("in parts: %+v", parts)
	}
	// One that nobody can write to.
	if _, err := db.Collection("users#").Put(ctx, "x", client.D{}); err == nil {
		t.Error("an entry was written by a client")
	}
}

// A collection whose history expires sooner than its values are compared is compared all the same.
func TestUniqueValuesOutliveRetention(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	d, err := node.StartDev(ctx, node.DevConfig{Dir: t.TempDir(), Nodes: 1, Shards: 1, Partitions: 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := d.Shutdown(ctx); err != nil {
			t.Error(err)
		}
	}()
	db, err := client.Dial(ctx, "idb://"+strings.Join(d.Addrs(), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	info, err := db.CreateCollection(ctx, "users", client.CollectionOptions{Unique: []client.Unique{{Fields: []string{"email"}}}})
	if err != nil {
		t.Fatal(err)
	}
	users := db.Collection("users")
	for i := range 10 {
		if _, err := users.Put(ctx, fmt.Sprint("u", i), client.D{"email": i}); err != nil {
			t.Fatal(err)
		}
	}
	expire := sync.OnceFunc(func() { // when documents have been read, and entries have not
		last, err := users.Put(ctx, "u0", client.D{"email": "new"})
		if err != nil {
			t.Error(err)
			return
		}
		var h fsm.Horizon
		for _, c := range []placement.CollectionID{placement.CollectionID(info.ID), unique.Entries(placement.CollectionID(info.ID))} {
			h.History = append(h.History, fsm.HistoryHorizon{Collection: c, At: hlc.Timestamp(last.Timestamp)})
		}
		g, _ := d.Nodes()[0].Host().Group(1)
		if _, err := g.Propose(ctx, fsm.Command{Horizon: &h}); err != nil {
			t.Error(err)
		}
	})
	all := UniqueFields(ctx, db, Options{Progress: func(uint64, uint64) { expire() }})
	if len(all) != 1 || all[0].Error != "" || all[0].Found != 0 || all[0].Entries != 10 {
		t.Errorf("%+v", all)
	}
}

// After a swap, the name of the entries must not lead to those of the other collection.
func TestUniqueValuesBesideSwap(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	d, err := node.StartDev(ctx, node.DevConfig{Dir: t.TempDir(), Nodes: 1, Shards: 1, Partitions: 3}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Shutdown(ctx)
	db, err := client.Dial(ctx, "idb://"+strings.Join(d.Addrs(), ","))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	for _, name := range []string{"a", "b"} {
		if _, err := db.CreateCollection(ctx, name, client.CollectionOptions{Unique: []client.Unique{{Fields: []string{"email"}}}}); err != nil {
			t.Fatal(err)
		}
		if _, err := db.Collection(name).Put(ctx, "u", client.D{"email": name}); err != nil {
			t.Fatal(err)
		}
	}
	swap := sync.OnceFunc(func() { // when documents have been read, and entries have not
		if err := db.SwapCollections(ctx, "a", "b"); err != nil {
			t.Error(err)
		}
	})
	all := UniqueFields(ctx, db, Options{Progress: func(uint64, uint64) { swap() }})
	if len(all) != 2 || all[0].Found+all[1].Found != 0 || all[0].Error+all[1].Error != "" {
		t.Errorf("%+v", all)
	}
}
