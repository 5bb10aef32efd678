package migration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
	"github.com/impossibledb/idb/cmd/internal/node"
)

// shared is the node of all tests that need no users. Each has a database of its own.
var shared *node.Dev

func TestMain(m *testing.M) {
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "idb-migration-")
		if err == nil {
			defer os.RemoveAll(dir)
			shared, err = startNode(dir)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer shared.Shutdown(context.Background())
		return m.Run()
	}())
}

func startNode(dir string) (*node.Dev, error) {
	return node.StartDev(context.Background(), node.DevConfig{Dir: dir, Nodes: 1, Shards: 2, Partitions: 7}, nil)
}

// fixture has the collection users of a new database. "@" in a file stands for the database.
type fixture struct {
	*testing.T
	ctx      context.Context
	dev      *node.Dev
	db       *client.DB
	database string
	users    *client.Collection
	m        *migrate.Migrator
}

var databases atomic.Int64

func newFixture(t *testing.T, users int) *fixture {
	t.Parallel()
	return fixtureOn(t, shared, users)
}

// ownFixture is for a test that needs a cluster of its own.
func ownFixture(t *testing.T, users int) *fixture {
	d, err := startNode(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Shutdown(context.Background()) })
	return fixtureOn(t, d, users)
}

func fixtureOn(t *testing.T, d *node.Dev, users int) *fixture {
	f := &fixture{T: t, ctx: t.Context(), dev: d, database: fmt.Sprint("db", databases.Add(1))}
	f.db = f.dial(d)
	f.users, f.m = f.db.Collection(f.database+".users"), f.migrator(nil)
	bulk := f.db.Bulk()
	for i := range users {
		bulk.Put(f.users, fmt.Sprint(i), json.RawMessage(fmt.Sprintf(`{"name":"Ada King%d","n":0}`, i)))
	}
	f.must(bulk.Do(f.ctx))
	return f
}

func (f *fixture) dial(d *node.Dev, opts ...client.Option) *client.DB {
	db, err := client.Dial(f.ctx, "idb://"+d.Addrs()[0], append(opts, client.WithTimeout(time.Minute))...)
	f.must(nil, err)
	f.Cleanup(func() { db.Close() })
	return db
}

func (f *fixture) migrator(observe func(migrate.Event)) *migrate.Migrator {
	return migrate.New(f.db, migrate.Options{Records: "system.migrations." + f.database, Observe: observe})
}

func (f *fixture) must(_ any, err error) {
	if f.Helper(); err != nil {
		f.Fatal(err)
	}
}

// files numbers its arguments, each a list of steps, from 1.
func (f *fixture) files(steps ...string) (all []migrate.Migration) {
	for i, text := range steps {
		m, err := migrate.Parse(fmt.Sprintf("%d_m.yaml", i+1), []byte("steps:\n"+strings.ReplaceAll(text, "@", f.database)))
		f.must(nil, err)
		all = append(all, m)
	}
	return all
}

func (f *fixture) up(files []migrate.Migration) error {
	_, err := f.m.Up(f.ctx, files, migrate.UpOptions{})
	return err
}

func (f *fixture) fails(err error, code api.Code, text string) {
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != code || !strings.Contains(err.Error(), text) {
		f.Helper()
		f.Fatalf("got %v, want code %d and %q", err, code, text)
	}
}

func (f *fixture) count(c *client.Collection, filter string, want uint64) {
	if got, err := c.CountWhere(f.ctx, json.RawMessage(filter)); err != nil || got != want {
		f.Helper()
		f.Fatalf("%d documents match %s, want %d (%v)", got, filter, want, err)
	}
}

// contents has the bodies, indexes and policies of the collection users.
func (f *fixture) contents() (all []string) {
	for d, err := range f.users.Scan(f.ctx) {
		f.must(nil, err)
		all = append(all, d.ID+d.Body().String())
	}
	indexes, err := f.users.Indexes(f.ctx)
	f.must(nil, err)
	for _, x := range indexes {
		all = append(all, fmt.Sprint(x.Name, x.Fields, x.Unique))
	}
	policies, err := f.users.Policies(f.ctx)
	f.must(nil, err)
	for _, p := range policies {
		all = append(all, client.Raw(p.Body).String())
	}
	return all
}

func (f *fixture) unchanged(before []string) {
	if now := f.contents(); !slices.Equal(now, before) {
		f.Helper()
		f.Fatalf("the collection has\n%.2000s\nand had\n%.2000s", fmt.Sprint(now), fmt.Sprint(before))
	}
}

