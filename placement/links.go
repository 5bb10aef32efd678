package placement

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/reference"
)

const (
	kindSetLinks = 126
	// linksSection follows the consumers in the record of a state that has had links.
	linksSection = 126
)

// Links are the cluster's links with other clusters. They are not part of the catalog's history or of
// backups, and a published value is never modified.
type Links struct {
	Version uint64 // counts the changes
	Name    string // of this cluster
	Standby bool   // only links may write
	All     []Link
}

// LinkState says whether a Link replicates. The numbers are stored.
type LinkState uint8

// A dropped link stays, because its other cluster lacks the later tombstones.
const (
	LinkActive LinkState = iota
	LinkPaused
	LinkDropped
	LinkForgotten
	// An exact link stops before its standby is promoted, and stays afterwards, for the return of the former primary.
	LinkPromoting
	LinkPromoted
)

// Link is one end of a link.
type Link struct {
	Name     string
	ID       api.RequestID
	Outgoing bool   // this cluster is the source
	Cluster  string // the ID of the other one
	Spec     api.LinkSpec
	State    LinkState
	Retries  uint64 // counts the requests to retry its parked changes, or to reseed an exact standby
}

// SetLinks replaces the links, if they are still at Links.Version. It is applied at most once per Request.
type SetLinks struct {
	Request        api.RequestID
	Action, Detail string // for the audit log
	Links          Links
}

// Exists reports whether the link has not been dropped.
func (l *Link) Exists() bool {
	return l.State < LinkDropped || l.Spec.Exact && l.State >= LinkPromoting
}

// Merges reports whether the link exists and exchanges merge states.
func (l *Link) Merges() bool { return l.Exists() && !l.Spec.Exact }

// ClusterName returns the name of the other cluster.
func (l *Link) ClusterName() string {
	if l.Outgoing {
		return l.Spec.TargetName
	}
	return l.Spec.SourceName
}

// Settings returns the link's settings for a collection, and whether the link covers it.
func (l *Link) Settings(name string) (api.LinkCollection, bool) {
	for _, c := range l.Spec.Collections {
		if c.Name == name {
			return c, true
		}
	}
	return api.LinkCollection{Name: name}, l.Spec.All && !isSystem(name)
}

// HasSeveralWriters reports whether both clusters of the link may write a collection.
func (l *Link) HasSeveralWriters(name string) bool {
	c, covered := l.Settings(name)
	return covered && l.Exists() && c.Owner == "" && !l.Spec.Standby
}

func isSystem(name string) bool { return strings.HasPrefix(name, "system.") }

// IsLinkCollection reports whether links keep their records in a collection. Those have copies of any
// document under other IDs, so only a grant on all documents of the cluster covers them.
func IsLinkCollection(name string) bool { return name == api.LinkRecords || name == api.LinkStates }

// ReadOnly returns why only links may write to the collection of a name, or "".
func (l *Links) ReadOnly(name string) string {
	if isSystem(name) && !l.freezes(name) {
		return ""
	}
	if l.Standby {
		return "this cluster is a read-only standby (write to the primary, or run idb link promote)"
	}
	for i := range l.All {
		if link := &l.All[i]; link.Exists() && !link.Outgoing {
			if c, _ := link.Settings(name); c.Owner != "" && c.Owner != l.Name {
				return "the collection is read-only here, because cluster " + c.Owner + " owns it (write there)"
			}
		}
	}
	return ""
}

func (l *Links) isReplica(c *Collection) bool {
	return l.ReadOnly(c.Name) != "" && (c.Policy(api.PolicyMaterialized) == nil || l.IsFrozen())
}

// rejectWriters rejects a constraint, if there is one, on a collection that several clusters may write.
func (l *Links) rejectWriters(name, constraint string) *Result {
	for i := range l.All {
		link := &l.All[i]
		if constraint != "" && link.HasSeveralWriters(name) {
			return reject(api.CodeLinkRejected, "%s: %s cannot hold while link %s lets several clusters write the collection (give the collection an owner in the link)", name, constraint, link.Name)
		}
	}
	return nil
}

const (
	collatedIDs = "the uniqueness of IDs under a default collation"
	sizeLimit   = "the limit of a capped collection"
)

// constraintOf names a constraint of a collection that spans documents, or returns "".
func (s *State) constraintOf(c *Collection) string {
	unique := slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.Spec.Unique && !x.Dropped && x.Failed == "" })
	switch {
	case unique && c.Policy(api.PolicyCollation) != nil:
		return collatedIDs
	case unique || len(c.Options.Unique) > 0:
		return "a unique index"
	case len(c.references)+len(s.Collections.Referrers(c.Name)) > 0:
		return "a reference"
	case c.Policy(api.PolicyStreams) != nil:
		return "the order of a stream"
	}
	return ""
}

