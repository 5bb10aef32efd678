package migration

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/migrate"
	"github.com/impossibledb/idb/router/routertest"
)

func (f *fixture) await(job client.JobInfo, err error) client.JobInfo {
	f.Helper()
	f.must(nil, err)
	job, err = f.db.WaitJob(f.ctx, job.ID, nil)
	f.must(nil, err)
	return job
}

func (f *fixture) unchecked() *migrate.Migrator {
	m := *f.m
	m.NoCheck = true
	return &m
}

func (f *fixture) upUnchecked(files []migrate.Migration) error {
	_, err := f.unchecked().Up(f.ctx, files, migrate.UpOptions{})
	return err
}

func (f *fixture) index(x client.Index) {
	f.Helper()
	info, err := f.users.CreateIndex(f.ctx, x)
	f.must(nil, errors.Join(err, f.users.AwaitIndex(f.ctx, info.Name)))
}

func (f *fixture) now() client.Timestamp {
	now, err := f.db.StrictNow(f.ctx)
	f.must(nil, err)
	return now
}

func TestUpChecksFirst(t *testing.T) {
	f := newFixture(t, 20)
	f.index(client.Index{Fields: []string{"name"}, Unique: true})
	f.must(f.users.Update(f.ctx, "3", client.Set("boss", "4")))
	f.must(nil, f.users.AddReference(f.ctx, client.Reference{Field: "boss", To: f.users.Name()}))
	f.must(nil, f.users.AwaitReference(f.ctx, "boss"))
	f.must(f.users.SetSchema(f.ctx, client.Schema{JSONSchema: json.RawMessage(`{"properties":{"n":{"type":"integer"}}}`)}))
	f.must(nil, f.db.CreateView(f.ctx, client.View{Name: f.database + ".bosses", On: f.users.Name(), Pipeline: json.RawMessage(`[{"$group":{"_id":"$boss"}}]`)}))
	before := f.contents()
	for _, tc := range []struct {
		step string
		code api.Code
		text string
	}{
		{`- update: {collection: "@.users", update: {$inc: {name: 1}}}`, api.CodeUpdateFailed, "20 of the documents"},
		{`- update: {collection: "@.users", update: {$set: {n: text}}}`, api.CodeWriteRejected, "schema"},
		{`- update: {collection: "@.users", filter: {_id: "9"}, update: {$set: {name: Ada King1}}}`, api.CodeDuplicateValue, "index name_1"},
		{`- update: {collection: "@.users", filter: {_id: "9"}, update: {$set: {boss: nobody}}}`, api.CodeReferenceViolation, `"nobody"`},
		{`- createIndex: {collection: "@.users", fields: [n], unique: true}`, api.CodeDuplicateValue, "19 of the documents"},
		{`- addReference: {collection: "@.users", field: name, to: "@.users"}`, api.CodeReferenceViolation, "20 of the documents"},
		{`- update: {collection: "@.users", update: {$rename: {n: m}}}`, api.CodeMigrationConflict, "the schema uses n"},
		{
			`- update: {collection: "@.users", update: {$rename: {boss: b}}}`,
			api.CodeMigrationConflict, "index boss_1 uses boss, the reference boss uses boss, the view ",
		},
		{`- update: {collection: "@.users", update: [$set: {b: $boss}, $unset: boss]}`, api.CodeMigrationConflict, "the reference boss"},
	} {
		f.fails(f.up(f.files(increment, tc.step)), tc.code, tc.text)
	}
	f.unchanged(before)

	// The steps that carry the dependents over make the rename acceptable.
	f.must(nil, f.db.DropView(f.ctx, f.database+".bosses"))
	f.must(nil, f.up(f.files(`- dropReference: {collection: "@.users", field: boss}
- update: {collection: "@.users", update: {$rename: {boss: b}}}
- dropIndex: {collection: "@.users", name: boss_1}
- addReference: {collection: "@.users", field: b, to: "@.users", onDelete: cascade}`)))
	_, err := f.users.Put(f.ctx, "x", client.D{"name": "x", "b": "nobody"})
	f.fails(err, api.CodeReferenceViolation, "nobody")
	f.must(f.m.Down(f.ctx))
	f.unchanged(before)

	f.index(client.Index{Fields: []string{"name", "-n"}})
	f.must(nil, f.users.RemoveSchema(f.ctx))
	rename := `- update: {collection: "@.users", update: {$rename: {n: m}}}` + "\n"
	f.fails(f.up(f.files(rename+`- createIndex: {collection: "@.users", fields: [m]}`)), api.CodeMigrationConflict, "index name_1_n_-1")
	f.must(nil, f.up(f.files(rename+`- createIndex: {collection: "@.users", fields: [name, -m]}`)))
}

