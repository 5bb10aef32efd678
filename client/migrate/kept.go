package migrate

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// An undo from history leaves the documents that were written since the update. They still have its change, so
// the undo records each of them, and the next run of that step omits them. These records outlive the migration's.

// keptIn begins the IDs of the records of all steps of a collection.
func keptIn(collection string) string {
	sum := sha256.Sum256([]byte(collection))
	return fmt.Sprintf("%s%x/", keptRecords, sum[:8])
}

// keptPrefix begins the IDs of the records of one step, whatever its filter is. The first step is 0.
func keptPrefix(migration string, step int, s *Step) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %d %x", migration, step, []byte(s.arg("update"))))
	return fmt.Sprintf("%s%x/", keptIn(s.Collection), sum[:8])
}

// checkKept rejects an update of a collection whose documents keep the change of a step that the files no longer
// have in that form and place. The update may be that step.
func (l *ledger) checkKept(ctx context.Context, files []Migration, actions []action) error {
	checked := map[string]bool{}
	for _, a := range actions {
		s := &a.record.Steps[a.step].Step
		if s.Kind != Update || checked[s.Collection] {
			continue
		}
		checked[s.Collection] = true
		if l.m.Branch != "" {
			source := New(l.m.db, Options{Records: l.m.Records})
			if n, err := source.countKept(ctx, keptIn(s.Collection)); err == nil && n > 0 {
				return conflict("%s: a migration of %s is partly undone in the branch's source, so it cannot be rehearsed (see idb migrate status)",
					a.record.Name, s.Collection)
			}
		}
		unknown, err := l.m.countUnknownKept(ctx, files, s.Collection)
		if err != nil {
			return err
		}
		if unknown > 0 {
			ids, _ := l.m.listKept(ctx, keptIn(s.Collection)) // the count is the message
			return conflict("%s: %d of the documents of %s, such as %q, keep the change of an undone step whose update, position or file name has changed "+
				"(restore these, or correct the documents and run idb migrate accept %d --complete)",
				a.record.Name, unknown, s.Collection, ids[:min(len(ids), 5)], a.record.Number)
		}
	}
	return nil
}

// countUnknownKept counts the documents of a collection that keep the change of a step which no file has.
func (m *Migrator) countUnknownKept(ctx context.Context, files []Migration, collection string) (uint64, error) {
	unknown, err := m.countKept(ctx, keptIn(collection))
	for _, file := range files {
		for i := 0; i < len(file.Steps) && unknown > 0 && err == nil; i++ {
			if s := &file.Steps[i]; s.Kind == Update && s.Collection == collection {
				var n uint64
				n, err = m.countKept(ctx, keptPrefix(file.Name, i, s))
				unknown -= min(n, unknown)
			}
		}
	}
	return unknown, err
}

// acceptKept forgets the kept documents of a file's steps, or if there are none, all of its collections.
func (m *Migrator) acceptKept(ctx context.Context, file *Migration) (forgotten int, err error) {
	var own, all []string
	for i := range file.Steps {
		if s := &file.Steps[i]; s.Kind == Update {
			own, all = append(own, keptPrefix(file.Name, i, s)), append(all, keptIn(s.Collection))
		}
	}
	for _, prefixes := range [][]string{own, all} {
		for _, prefix := range prefixes {
			n, err := m.forgetKept(ctx, prefix)
			if err != nil {
				return 0, err
			}
			forgotten += n
		}
		if forgotten > 0 {
			break
		}
	}
	return forgotten, nil
}

func (m *Migrator) countKept(ctx context.Context, prefix string) (uint64, error) {
	n, err := m.db.Collection(m.records()).Count(ctx, client.Prefix(prefix))
	return n, unless(err, api.CodeCollectionNotFound)
}

// listKept returns the IDs of the first documents that keep the change of a step.
func (m *Migrator) listKept(ctx context.Context, prefix string) (ids []string, err error) {
	type kept struct {
		ID string `idb:"id"`
	}
	for d, err := range client.Scan[kept](ctx, m.db.Collection(m.records()), client.Prefix(prefix)) {
		if err != nil || len(ids) == api.MaxSkipped {
			return ids, err
		}
		ids = append(ids, d.ID)
	}
	return ids, nil
}

// forgetKept deletes the records of one step, and returns their number.
func (m *Migrator) forgetKept(ctx context.Context, prefix string) (n int, err error) {
	const batch = 1000
	c, bulk := m.db.Collection(m.records()), m.db.Bulk()
	for d, err := range c.Scan(ctx, client.Prefix(prefix)) {
		if err != nil {
			return n, unless(err, api.CodeCollectionNotFound)
		}
		bulk.Delete(c, d.ID)
		n++
		if n%batch == 0 {
			if _, err := bulk.Do(ctx); err != nil {
				return n, err
			}
			bulk = m.db.Bulk()
		}
	}
	if n%batch > 0 {
		_, err = bulk.Do(ctx)
	}
	return n, err
}
