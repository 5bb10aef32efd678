package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/routertest"
)

// equalsPipeline waits for a view, and compares it with its pipeline's result.
func (r *restoreRig) equalsPipeline(name string, rows int) {
	r.t.Helper()
	info, err := r.db.AwaitView(r.t.Context(), name)
	r.must(err)
	results := func(collection string, pipeline any) (all []string) {
		for d, err := range r.db.Collection(collection).Aggregate(r.t.Context(), pipeline) {
			r.must(err)
			all = append(all, d.String())
		}
		slices.Sort(all)
		return all
	}
	got := results(name, json.RawMessage(`[{"$unset":["_version","_createdAt","_updatedAt"]}]`))
	if want := results(info.View.On, client.Raw(info.View.Pipeline)); !slices.Equal(got, want) || len(got) != rows {
		r.t.Fatalf("%s has %d rows: %.9v\nwant %d: %.9v", name, len(got), got[:min(len(got), 9)], rows, want[:min(len(want), 9)])
	}
}

const totalsByKind = `[{"$group":{"_id":"$kind","total":{"$sum":"$n"},"mean":{"$avg":"$n"}}}]`

func TestMaterializedViews(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.exits(exit.NotFound, "view create totals items %s --materialized", totalsByKind)
	r.run(`put items a {"kind":"x","n":1}`)
	r.run(`put items b {"kind":"y","n":2.5}`)
	for _, bad := range []string{
		`[{"$sort":{"n":1}}]`, `[{"$project":{"_id":0}}]`, `[{"$unset":"_id"}]`, `[{"$set":{"r":{"$rand":{}}}}]`, `[{"$set":{"t":"$$NOW"}}]`,
		`[{"$group":{"_id":1,"m":{"$max":"$n"}}}]`, `[{"$group":{"_id":1}},{"$group":{"_id":1}}]`, `[{"$match":{"$text":{"$search":"a"}}}]`, `[1]`,
	} {
		r.exits(exit.Refused, "view create bad items %s --materialized", bad)
	}
	r.exits(exit.Refused, "view create items items [] --materialized")
	r.run("view create totals items %s --materialized", totalsByKind)
	r.run("view create totals items %s --materialized", totalsByKind)
	r.run(`view create large totals [{"$match":{"total":{"$gt":2}}},{"$project":{"total":1}}] --materialized`)
	r.run(`view create rows items [{"$match":{"n":{"$gte":2}}},{"$project":{"n":1}}] --materialized`)
	r.run("index create totals total --wait 30s")
	r.equalsPipeline("totals", 2)
	r.says(r.run("view list"), "totals (materialized)")
	r.says(r.run("view status totals --wait 30s"), "current", "0s")

	feed, err := r.db.Collection("totals").Watch(ctx)
	r.must(err)
	defer feed.Close(ctx)
	r.run(`put items b {"kind":"x","n":3}`)
	if !feed.Next(ctx) || !feed.Event().More {
		t.Fatalf("the two groups did not change in one commit: %+v, %v", feed.Event(), feed.Err())
	}
	r.run(`put items c {"n":4}`)
	r.run(`delete items a`)
	r.equalsPipeline("totals", 2)
	r.equalsPipeline("large", 2)
	r.equalsPipeline("rows", 2)

	for _, change := range []string{`put totals x {}`, `delete totals x`, `aggregate items [{"$out":"totals"}]`, `collection rename rows totals --replace`} {
		r.exits(exit.Conflict, "%s", change)
	}
	r.exits(exit.Refused, "index create totals mean --no-duplicates")
	r.exits(exit.Refused, "view create totals large [] --materialized --replace")

	// A transaction that is too large for one commit of the view.
	r.must(r.db.Transact(ctx, func(tx *client.Tx) (err error) {
		for i := 0; i < 4100 && err == nil; i++ {
			err = tx.Collection("items").Put(fmt.Sprint("d", i), client.D{"kind": "z", "n": 2})
		}
		return err
	}))
	r.equalsPipeline("rows", 4102)
	r.run("view drop rows")
	r.equalsPipeline("totals", 3)

	r.run(`put items bad {"kind":["a"]}`)
	r.says(r.exits(exit.Conflict, "view status totals --wait 30s"), "the source document bad")
	r.says(r.run("view status"), "failed")
	r.exits(exit.Conflict, "view rebuild totals")
	r.says(r.run("count totals"), "3")
	r.run(`delete items bad`)
	r.run("view rebuild totals")
	r.equalsPipeline("totals", 3)
	r.equalsPipeline("large", 3)
	r.says(r.run("index list totals"), "total_1")

	r.run("collection rename items away")
	r.says(r.run("view status totals --wait 30s"), "current", "away")
	r.run("collection drop away --yes")
	r.says(r.run("view status totals"), "failed", "away")
	r.run(`put items new {"kind":"only","n":9}`)
	r.equalsPipeline("totals", 1)
	r.run(`view create totals items [{"$group":{"_id":"$kind","total":{"$sum":"$n"}}},{"$match":{"total":{"$lt":10}}}] --materialized --replace`)
	r.run("collection rename totals small")
	r.run(`put items more {"kind":"only","n":1}`)
	r.equalsPipeline("small", 0)
	r.run("view drop large")

	r.run("stream create log")
	r.run(`view create balances log [{"$group":{"_id":"$stream","balance":{"$sum":"$data.amount"}}}] --materialized`)
	r.run(`stream append log ada [{"type":"t","data":{"amount":5}},{"type":"t","data":{"amount":-2}}]`)
	r.equalsPipeline("balances", 1)

	dir, fresh := t.TempDir(), newRestoreRig(t)
	r.run("backup create %s", dir)
	_, at, _ := strings.Cut(fresh.run("backup restore %s", dir), "restoring as of ")
	fresh.run(`stream append log bob {"type":"t","data":{"amount":7}}`)
	fresh.equalsPipeline("balances", 2)
	fresh.run(`stream append log ada {"type":"t","data":{"amount":1}}`)
	fresh.equalsPipeline("balances", 2)
	fresh.run("backup restore %s --collection balances --again --at %s", dir, strings.Fields(at)[0])
	fresh.equalsPipeline("balances", 2)
	fresh.exits(exit.Conflict, "delete balances ada")
	r.run("check")
}

