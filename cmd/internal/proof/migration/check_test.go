package migration

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/migrate"
)

func (f *fixture) setPolicy(text string) {
	f.Helper()
	policy, err := doc.Form2.FromJSON([]byte(text))
	f.must(nil, err)
	f.must(f.users.SetPolicy(f.ctx, api.PolicyChange{Kind: api.PolicyAccess, Body: policy}))
}

func TestUpChecksTheCatalogFirst(t *testing.T) {
	f := newFixture(t, 3)
	f.index(client.Index{Name: "taken", Fields: []string{"name"}})
	f.must(nil, f.users.AddReference(f.ctx, client.Reference{Field: "boss", To: f.users.Name()}))
	f.must(nil, f.users.AwaitReference(f.ctx, "boss"))
	view := client.View{Name: f.database + ".copy", On: f.users.Name(), Pipeline: json.RawMessage(`[{"$match":{}}]`)}
	f.must(nil, f.db.CreateMaterializedView(f.ctx, view))
	f.must(f.db.AwaitView(f.ctx, view.Name))
	before := f.contents()
	for _, tc := range []struct {
		step string
		code api.Code
		text string
	}{
		{`- createIndex: {collection: "@.users", fields: [n], name: taken}`, api.CodeIndexExists, "another index taken"},
		{`- createIndex: {collection: "@.users", fields: [name]}`, api.CodeIndexExists, "taken is the same"},
		{`- createIndex: {collection: "@.copy", fields: [name], unique: true}`, api.CodeBadIndex, "materialized view"},
		{`- createIndex: {collection: "@.copy", fields: [at], ttl: 1h}`, api.CodeBadIndex, "materialized view"},
		{`- dropIndex: {collection: "@.users", name: boss_1}`, api.CodeReferenceViolation, "needs the index boss_1"},
	} {
		f.fails(f.up(f.files(increment, tc.step)), tc.code, tc.text)
		f.unchanged(before)
	}
	f.must(nil, f.up(f.files(`- createIndex: {collection: "@.users", fields: [name], name: taken}
- dropIndex: {collection: "@.users", name: taken}
- createIndex: {collection: "@.users", fields: [boss, n], name: taken}
- dropIndex: {collection: "@.users", name: boss_1}`)))
}

func TestDownChecksFirst(t *testing.T) {
	f := newFixture(t, 20)
	files := f.files(`- update: {collection: "@.users", update: {$inc: {n: 1}}, reverse: {update: {$inc: {n: -1}}}}
- setSchema: {collection: "@.users", validator: {n: {$gt: 0}}}
- createIndex: {collection: "@.users", fields: [name]}
- renameCollection: {collection: "@.users", to: "@.people"}`)
	f.must(nil, f.up(files))
	people := f.db.Collection(f.database + ".people")
	f.must(people.Put(f.ctx, "odd", client.D{"n": []int{1}}))
	_, err := f.m.Down(f.ctx)
	f.fails(err, api.CodeUpdateFailed, "odd")
	f.states(files, "applied")
	f.must(people.Delete(f.ctx, "odd"))
	f.must(f.m.Down(f.ctx))
	f.count(f.users, `{"n":0}`, 20)

	f.setPolicy(`{"roles":{"*":{"read":{},"hidden":["name","secret"]}}}`)
	f.must(nil, f.up(f.files(`- update: {collection: "@.users", update: {$rename: {name: secret}}, reverse: {update: {$rename: {secret: name}}}}`)))
	f.setPolicy(`{"roles":{"*":{"read":{},"hidden":["secret"]}}}`)
	_, err = f.m.Down(f.ctx)
	f.fails(err, api.CodeMigrationConflict, "the access policy uses secret")

	// An index on the new field is no reason to delay an undo.
	f.setPolicy(`{"roles":{"*":{"read":{},"hidden":["name","secret"]}}}`)
	f.index(client.Index{Fields: []string{"secret"}})
	f.must(f.m.Down(f.ctx))
}

func TestUpRejectsAnEviction(t *testing.T) {
	f := newFixture(t, 0)
	f.must(f.db.CreateCollection(f.ctx, f.users.Name(), client.CollectionOptions{Order: api.OrderByInsertion, CappedBytes: 4096}))
	for i := range 60 {
		f.must(f.users.Put(f.ctx, fmt.Sprint(i), client.D{"n": 0, "name": strings.Repeat("x", 30)}))
	}
	before := f.contents()
	f.fails(f.up(f.files(nToM)), api.CodeMigrationConflict, "would exceed its cap")
	f.unchanged(before)
	f.must(nil, f.up(f.files(increment)))
}

func TestUpRejectsAnExpansionThroughAnArray(t *testing.T) {
	f := newFixture(t, 0)
	f.must(f.users.Put(f.ctx, "list", client.D{"a": []client.D{{"city": "Paris"}}}))
	f.fails(f.up(f.files(`- expand: {collection: "@.users", forward: {town: $a.city}, reverse: {a.city: $town}}`)), api.CodeWriteRejected, "through an array")
}