func (f *fixture) states(files []migrate.Migration, want string) {
	all, err := f.m.Status(f.ctx, files)
	var got []string
	for _, s := range all {
		got = append(got, strings.TrimSpace(s.State+" "+s.Problem))
	}
	if err != nil || strings.Join(got, ", ") != want {
		f.Helper()
		f.Fatalf("states: %v, %v; want %s", got, err, want)
	}
}

const (
	increment = "- update: {collection: \"@.users\", update: {$inc: {n: 1}}}\n"
	split     = `- expand:
    collection: "@.users"
    forward: {first: {$first: {$split: [$name, " "]}}, last: {$last: {$split: [$name, " "]}}}
    reverse: {name: {$concat: [$first, " ", $last]}}
`
)

func TestEveryStepUpAndDown(t *testing.T) {
	f := newFixture(t, 300)
	f.must(f.users.CreateIndex(f.ctx, client.Index{Fields: []string{"n"}}))
	before := f.contents()
	files := f.files(
		increment+`- update: {collection: "@.users", filter: {_id: "7"}, update: [$set: {n: {$multiply: [$n, 100]}}], reverse: {filter: {_id: "7"}, update: {$inc: {n: -99}}}}`,
		split+`- createIndex: {collection: "@.users", fields: [last], unique: true, sparse: true}
- dropIndex: {collection: "@.users", name: n_1}
- setSchema: {collection: "@.users", jsonSchema: {required: [n], properties: {n: {}, name: {}, first: {}, last: {}}, additionalProperties: false}}`,
		`- renameCollection: {collection: "@.users", to: "@.people"}
- update: {collection: "@.people", update: {$inc: {n: 1}}}`)
	f.fails(f.up(files), api.CodeMigrationConflict, "3_m.yaml:2:3: "+f.users.Name()+" has two shapes until 2_m is finished")

	plan, err := f.m.Plan(f.ctx, files, migrate.PlanOptions{UpOptions: migrate.UpOptions{Finish: true}, Samples: 1})
	f.must(nil, err)
	var got []string
	for _, s := range plan {
		got = append(got, fmt.Sprint(s.Kind, " ", s.Matched, s.Changed, s.Failed, s.Samples))
	}
	want := []string{
		`update 300 300 0 [{0 {"n":0} {"n":1} }]`, `update 1 1 0 [{7 {"n":1} {"n":100} }]`, `expand 300 300 0 [{0 {} {"first":"Ada","last":"King0"} }]`,
		`createIndex 0 0 0 []`, `dropIndex 0 0 0 []`, `setSchema 300 0 0 []`, `expand 300 300 0 [{0 {"name":"Ada King0"} {} }]`,
		`renameCollection 0 0 0 []`, `update 300 300 0 [{0 {"n":1} {"n":2} }]`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("the plan is\n%s", strings.Join(got, "\n"))
	}
	f.unchanged(before)
	f.states(files, "pending, pending, pending")

	f.must(nil, f.up(files[:2]))
	f.states(files, "applied, expanded, pending")
	f.must(f.users.Update(f.ctx, "1", client.Set("last", "Byron")))
	f.count(f.users, `{"name":"Ada Byron"}`, 1)
	f.must(f.users.Put(f.ctx, "1", json.RawMessage(`{"name":"Ada King1","n":1}`)))
	f.count(f.users, `{"last":"King1"}`, 1)
	_, err = f.users.Put(f.ctx, "twin", client.D{"name": "Eve King1", "n": 1})
	f.fails(err, api.CodeDuplicateValue, "last")
	f.must(f.m.Finish(f.ctx, 0))
	f.must(nil, f.up(files))
	f.count(f.db.Collection(f.database+".people"), `{"n":2,"first":"Ada","name":null,"idbExpansion":null}`, 299)
	f.states(files, "applied, applied, applied")

	f.must(f.m.DownTo(f.ctx, 0))
	f.unchanged(before)
	f.states(files, "pending, pending, pending")
}