func TestMaterializedViewPermissions(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.run(`put secret a {"kind":"x","n":1}`)
	r.must(r.db.CreateUser(ctx, "root", "p", "admin"))
	r.db = r.login("root")
	grant := func(more ...client.Grant) {
		r.must(r.db.SetRole(ctx, client.Role{Name: "narrow", Grants: append(more, client.Grant{Rights: api.RightRead | api.RightManage, On: "mine"})}))
	}
	grant(client.Grant{Rights: api.RightRead, On: "secret", Prefix: "a"})
	r.must(r.db.CreateUser(ctx, "ann", "p", "narrow"))
	ann, view := r.login("ann"), client.View{Name: "mine", On: "secret", Pipeline: json.RawMessage(totalsByKind)}
	r.fails(api.CodeNotAllowed, "a view of a source that she reads in part", ann.CreateMaterializedView(ctx, view))

	grant(client.Grant{Rights: api.RightRead, On: "secret"})
	routertest.Until(t, "the grant", func() bool { return ann.CreateMaterializedView(ctx, view) == nil })
	r.equalsPipeline("mine", 1)
	policies, err := ann.Collection("mine").Policies(ctx)
	r.must(err)
	asRoot := api.PolicyChange{Kind: api.PolicyMaterialized, Body: []byte(strings.Replace(string(policies[0].Body), "\xa3ann", "\xa4root", 1))}
	r.fails(api.CodeNotAllowed, "a view that runs as another user", errorOf(ann.Collection("mine").SetPolicy(ctx, asRoot)))

	grant()
	r.must(errorOf(r.db.Collection("secret").Put(ctx, "b", client.D{"kind": "y", "n": 1})))
	if info, err := ann.AwaitView(ctx, "mine"); info.State != api.ViewFailed || !strings.Contains(err.Error(), "permission denied") {
		t.Errorf("without the permission: %+v, %v", info, err)
	}
	if n, err := ann.Collection("mine").Count(ctx); n != 1 {
		t.Errorf("the view has %d rows, %v", n, err)
	}
	grant(client.Grant{Rights: api.RightRead, On: "secret"})
	r.equalsPipeline("mine", 2)
}
