package migration

import (
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
)

// rewind replaces the users and the records with those of an earlier time, as a restore into the same cluster does.
// The cluster still has the later jobs.
func (f *fixture) rewind(to client.Timestamp) {
	f.Helper()
	for _, name := range []string{f.users.Name(), f.m.Records} {
		c, bulk := f.db.Collection(name), f.db.Bulk()
		for d, err := range c.Scan(f.ctx, client.AtTimestamp(to)) {
			f.must(nil, err)
			bulk.Put(c, d.ID, d.Body())
		}
		f.must(nil, f.db.DropCollection(f.ctx, name))
		f.must(bulk.Do(f.ctx))
	}
}

// firstBatch returns when the first of the users got its present version.
func (f *fixture) firstBatch() client.Timestamp {
	first := f.now()
	for d, err := range f.users.Scan(f.ctx) {
		f.must(nil, err)
		first = min(first, d.UpdatedAt)
	}
	return first
}

func TestRewindIntoAnUpdate(t *testing.T) {
	f := newFixture(t, 600)
	files := f.files(increment)
	f.must(nil, f.up(files))
	f.rewind(f.firstBatch())
	before := f.contents()
	for range 2 {
		f.fails(f.up(files), api.CodeMigrationConflict, "its progress is lost")
		f.states(files, "failed")
		f.unchanged(before)
	}
}

func TestRewindToBeforeTheJobOfAnUpdate(t *testing.T) {
	f := newFixture(t, 600)
	files, recorded := f.files(increment), client.Timestamp(0)
	f.must(f.migrator(func(migrate.Event) {
		if recorded == 0 {
			recorded = f.now()
		}
	}).Up(f.ctx, files, migrate.UpOptions{}))
	f.rewind(recorded)
	before := f.contents()
	f.must(nil, f.up(files))
	f.count(f.users, `{"n":1}`, 600)
	f.must(f.m.Down(f.ctx))
	f.unchanged(before)
}

// The first step of a database begins before the collection of the records exists.
func TestRewindToTheFirstRecord(t *testing.T) {
	f := newFixture(t, 600)
	files := f.files(increment)
	f.must(nil, f.up(files))
	first := f.now()
	for d, err := range f.db.Collection(f.m.Records).Scan(f.ctx) {
		f.must(nil, err)
		first = min(first, d.CreatedAt)
	}
	f.rewind(first)
	f.count(f.users, `{"n":0}`, 600)
	f.must(nil, f.up(files))
	f.count(f.users, `{"n":1}`, 600)
}

func TestRewindIntoAnExpansion(t *testing.T) {
	f := newFixture(t, 600)
	files := f.files(split)
	f.must(nil, f.up(files))
	f.rewind(f.firstBatch())
	f.must(nil, f.up(files))
	f.count(f.users, `{"first":"Ada","name":{"$exists":true}}`, 600)

	f.must(f.m.Finish(f.ctx, 0))
	f.rewind(f.firstBatch())
	f.must(f.unchecked().Finish(f.ctx, 0))
	f.count(f.users, `{"first":"Ada","name":{"$exists":false}}`, 600)
	f.states(files, "applied")
}
