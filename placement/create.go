package placement

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// CreateCollection creates a collection, or does nothing if one with the same options exists. Implicit marks a
// creation by a first write: it accepts an existing collection with any options, and the setting ExplicitCollections
// rejects it. It is applied at most once per Request.
type CreateCollection struct {
	Request  api.RequestID
	Name     string
	Options  api.CollectionOptions
	Time     uint64
	Implicit bool
}

func (c *CreateCollection) traits() traits {
	return traits{
		kind: kindCreateCollection, level: levelIf(usesOrder(c.Options), Level4),
		request: &c.Request, name: c.Name, grows: true,
	}
}

func (c *CreateCollection) apply(s *State) *Result { return s.createCollection(c) }

func (c *CreateCollection) describe(*State) (action, collection, detail string) {
	if c.Implicit {
		detail = "by writing"
	}
	return "create collection", c.Name, detail
}

func (c *CreateCollection) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Name)
	f.options(&c.Options)
	number(f, &c.Time)
	f.bool(&c.Implicit)
}

func (s *State) createCollection(c *CreateCollection) *Result {
	if have := s.Collections.named(c.Name); have != nil && (!have.Dropping() || !mutant.On(mutant.NameReused)) {
		if have.Dropping() {
			r := reject(api.CodeUnavailable, "collection %s is being dropped and cannot be created again until every shard group has confirmed (retry)", c.Name)
			r.Collection = have.Info()
			return r
		}
		if !c.Implicit && !have.Options.Equal(withOrder(c.Options, have.Options.Order)) {
			r := reject(api.CodeCollectionExists, "collection %s exists with other options: %s (drop it first, or create it with these)", c.Name, describeOptions(have.Options))
			r.Collection = have.Info()
			return r
		}
		return &Result{Collection: have.Info()}
	}
	if s.ViewNamed(c.Name) != nil {
		return reject(api.CodeBadCollection, "%s", IsView(c.Name))
	}
	if c.Implicit && s.Settings.ExplicitCollections {
		return reject(api.CodeCollectionNotFound, "collection %s does not exist, and this cluster creates none by writing (create it first: idb collection create %s)", c.Name, c.Name)
	}
	if err := CheckCollectionName(c.Name, s.Level.orFirst()); err != nil {
		return reject(api.CodeBadCollection, "%v", err)
	}
	if err := CheckCollectionOptions(c.Options, s.Level.orFirst()); err != nil {
		return reject(api.CodeBadCollection, "%s: %v", c.Name, err)
	}
	n := s.Collections.Len() - s.Collections.retained
	if n >= s.maxCollections() && (s.Level < Level5 || !isOfNodes(c.Name)) {
		return reject(api.CodeBadCollection, "the cluster has %d collections, which is the limit (drop one first)", n)
	}
	if s.NextCollection >= maxCollectionID {
		return reject(api.CodeBadCollection, "the cluster has created %d collections in its life, which is the limit", s.NextCollection)
	}
	options := withOrder(c.Options, s.defaultOrder(c.Name))
	if rejection := s.rejectOrder(&Collection{Name: c.Name, Options: options}); rejection != nil {
		return rejection
	}
	s.NextCollection++
	if mutant.On(mutant.CollectionIDAgain) {
		s.NextCollection = CollectionID(s.Collections.Len() + 1)
	}
	created := &Collection{ID: s.NextCollection, Name: c.Name, Options: options, CreatedAt: c.Time}
	s.takeName(created, c.Time)
	s.journalCollection(c.Time, api.CatalogCreated, created)
	s.Catalog++
	s.addOrderIndex(created)
	if s.Settings.Audits(c.Name) || created.Audit.Audited != 0 {
		return s.fence(created)
	}
	return s.put(created)
}

// DropCollection removes a collection's name. Each shard group then removes its documents and confirms that. It is
// applied at most once per Request.
type DropCollection struct {
	Request api.RequestID
	Name    string
	Retain  bool // it can be undropped; see undrop.go
}

func (c *DropCollection) traits() traits {
	return traits{
		kind: kindDropCollection, level: levelIf(c.Retain, Level4),
		request: &c.Request, name: c.Name, revises: (*State).droppedParts,
	}
}

