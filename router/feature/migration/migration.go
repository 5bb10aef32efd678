package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/expand"
	"github.com/impossibledb/idb/router/engine/hook"
)

// checkMigration requires the permissions to migrate the collection that the arguments name.
func checkMigration(description string) func(context.Context, *engine.Session, doc.Raw) (string, string, error) {
	return func(ctx context.Context, s *engine.Session, args doc.Raw) (string, string, error) {
		name := collectionArgument(args)
		if e := router.CheckName(name); e != nil {
			return "", "", e
		}
		if !router.InDatabase("", name) {
			return "", "", api.Refuse(api.CodeBadCollection, "%s: a system collection cannot be migrated", name)
		}
		if err := cmp.Or(s.Require(api.RightManage, name), s.Require(api.RightRead, name), s.Require(api.RightWrite, name)); err != nil {
			return "", "", err
		}
		_, err := s.Backend().Collection(ctx, name)
		return name, description, err
	}
}

func collectionArgument(args doc.Raw) string {
	field, _ := doc.Field(args, "collection")
	name, _ := field.Str()
	return name
}

// migrationUpdate is a parsed api.MigrationUpdate.
type migrationUpdate struct {
	api.MigrationUpdate
	filter *query.Filter // nil: all documents
	update *query.Update
}

// parseMigrationUpdate also returns the key of the step that an error is in.
func parseMigrationUpdate(v *placement.View, collection string, args doc.Raw) (u *migrationUpdate, key string, err error) {
	u = &migrationUpdate{}
	if err := args.Decode(&u.MigrationUpdate); err != nil {
		return nil, "", err
	}
	if u.Records == api.SessionRecords || u.Records == collection { // a job may write there, for its checkpoint
		return nil, "", fmt.Errorf("%s cannot hold the records of migrations", u.Records)
	}
	source, _ := v.Collection(collection)
	options := query.Options{Now: u.Now, Collation: router.Collation(source, nil)}
	if u.filter, err = engine.ParseJobFilter(v, collection, u.Filter, options); err != nil {
		return nil, "filter", fmt.Errorf("filter: %w", err)
	}
	spec := query.UpdateSpec{Update: u.Update, ArrayFilters: u.ArrayFilters}
	if u.update, err = query.ParseUpdate(spec, u.filter, options); err != nil {
		return nil, "update", fmt.Errorf("update: %w", err)
	}
	return u, "", nil
}

// apply returns the next body of a document, or nil if it does not change.
func (u *migrationUpdate) apply(ctx context.Context, d *api.Document) (doc.Raw, error) {
	body, changed, err := u.update.ApplyContext(ctx, d.Body, scan.MetaOf(d))
	if bad, ok := errors.AsType[*query.Error](err); ok {
		return nil, api.Refuse(api.CodeUpdateFailed, "%s: %v", router.Subject{Collection: u.Collection, ID: d.ID}, bad)
	}
	if !changed {
		return nil, err
	}
	return body, nil
}