func TestPlanWarnsOfAViewOnARenamedCollection(t *testing.T) {
	f := newFixture(t, 1)
	f.must(nil, f.db.CreateView(f.ctx, client.View{Name: f.database + ".all", On: f.users.Name(), Pipeline: json.RawMessage(`[]`)}))
	plan, err := f.m.Plan(f.ctx, f.files(`- renameCollection: {collection: "@.users", to: "@.people"}`), migrate.PlanOptions{})
	if err != nil || len(plan[0].Warnings) != 1 {
		t.Errorf("%+v, %v", plan, err)
	}
}

func TestSchemaStepWarnsOfAMisspelling(t *testing.T) {
	f := newFixture(t, 1)
	files := f.files(`- setSchema: {collection: "@.users", jsonSchema: {requierd: [name]}}`)
	plan, err := f.m.Plan(f.ctx, files, migrate.PlanOptions{})
	f.must(nil, err)
	events, err := f.m.Up(f.ctx, files, migrate.UpOptions{})
	f.must(nil, err)
	for _, report := range []any{plan, events} {
		if text, _ := json.Marshal(report); !strings.Contains(string(text), "did you mean required") {
			t.Errorf("no warning in %s", text)
		}
	}
}

// A plan reads a collection of several pages partition by partition.
func TestPlanReadsEveryDocumentOnce(t *testing.T) {
	const users = 10_500
	f := newFixture(t, users)
	steps := `- update: {collection: "@.users", update: {$inc: {n: 1}}}
- createIndex: {collection: "@.users", fields: [name], unique: true}`
	plan, err := f.m.Plan(f.ctx, f.files(steps), migrate.PlanOptions{})
	f.must(nil, err)
	if got := plan[0]; got.Changed != users || plan[1].Failed != 0 {
		t.Errorf("the plan changes %d of %d documents, and finds %d duplicates", got.Changed, users, plan[1].Failed)
	}
}

func TestUpChecksTheNumberOfUniqueValues(t *testing.T) {
	f := newFixture(t, 1)
	many := `- update: {collection: "@.users", update: [{$set: {name: {$range: [0, 100001]}}}]}`
	before := f.contents()
	f.fails(f.up(f.files(many, `- createIndex: {collection: "@.users", fields: [name], unique: true}`)), api.CodeBadIndex, "more than 100000 values")
	f.unchanged(before)
	f.index(client.Index{Fields: []string{"name"}, Unique: true})
	before = f.contents()
	f.fails(f.up(f.files(increment, many)), api.CodeBadDocument, "more than 100000 values")
	f.unchanged(before)
}

func TestDownChecksAReverseAfterAnUndoFromHistory(t *testing.T) {
	f := newFixture(t, 20)
	files := f.files(`- update: {collection: "@.users", update: {$inc: {n: 1}}, reverse: {update: {$inc: {n: -1}}}}`,
		`- update: {collection: "@.users", update: {$set: {a: 1}}}
- renameCollection: {collection: "@.users", to: "@.people"}
- update: {collection: "@.people", update: {$set: {b: 1}}}`)
	f.must(nil, f.up(files))
	f.must(f.db.Collection(f.database+".people").Put(f.ctx, "odd", client.D{"n": []int{1}}))
	_, err := f.m.DownTo(f.ctx, 0)
	f.fails(err, api.CodeUpdateFailed, "would fail on 1 of the documents")
	f.states(files, "applied, pending")
	f.count(f.users, `{"n":1,"a":null,"b":null}`, 21)
	f.must(f.users.Delete(f.ctx, "odd"))
	f.must(f.m.DownTo(f.ctx, 0))
	f.count(f.users, `{"n":0}`, 20)
}

func TestUncheckedReferenceHasAWarning(t *testing.T) {
	t.Parallel()
	d, err := startNode(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Shutdown(context.Background()) })
	f := fixtureOn(t, d, 3)
	teams := f.db.Collection(f.database + ".teams")
	f.must(teams.Put(f.ctx, "red", client.D{}))
	f.must(nil, f.users.AddReference(f.ctx, client.Reference{Field: "team", To: teams.Name()}))
	f.must(nil, f.users.AwaitReference(f.ctx, "team"))
	const password, all = "correct horse battery", api.RightRead | api.RightWrite | api.RightManage
	f.must(nil, f.db.CreateUser(f.ctx, "admin", password, "admin"))
	admin := f.dial(d, client.WithUser("admin", password))
	f.must(nil, admin.SetRole(f.ctx, client.Role{Name: "app", Grants: []client.Grant{{Rights: all, On: f.m.Records}, {Rights: all, On: f.users.Name()}}}))
	f.must(nil, admin.CreateUser(f.ctx, "app", password, "app"))
	f.db = f.dial(d, client.WithUser("app", password))
	f.m = f.migrator(nil)

	files := f.files(increment, `- update: {collection: "@.users", update: {$set: {team: red}}}`)
	plan, err := f.m.Plan(f.ctx, files, migrate.PlanOptions{})
	if err != nil || len(plan[0].Warnings) != 0 || len(plan[1].Warnings) != 1 || !strings.Contains(plan[1].Warnings[0], "team were not checked") {
		t.Fatalf("%+v, %v", plan, err)
	}
	var warnings []string
	_, _ = f.migrator(func(e migrate.Event) { warnings = append(warnings, e.Warning) }).Up(f.ctx, files, migrate.UpOptions{})
	if warnings[0] != "" || warnings[len(warnings)-1] != plan[1].Warnings[0] {
		t.Errorf("the warnings of up: %q", warnings)
	}
}