func TestDeploymentsAtOnce(t *testing.T) {
	f := newFixture(t, 300)
	files := f.files(increment+`- createIndex: {collection: "@.users", fields: [n]}`, `- dropIndex: {collection: "@.users", name: n_1}`+"\n"+increment,
		`- renameCollection: {collection: "@.users", to: "@.people"}`+"\n"+`- createCollection: {collection: "@.users"}`)
	// One deployment dies while the first job runs.
	ctx, kill := context.WithCancel(f.ctx)
	defer kill()
	if _, err := f.migrator(func(e migrate.Event) {
		if e.Job != nil {
			kill()
		}
	}).Up(ctx, files, migrate.UpOptions{}); err == nil {
		t.Fatal("the canceled deployment succeeded")
	}
	// Another one stalls before it creates the index, until two more have done everything.
	var others sync.WaitGroup
	stalled := f.migrator(func(e migrate.Event) {
		for i := 0; i < 2 && e.Migration == "1_m" && e.Step == 2 && !e.Ended(); i++ {
			others.Go(func() {
				if err := f.up(files); err != nil {
					t.Error(err)
				}
			})
		}
		others.Wait()
	})
	f.must(stalled.Up(f.ctx, files, migrate.UpOptions{}))
	f.count(f.db.Collection(f.database+".people"), `{"n":2}`, 300)
	f.unchanged(nil)
	f.states(files, "applied, applied, applied")
}

func TestFailedStepResumes(t *testing.T) {
	f := newFixture(t, 600)
	files := f.files(increment)
	f.must(f.users.Update(f.ctx, "599", client.Set("n", "text")))
	plan, err := f.m.Plan(f.ctx, files, migrate.PlanOptions{Samples: 1})
	if err != nil || plan[0].Failed != 1 || plan[0].Samples[1].ID != "599" {
		t.Fatalf("%+v, %v", plan, err)
	}
	before := f.contents()
	f.fails(f.up(files), api.CodeUpdateFailed, "599")
	f.unchanged(before)
	f.fails(f.upUnchecked(files), api.CodeUpdateFailed, "599")
	f.must(f.m.Down(f.ctx))
	f.unchanged(before)
	f.fails(f.upUnchecked(files), api.CodeUpdateFailed, "599")
	f.states(files, "failed")
	f.fails(f.m.Accept(f.ctx, f.files(strings.Replace(increment, "1", "2", 1))[0], false), api.CodeMigrationConflict, "partly applied")
	f.must(f.users.Update(f.ctx, "599", client.Set("n", 0)))
	f.must(nil, f.up(files))
	f.count(f.users, `{"n":1}`, 600)

	f.must(f.users.Update(f.ctx, "5", client.Set("seen", true)))
	events, err := f.m.Down(f.ctx)
	if err != nil || len(events[0].Job.Skipped) != 1 || events[0].Job.Skipped[0].ID != "5" {
		t.Fatalf("%+v, %v", events, err)
	}
	f.count(f.users, `{"n":0}`, 599)

	files = f.files(`- createIndex: {collection: "@.users", fields: [n], unique: true}` + "\n" + increment)
	f.must(nil, f.m.Accept(f.ctx, files[0], true)) // forgets the kept document
	f.fails(f.upUnchecked(files), api.CodeDuplicateValue, "1_m, step 1")
	f.must(nil, f.m.Accept(f.ctx, files[0], true))
	f.must(nil, f.up(files))
}

func TestFilesThatDoNotFit(t *testing.T) {
	f := newFixture(t, 3)
	before := f.contents()
	for _, tc := range []struct {
		step string
		code api.Code
		text string
	}{
		{`- update: {collection: a, filter: {a: {$no: 1}}, update: {$inc: {n: 1}}}`, api.CodeBadMigration, "2_m.yaml:2:27: filter: "},
		{`- update: {collection: a, update: {$inc: {n: 1}}, reverse: {update: {$no: 1}}}`, api.CodeBadMigration, "2_m.yaml:2:51: reverse: update: "},
		{`- expand: {collection: a, forward: {b: $c}, reverse: {a: $b}}`, api.CodeBadMigration, "2_m.yaml:2:27: forward: b reads c"},
		{`- setSchema: {collection: a, jsonSchema: {type: 5}}`, api.CodeBadMigration, "2_m.yaml:2:3: "},
		{`- createIndex: {collection: a, fields: [a, a]}`, api.CodeBadMigration, "2_m.yaml:2:3: "},
		{`- renameCollection: {collection: a, to: system.b}`, api.CodeBadMigration, "2_m.yaml:2:37: "},
		{`- update: {collection: "@.user", update: {$inc: {n: 1}}}`, api.CodeMigrationConflict, "2_m.yaml:2:12: there is no collection"},
		{`- dropIndex: {collection: "@.users", name: x}`, api.CodeMigrationConflict, "has no index x"},
	} {
		f.fails(f.up(f.files(increment, tc.step)), tc.code, tc.text)
	}
	f.unchanged(before)

	files := f.files(increment, increment, increment)
	gap := []migrate.Migration{files[0], files[2]}
	f.must(nil, f.up(gap))
	f.must(nil, f.up(files[:1])) // an old application version starts
	f.fails(f.up(files), api.CodeMigrationConflict, "2_m is out of order")
	f.fails(f.up(files[2:]), api.CodeMigrationConflict, "its file is missing")
	gap[0] = f.files(increment + "# note")[0]
	f.fails(f.up(gap), api.CodeMigrationConflict, "1_m has changed")
	f.states([]migrate.Migration{gap[0], files[1]}, "applied changed, pending out of order, applied missing")
	f.must(nil, f.m.Accept(f.ctx, gap[0], false))
	f.must(nil, f.up(gap))
	f.count(f.users, `{"n":2}`, 3)
}

