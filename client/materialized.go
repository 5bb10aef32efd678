package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// MaterializedView is the definition and the state of a materialized view.
type MaterializedView = api.MaterializedView

// CreateMaterializedView creates a read-only collection that the cluster keeps equal to the result of a
// pipeline, with this user's permissions. It does not wait for the build; see AwaitView. The pipeline can have
// $match, $project, $set, $addFields, $unset, and one $group with $sum, $count and $avg. DropView drops it.
func (db *DB) CreateMaterializedView(ctx context.Context, v View) error {
	return db.setView(ctx, api.AlterMaterialize, v)
}

// RebuildView starts to compute a materialized view again, with this user's permissions from now on. If v has
// more than a Name, it is the new definition. Readers see the previous result until the new one is complete.
func (db *DB) RebuildView(ctx context.Context, v View) error {
	return db.setView(ctx, api.AlterRebuildView, v)
}

// MaterializedViews describes the materialized views that the user may read or manage, or the one with a name.
func (db *DB) MaterializedViews(ctx context.Context, name string) ([]MaterializedView, error) {
	var reply api.ViewsReply
	err := db.controlNamed(ctx, "describe view", name, api.KindViews, &api.ViewsRequest{Name: name}, &reply)
	return reply.Views, err
}

// AwaitView waits until a materialized view has every write that was acknowledged before the call. If the
// view has failed, the error says why.
func (db *DB) AwaitView(ctx context.Context, name string) (MaterializedView, error) {
	const op = "wait for view"
	if name == "" {
		return MaterializedView{}, refused(api.CodeBadCollection, op, name, "", "the view has no name")
	}
	var last MaterializedView
	for {
		req, reply := api.ViewsRequest{Name: name, WaitMillis: uint32(watchWait.Milliseconds())}, api.ViewsReply{}
		err := db.poll(ctx, op, name, api.KindViews, req.WaitMillis, &req, &reply)
		if e, ok := asError(err); ok && e.Code == api.CodeTimeout && last.State != "" {
			e.Message = op + " " + name + ": timed out while the view is " + last.State + " (it continues; wait again)"
		}
		if err != nil {
			return last, err
		}
		for _, last = range reply.Views {
			switch last.State {
			case api.ViewCurrent, api.ViewReplicated:
				return last, nil
			case api.ViewFailed:
				return last, refused(api.CodeQueryFailed, op, name, "", "the view has failed: %s", last.Error)
			}
		}
	}
}
