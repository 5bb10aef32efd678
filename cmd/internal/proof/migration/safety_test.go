package migration

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
)

func TestDownStopsAtARejectedDocument(t *testing.T) {
	f := newFixture(t, 3)
	files := f.files(`- setSchema: {collection: "@.users", validator: {n: {$gt: 0}}}` + "\n" + increment)
	f.must(nil, f.up(files))
	f.must(f.m.Down(f.ctx)) // the earlier versions were stored under this schema
	f.count(f.users, `{"n":0}`, 3)

	f.must(nil, f.up(files))
	f.must(f.users.SetSchema(f.ctx, client.Schema{Validator: client.D{"n": 1}}))
	_, err := f.m.Down(f.ctx)
	f.fails(err, api.CodeWriteRejected, "step 2")
	f.fails(f.up(files), api.CodeMigrationConflict, "partly undone")
	f.must(nil, f.users.RemoveSchema(f.ctx))
	f.must(f.m.Down(f.ctx))
	f.count(f.users, `{"n":0}`, 3)
	f.states(files, "pending")
}

func TestDownOfAPartialStepWithoutHistory(t *testing.T) {
	f := newFixture(t, 1)
	f.must(f.users.Put(f.ctx, "0", client.D{"n": "text"}))
	f.fails(f.upUnchecked(f.files(increment)), api.CodeUpdateFailed, "step 1")
	f.must(nil, f.db.DropCollection(f.ctx, f.users.Name())) // as a restore creates it again
	f.must(f.users.Put(f.ctx, "0", client.D{"n": "text"}))
	_, err := f.m.Down(f.ctx)
	f.fails(err, api.CodeHistoryExpired, "complete the step")
}

func TestJobsUseTheDefaultCollation(t *testing.T) {
	f := newFixture(t, 0)
	ignoreCase := client.D{"locale": "en", "strength": 2}
	f.must(f.db.CreateCollatedCollection(f.ctx, f.users.Name(), client.CollectionOptions{}, ignoreCase))
	f.must(f.users.Put(f.ctx, "1", client.D{"role": "Admin", "tags": []string{"OLD"}}))
	f.must(f.users.Put(f.ctx, "2", client.D{"role": "guest", "tags": []string{"OLD"}}))
	before, err := f.db.StrictNow(f.ctx)
	f.must(nil, err)

	files := f.files(`- setSchema: {collection: "@.users", validator: {role: {$in: [admin, guest]}}}
- update: {collection: "@.users", filter: {role: admin}, update: {$pull: {tags: old}}}`)
	plan, err := f.m.Plan(f.ctx, files, migrate.PlanOptions{})
	if err != nil || plan[0].Failed != 0 || plan[1].Changed != 1 {
		t.Errorf("the plan: %+v, %v", plan, err)
	}
	f.must(nil, f.up(files))
	f.count(f.users, `{"_id":"1","tags":[]}`, 1)
	f.count(f.users, `{"tags":[]}`, 1)

	job, err := f.users.Revert(f.ctx, client.RevertOptions{To: before, Where: client.D{"role": "admin"}})
	f.must(nil, err)
	f.must(f.db.WaitJob(f.ctx, job.ID, nil))
	f.count(f.users, `{"tags":[]}`, 0)

	check := json.RawMessage(`[{"$validate":{"validator":{"role":{"$in":["admin","guest"]}}}}]`)
	for d, err := range f.users.Aggregate(f.ctx, check) {
		t.Errorf("the schema check reports %v, %v", d, err)
	}

	total := json.RawMessage(`[{"$match":{"age":{"$gt":17}}},{"$group":{"_id":null,"n":{"$sum":1}}}]`)
	adults := client.View{Name: f.database + ".adults", On: f.users.Name(), Pipeline: total}
	f.must(nil, f.db.CreateMaterializedView(f.ctx, adults))

	byRole := json.RawMessage(`[{"$group":{"_id":"$role"}}]`)
	adults.Pipeline = byRole
	f.fails(f.db.RebuildView(f.ctx, adults), api.CodeBadRequest, "default collation")
	view := client.View{Name: f.database + ".roles", On: f.users.Name(), Pipeline: byRole}
	f.fails(f.db.CreateMaterializedView(f.ctx, view), api.CodeBadRequest, "default collation")
	view.Collation = client.D{"locale": "simple"}
	f.must(nil, f.db.CreateMaterializedView(f.ctx, view))
	f.must(nil, f.db.RebuildView(f.ctx, client.View{Name: view.Name}))
}

