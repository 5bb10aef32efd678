package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// View is a pipeline with a name. Queries and pipelines read it like a collection; writes are rejected.
//
//	db.CreateView(ctx, client.View{Name: "open", On: "orders", Pipeline: []client.D{{"$match": client.D{"open": true}}}})
//
// Its stages have MongoDB's meaning, and name collections within the view's database: in the view
// shop.open, "items" is shop.items.
type View struct {
	Name      string
	On        string // a collection or a view of the same database
	Pipeline  any    // as for Aggregate; nil: no stages
	Collation any    // nil: strings compare by their bytes
}

// CreateView creates a view. It also succeeds if the same view exists; a collection or a different view
// of that name is an ErrConflict.
func (db *DB) CreateView(ctx context.Context, v View) error {
	return db.setView(ctx, api.AlterCreateView, v)
}

// ReplaceView creates a view or replaces its definition.
func (db *DB) ReplaceView(ctx context.Context, v View) error {
	return db.setView(ctx, api.AlterReplaceView, v)
}

func (db *DB) setView(ctx context.Context, action api.AlterAction, v View) (err error) {
	req := api.AlterRequest{Name: v.Name, Action: action, View: api.View{On: v.On}}
	if v.Pipeline != nil {
		req.View.Pipeline, err = encode(v.Pipeline)
	}
	if v.Collation != nil && err == nil {
		req.View.Collation, err = encode(v.Collation)
	}
	if err != nil {
		return refused(api.CodeBadQuery, "create view", v.Name, "", "%v", err)
	}
	_, err = db.alter(ctx, "create view", req)
	return err
}

// DropView drops a view. If there is none, the error is ErrCollectionNotFound.
func (db *DB) DropView(ctx context.Context, name string) error {
	_, err := db.alter(ctx, "drop view", api.AlterRequest{Name: name, Action: api.AlterDropView})
	return err
}

// Views lists the views by name. Pipeline and Collation are Raw. A view that the user may neither read
// nor manage has only its Name.
func (db *DB) Views(ctx context.Context) (views []View, err error) {
	all, err := db.describeDatabase(ctx, "list views", "", api.DescribeRequest{})
	for _, d := range all {
		if d.View != nil {
			views = append(views, ViewOf(*d.View))
		}
	}
	return views, err
}

// ViewOf converts a view of the protocol.
func ViewOf(v api.View) View {
	return View{Name: v.Name, On: v.On, Pipeline: rawOrNil(v.Pipeline), Collation: rawOrNil(v.Collation)}
}

func rawOrNil(b []byte) any {
	if len(b) == 0 {
		return nil
	}
	return Raw(b)
}

// CollectionChanges are the CollectionOptions that can be changed. A nil field stays as it is.
type CollectionChanges struct {
	RetentionSeconds  *uint64
	RetentionVersions *uint32
	// InsertionOrder gives the collection insertion order. Its documents are then in the order of their CreatedAt.
	InsertionOrder bool
	// CappedBytes caps the collection or changes its cap, unless it is 0. CappedDocuments may point to 0, for no limit.
	CappedBytes     uint64
	CappedDocuments *uint64
}

// AlterCollection changes options of a collection, and returns when every shard group has the change.
// A longer retention does not bring back versions that have expired. It needs cluster level 4.
func (db *DB) AlterCollection(ctx context.Context, name string, c CollectionChanges) (CollectionInfo, error) {
	req := api.AlterRequest{Name: name, Action: api.AlterOptions, SetRetention: c.RetentionSeconds != nil, SetVersions: c.RetentionVersions != nil}
	if req.SetRetention {
		req.Options.RetentionSeconds = *c.RetentionSeconds
	}
	if req.SetVersions {
		req.Options.RetentionVersions = *c.RetentionVersions
	}
	if req.Options.CappedBytes = c.CappedBytes; c.InsertionOrder {
		req.Options.Order = OrderByInsertion
	}
	if req.SetCappedDocuments = c.CappedDocuments != nil; req.SetCappedDocuments {
		req.Options.CappedDocuments = *c.CappedDocuments
	}
	d, err := db.alter(ctx, "alter collection", req)
	return d.Collection, err
}

// alter changes the catalog once, however often the request has to be sent.
func (db *DB) alter(ctx context.Context, op string, req api.AlterRequest) (d api.Descriptor, err error) {
	if req.RequestID == (RequestID{}) {
		req.RequestID = db.NewRequestID()
	}
	err = db.Collection(req.Name).change(ctx, op, api.KindAlter, &req, &d)
	return d, err
}