// A dependent is prepared for a step only if it names the successor of each field that it loses.
func TestEachFieldNeedsItsOwnSuccessor(t *testing.T) {
	for name, step := range map[string]string{
		"rename":   `- update: {collection: "@.users", update: {$rename: {name: title, n: m, a: b}}}`,
		"pipeline": `- update: {collection: "@.users", update: [$set: {title: $name, m: $n, b: $a}, $unset: [name, n, a]]}`,
		"expand":   `- expand: {collection: "@.users", forward: {title: $name, m: $n, b: $a}, reverse: {name: $title, n: $m, a: $b}}`,
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, 5)
			f.must(f.users.Update(f.ctx, "3", client.Set("a", client.D{"x": 1, "y": 2})))
			f.index(client.Index{Fields: []string{"name"}})
			f.index(client.Index{Fields: []string{"a.x"}})
			prepare := func(indexes []string, schema, pipeline string) error {
				for _, field := range indexes {
					f.index(client.Index{Fields: []string{field}})
				}
				f.must(f.users.SetSchema(f.ctx, client.Schema{JSONSchema: json.RawMessage(schema)}))
				view := client.View{Name: f.database + ".sums", On: f.users.Name(), Pipeline: json.RawMessage(pipeline)}
				f.must(nil, f.db.CreateView(f.ctx, view))
				_, err := f.m.Up(f.ctx, f.files(step), migrate.UpOptions{Finish: true})
				f.must(nil, f.db.DropView(f.ctx, view.Name))
				return err
			}
			err := prepare([]string{"m", "b.y"}, `{"properties":{"title":{},"n":{}}}`, `[{"$group":{"_id":"$title","m":{"$sum":"$n"}}}]`)
			for _, text := range []string{"index name_1 uses name", "index a.x_1 uses a.x", "the schema uses n", "sums uses n"} {
				f.fails(err, api.CodeMigrationConflict, text)
			}
			const either = `[{"$group":{"_id":"$title","m":{"$sum":{"$ifNull":["$m","$n"]}}}}]`
			f.must(nil, prepare([]string{"title", "b.x"}, `{"properties":{"title":{},"n":{},"m":{}}}`, either))
		})
	}
}

func TestFailedExpansionLeavesWritesAsBefore(t *testing.T) {
	f := newFixture(t, 300)
	f.must(f.users.Put(f.ctx, "odd", client.D{"name": 7}))
	before, files := f.contents(), f.files(split)
	f.fails(f.upUnchecked(files), api.CodeWriteRejected, "odd")
	f.unchanged(before)
	f.states(files, "pending")

	f.must(f.users.Delete(f.ctx, "odd"))
	f.index(client.Index{Fields: []string{"name"}, Unique: true})
	f.must(nil, f.up(files))
	_, err := f.m.Finish(f.ctx, 0)
	f.fails(err, api.CodeDuplicateValue, "index name_1")
	_, err = f.unchecked().Finish(f.ctx, 0)
	f.fails(err, api.CodeDuplicateValue, "name")
	f.count(f.users, `{"$expr":{"$eq":["$name",{"$concat":["$first"," ","$last"]}]},"first":"Ada"}`, 300)
	f.states(files, "expanded")

	f.index(client.Index{Fields: []string{"last"}, Unique: true})
	for _, m := range []*migrate.Migrator{f.m, f.unchecked()} {
		_, err = m.Down(f.ctx)
		f.fails(err, api.CodeDuplicateValue, "last")
		f.states(files, "expanded")
	}
	for _, last := range []string{"One", "Two"} {
		f.must(f.users.Put(f.ctx, last, client.D{"first": "New", "last": last}))
	}
}