func TestDownWithoutHistory(t *testing.T) {
	f := newFixture(t, 3)
	f.must(nil, f.up(f.files(increment)))
	f.must(nil, f.db.DropCollection(f.ctx, f.users.Name())) // as a restore creates it again
	f.must(f.users.Put(f.ctx, "0", client.D{"n": 1}))
	_, err := f.m.Down(f.ctx)
	f.fails(err, api.CodeHistoryExpired, "add a reverse")
	f.must(nil, f.m.Accept(f.ctx, f.files(strings.Replace(increment, "}}}", "}}, reverse: {update: {$inc: {n: -1}}}}", 1))[0], false))
	f.must(f.m.Down(f.ctx))
	f.count(f.users, `{"n":0}`, 1)
}

func TestRehearsalOnBranch(t *testing.T) {
	f := newFixture(t, 3)
	files := f.files(increment, increment, increment)
	f.must(nil, f.up(files[:1]))
	job, err := f.db.CreateBranch(f.ctx, f.database+"b", client.BranchOptions{Database: f.database})
	f.must(nil, err)
	f.must(f.db.WaitJob(f.ctx, job.ID, nil))
	f.must(nil, f.up(files[:2]))
	f.m.Branch = f.database + "b"
	f.states(files, "applied, pending, pending")
	f.must(nil, f.up(files))
	f.states(files, "applied, applied, applied")
	f.count(f.db.Collection(f.m.Branch+".users"), `{"n":3}`, 3)
	f.count(f.users, `{"n":2}`, 3)
}

func TestMigrationPermissions(t *testing.T) {
	t.Parallel()
	d, err := startNode(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Shutdown(context.Background()) })
	f := fixtureOn(t, d, 20)
	const password = "correct horse battery"
	f.must(nil, f.db.CreateUser(f.ctx, "admin", password, "admin"))
	admin, records := f.dial(d, client.WithUser("admin", password)), client.Grant{Rights: api.RightRead | api.RightWrite, On: f.m.Records}
	as := func(name string, grant client.Grant) {
		f.must(nil, admin.SetRole(f.ctx, client.Role{Name: name, Grants: []client.Grant{records, grant}}))
		f.must(nil, admin.CreateUser(f.ctx, name, password, name))
		f.db = f.dial(d, client.WithUser(name, password))
		f.m = f.migrator(nil)
	}
	files := f.files(increment + split)
	as("tenant", client.Grant{Rights: api.RightRead | api.RightWrite, On: f.users.Name(), Prefix: "1"})
	_, err = f.m.Plan(f.ctx, files, migrate.PlanOptions{Samples: 20})
	f.fails(err, api.CodeNotAllowed, "tenant")
	_, err = f.db.PlanSteps(f.ctx, &api.PlanStepsRequest{Collection: f.users.Name(), Scan: true})
	f.fails(err, api.CodeNotAllowed, "tenant")
	as("app", client.Grant{Rights: api.RightRead | api.RightWrite, On: f.users.Name()})
	f.must(f.m.Plan(f.ctx, files, migrate.PlanOptions{}))
	f.fails(f.up(files), api.CodeNotAllowed, "manage")
	as("deployer", client.Grant{Rights: api.RightRead | api.RightWrite | api.RightManage, On: f.users.Name()})
	f.must(f.m.Up(f.ctx, files, migrate.UpOptions{Finish: true}))
	f.count(f.db.Collection(f.users.Name()), `{"n":1,"name":null}`, 20)
	f.must(f.m.Down(f.ctx))
}
