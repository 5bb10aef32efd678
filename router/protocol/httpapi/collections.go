package httpapi

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client/api"
)

func collectionRoutes() []*route {
	return []*route{
		endpoint("GET /v1/collections", "listCollections", "List collections and views", listCollections),
		endpoint("GET "+collectionPath, "getCollection", "Describe a collection or a view", getCollection),
		mutation("PUT "+collectionPath, "createCollection", "Create a collection, unless an equal one exists", createCollection),
		mutation("PATCH "+collectionPath, "alterCollection", "Change the retention, the order or the cap of a collection", alterCollection),
		mutation("DELETE "+collectionPath, "dropCollection", "Drop a collection or a view", dropCollection).returns(http.StatusNoContent),
		mutation("POST "+collectionPath+"/rename", "renameCollection", "Rename a collection", renameCollection),
		mutation("POST "+collectionPath+"/undrop", "undropCollection", "Bring a dropped collection back", undropCollection),
		mutation("POST "+collectionPath+"/purge", "purgeCollection", "Free the space of a dropped collection", purgeCollection).returns(http.StatusNoContent),
	}
}

type retention struct {
	Seconds  *uint64 `json:"retentionSeconds,omitzero" doc:"How long old versions are kept; 0 is the cluster's default"`
	Forever  bool    `json:"retainForever,omitzero" doc:"Keep all old versions"`
	Versions *uint32 `json:"retentionVersions,omitzero" doc:"How many old versions of a document are kept in any case"`
}

func (r *retention) options() (o api.CollectionOptions, err error) {
	switch {
	case r.Forever && r.Seconds != nil:
		return o, badRequest("retainForever cannot be combined with retentionSeconds")
	case r.Forever:
		o.RetentionSeconds = api.RetainForever
	case r.Seconds != nil:
		o.RetentionSeconds = *r.Seconds
	}
	if r.Versions != nil {
		o.RetentionVersions = *r.Versions
	}
	return o, nil
}

type ordering struct {
	InsertionOrder  *bool   `json:"insertionOrder,omitzero" doc:"Unsorted results are in insertion order, not by ID; by default as the cluster's setting says"`
	CappedBytes     uint64  `json:"cappedBytes,omitzero" doc:"Delete the oldest documents beyond this size; implies insertionOrder"`
	CappedDocuments *uint64 `json:"cappedDocuments,omitzero" doc:"In a capped collection, keep at most this many documents; 0 is no limit"`
}

func (r *ordering) addTo(o *api.CollectionOptions) {
	if o.CappedBytes = r.CappedBytes; r.CappedDocuments != nil {
		o.CappedDocuments = *r.CappedDocuments
	}
	if r.InsertionOrder != nil {
		if o.Order = api.OrderByID; *r.InsertionOrder {
			o.Order = api.OrderByInsertion
		}
	}
}

type collectionOptions struct {
	Separator string `json:"separator,omitzero" doc:"Documents whose IDs are equal up to this text are stored together"`
	retention
	ordering
	Unique    [][]string `json:"unique,omitempty" max:"8" doc:"Unique constraints, each a list of field paths"`
	Collation object     `json:"collation,omitempty" doc:"The default collation of queries and indexes"`
}

type collectionInfo struct {
	Name   string `json:"name"`
	Type   string `json:"type" enum:"collection,streams,view,materializedView"`
	Number uint32 `json:"number,omitzero" doc:"Identifies the collection across renames and drops"`
	collectionOptions
	DroppedAt timestamp `json:"droppedAt,omitzero"`
	Documents *uint64   `json:"documents,omitzero" doc:"Only from getCollection, if the user may read them"`
	Bytes     *uint64   `json:"bytes,omitzero"`
}

func describeCollection(d *api.Descriptor) *collectionInfo {
	o := &d.Collection.Options
	info := &collectionInfo{Name: d.Collection.Name, Type: "collection", Number: d.Collection.ID, DroppedAt: timestamp(d.DroppedAt)}
	switch {
	case d.Policy(api.PolicyMaterialized) != nil:
		info.Type = "materializedView"
	case d.Policy(api.PolicyStreams) != nil:
		info.Type = "streams"
	case d.View != nil:
		info.Type = "view"
	}
	if p := d.Policy(api.PolicyCollation); p != nil {
		info.Collation = p.Body
	}
	info.Separator, info.Forever = o.Separator, o.RetentionSeconds == api.RetainForever
	if o.RetentionSeconds != 0 && !info.Forever {
		info.Seconds = &o.RetentionSeconds
	}
	if o.RetentionVersions != 0 {
		info.Versions = &o.RetentionVersions
	}
	if info.CappedBytes = o.CappedBytes; o.InsertionOrder() {
		info.InsertionOrder = new(true)
	}
	if o.CappedDocuments != 0 {
		info.CappedDocuments = &o.CappedDocuments
	}
	for _, u := range o.Unique {
		info.Unique = append(info.Unique, u.Fields)
	}
	return info
}

type listCollectionsRequest struct {
	Dropped bool `json:"dropped,omitzero" doc:"List the dropped collections that can be brought back instead"`
}

