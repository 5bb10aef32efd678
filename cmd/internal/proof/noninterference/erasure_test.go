package noninterference

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

// people have identifiers that are parts of each other.
var people = []string{`"ada@example.org"`, `"ada@example.organic"`, `"nada@example.org"`, `"customer17"`, `"customer170"`, `"customer1"`}

// personalData has documents, session records and stored errors, each of one person.
type personalData struct {
	*FakeCluster
	t       *testing.T
	session *engine.Session
	owners  map[string]string // by collection and ID
}

func (p *personalData) add(d dice, n int) {
	person := d.pick(people...)
	collection, id := d.pick("orders", "posts"), fmt.Sprint("d", n)
	body := Value(p.t, fmt.Sprintf(`{"by": %s, "text": %q}`, person, d.text()))
	for range 1 + d.IntN(2) {
		p.One("n1", collection, api.WriteItem{Op: api.OpPut, ID: id, Body: body})
	}
	p.owners[collection+"/"+id] = person
	switch d.IntN(3) {
	case 0:
		p.Put("n1", api.MigrationRecords, id, M{"error": fmt.Sprintf("%s/%s: cannot convert %s", collection, id, person)})
		p.owners[api.MigrationRecords+"/"+id] = person
	case 1:
		before := p.versions()
		name := Value(p.t, fmt.Sprintf(`{"id": %d}`, n))
		retry := &engine.OperationID{Session: name, Key: engine.SessionKey("", name), Number: 1}
		st := engine.Statement{Collection: collection, Return: session.ReturnNew}
		st.Filter, st.Update = Value(p.t, fmt.Sprintf(`{"_id": %q}`, id)), Value(p.t, `{"$inc": {"n": 1}}`)
		if results, err := p.session.Execute(p.t.Context(), engine.BatchOptions{Retry: retry}, []engine.Statement{st}); err != nil || results[0].Err != nil {
			p.t.Fatal(results, err)
		}
		for key := range p.versions() {
			if _, existed := before[key]; !existed {
				p.owners[key] = person
			}
		}
	}
}

// versions returns the history of each document, by collection and ID.
func (p *personalData) versions() map[string]string {
	all := map[string]string{}
	for _, collection := range []string{"orders", "posts", api.MigrationRecords, api.SessionRecords} {
		docs, _, _ := p.Scan("n1", &api.ScanRequest{Collection: collection}) // it may not exist yet
		for _, d := range docs {
			history, e := p.session.History(p.t.Context(), &api.HistoryRequest{Collection: collection, ID: d.ID})
			if e != nil {
				p.t.Fatal(e)
			}
			for _, v := range history.Versions {
				all[collection+"/"+d.ID] += fmt.Sprintf("%d %d %s\n", v.Version, v.UpdatedAt, v.Body)
			}
		}
	}
	return all
}

func (p *personalData) erase(person string) {
	var args api.EraseArgs
	for _, collection := range []string{"orders", "posts"} {
		args.Selectors = append(args.Selectors, api.Selector{Collection: collection, Path: "by", Digests: [][]byte{api.ValueDigest("e", Value(p.t, person))}})
	}
	raw, _ := doc.Form2.Marshal(args)
	ctx, cancel := context.WithCancel(p.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { p.session.Engine().Jobs.Run(ctx) })
	defer wg.Wait()
	defer cancel()
	if _, e := p.session.SubmitJob(ctx, &api.JobSubmission{ID: "e", Kind: api.JobErase, Args: raw}); e != nil {
		p.t.Fatal(e)
	}
	if info, e := p.session.AwaitJob(ctx, "e"); e != nil || info.State != api.JobSucceeded {
		p.t.Fatal(info, e)
	}
}

func TestErasureChangesNothingElse(t *testing.T) {
	for seed := range uint64(min(*seeds, 50)) {
		InVirtualTime(t, func(t *testing.T) {
			p := &personalData{FakeCluster: NewFakeCluster(t, 1, 2), t: t, owners: map[string]string{}}
			p.session = Component[*engine.Engine](p.Nodes["n1"].Router).NewSession(nil)
			d := dice{rand.New(rand.NewPCG(seed, 6))}
			for n := range 30 {
				p.add(d, n)
			}
			person, before := people[seed%uint64(len(people))], p.versions()
			p.erase(person)
			after := p.versions()
			for _, key := range slices.Sorted(maps.Keys(before)) {
				if p.owners[key] != person && after[key] != before[key] {
					t.Errorf("seed %d: the erasure of %s changes %s from %q to %q", seed, person, key, before[key], after[key])
				}
				if p.owners[key] == person && strings.Contains(after[key], strings.Trim(person, `"`)) {
					t.Errorf("seed %d: the erasure of %s leaves %s: %q", seed, person, key, after[key])
				}
			}
		})
	}
}