func TestViewOfASourceThatGetsACollation(t *testing.T) {
	f := newFixture(t, 1)
	byRole := json.RawMessage(`[{"$group":{"_id":"$role"}}]`)
	count := json.RawMessage(`[{"$group":{"_id":null,"n":{"$sum":1}}}]`)
	simple := client.D{"locale": "simple"}
	roles := client.View{Name: f.database + ".roles", On: f.users.Name(), Pipeline: byRole}
	accepted := client.View{Name: f.database + ".accepted", On: f.users.Name(), Pipeline: byRole, Collation: simple}
	total := client.View{Name: f.database + ".total", On: f.users.Name(), Pipeline: count}
	for _, view := range []client.View{roles, accepted, total} {
		f.must(nil, f.db.CreateMaterializedView(f.ctx, view))
	}
	f.must(nil, f.db.RebuildView(f.ctx, client.View{Name: accepted.Name})) // which keeps its collation

	f.must(nil, f.db.DropCollection(f.ctx, f.users.Name()))
	ignoreCase := client.D{"locale": "en", "strength": 2}
	f.must(f.db.CreateCollatedCollection(f.ctx, f.users.Name(), client.CollectionOptions{}, ignoreCase))
	describe := func(view client.View) client.MaterializedView {
		all, err := f.db.MaterializedViews(f.ctx, view.Name)
		f.must(nil, err)
		return all[0]
	}
	if got := describe(roles); got.State != api.ViewFailed || !strings.Contains(got.Error, "default collation") {
		t.Errorf("the view that compares strings is %s: %q", got.State, got.Error)
	}
	if got := describe(accepted); got.State == api.ViewFailed || len(got.View.Collation) == 0 {
		t.Errorf("the view with the simple collation is %+v", got)
	}
	if got := describe(total); got.State == api.ViewFailed {
		t.Errorf("the view without strings has failed: %s", got.Error)
	}

	f.fails(f.db.RebuildView(f.ctx, client.View{Name: roles.Name}), api.CodeBadRequest, "default collation")
	roles.Collation = simple
	f.must(nil, f.db.RebuildView(f.ctx, roles))
	f.must(f.db.AwaitView(f.ctx, roles.Name))
}

func TestMigrationsAfterAPromotion(t *testing.T) {
	t.Run("exact", func(t *testing.T) { promoteAndMigrate(t, true) })
	t.Run("merging", func(t *testing.T) { promoteAndMigrate(t, false) })
}

func promoteAndMigrate(t *testing.T, exact bool) {
	t.Parallel()
	primary, standby := ownFixture(t, 1), ownFixture(t, 1)
	standby.must(nil, standby.db.DropCollection(t.Context(), standby.users.Name())) // a switchover rejects a standby's own documents
	standby.database, standby.users = primary.database, standby.db.Collection(primary.users.Name())
	standby.m = standby.migrator(nil)
	ctx, files := t.Context(), primary.files(increment, increment)
	primary.must(nil, standby.db.LinkFrom(ctx, primary.db, "dr", client.LinkSpec{All: true, Standby: true, NoDefinitions: !exact}))
	primary.must(standby.db.AwaitLink(ctx, primary.db, "dr"))
	primary.must(nil, primary.up(files[:1]))
	standby.fails(standby.up(files), api.CodeWriteRejected, "standby")
	primary.must(standby.db.AwaitLink(ctx, primary.db, "dr"))
	standby.states(files, map[bool]string{true: "applied, pending", false: "pending, pending"}[exact])

	standby.must(nil, standby.db.Switchover(ctx, primary.db, "dr", client.SwitchoverOptions{}))
	standby.must(nil, standby.up(files[:1]))
	standby.count(standby.users, `{"n":1}`, 1)
	_, err := standby.m.Down(ctx) // the link has written the documents, not the step's job
	standby.fails(err, api.CodeHistoryExpired, "add a reverse")
	standby.must(nil, standby.up(files))

	// A promotion without a switchover copies no records.
	primary.must(primary.db.AwaitLink(ctx, standby.db, "dr"))
	primary.must(nil, primary.db.Promote(ctx))
	if exact { // but an exact standby has them
		primary.must(nil, primary.up(files))
		primary.count(primary.users, `{"n":2}`, 1)
		return
	}
	primary.fails(primary.up(files), api.CodeMigrationConflict, "promoted")
	_, err = primary.m.Down(ctx)
	primary.fails(err, api.CodeMigrationConflict, "promoted")
	primary.count(primary.users, `{"n":2}`, 1)
}