func TestUpNeverChangesADocumentTwice(t *testing.T) {
	f := newFixture(t, 5)
	files := f.files(increment)
	f.must(nil, f.up(files))
	f.must(f.users.Update(f.ctx, "2", client.Set("seen", true)))
	for range 2 {
		f.must(f.m.Down(f.ctx))
		all, err := f.m.Status(f.ctx, files)
		if err != nil || all[0].State != migrate.PartlyUndone || all[0].Steps[0].Kept != 1 || all[0].Kept[0] != "2" {
			t.Fatalf("%+v, %v", all, err)
		}
		f.must(nil, f.up(files))
		f.count(f.users, `{"n":1}`, 5)
	}
	f.must(f.m.Down(f.ctx))
	f.fails(f.upUnchecked(f.files(`- createCollection: {collection: "@.first"}`+"\n"+increment)), api.CodeMigrationConflict, `such as ["2"]`)
	if plan, err := f.m.Plan(f.ctx, files, migrate.PlanOptions{}); err != nil || plan[0].Changed != 4 {
		t.Errorf("the plan: %+v, %v", plan, err)
	}
	f.must(f.users.Update(f.ctx, "2", client.Set("n", 0)))
	f.must(nil, f.m.Accept(f.ctx, files[0], true))
	f.states(files, "pending")
	f.must(nil, f.up(files))
	f.count(f.users, `{"n":1}`, 5)
}

func (f *fixture) holdsHistory() bool {
	status, err := f.db.Status(f.ctx)
	f.must(nil, err)
	text, _ := json.Marshal(status)
	return strings.Contains(string(text), api.JobLabel("migrate-"))
}

func TestFailedStepIsCorrectedInItsFile(t *testing.T) {
	t.Parallel()
	f := ownFixture(t, 600)
	f.must(f.users.Put(f.ctx, "odd", client.D{"n": "text"}))
	mark := `- update: {collection: "@.users", update: {$inc: {marks: 1}}}` + "\n"
	f.fails(f.upUnchecked(f.files(mark+increment)), api.CodeUpdateFailed, "odd")
	if !f.holdsHistory() {
		t.Error("the failed migration has no history lease")
	}
	f.fails(f.up(f.files(increment+increment)), api.CodeMigrationConflict, "has changed")
	files := f.files(mark + `- update: {collection: "@.users", filter: {n: {$type: number}}, update: {$inc: {n: 2}}}`)
	f.states(files, "failed")
	f.must(nil, f.up(files))
	f.count(f.users, `{"n":2,"marks":1}`, 600)
	routertest.Until(t, "the leases end", func() bool { return !f.holdsHistory() })
}

func TestJobFollowsARename(t *testing.T) {
	f := newFixture(t, 2000)
	renamed := f.db.Collection(f.database + ".renamed")
	m := f.migrator(func(e migrate.Event) {
		if e.Job != nil && !e.Ended() {
			routertest.Until(t, "the job writes", func() bool {
				n, _ := f.users.CountWhere(f.ctx, client.D{"n": 1})
				return n > 0 || f.users.Name() == renamed.Name()
			})
			if f.users.Name() != renamed.Name() {
				f.must(f.db.RenameCollection(f.ctx, f.users.Name(), renamed.Name()))
				f.users = renamed
			}
		}
	})
	f.must(m.Up(f.ctx, f.files(increment), migrate.UpOptions{}))
	f.count(f.users, `{"n":1}`, 2000)
}

func TestBranchIsTheDatabaseAtItsTime(t *testing.T) {
	f := newFixture(t, 3)
	name := func(collection string) string { return f.database + "." + collection }
	for _, c := range []string{"dropped", "renamed", "replaced", "undropped"} {
		f.must(f.db.Collection(name(c)).Put(f.ctx, c, client.D{}))
	}
	at := f.now()
	for _, c := range []string{"dropped", "replaced", "undropped"} {
		f.must(nil, f.db.DropCollection(f.ctx, name(c)))
	}
	f.must(f.db.Collection(name("replaced")).Put(f.ctx, "later", client.D{}))
	f.must(f.db.RenameCollection(f.ctx, name("renamed"), name("later")))
	f.must(f.db.UndropCollection(f.ctx, name("undropped"), client.UndropOptions{}))
	branch := f.database + "b"
	f.await(f.db.CreateBranch(f.ctx, branch, client.BranchOptions{Database: f.database, At: at}))
	for _, c := range []string{"dropped", "renamed", "replaced", "undropped"} {
		f.count(f.db.Collection(branch+"."+c), fmt.Sprintf(`{"_id":%q}`, c), 1)
		f.count(f.db.Collection(branch+"."+c), `{}`, 1)
	}
	_, err := f.db.DescribeCollection(f.ctx, branch+".later")
	f.fails(err, api.CodeCollectionNotFound, "later")
	_, err = f.db.Collection(name("dropped")).Get(f.ctx, "dropped", client.AtTimestamp(at))
	f.fails(err, api.CodeCollectionNotFound, "was dropped")

	undropped := f.db.Collection(name("undropped"))
	f.must(undropped.Delete(f.ctx, "undropped"))
	f.must(undropped.Get(f.ctx, "undropped", client.AtTimestamp(at)))
	f.await(undropped.Revert(f.ctx, client.RevertOptions{To: at}))
	f.count(undropped, `{}`, 1)

	f.m.Branch = branch
	f.fails(f.up(f.files(strings.Replace(increment, "@", "other", 1))), api.CodeMigrationConflict, "other.users is not in the database")
}