// runMigrationUpdate visits the documents between two writes of its receipt. The checkpoint makes one job
// change each document once; the receipt does the same for a job that is submitted again after the cluster
// has forgotten it.
func runMigrationUpdate(ctx context.Context, j *engine.Job) error {
	c, err := j.Follow(ctx, collectionArgument(j.Args))
	if err != nil {
		return err
	}
	u, _, err := parseMigrationUpdate(j.Engine().Opts.Placement.View(), c.Name, j.Args)
	if err != nil {
		return api.Refuse(api.CodeBadMigration, "%v", err)
	}
	stateOf := func(receipt *api.Document) (state string) {
		if receipt != nil {
			field, _ := doc.Field(receipt.Body, "state")
			state, _ = field.Str()
		}
		return state
	}
	if why := j.Session.Engine().Opts.Placement.View().Links.ReadOnly(u.Records); why != "" { // the receipt may be of the primary's job
		return api.Refuse(api.CodeWriteRejected, "%s", why)
	}
	abandoned := api.Refuse(api.CodeMigrationConflict, "the step was undone or skipped, so job %s cannot continue", j.ID)
	advance := func(from, to string) func(context.Context, *engine.Batch) error {
		return func(ctx context.Context, b *engine.Batch) error {
			receipt, err := b.Tx.Get(ctx, u.Records, u.Receipt)
			switch state := stateOf(receipt); {
			case err != nil:
				return err
			case state == from, state != api.ReceiptAbandoned && mutant.On(mutant.MigrationUnreceipted):
				_, err = b.Tx.Write(ctx, u.Records, api.WriteItem{Op: api.OpPut, ID: u.Receipt, Body: doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "state"), to)})
				return err
			case state == api.ReceiptDone:
				b.Add("repeated", 1)
				return nil
			case state == api.ReceiptStarted:
				return api.Refuse(api.CodeMigrationConflict, "the step has changed some documents, but its progress is lost, as in a backup that was taken while it ran (complete the change yourself, then run idb migrate accept --complete)")
			}
			return abandoned
		}
	}
	if err := j.Step(ctx, advance("", api.ReceiptStarted)); err != nil || j.Value("repeated") > 0 {
		return err
	}
	if receipt, err := j.Session.Document(ctx, u.Records, u.Receipt); err != nil {
		return err
	} else if stateOf(receipt) == api.ReceiptAbandoned {
		return abandoned
	}
	if err := holdHistory(ctx, j, c, u.Since); err != nil {
		return err
	}
	now, err := j.Now(ctx)
	if err != nil {
		return err
	}
	ids, err := j.Matches(ctx, u.Collection, u.Filter, now)
	if err != nil {
		return err
	}
	if err := j.Visit(ctx, engine.Visit{Collection: u.Collection, Filter: u.Filter, IDs: ids, Independent: true, Batch: u.updateBatch}); err != nil {
		return err
	}
	return j.Step(ctx, advance(api.ReceiptStarted, api.ReceiptDone))
}

// updateBatch changes the documents of a batch, except those that still have the change from an earlier run.
func (u *migrationUpdate) updateBatch(ctx context.Context, b *engine.Batch) (err error) {
	kept := make([]*api.Document, len(b.Docs))
	if u.Kept != "" && !mutant.On(mutant.MigrationRepeatsKept) {
		ids := make([]string, len(b.Docs))
		for i := range b.Docs {
			ids[i] = api.KeptID(u.Kept, b.Docs[i].ID)
		}
		if kept, err = b.Tx.GetMany(ctx, u.Records, ids); err != nil {
			return err
		}
	}
	var items []api.WriteItem
	paths := api.ChangedPaths(u.Update)
	for i := range b.Docs {
		if kept[i] != nil {
			b.Add("kept", 1)
			continue
		}
		body, err := u.apply(ctx, &b.Docs[i])
		if err != nil {
			return err
		}
		if body != nil {
			items = append(items, api.WriteItem{Op: api.OpPut, ID: b.Docs[i].ID, Body: body, Paths: paths})
		}
	}
	b.Add("matched", uint64(len(b.Docs)))
	return writeChanged(ctx, b, items)
}

func writeChanged(ctx context.Context, b *engine.Batch, items []api.WriteItem) (err error) {
	if b.Add("changed", uint64(len(items))); len(items) > 0 {
		_, err = b.Tx.Write(ctx, b.Collection, items...)
	}
	return err
}

// runReshape writes the documents that do not have the shapes of the collection's expansion. It writes them
// unchanged, and the hooks convert them.
func runReshape(ctx context.Context, j *engine.Job) error {
	name := collectionArgument(j.Args)
	if _, e := j.Engine().CurrentView(ctx, name); e != nil {
		return e
	}
	expansions := hook.NewCache(api.PolicyExpansion, expand.Parse)
	return j.Visit(ctx, engine.Visit{Collection: name, Independent: true, Batch: func(ctx context.Context, b *engine.Batch) error {
		_, c, e := j.Engine().LookupCollection(ctx, b.Collection)
		if e != nil {
			return e
		}
		x, err := expansions.Get(c)
		if x == nil {
			return cmp.Or[error](err, api.Refuse(api.CodeMigrationConflict, "%s has no expansion", name))
		}
		var items []api.WriteItem
		for _, d := range b.Docs {
			if x.Pending(d.Body) {
				items = append(items, api.WriteItem{Op: api.OpPut, ID: d.ID, Body: d.Body, Paths: api.UnknownPaths})
			}
		}
		return writeChanged(ctx, b, items)
	}})
}
