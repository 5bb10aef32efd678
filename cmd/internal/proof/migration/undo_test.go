package migration

import (
	"encoding/json"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
)

const (
	nToM       = `- expand: {collection: "@.users", forward: {m: $n}, reverse: {n: $m}}` + "\n"
	reversible = `- update: {collection: "@.users", update: {$inc: {n: 1}}, reverse: {update: {$inc: {n: -1}}}}` + "\n"
)

func TestDownAfterFinishRestoresBothShapesFirst(t *testing.T) {
	f := newFixture(t, 0)
	for n, id := range []string{"a", "b", "c"} {
		f.must(f.users.Put(f.ctx, id, client.D{"n": n}))
	}
	f.index(client.Index{Fields: []string{"n"}, Unique: true})
	f.must(f.users.SetSchema(f.ctx, client.Schema{JSONSchema: json.RawMessage(`{"required":["n"]}`)}))
	before := f.contents()
	files := f.files(nToM, `- createIndex: {collection: "@.users", fields: [m], unique: true}
- dropIndex: {collection: "@.users", name: n_1}
- setSchema: {collection: "@.users", jsonSchema: {required: [m]}}`)
	for _, oneByOne := range []bool{true, false} {
		f.must(nil, f.up(files))
		f.must(f.m.Finish(f.ctx, 0))
		if oneByOne {
			f.must(f.m.Down(f.ctx))
			f.states(files, "expanded, pending")
			f.must(f.users.Update(f.ctx, "a", client.Set("m", 0)))
		}
		f.must(f.m.DownTo(f.ctx, 0))
		f.unchanged(before)
	}

	// A step that ran after the finish has never seen the old field.
	f.must(nil, f.up(files))
	f.must(f.m.Finish(f.ctx, 0))
	files = append(files, f.files(nToM, nToM, `- setSchema: {collection: "@.users", jsonSchema: {required: [m, _id]}}`)[2])
	f.must(nil, f.up(files))
	f.must(f.m.Down(f.ctx))
	f.states(files, "applied, applied, pending")
}

func TestDownAfterASwap(t *testing.T) {
	for _, step := range []string{increment, reversible, nToM} {
		f := fixtureOn(t, shared, 1)
		files := f.files(step)
		f.must(f.m.Up(f.ctx, files, migrate.UpOptions{Finish: true}))
		other := f.db.Collection(f.database + ".other")
		f.must(other.Put(f.ctx, "0", client.D{"n": 7}))
		f.must(nil, f.db.SwapCollections(f.ctx, f.users.Name(), other.Name()))
		_, err := f.m.Down(f.ctx)
		f.fails(err, api.CodeMigrationConflict, "is now called "+other.Name())
		f.states(files, "applied")
	}
}

func TestSwapBetweenTwoSteps(t *testing.T) {
	f := newFixture(t, 1)
	other := f.db.Collection(f.database + ".other")
	f.must(other.Put(f.ctx, "0", client.D{"n": 7}))
	m := f.migrator(func(e migrate.Event) {
		if e.Step == 1 && e.Ended() {
			f.must(nil, f.db.SwapCollections(f.ctx, f.users.Name(), other.Name()))
		}
	})
	_, err := m.Up(f.ctx, f.files(increment+increment), migrate.UpOptions{})
	f.fails(err, api.CodeMigrationConflict, "is now called "+other.Name())
	f.count(f.users, `{"n":7}`, 1)
}

func TestFinishOfALostExpansion(t *testing.T) {
	f := newFixture(t, 1)
	f.must(nil, f.up(f.files(nToM)))
	f.must(f.users.SetPolicy(f.ctx, api.PolicyChange{Kind: api.PolicyExpansion}))
	_, err := f.m.Finish(f.ctx, 0)
	f.fails(err, api.CodeMigrationConflict, "lost its expansion")
	f.must(f.unchecked().Finish(f.ctx, 0))
}

func TestDownIgnoresTheOrderOfFields(t *testing.T) {
	f := newFixture(t, 3)
	before := f.contents()
	f.must(nil, f.up(f.files(increment, `- update: {collection: "@.users", update: {$rename: {name: x}}, reverse: {update: {$rename: {x: name}}}}`)))
	f.must(f.m.DownTo(f.ctx, 0))
	f.unchanged(before)
}

func TestRunningReverseCannotChange(t *testing.T) {
	f := newFixture(t, 1)
	f.must(nil, f.up(f.files(reversible)))
	f.must(f.users.Put(f.ctx, "odd", client.D{"n": "text"}))
	_, err := f.unchecked().Down(f.ctx)
	f.fails(err, api.CodeUpdateFailed, "odd")
	corrected := f.files(`- update: {collection: "@.users", update: {$inc: {n: 1}}, reverse: {filter: {n: 1}, update: {$inc: {n: -1}}}}`)
	f.fails(f.m.Accept(f.ctx, corrected[0], false), api.CodeMigrationConflict, "its reverse cannot change")
}

func TestKeptDocumentsAreAlwaysReported(t *testing.T) {
	f := newFixture(t, 2)
	files := f.files(increment)
	f.must(nil, f.up(files))
	f.must(f.users.Update(f.ctx, "1", client.Set("seen", true)))
	f.must(f.m.Down(f.ctx))
	f.must(nil, f.up(files))
	events, err := f.m.Down(f.ctx)
	if err != nil || events[0].Kept != 1 {
		t.Errorf("the second undo: %+v, %v", events, err)
	}
	f.states(f.files(`- update: {collection: "@.users", update: {$inc: {n: 2}}}`), "partly undone")
}