func TestUntouchedBranchHasNoDiff(t *testing.T) {
	f := newFixture(t, 3)
	outside := f.db.Collection(f.database + "x.teams")
	f.must(outside.Put(f.ctx, "t", client.D{}))
	f.must(nil, f.users.AddReference(f.ctx, client.Reference{Field: "team", To: outside.Name()}))
	f.must(nil, f.db.CreateMaterializedView(f.ctx, client.View{Name: f.database + ".copy", On: f.users.Name(), Pipeline: json.RawMessage(`[{"$match":{}}]`)}))
	f.must(f.db.AwaitView(f.ctx, f.database+".copy"))
	f.await(f.db.CreateBranch(f.ctx, f.database+"b", client.BranchOptions{Database: f.database}))
	for d, err := range f.db.Diff(f.ctx, client.DiffSide{Database: f.database}, client.DiffSide{Database: f.database + "b"}) {
		t.Errorf("%+v, %v", d, err)
	}
}

func TestWriteReturnsBothShapes(t *testing.T) {
	f := newFixture(t, 1)
	f.must(nil, f.up(f.files(split)))
	db := f.dial(shared)
	var seen []string
	f.must(nil, db.Transact(f.ctx, func(tx *client.Tx) error {
		c := tx.Collection(f.users.Name())
		err := errors.Join(c.Update("0", client.Set("last", "Byron")), c.Put("1", client.D{"name": "Mary Evans"}))
		seen = nil
		for _, id := range []string{"1", "0"} {
			d, readErr := c.Get(f.ctx, id)
			if err = errors.Join(err, readErr); err == nil {
				seen = append(seen, d.Body().String())
			}
		}
		return err
	}))
	for i, id := range []string{"1", "0"} {
		if d, err := f.users.Get(f.ctx, id); err != nil || d.Body().String() != seen[i] {
			t.Errorf("the transaction has read %s, and stored %s (%v)", seen[i], d.Body(), err)
		}
	}
}

func TestEachUpdateOfATransactionSeesBothShapes(t *testing.T) {
	t.Parallel()
	f := ownFixture(t, 2)
	f.must(nil, f.up(f.files(nToM)))
	write := func(db *client.DB, sum int) {
		t.Helper()
		f.must(nil, db.Transact(f.ctx, func(tx *client.Tx) error {
			c := tx.Collection(f.users.Name())
			return errors.Join(
				c.Update("0", client.Inc("n", 10)), c.Update("0", client.Inc("m", 10)),
				c.Update("1", client.Set("n", 7)), c.Update("1", client.Set("m", 0)),
				c.Put(fmt.Sprint(sum), client.D{"m": 1}), c.Update(fmt.Sprint(sum), client.Inc("n", 2)),
			)
		}))
		for id, n := range map[string]int{"0": sum, "1": 0, fmt.Sprint(sum): 3} {
			f.count(f.users, fmt.Sprintf(`{"_id":%q,"n":%d,"m":%[2]d}`, id, n), 1)
		}
	}
	write(f.db, 20)

	// A user from whom the policy hides a field does not see the marker either.
	f.setPolicy(`{"roles":{"writer":{"hidden":["name"]}}}`)
	const password = "a-password-for-tests"
	f.must(nil, f.db.CreateUser(f.ctx, "root", password, "admin"))
	f.db = f.dial(f.dev, client.WithUser("root", password))
	f.users = f.db.Collection(f.users.Name())
	f.must(nil, f.db.CreateUser(f.ctx, "ada", password, "writer"))
	write(f.dial(f.dev, client.WithUser("ada", password)), 40)
	f.count(f.users, `{"name":{"$exists":true}}`, 2)
}

