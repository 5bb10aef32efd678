package httpapi

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client/api"
)

func indexRoutes() []*route {
	const indexPath = collectionPath + "/indexes/{index}"
	return []*route{
		endpoint("GET "+collectionPath+"/indexes", "listIndexes", "List indexes, with the progress of their builds", listIndexes),
		mutation("POST "+collectionPath+"/indexes", "createIndex", "Create an index, which is built in the background", createIndex).returns(http.StatusAccepted),
		mutation("PATCH "+indexPath, "alterIndex", "Hide or show an index, or change its TTL", alterIndex).returns(http.StatusNoContent),
		mutation("DELETE "+indexPath, "dropIndex", "Drop an index", dropIndex).returns(http.StatusNoContent),
	}
}

type indexField struct {
	Path       string `json:"path"`
	Descending bool   `json:"descending,omitzero"`
	Hashed     bool   `json:"hashed,omitzero"`
}

type indexSpec struct {
	Name        string       `json:"name,omitzero" doc:"Derived from the fields by default"`
	Fields      []indexField `json:"fields,omitempty" max:"1000" example:"[{\"path\": \"title\"}]"`
	Unique      bool         `json:"unique,omitzero"`
	Sparse      bool         `json:"sparse,omitzero"`
	Global      bool         `json:"global,omitzero"`
	Hidden      bool         `json:"hidden,omitzero"`
	Where       object       `json:"where,omitempty" doc:"The filter of a partial index"`
	Include     []string     `json:"include,omitempty" doc:"Fields that a covering index stores as well"`
	Collation   object       `json:"collation,omitempty"`
	Projection  object       `json:"projection,omitempty" doc:"The paths of a wildcard index"`
	ExpireAfter *uint64      `json:"expireAfterSeconds,omitzero" doc:"Makes it a TTL index"`
	Kind        string       `json:"kind,omitzero" doc:"2dsphere, 2d, text, search or vectorSearch"`
	Options     object       `json:"options,omitempty" doc:"Of the kind; for a search index, its definition"`
}

func (x *indexSpec) spec() api.IndexSpec {
	s := api.IndexSpec{
		Name: x.Name, Unique: x.Unique, Sparse: x.Sparse, Global: x.Global, Hidden: x.Hidden, Partial: x.Where,
		Include: x.Include, Collation: x.Collation, Projection: x.Projection, Kind: x.Kind, Options: x.Options,
	}
	for _, f := range x.Fields {
		s.Fields = append(s.Fields, api.IndexField(f))
	}
	if x.ExpireAfter != nil {
		s.Expires, s.ExpireAfter = true, *x.ExpireAfter
	}
	return s
}

type indexInfo struct {
	indexSpec
	Automatic bool   `json:"automatic,omitzero" doc:"The index advisor owns it"`
	State     string `json:"state" enum:"ready,building,failed"`
	Error     string `json:"error,omitzero" doc:"Why it has failed"`
	Done      uint64 `json:"done,omitzero" doc:"Documents that a build has indexed"`
	Total     uint64 `json:"total,omitzero"`
}

func describeIndex(x *api.IndexInfo) *indexInfo {
	s := &x.Spec
	info := &indexInfo{State: "ready", Automatic: s.IsAutomatic(), indexSpec: indexSpec{
		Name: s.Name, Unique: s.Unique, Sparse: s.Sparse, Global: s.Global, Hidden: s.Hidden, Where: s.Partial,
		Include: s.Include, Collation: s.Collation, Projection: s.Projection, Kind: s.Kind, Options: s.Options,
	}}
	for _, f := range s.Fields {
		info.Fields = append(info.Fields, indexField(f))
	}
	if s.Expires {
		info.ExpireAfter = &s.ExpireAfter
	}
	switch {
	case x.Failed != "":
		info.State, info.Error = "failed", x.Failed
	case x.Unbuilt:
		info.State, info.Error = "failed", "not built; only its definition is kept"
	case len(x.Building) > 0:
		info.State = "building"
	}
	return info
}

type indexList struct {
	Indexes []*indexInfo `json:"indexes"`
}

func listIndexes(ctx context.Context, c *call, in *inCollection) (*indexList, error) {
	reply, e := c.session.Indexes(ctx, &api.IndexesRequest{Collection: string(in.Collection), Progress: true, Definitions: true})
	if e != nil {
		return nil, e
	}
	out := &indexList{Indexes: []*indexInfo{}}
	for i := range reply.Indexes {
		info := describeIndex(&reply.Indexes[i])
		for _, g := range reply.Groups {
			if g.Index == reply.Indexes[i].ID && info.State == "building" {
				info.Done, info.Total = info.Done+g.Done, info.Total+g.Documents
			}
		}
		out.Indexes = append(out.Indexes, info)
	}
	return out, nil
}

type createIndexRequest struct {
	collectionChange
	indexSpec
}

func createIndex(ctx context.Context, c *call, in *createIndexRequest) (*indexInfo, error) {
	d, e := in.alter(ctx, c, api.AlterRequest{Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: in.spec()}})
	if e != nil {
		return nil, e
	}
	if len(d.Indexes) == 0 {
		return nil, api.Refuse(api.CodeIndexNotFound, "%s: the index was created, and has been dropped since", in.Collection)
	}
	c.status = http.StatusAccepted
	return describeIndex(&d.Indexes[0]), nil
}

type indexChange struct {
	collectionChange
	Index string `path:"index" example:"title_1"`
}

func (in *indexChange) change(ctx context.Context, c *call, action api.AlterAction, spec api.IndexSpec) (*noContent, error) {
	spec.Name = in.Index
	_, e := in.alter(ctx, c, api.AlterRequest{Action: action, Index: api.IndexInfo{Spec: spec}})
	return c.noContent(e)
}

type alterIndexRequest struct {
	indexChange
	Hidden      *bool   `json:"hidden,omitzero" choice:"true"`
	ExpireAfter *uint64 `json:"expireAfterSeconds,omitzero" choice:"true"`
	Global      *bool   `json:"global,omitzero" choice:"true"`
}

func alterIndex(ctx context.Context, c *call, in *alterIndexRequest) (*noContent, error) {
	if in.Hidden != nil {
		return in.change(ctx, c, api.AlterHideIndex, api.IndexSpec{Hidden: *in.Hidden})
	}
	if in.Global != nil {
		return in.change(ctx, c, api.AlterGlobalIndex, api.IndexSpec{Global: *in.Global})
	}
	return in.change(ctx, c, api.AlterExpireIndex, api.IndexSpec{ExpireAfter: *in.ExpireAfter})
}

func dropIndex(ctx context.Context, c *call, in *indexChange) (*noContent, error) {
	return in.change(ctx, c, api.AlterDropIndex, api.IndexSpec{})
}