// rejectForLinks rejects a command that would change the documents of a read-only collection, or add a
// constraint that linked clusters cannot enforce.
func (s *State) rejectForLinks(c *Command) *Result {
	switch {
	case len(s.Links.All) == 0 && !s.Links.Standby:
	case c.CreateCollection != nil && c.CreateCollection.Implicit:
		if s.Collections.named(c.CreateCollection.Name) == nil {
			return s.rejectReadOnly(c.CreateCollection.Name)
		}
	case c.CreateCollection != nil && len(c.CreateCollection.Options.Unique) > 0:
		return s.Links.rejectWriters(c.CreateCollection.Name, "a unique index")
	case c.CreateCollection != nil && c.CreateCollection.Options.Capped() && s.Level >= Level5:
		return s.Links.rejectWriters(c.CreateCollection.Name, sizeLimit)
	case c.SetOptions != nil && c.SetOptions.Options.Capped() && s.Level >= Level5:
		if have := s.Collections.named(c.SetOptions.Collection); have != nil && !have.Options.Capped() {
			return s.Links.rejectWriters(have.Name, sizeLimit)
		}
	case c.CreateIndex != nil && c.CreateIndex.Spec.Unique:
		return s.Links.rejectWriters(c.CreateIndex.Collection, "a unique index")
	case c.SetPolicy != nil:
		return s.rejectLinkedPolicy(c.SetPolicy)
	case c.DropCollection != nil:
		return s.rejectReadOnly(c.DropCollection.Name)
	case c.Clone != nil:
		return s.rejectNewName(s.Collections.named(c.Clone.Source), c.Clone.Name)
	case c.Undrop != nil:
		return s.rejectLinkedUndrop(c.Undrop)
	case c.Rename != nil:
		for _, n := range c.Rename.Names {
			if rejection := s.rejectReadOnly(n.From); rejection != nil {
				return rejection
			}
			if rejection := s.rejectNewName(s.Collections.named(n.From), n.To); rejection != nil {
				return rejection
			}
		}
	}
	return nil
}

func (s *State) rejectReadOnly(name string) *Result {
	why := s.Links.ReadOnly(name)
	if c := s.Collections.named(name); why == "" || c != nil && !c.Replica {
		return nil
	}
	return reject(api.CodeWriteRejected, "%s: %s", name, why)
}

// rejectNewName checks a collection, which may be nil, under the name that it is about to get.
func (s *State) rejectNewName(c *Collection, name string) *Result {
	if rejection := s.rejectReadOnly(name); rejection != nil || c == nil {
		return rejection
	}
	return s.Links.rejectWriters(name, s.constraintOf(c))
}

func (s *State) rejectLinkedUndrop(u *Undrop) *Result {
	var last *Collection
	for c := range s.Collections.Retained() {
		if c.Name == u.Name && (u.Number == 0 || u.Number == c.ID) {
			last = c
		}
	}
	if u.To == "" {
		return s.rejectNewName(last, u.Name)
	}
	return s.rejectNewName(last, u.To)
}

func (s *State) rejectLinkedPolicy(c *SetPolicy) *Result {
	collates := c.Change.Kind == api.PolicyCollation || slices.ContainsFunc(c.Also, func(p api.PolicyChange) bool { return p.Kind == api.PolicyCollation })
	switch {
	case c.Create && len(c.Options.Unique) > 0:
		return s.Links.rejectWriters(c.Collection, "a unique index")
	case c.Create && c.Options.Capped() && s.Level >= Level5:
		return s.Links.rejectWriters(c.Collection, sizeLimit)
	case collates && s.Level >= Level5: // its index follows in a change of its own
		return s.Links.rejectWriters(c.Collection, collatedIDs)
	case c.Change.Kind == api.PolicyStreams:
		return s.Links.rejectWriters(c.Collection, "the order of a stream")
	case c.Change.Kind == api.PolicyCascades && len(c.Change.Body) > 0: // it is set first, and a link would copy it
		return s.Links.rejectWriters(c.Collection, "a reference")
	case c.Change.Kind != api.PolicyReferences:
		return nil
	}
	all, _ := reference.Decode(c.Change.Body) // setPolicy reports an invalid one
	for _, r := range all {
		for _, name := range []string{c.Collection, r.To} {
			if rejection := s.Links.rejectWriters(name, "a reference"); rejection != nil {
				return rejection
			}
		}
	}
	return nil
}

// apply fences the collections that become read-only or writable.
func (c *SetLinks) apply(s *State) *Result {
	if c.Links.Version != s.Links.Version {
		return reject(api.CodeVersionConflict, "the links have changed meanwhile (retry)")
	}
	for have := range s.Collections.Prefixed("") {
		if rejection := c.Links.rejectWriters(have.Name, s.constraintOf(have)); rejection != nil {
			return rejection
		}
	}
	s.Links = c.Links
	s.Links.Version++
	s.Catalog++
	for have := range s.Collections.All() {
		switch {
		case have.Replica == s.Links.isReplica(have):
		case have.Dropping():
			dropped := *have
			s.put(&dropped)
		default:
			s.fence(s.alter(have))
		}
	}
	return &Result{}
}

func (l *Links) size() int {
	if l.Version == 0 {
		return 0
	}
	return encodedSize((*codec).links, l)
}

func (c *SetLinks) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Action, &c.Detail)
	f.links(&c.Links)
}

func (c *SetLinks) traits() traits {
	level := Level4
	if slices.ContainsFunc(c.Links.All, func(l Link) bool { return l.Spec.Source.Cert != "" || l.Spec.Exact }) {
		level = Level5
	}
	return traits{kind: kindSetLinks, version: accessVersion, level: level, request: &c.Request, grows: true}
}

func (c *SetLinks) describe(*State) (action, collection, detail string) {
	return c.Action, "", c.Detail
}

func (f *codec) links(l *Links) {
	number(f, &l.Version)
	f.text(&l.Name)
	f.bool(&l.Standby)
	each(f, &l.All, func(link *Link) {
		f.text(&link.Name)
		f.request(&link.ID)
		f.bool(&link.Outgoing)
		f.text(&link.Cluster)
		number(f, &link.State)
		number(f, &link.Retries)
		f.message(&link.Spec)
	})
}

func (f *codec) linksOf(s *State, all []*Collection) {
	if !f.section(linksSection, s.Links.Version > 0) {
		return
	}
	f.links(&s.Links)
	for _, c := range all {
		set(f, &c.Replica, s.Links.isReplica(c))
	}
}