func TestUpChecksPermissionsFirst(t *testing.T) {
	t.Parallel()
	f := ownFixture(t, 1)
	const password = "a-password-for-tests"
	f.must(nil, f.db.CreateUser(f.ctx, "root", password, "admin"))
	f.db = f.dial(f.dev, client.WithUser("root", password))
	f.users = f.db.Collection(f.users.Name())
	f.must(nil, f.db.Grant(f.ctx, "deployer", client.Grant{Rights: api.RightManage, On: f.users.Name()}))
	f.must(nil, f.db.CreateUser(f.ctx, "ada", password, "writer", "deployer"))
	f.db = f.dial(f.dev, client.WithUser("ada", password))
	f.m = f.migrator(nil)
	f.fails(f.up(f.files(increment+`- createCollection: {collection: "@.other"}`)), api.CodeNotAllowed, "manage permission on "+f.database+".other")
	f.count(f.users, `{"n":0}`, 1)
}

func TestViewRecovers(t *testing.T) {
	f := newFixture(t, 0)
	f.must(f.users.Put(f.ctx, "a", client.D{"key": "", "n": 1}))
	view := f.db.Collection(f.database + ".sums")
	sums := json.RawMessage(`[{"$group":{"_id":"$key","sum":{"$sum":{"$divide":[4,"$n"]}}}}]`)
	f.must(nil, f.db.CreateMaterializedView(f.ctx, client.View{Name: view.Name(), On: f.users.Name(), Pipeline: sums}))
	reaches := func(state string, sum int) {
		t.Helper()
		routertest.Until(t, fmt.Sprint("the view is ", state, " with ", sum), func() bool {
			all, err := f.db.MaterializedViews(f.ctx, view.Name())
			n, _ := view.CountWhere(f.ctx, client.D{"_id": "", "sum": sum})
			return err == nil && all[0].State == state && n == 1
		})
	}
	reaches(api.ViewCurrent, 4)
	f.must(f.users.Put(f.ctx, "b", client.D{"key": "", "n": 0}))
	reaches(api.ViewFailed, 4)
	f.must(f.users.Put(f.ctx, "b", client.D{"key": "", "n": 2}))
	f.must(f.db.AwaitView(f.ctx, view.Name()))
	reaches(api.ViewCurrent, 6)
	for i, name := range []string{".second", ".third", ".users"} {
		f.must(f.db.RenameCollection(f.ctx, f.users.Name(), f.database+name))
		f.users = f.db.Collection(f.database + name)
		f.must(f.users.Put(f.ctx, name, client.D{"key": "", "n": 4}))
		reaches(api.ViewCurrent, 7+i)
	}
}

func TestRejectedIndexReplacementKeepsTheIndex(t *testing.T) {
	f := newFixture(t, 0)
	f.must(f.users.Put(f.ctx, "a", client.D{"v": []float64{1, 2, 3}}))
	replace := func(action api.AlterAction, dimensions int) error {
		field := client.D{"type": "vector", "path": "v", "numDimensions": dimensions, "similarity": "cosine"}
		x := client.Index{Name: "v", Kind: api.VectorIndex, Options: client.D{"fields": []client.D{field}}}
		spec, err := x.Spec()
		if err == nil {
			_, err = f.db.Alter(f.ctx, api.AlterRequest{Name: f.users.Name(), Action: action, Index: api.IndexInfo{Spec: spec}})
		}
		return err
	}
	f.must(nil, replace(api.AlterCreateIndex, 3))
	f.fails(replace(api.AlterReplaceIndex, 4), api.CodeBadIndex, "keeps its definition")
	f.must(nil, f.users.AwaitIndex(f.ctx, "v"))
}

func TestDottedNamesInValidators(t *testing.T) {
	f := newFixture(t, 1)
	released, err := doc.Form2.FromJSON([]byte(`{"validator":{"$jsonSchema":{"required":["a.b"]}}}`))
	f.must(nil, err)
	f.must(f.users.SetPolicy(f.ctx, api.PolicyChange{Kind: api.PolicySchema, Body: released}))
	nested := client.D{"a": client.D{"b": 1}}
	_, err = f.users.Put(f.ctx, "0", nested)
	f.fails(err, api.CodeWriteRejected, "a.b")
	s, err := f.users.Schema(f.ctx)
	if err != nil || len(s.Warnings()) != 1 {
		t.Fatalf("the warnings of the stored validator: %v, %v", s.Warnings(), err)
	}
	if again, err := f.users.SetSchema(f.ctx, *s); err != nil || len(again.Warnings()) > 0 {
		t.Fatalf("the warnings after it was set again: %v, %v", again.Warnings(), err)
	}
	f.must(f.users.Put(f.ctx, "0", nested))
	_, err = f.users.Put(f.ctx, "0", client.D{"a": 1})
	f.fails(err, api.CodeWriteRejected, "a.b")
}

