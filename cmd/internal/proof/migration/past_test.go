package migration

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/router/routertest"
)

// diff returns the differences as text, up to an error.
func (f *fixture) diff(from, to client.DiffSide) (all []string, err error) {
	for d, err := range f.db.Diff(f.ctx, from, to) {
		if err != nil {
			return all, err
		}
		all = append(all, fmt.Sprint(d.Change(), " ", api.InDatabase("", d.Collection), " ", d.Kind, " ", d.ID))
	}
	return all, nil
}

func TestDiffReadsTheCollectionsOfItsTime(t *testing.T) {
	f := newFixture(t, 3)
	name := func(collection string) string { return f.database + "." + collection }
	for _, c := range []string{"dropped", "renamed", "recreated"} {
		f.must(f.db.Collection(name(c)).Put(f.ctx, c, client.D{}))
	}
	f.index(client.Index{Fields: []string{"n"}})
	f.await(f.db.CreateBranch(f.ctx, f.database+"b", client.BranchOptions{Database: f.database}))
	b, err := f.db.Branch(f.ctx, f.database+"b")
	f.must(nil, err)

	f.must(nil, f.db.DropCollection(f.ctx, name("dropped")))
	f.must(nil, f.db.DropCollection(f.ctx, name("recreated")))
	f.must(f.db.Collection(name("recreated")).Put(f.ctx, "later", client.D{}))
	f.must(f.db.RenameCollection(f.ctx, name("renamed"), name("later")))
	f.must(f.db.RenameCollection(f.ctx, f.users.Name(), name("people")))
	f.must(f.users.Put(f.ctx, "other", client.D{}))
	then, branch := client.DiffSide{Database: f.database, At: b.At}, client.DiffSide{Database: b.Name}
	if all, err := f.diff(then, branch); err != nil || all != nil {
		t.Errorf("the untouched branch differs: %q, %v", all, err)
	}
	all, err := f.diff(client.DiffSide{Collection: name("recreated"), At: b.At}, client.DiffSide{Collection: name("recreated")})
	if want := "[added .recreated document later removed .recreated document recreated]"; err != nil || fmt.Sprint(all) != want {
		t.Errorf("the recreated collection: %q, %v", all, err)
	}

	f.must(nil, f.db.PurgeCollection(f.ctx, name("recreated"), 0))
	_, err = f.diff(then, branch)
	f.fails(err, api.CodeHistoryExpired, name("recreated"))
}

// beforeScan is a cluster that calls a function before a backup reads a collection.
type beforeScan struct {
	backup.Source
	do func(collection string)
}

func (s beforeScan) Scan(ctx context.Context, collection string, at client.Timestamp, cursor []byte) iter.Seq2[backup.Page, error] {
	s.do(collection)
	return s.Source.Scan(ctx, collection, at, cursor)
}

func TestBackupDuringTheRebuildOfAView(t *testing.T) {
	t.Parallel()
	f, restored := ownFixture(t, 3), ownFixture(t, 0)
	view := client.View{Name: f.database + ".copy", On: f.users.Name(), Pipeline: json.RawMessage(`[{"$match":{}}]`)}
	f.must(nil, f.db.CreateMaterializedView(f.ctx, view))
	f.must(f.db.AwaitView(f.ctx, view.Name))
	rebuild := func(collection string) {
		if collection != view.Name {
			return
		}
		f.must(nil, f.db.RebuildView(f.ctx, client.View{Name: view.Name}))
		f.must(f.db.AwaitView(f.ctx, view.Name))
		routertest.Until(t, "the previous result is purged", func() bool {
			dropped, err := f.db.DroppedCollections(f.ctx)
			return err == nil && len(dropped) == 0
		})
	}
	store := backup.OpenDir(t.TempDir())
	f.must(backup.Create(f.ctx, beforeScan{backup.Cluster{DB: f.db}, rebuild}, store, backup.CreateOptions{Say: t.Logf}))
	f.must(backup.Restore(f.ctx, store, backup.Cluster{DB: restored.db}, backup.RestoreOptions{Say: t.Logf}))
	f.must(restored.db.AwaitView(f.ctx, view.Name))
	f.count(restored.db.Collection(view.Name), `{}`, 3)
}

func TestDryRunKnowsANewerIndex(t *testing.T) {
	f := newFixture(t, 0)
	f.must(f.users.Put(f.ctx, "a", client.D{"place": "nowhere"}))
	before := f.now()
	f.must(f.users.Put(f.ctx, "a", client.D{"place": []int{1, 2}}))
	f.index(client.Index{Fields: []string{"place"}, Kind: "2dsphere"})
	for _, dryRun := range []bool{true, false} {
		job := f.await(f.users.Revert(f.ctx, client.RevertOptions{To: before, DryRun: dryRun}))
		if job.Value("skipped") != 1 || job.Value("restored") != 0 {
			t.Errorf("dry run %t: %v", dryRun, job.Values)
		}
	}
}

func TestDiffComparesTheTypesOfIDs(t *testing.T) {
	f := newFixture(t, 0)
	f.must(f.users.Put(f.ctx, client.ID(1), client.D{"n": 0}))
	before := f.now()
	f.must(f.users.Delete(f.ctx, client.ID(1)))
	f.must(f.users.Put(f.ctx, client.ID(1), json.RawMessage(`{"_id":1.0,"n":0}`)))
	var got []string
	for d, err := range f.db.Diff(f.ctx, client.DiffSide{Collection: f.users.Name(), At: before}, client.DiffSide{Collection: f.users.Name()}) {
		f.must(nil, err)
		got = append(got, fmt.Sprint(d.Fields()))
	}
	if want := "[[{_id 1 1.0}]]"; fmt.Sprint(got) != want {
		t.Errorf("the differences are %v, want %s", got, want)
	}
}

func TestRevertReportsAnEndedExpansion(t *testing.T) {
	f := newFixture(t, 3)
	f.must(nil, f.up(f.files(split)))
	during, state := f.now(), f.contents()[:3]
	f.must(f.users.Update(f.ctx, "1", client.Set("last", "Byron")))
	if job := f.await(f.db.Revert(f.ctx, []string{f.users.Name()}, client.RevertOptions{To: during})); len(job.Skipped) > 0 {
		t.Errorf("while the expansion is open: %v", job.Skipped)
	}
	f.must(f.m.Finish(f.ctx, 0))
	for _, dryRun := range []bool{true, false} {
		job := f.await(f.db.Revert(f.ctx, []string{f.users.Name()}, client.RevertOptions{To: during, DryRun: dryRun}))
		if len(job.Skipped) != 1 || !strings.Contains(job.Skipped[0].Reason, api.ExpansionMarker) || job.Value("restored") != 3 {
			t.Errorf("dry run %v: %+v", dryRun, job)
		}
	}
	f.unchanged(state)
}
