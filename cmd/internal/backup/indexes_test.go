package backup

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/feature"
)

// misfitTarget fails the build of the index "words".
type misfitTarget struct{ *target }

func (misfitTarget) AwaitIndex(_ context.Context, _, name string) error {
	if name == "words" {
		return &client.Error{Code: api.CodeWriteRejected}
	}
	return nil
}

func TestRestoreReportsFailedIndexes(t *testing.T) {
	to := misfitTarget{newTarget()}
	r := &restoring{RestoreOptions: RestoreOptions{Say: t.Logf}, to: to, out: &Restored{}}
	p := &part{Collection: Collection{Name: "notes", Indexes: []Index{{Name: "words"}, {Name: "author"}}}}
	p.plan = feature.CopyRules().Plan(nil, p.descriptor(false), definition.Restore)
	if err := errors.Join(r.apply(t.Context(), p, p.plan.Then), r.awaitIndexes(t.Context(), p)); err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(r.out.FailedIndexes, []string{"words of notes"}) || len(to.indexes) != 2 {
		t.Errorf("created %v, and reported %v as failed", to.indexes, r.out.FailedIndexes)
	}
}