func TestFirstStepIsCorrected(t *testing.T) {
	f := newFixture(t, 3)
	f.must(f.users.Put(f.ctx, "odd", client.D{"n": "text"}))
	f.fails(f.upUnchecked(f.files(increment)), api.CodeUpdateFailed, "odd")
	f.must(nil, f.up(f.files(`- update: {collection: "@.users", filter: {n: 0}, update: {$inc: {n: 1}}}`)))
	f.count(f.users, `{"n":1}`, 3)
}

func TestMigrationKeepsHiddenFieldsHidden(t *testing.T) {
	f := newFixture(t, 1)
	f.setPolicy(`{"roles":{"*":{"read":{},"hidden":["name"]}}}`)
	for _, update := range []string{
		`{$rename: {name: open}}`, `[$set: {open: $name}]`, `[$replaceWith: {open: $$ROOT.name}]`, `[$set: {open: {$toUpper: $name}}]`,
		`[$set: {open: $$ROOT}]`, `[$set: {open: {$getField: name}}]`, `[$replaceWith: {$mergeObjects: [$$ROOT, {open: $$CURRENT}]}]`,
	} {
		f.fails(f.up(f.files(`- update: {collection: "@.users", update: `+update+`}`)), api.CodeMigrationConflict, "the access policy uses name")
	}
	harmless := `[$replaceWith: {$mergeObjects: [$$ROOT, {m: {$add: [$n, 1]}}]}, $set: {name: {$toUpper: $name}}]`
	plan, err := f.m.Plan(f.ctx, f.files(`- update: {collection: "@.users", update: `+harmless+`}`), migrate.PlanOptions{})
	if err != nil || plan[0].Problem() != nil {
		t.Errorf("a step that exposes nothing: %+v, %v", plan, err)
	}
	files := f.files(`- update: {collection: "@.users", update: [$set: {name: {$toInt: $name}}]}`)
	f.fails(f.upUnchecked(files), api.CodeUpdateFailed, "Ada")
	if all, err := f.m.Status(f.ctx, files); err != nil || all[0].State != migrate.Failed || strings.Contains(all[0].Steps[0].Error, "Ada") {
		t.Errorf("the record: %+v, %v", all, err)
	}
}

func TestFinishAfterARename(t *testing.T) {
	f := newFixture(t, 1)
	f.must(nil, f.up(f.files(split)))
	f.must(f.db.RenameCollection(f.ctx, f.users.Name(), f.database+".people"))
	f.must(f.users.Put(f.ctx, "other", client.D{"name": "Some One"}))
	_, err := f.m.Finish(f.ctx, 0)
	f.fails(err, api.CodeMigrationConflict, "rename it back")
	f.count(f.users, `{"name":"Some One"}`, 1)
}

func TestRevertKeepsWritesAfterItsResponse(t *testing.T) {
	f := newFixture(t, 1)
	for n := range 10 {
		job, err := f.users.Revert(f.ctx, client.RevertOptions{To: f.now()})
		f.must(f.users.Update(f.ctx, "0", client.Set("n", n+1)))
		f.await(job, err)
		f.count(f.users, fmt.Sprintf(`{"n":%d}`, n+1), 1)
	}
}

// A restore creates the records and the collections again, without their history.
func TestRehearsalWithoutTheHistoryOfRecords(t *testing.T) {
	f := newFixture(t, 1)
	files := f.files(increment)
	f.await(f.db.CreateBranch(f.ctx, f.database+"b", client.BranchOptions{Database: f.database}))
	f.must(nil, f.db.DropCollection(f.ctx, f.users.Name()))
	f.must(f.users.Put(f.ctx, "0", client.D{"n": 0}))
	f.must(nil, f.up(files))
	f.m.Branch = f.database + "b"
	f.fails(f.up(files), api.CodeMigrationConflict, "create the branch again")
}
