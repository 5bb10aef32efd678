package engine

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/catalog"
)

// Describe describes one collection or view, or all. Every user sees the names.
func (s *Session) Describe(ctx context.Context, req *api.DescribeRequest) (*api.DescribeReply, *api.Error) {
	return run(ctx, s, api.KindDescribe, req, func(ctx context.Context, req *api.DescribeRequest) (*api.DescribeReply, *api.Error) {
		v, e := s.e.currentCatalog(ctx, req.Name, req.Indexes)
		if e != nil {
			return nil, e
		}
		if req.NamedAt != 0 {
			return s.describeNamedAt(v, req)
		}
		if req.Dropped && (req.Database != "" || req.Paged || req.After != "") {
			return nil, api.Refuse(api.CodeBadRequest, "dropped collections are described all together")
		}
		if req.Dropped && (req.Policies || req.PolicyHistory || req.AtTime != 0) {
			return nil, api.Refuse(api.CodeBadRequest, "dropped collections are described without policies, and as they are now")
		} else if req.Dropped {
			return s.describeDropped(v, req), nil
		}
		var all []api.Descriptor
		var later api.Revisions
		if req.AtTime != 0 {
			later = v.Revisions(req.AtTime, false)
		}
		scope := s.e.Auth.ScopeOf(s.caller)
		candidates := v.Collections.Named(req.Name)
		if req.Name == "" && req.Database != "" {
			candidates = v.Collections.InDatabase(req.Database)
		}
		for c := range candidates {
			if !c.Dropping() && isSelected(req, c.Name) {
				d := describeCollection(c, req, scope.SeesDefinitions(c.Name))
				if req.AtTime != 0 {
					if e := describeEarlier(&d, c, req, later); e != nil {
						return nil, e
					}
				}
				all = append(all, d)
			}
		}
		for i := range v.Views {
			if !isSelected(req, v.Views[i].Name) {
				continue
			}
			view := v.Views[i]
			if _, hidden := v.Collection(view.Name); !hidden {
				redacted := !scope.SeesDefinitions(view.Name)
				if redacted {
					view = api.View{Name: view.Name}
				}
				all = append(all, api.Descriptor{Collection: api.CollectionInfo{Name: view.Name}, View: &view, Redacted: redacted})
			}
		}
		if req.Name != "" && all == nil {
			e := placement.NotFound(v, req.Name)
			if kept := v.Protection(req.Name); req.Policies && kept != nil && kept.Policy(api.PolicyAccess) != nil {
				e.Message += "; its name keeps an access policy until idb policy remove"
			}
			return nil, e
		}
		return describeReply(all, req), nil
	})
}

func isSelected(req *api.DescribeRequest, name string) bool {
	inDatabase := req.Database == "" || req.Database == api.DatabaseOf(name)
	return inDatabase && name > req.After && (req.Name == "" || req.Name == name)
}

// describePageBytes is nearly a frame, because only the descriptors of one page are of one state of the catalog.
const describePageBytes = api.MaxFrameBytes - 1<<20

// describeReply sorts descriptors by name, and keeps the first page of them if the request is paged.
func describeReply(all []api.Descriptor, req *api.DescribeRequest) *api.DescribeReply {
	slices.SortFunc(all, func(a, b api.Descriptor) int { return strings.Compare(a.Collection.Name, b.Collection.Name) })
	if !req.Paged {
		return &api.DescribeReply{Descriptors: all}
	}
	var encoded []byte
	size := 0
	for i := range all {
		encoded = all[i].AppendTo(encoded[:0])
		size += len(encoded)
		if i > 0 && size > describePageBytes {
			return &api.DescribeReply{Descriptors: all[:i], Next: all[i-1].Collection.Name}
		}
	}
	return &api.DescribeReply{Descriptors: all}
}

// describeCollection omits the definitions that the user may not see.
func describeCollection(c *placement.Collection, req *api.DescribeRequest, seesDefinitions bool) api.Descriptor {
	d := api.Descriptor{Collection: c.Info(), Version: c.Version, Redacted: !seesDefinitions}
	if req.Indexes && !d.Redacted {
		d.Indexes = listedIndexes(c)
	}
	if req.Policies && !d.Redacted {
		d.Policies = c.Policies
	} else if p := c.Policy(api.PolicyKeyVault); req.Policies && p != nil { // the SDKs check it before they store a key
		d.Policies = []api.Policy{*p}
	}
	if req.PolicyHistory && !d.Redacted {
		d.PolicyHistory = c.PolicyHistory
	}
	return d
}

