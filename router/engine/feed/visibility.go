package feed

import (
	"bytes"
	"cmp"
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// Viewer returns the current roles and claims of a feed's user. It is called for each batch, after any wait.
// A nil Viewer or result sees everything.
type Viewer func() *access.Subject

// visibility is what a user sees of one batch. Rules are bound by the collection's ID, so the changes of a
// renamed or dropped collection stay under its policy.
type visibility struct {
	r       *Reader
	view    *placement.View
	subject *access.Subject
	name    string // by which the feed is permitted; empty: that of each collection
	bound   map[placement.CollectionID]*access.Rules
}

func (r *Reader) visibility(viewer Viewer, name string) *visibility {
	s := &visibility{r: r, view: r.Opts.Placement.View(), name: name, bound: map[placement.CollectionID]*access.Rules{}}
	if viewer != nil {
		s.subject = viewer()
	}
	return s
}

// rules returns nil if the user sees all of a collection.
func (s *visibility) rules(id placement.CollectionID) *access.Rules {
	rules, known := s.bound[id]
	if !known && s.subject != nil {
		c, _ := s.view.CollectionByID(id)
		if rules = access.Bind(s.view, cmp.Or(s.name, c.Name), &c, s.subject); !rules.LimitsReads() {
			rules = nil
		}
		s.bound[id] = rules
	}
	return rules
}

// complete is rules with the values of their lookups. The changes must have been read before its first call.
func (s *visibility) complete(ctx context.Context, id placement.CollectionID) (*access.Rules, *api.Error) {
	rules := s.rules(id)
	if !rules.ReadsLookups() {
		return rules, nil
	}
	rules, e := s.r.reads.CompleteRules(ctx, rules)
	if e == nil {
		s.bound[id] = rules
	}
	return rules, e
}

func (s *visibility) limits(id placement.CollectionID) bool { return s.rules(id) != nil }

// purged reports whether a collection's policy is no longer known. Only the node's buffer still has its changes.
func (s *visibility) purged(id placement.CollectionID) bool {
	if s.subject == nil || s.view.Level < placement.Level4 {
		return false
	}
	_, exists := s.view.CollectionByID(id)
	return !exists
}

// selectChanges returns the visible changes that pass a selection. They must have their pre-images.
func (s *visibility) selectChanges(ctx context.Context, changes []fsm.Change, wanted *selection) ([]fsm.Change, error) {
	kept := changes[:0]
	for _, c := range changes {
		if c.Before.Version != 0 && len(c.Before.Body) == 0 && !c.Document.Deleted && s.limits(c.Collection) {
			if e := s.readBefore(ctx, &c); e != nil {
				return nil, e
			}
		}
		rules, e := s.complete(ctx, c.Collection)
		if e != nil {
			return nil, e
		}
		if c.Before.Version != 0 && len(c.Before.Body) == 0 && rules != nil && rules.Policy { // the user may have seen it
			return nil, api.Refuse(api.CodeHistoryExpired, "a version was erased, so the access policy cannot be applied to the next change")
		}
		if !reveal(rules, &c) {
			continue
		}
		matches, err := wanted.apply(ctx, &c)
		if err != nil {
			return nil, err
		}
		if matches {
			kept = append(kept, c)
		}
	}
	return kept, nil
}

// readBefore fetches a pre-image that was too large for its event. An erased one stays empty.
func (s *visibility) readBefore(ctx context.Context, c *fsm.Change) *api.Error {
	coll, _ := s.view.CollectionByID(c.Collection)
	reply, e := s.r.reads.Get(ctx, &api.GetRequest{Collection: coll.Name, IDs: []string{c.ID}, AtVersion: c.Before.Version})
	if e != nil {
		return e
	}
	got := &reply.Results[0]
	if c.Before.Body = got.Doc.Body; got.Error != nil && got.Error.Code.Retryable() {
		return got.Error
	}
	return nil
}

// reveal turns a change into the change of the visible documents, and reports whether there is one.
func reveal(rules *access.Rules, c *fsm.Change) bool {
	if rules == nil {
		return true
	}
	stored := c.Before.Body
	existed := c.Before.Version != 0
	was := existed && rules.Show(&c.Before)
	is := !c.Document.Deleted && rules.Show(&c.Document)
	switch {
	case !was && !is:
		return false
	case !was:
		if c.Before = (api.Document{}); existed { // clients recognize an insert by its timestamps
			c.Document.CreatedAt = c.Document.UpdatedAt
			c.Provenance.Kind, c.Provenance.Paths = txn.Inserted, ""
		}
	case !is && !c.Document.Deleted:
		c.Document.Body, c.Document.Deleted = nil, true
		c.Provenance.Kind, c.Provenance.Paths = txn.Deleted, ""
	case is && rules.ConcealsFields():
		if bytes.Equal(c.Before.Body, c.Document.Body) {
			return false
		}
		if c.Provenance.Paths != "" { // they may name concealed fields
			c.Provenance.Paths = api.UnknownPaths
		}
	}
	if was && mutant.On(mutant.FeedShowsHidden) {
		c.Before.Body = stored
	}
	return true
}