func (c *DropCollection) apply(s *State) *Result { return s.dropCollection(c, nil) }

func (c *DropCollection) describe(*State) (action, collection, detail string) {
	return "drop collection", c.Name, ""
}

func (c *DropCollection) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Name)
	if f.more(c.Retain) {
		f.bool(&c.Retain)
		f.require(c.Retain, "a flag that is not set")
	}
}

// dropCollection ignores the references of the collections that are dropped together with it.
func (s *State) dropCollection(c *DropCollection, together map[string]bool) *Result {
	have := s.Collections.named(c.Name)
	if have == nil {
		return reject(api.CodeCollectionNotFound, "collection %s does not exist", c.Name)
	}
	if have.Dropping() { // another request is dropping it; both wait for that
		return &Result{Collection: have.Info()}
	}
	if rejection := s.rejectIfReferenced(have, together); rejection != nil {
		return rejection
	}
	if c.Name == api.PluginRecords && len(s.Plugins) > 0 {
		return reject(api.CodeBadCollection, "%s has the modules of the installed plugins (remove them first, with idb plugin remove)", c.Name)
	}
	if rejection := s.leaveNameByDrop(have); rejection != nil {
		return rejection
	}
	if c.Retain {
		return s.beginRetainingDrop(have, c.Request.Time)
	}
	dropped := *have
	dropped.Pending = s.groupIDs()
	s.journalCollection(c.Request.Time, api.CatalogDropped, &dropped)
	s.Catalog++
	return s.put(&dropped)
}

// FinishDrop confirms that one group has applied the drop of a collection. All changes of the collection's documents
// in that group are at or below Time. At cluster level 1, Time is zero, which means unknown.
type FinishDrop struct {
	Collection CollectionID
	Group      GroupID
	Time       uint64
}

func (*FinishDrop) traits() traits { return traits{kind: kindFinishDrop, level: Level1} }

func (c *FinishDrop) apply(s *State) *Result { return s.finishDrop(c) }

func (c *FinishDrop) fields(f *codec) {
	number(f, &c.Collection)
	number(f, &c.Group)
	if f.more(c.Time != 0) {
		number(f, &c.Time)
		f.require(c.Time != 0, "a drop that ended at no time")
	}
}

func (s *State) finishDrop(c *FinishDrop) *Result {
	have, _ := s.CollectionByID(c.Collection)
	at := slices.Index(have.Pending, c.Group)
	if at < 0 {
		return &Result{} // already confirmed
	}
	have.Pending = slices.Delete(slices.Clone(have.Pending), at, at+1)
	s.Catalog++
	if s.Level >= Level2 { // the collection ends after its last change in every group
		s.Journal.Closed = max(s.Journal.Closed, c.Time)
	}
	if len(have.Pending) > 0 {
		s.put(&have)
		return &Result{}
	}
	s.Collections = s.Collections.with(have.ID, nil)
	if have.DroppedAt == 0 { // the journal already has the end of a retained one
		s.journalCollection(c.Time, api.CatalogGone, &have)
	}
	return &Result{}
}

// describeOptions describes the options that a matching creation would have to specify.
func describeOptions(o api.CollectionOptions) string {
	retention := "the cluster's retention"
	switch o.RetentionSeconds {
	case 0:
	case api.RetainForever:
		retention = "retention for ever"
	default:
		retention = fmt.Sprintf("retention %ds", o.RetentionSeconds)
	}
	text := fmt.Sprintf("separator %q, %s", o.Separator, retention)
	if o.RetentionVersions > 0 {
		text += fmt.Sprintf(", at least %d versions", o.RetentionVersions)
	}
	for _, u := range o.Unique {
		text += ", unique " + u.Name()
	}
	if o.Capped() {
		text += fmt.Sprintf(", capped at %d bytes and %d documents", o.CappedBytes, cmp.Or(o.CappedDocuments, api.MaxCappedDocuments))
	} else if o.InsertionOrder() {
		text += ", insertion order"
	}
	return text
}