// describeNamedAt lists the collections of an earlier time.
func (s *Session) describeNamedAt(v *placement.View, req *api.DescribeRequest) (*api.DescribeReply, *api.Error) {
	if req.Name != "" || req.AtTime != 0 && req.AtTime != req.NamedAt || req.Dropped {
		return nil, api.Refuse(api.CodeBadRequest, "the collections of an earlier time are described all together, as they were then or last")
	}
	scope, later := s.e.Auth.ScopeOf(s.caller), v.Revisions(req.NamedAt, false)
	var all []api.Descriptor
	for c := range v.Collections.All() {
		name := v.NameAt(c, req.NamedAt)
		if name == "" || !isSelected(req, name) {
			continue
		}
		d := describeCollection(c, req, scope.SeesDefinitions(name) && scope.SeesDefinitions(c.Name))
		d.Collection.Name = name
		if req.AtTime != 0 {
			if e := describeEarlier(&d, c, req, later); e != nil {
				return nil, e
			}
		}
		all = append(all, d)
	}
	return describeReply(all, req), nil
}

// describeEarlier replaces what a descriptor has of its collection's definition with that of req.AtTime.
func describeEarlier(d *api.Descriptor, c *placement.Collection, req *api.DescribeRequest, later api.Revisions) *api.Error {
	then, e := c.DefinitionAt(req.AtTime, later)
	if d.Collection.Options = then.Options; req.Indexes && !d.Redacted {
		d.Indexes = withKeyFields(slices.Clone(then.Indexes))
	}
	if req.Policies && !d.Redacted {
		d.Policies = then.Policies
	}
	return e
}

// View returns the current definition of a view, or nil. It checks no permissions, and it contacts no other
// node if this one knows a collection of that name.
func (s *Session) View(ctx context.Context, name string) (*api.View, error) {
	if _, known := s.e.Opts.Placement.View().Collection(name); known || router.CheckName(name) != nil {
		return nil, nil
	}
	v, e := s.e.currentCatalog(ctx, name, false)
	if e != nil {
		return nil, e
	}
	if _, hidden := v.Collection(name); hidden {
		return nil, nil
	}
	return v.ViewNamed(name), nil
}

// AwaitIndex waits until the build of an index that this session has just created or listed has ended.
func (s *Session) AwaitIndex(ctx context.Context, collection, name string) (x api.IndexInfo, e *api.Error) {
	exists := false
	_, err := s.e.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		x, exists = indexNamed(v, collection, name)
		return len(x.Building) == 0
	})
	switch {
	case err != nil:
		e = api.Refuse(api.CodeTimeout, "%s: the index %s is still building (the build continues; wait again)", collection, name)
	case !exists:
		e = api.Refuse(api.CodeIndexNotFound, "%s: the index %s was dropped during its build", collection, name)
	}
	if x.Failed != "" && s.caller != nil {
		x.Failed = s.e.Auth.RedactFailure(s.caller, collection, x.Failed)
	}
	return x, e
}

func listedIndexes(c *placement.Collection) []api.IndexInfo { return withKeyFields(c.IndexInfos()) }

// withKeyFields gives unbuilt indexes the fields of their definitions.
func withKeyFields(all []api.IndexInfo) []api.IndexInfo {
	for i := range all {
		if all[i].Unbuilt {
			all[i].Spec.Fields = catalog.KeyFields(all[i].Definition)
		}
	}
	return all
}

// indexNamed finds an index. One that does not exist has only its name.
func indexNamed(v *placement.View, collection, name string) (api.IndexInfo, bool) {
	if c, ok := v.Collection(collection); ok {
		for _, x := range listedIndexes(c) {
			if x.Spec.Name == name {
				return x, true
			}
		}
	}
	return api.IndexInfo{Spec: api.IndexSpec{Name: name}}, false
}
