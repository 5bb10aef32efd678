package placement

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

const kindMirror = 143

// Mirror atomically applies one part of a primary's catalog to its exact standby. The primary has validated it, so no
// rule between collections applies. Exactly one part is set. It is applied at most once per Request.
type Mirror struct {
	Request api.RequestID
	Links   uint64 // the version of the links; after a promotion a late command does nothing

	Create *api.CollectionInfo // its Name, HashName and Options; it may exist
	Define *api.Descriptor     // the options, indexes, policies and auditing of the collection of that name
	Names  []NewName           // Number and To, which is empty for a drop; all take effect together
	View   *api.View
	Plugin *SetPlugin
	Access *api.AccessState // replaces users, roles and providers
}

func (c *Mirror) apply(s *State) *Result {
	if c.Links != s.Links.Version || !s.Links.IsFrozen() {
		return reject(api.CodeVersionConflict, "the links have changed meanwhile")
	}
	before := *s
	result := c.change(s)
	if result.Code != api.CodeOK {
		*s = before
	}
	return result
}

func (c *Mirror) change(s *State) *Result {
	switch at := c.Request.Time; {
	case c.Create != nil:
		return s.mirrorCreation(c.Create, at)
	case c.Define != nil:
		return s.mirrorDefinition(c.Define, at)
	case c.View != nil:
		s.setProtected(c.View.Name, nil)
		return (&SetView{View: *c.View, Replace: true}).apply(s)
	case c.Plugin != nil:
		return c.Plugin.apply(s)
	case c.Access != nil:
		s.Users, s.Roles, s.Providers, s.Directory = nil, nil, nil, Directory{}
		s.Catalog++
		return s.restoreAccess(c.Access)
	default:
		return s.mirrorNames(c.Names, at)
	}
}

func (s *State) mirrorCreation(info *api.CollectionInfo, at uint64) *Result {
	exists := s.Collections.live.Has(info.Name)
	result := s.createCollection(&CreateCollection{Name: info.Name, Options: info.Options.Exact(), Time: at})
	if exists || result.Code != api.CodeOK || info.HashName == "" {
		return result
	}
	created := s.alter(s.Collections.live.Get(info.Name))
	created.HashName = info.HashName
	return s.fence(created)
}

func (s *State) mirrorDefinition(want *api.Descriptor, at uint64) *Result {
	have, rejection := s.collection(want.Collection.Name)
	if rejection != nil {
		return rejection
	}
	// A reference would keep its index from being replaced.
	unbound := *have
	unbound.Policies = withoutPolicy(have.Policies, api.PolicyReferences)
	if result := s.mirrorIndexes(&unbound, want.Indexes, at); result.Code != api.CodeOK {
		return result
	}
	c := s.alter(s.Collections.byID.Get(have.ID))
	c.Options, c.Policies = withOrder(want.Collection.Options, 0), have.Policies
	s.addOrderIndex(c)
	if c.Audit.Own() != want.Collection.Audited {
		c.Audit, c.IndexesAt = s.auditOf(c, want.Collection.Audited), s.Catalog
	}
	changed := c.mirrorPolicies(want.Policies, at)
	if len(changed) > 0 {
		s.journalCollection(at, api.CatalogAltered, c)
	}
	if slices.Contains(changed, api.PolicyAccess) || slices.Contains(changed, api.PolicyCollation) { // reads must observe them too
		return s.bind(c)
	}
	return s.fence(c)
}

// mirrorPolicies returns the kinds of policies that it has changed.
func (c *Collection) mirrorPolicies(want []api.Policy, at uint64) (changed []string) {
	for _, p := range slices.Concat(c.Policies, want) {
		var have, body []byte
		if own := c.Policy(p.Kind); own != nil {
			have = own.Body
		}
		if wanted := api.FindPolicy(want, p.Kind); wanted != nil {
			body = wanted.Body
		}
		if !bytes.Equal(have, body) {
			c.setPolicy(p.Kind, body, at)
			changed = append(changed, p.Kind)
		}
	}
	return changed
}

// indexSteps returns the commands that give a collection exactly some indexes besides its own. They repeat a failed build.
func indexSteps(c *Collection, want []api.IndexInfo, at uint64) (steps []operation) {
	for _, x := range c.IndexInfos() {
		name := x.Spec.Name
		if c.HasOwnIndex(name) {
			continue
		}
		i := slices.IndexFunc(want, func(other api.IndexInfo) bool { return other.Spec.Name == name })
		if i < 0 || !isAdjustable(&x, &want[i]) {
			steps = append(steps, &DropIndex{Collection: c.Name, Name: name})
			continue
		}
		if hidden := want[i].Spec.Hidden; hidden != x.Spec.Hidden {
			steps = append(steps, &HideIndex{Collection: c.Name, Name: name, Hidden: hidden})
		}
		if after := want[i].Spec.ExpireAfter; after != x.Spec.ExpireAfter {
			steps = append(steps, &ExpireIndex{Collection: c.Name, Name: name, After: after})
		}
		if global := want[i].Spec.Global; global != x.Spec.Global {
			steps = append(steps, &SetGlobal{Collection: c.Name, Name: name, Global: global, Time: at})
		}
	}
	for _, x := range want {
		create := &CreateIndex{Collection: c.Name, Spec: x.Spec, Time: at, Definition: x.Definition, Unbuilt: x.Unbuilt}
		create.Replace = isRedefined(c, &x)
		steps = append(steps, create)
	}
	return steps
}

