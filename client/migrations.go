package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// This file has what package client/migrate needs beyond the ordinary API.

// Alter sends a catalog change as it is. The cluster executes one RequestID once, also if several clients send
// it, and rejects an ID that it may have forgotten with ErrOutcomeExpired. A zero ID is replaced by a new one.
func (db *DB) Alter(ctx context.Context, req api.AlterRequest) (api.Descriptor, error) {
	return db.alter(ctx, "alter", req)
}

// PlanSteps validates steps of migrations, or tries them on one page of documents. It writes nothing.
func (db *DB) PlanSteps(ctx context.Context, req *api.PlanStepsRequest) (*api.PlanStepsReply, error) {
	return request[api.PlanStepsReply](ctx, db, "plan migration", api.KindPlanSteps, req)
}

// Spec returns the index as the protocol defines it.
func (x *Index) Spec() (api.IndexSpec, error) { return x.spec() }