type collectionList struct {
	Collections []*collectionInfo `json:"collections"`
}

func listCollections(ctx context.Context, c *call, in *listCollectionsRequest) (*collectionList, error) {
	reply, e := c.session.Describe(ctx, &api.DescribeRequest{Dropped: in.Dropped, Policies: !in.Dropped})
	if e != nil {
		return nil, e
	}
	out := &collectionList{Collections: []*collectionInfo{}}
	for i := range reply.Descriptors {
		out.Collections = append(out.Collections, describeCollection(&reply.Descriptors[i]))
	}
	return out, nil
}

func getCollection(ctx context.Context, c *call, in *inCollection) (*collectionInfo, error) {
	name := string(in.Collection)
	reply, e := c.session.Describe(ctx, &api.DescribeRequest{Name: name, Policies: true})
	if e != nil {
		return nil, e
	}
	d := &reply.Descriptors[0]
	info := describeCollection(d)
	if info.Type == "view" || d.Redacted {
		return info, nil
	}
	size, err := c.session.Size(ctx, name)
	switch {
	case err == nil:
		info.Documents, info.Bytes = &size.Count, &size.Bytes
	case api.CodeOf(err) != api.CodeNotAllowed:
		return nil, err
	}
	return info, nil
}

// collectionChange is embedded in the request of a catalog change.
type collectionChange struct {
	inCollection
	idempotent
}

// alter changes the catalog, once for the request.
func (in *collectionChange) alter(ctx context.Context, c *call, req api.AlterRequest) (*api.Descriptor, *api.Error) {
	req.Name, req.RequestID = string(in.Collection), c.attempt.ID
	return c.session.Alter(ctx, &req)
}

// altered returns the response for a changed collection.
func altered(d *api.Descriptor, e *api.Error) (*collectionInfo, error) {
	if e != nil {
		return nil, e
	}
	return describeCollection(d), nil
}

type createCollectionRequest struct {
	collectionChange
	Type string `json:"type,omitzero" enum:"collection,streams" doc:"streams creates a collection of event streams"`
	collectionOptions
}

func createCollection(ctx context.Context, c *call, in *createCollectionRequest) (_ *collectionInfo, err error) {
	req := api.AlterRequest{Action: api.AlterCreate}
	if in.Type == "streams" {
		req.Action = api.AlterCreateStreams
	}
	if req.Options, err = in.options(); err != nil {
		return nil, err
	}
	if len(in.Collation) > 0 {
		req.Policy = api.PolicyChange{Kind: api.PolicyCollation, Body: in.Collation}
	}
	req.Options.Separator = in.Separator
	in.addTo(&req.Options)
	for _, fields := range in.Unique {
		req.Options.Unique = append(req.Options.Unique, api.Unique{Fields: fields})
	}
	return altered(in.alter(ctx, c, req))
}

type alterCollectionRequest struct {
	collectionChange
	retention
	ordering
}

func alterCollection(ctx context.Context, c *call, in *alterCollectionRequest) (_ *collectionInfo, err error) {
	req := api.AlterRequest{Action: api.AlterOptions, SetRetention: in.Forever || in.Seconds != nil, SetVersions: in.Versions != nil, SetCappedDocuments: in.CappedDocuments != nil}
	if req.Options, err = in.options(); err != nil {
		return nil, err
	}
	in.addTo(&req.Options)
	return altered(in.alter(ctx, c, req))
}

func dropCollection(ctx context.Context, c *call, in *collectionChange) (*noContent, error) {
	_, e := in.alter(ctx, c, api.AlterRequest{Action: api.AlterDrop})
	return c.noContent(e)
}

type renameRequest struct {
	collectionChange
	To   collectionName `json:"to" example:"novels"`
	Mode string         `json:"mode,omitzero" enum:"replace,swap" doc:"What happens to a collection that has the new name; by default the request fails"`
}

func renameCollection(ctx context.Context, c *call, in *renameRequest) (*collectionInfo, error) {
	mode := map[string]api.RenameMode{"replace": api.RenameReplace, "swap": api.RenameSwap}[in.Mode]
	return altered(in.alter(ctx, c, api.AlterRequest{Action: api.AlterRename, To: string(in.To), Rename: mode}))
}

type purgeRequest struct {
	collectionChange
	Number uint32 `json:"number,omitzero" min:"1" doc:"Chooses among dropped collections of one name"`
}

func purgeCollection(ctx context.Context, c *call, in *purgeRequest) (*noContent, error) {
	_, e := in.alter(ctx, c, api.AlterRequest{Action: api.AlterPurge, Number: in.Number})
	return c.noContent(e)
}

type undropRequest struct {
	purgeRequest
	As collectionName `json:"as,omitzero" doc:"Its new name"`
}

func undropCollection(ctx context.Context, c *call, in *undropRequest) (*collectionInfo, error) {
	return altered(in.alter(ctx, c, api.AlterRequest{Action: api.AlterUndrop, To: string(in.As), Number: in.Number}))
}