// isRedefined reports whether an index stays, and gets another MongoDB definition, as when prepareUnique becomes
// unique.
func isRedefined(c *Collection, want *api.IndexInfo) bool {
	have, ok := c.Index(want.Spec.Name)
	if !ok || want.Spec.IsSearch() || len(have.Definition) == 0 || len(want.Definition) == 0 {
		return false
	}
	info := api.IndexInfo{Spec: have.Spec, Failed: have.Failed}
	stays := isAdjustable(&info, want) && have.Spec.Global == want.Spec.Global
	return stays && !bytes.Equal(have.Definition, want.Definition)
}

// isAdjustable reports whether an index can become another one without a build.
func isAdjustable(have, want *api.IndexInfo) bool {
	if have.Unbuilt || want.Unbuilt {
		return have.Unbuilt == want.Unbuilt && bytes.Equal(have.Definition, want.Definition) && have.Spec.Equal(&want.Spec)
	}
	adjusted := have.Spec
	adjusted.Hidden, adjusted.ExpireAfter = want.Spec.Hidden, want.Spec.ExpireAfter
	adjusted.Global = want.Spec.Global
	return have.Failed == "" && adjusted.Equal(&want.Spec)
}

func (s *State) mirrorNames(names []NewName, at uint64) *Result {
	all := map[CollectionID]*Collection{}
	for _, n := range names {
		c := s.Collections.byID.Get(n.Number)
		if c == nil || c.Dropping() || c.Renaming != nil || all[c.ID] != nil {
			return reject(api.CodeVersionConflict, "collection %d has changed meanwhile", n.Number)
		}
		all[c.ID] = c
	}
	renames := slices.DeleteFunc(slices.Clone(names), func(n NewName) bool { return n.To == "" })
	for _, n := range renames {
		if holder := s.Collections.live.Get(n.To); holder != nil && all[holder.ID] == nil {
			return reject(api.CodeCollectionExists, "this cluster has a collection %s that no link may replace (rename it at the primary)", n.To)
		}
		if rejection := s.rejectUnavailableName(n.To); rejection != nil {
			return rejection
		}
	}
	began := s.Catalog + 1
	for _, n := range names {
		have := s.Collections.byID.Get(n.Number)
		if len(renames) == 0 {
			s.mirrorDrop(have, at)
			continue
		}
		closed := s.alter(have)
		closed.Bound, closed.Renaming = Closed, &Renaming{Catalog: began, Time: at, To: n.To}
		s.fence(closed)
	}
	return &Result{}
}

func (s *State) mirrorDrop(c *Collection, at uint64) {
	before := *s
	drop := &DropCollection{Request: api.RequestID{Time: at}, Name: c.Name}
	if api.IsTemporary(c.Name) {
		s.dropCollection(drop, nil)
		return
	}
	s.leaveNameByDrop(c) // if that exceeds the limit, the primary has kept nothing either
	s.beginRetainingDrop(c, at)
	s.revise(&before, &Command{DropCollection: drop})
}

func (c *Mirror) traits() traits {
	t := traits{kind: kindMirror, version: accessVersion, level: Level5, request: &c.Request, grows: len(c.Names) == 0}
	switch {
	case c.Create != nil:
		t.name = c.Create.Name
	case c.Define != nil:
		t.name, t.revises = c.Define.Collection.Name, (*State).droppedParts
	case c.View != nil:
		t.name, t.revises = c.View.Name, (*State).viewPart
	case c.Access != nil:
		t.revises = (*State).accessParts
	}
	return t
}

func (c *Mirror) describe(*State) (action, collection, detail string) {
	switch {
	case c.Create != nil:
		detail = "a new collection"
	case c.Define != nil:
		detail = "a definition"
	case c.View != nil:
		detail = "a view"
	case c.Plugin != nil:
		detail = "plugin " + c.Plugin.Plugin.Name
	case c.Access != nil:
		detail = "users and roles"
	default:
		detail = "renames and drops"
	}
	return "follow primary", c.traits().name, detail
}

func (c *Mirror) fields(f *codec) {
	f.request(&c.Request)
	number(f, &c.Links)
	present(f, &c.Create, func(info *api.CollectionInfo) { f.message(info) })
	present(f, &c.Define, func(d *api.Descriptor) { f.message(d) })
	each(f, &c.Names, func(n *NewName) {
		number(f, &n.Number)
		f.text(&n.To)
	})
	present(f, &c.View, f.view)
	present(f, &c.Plugin, func(p *SetPlugin) { p.fields(f) })
	present(f, &c.Access, func(all *api.AccessState) { f.message(all) })
}

// present visits a value that may be nil, after a flag.
func present[T any](f *codec, v **T, visit func(*T)) {
	exists := *v != nil
	if f.bool(&exists); !exists {
		return
	}
	set(f, v, new(T))
	visit(*v)
}
