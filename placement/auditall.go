package placement

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// The setting AuditAll is stored in the descriptors, so requests and shard groups treat a collection
// as if SetAudit had been applied to it. A group records writes only after it has received the
// descriptor. A collection that is created under the setting is therefore Unconfirmed, and accepts
// no write, until every group has.

// AuditOf is the auditing of a collection.
type AuditOf struct {
	Audited     api.Audited // what is recorded
	Added       api.Audited // the part of Audited that ends with the setting AuditAll
	Unconfirmed bool
}

// Own returns the part that SetAudit has set.
func (a AuditOf) Own() api.Audited { return a.Audited &^ a.Added }

// auditOf returns the auditing of a collection under the current settings, given its own.
func (s *State) auditOf(c *Collection, own api.Audited) AuditOf {
	stored := s.Collections.byID.Get(c.ID)
	unconfirmed := (stored == nil || stored.Audit.Unconfirmed) && !mutant.On(mutant.AuditUnconfirmed)
	if !s.Settings.Audits(c.Name) {
		return AuditOf{Audited: own, Unconfirmed: unconfirmed && own != 0 && s.Level >= Level5} // it has taken an audited name
	}
	const all = api.AuditReads | api.AuditWrites
	return AuditOf{Audited: all, Added: all &^ own, Unconfirmed: unconfirmed}
}

// applyAuditAll updates the descriptors after a change of the setting. Retained collections are
// included, because they can be read at an earlier time, and undropped.
func (s *State) applyAuditAll() {
	for c := range s.Collections.All() {
		if len(c.Pending) == 0 && s.auditOf(c, c.Audit.Own()) != c.Audit {
			s.fence(s.alter(c))
		}
	}
}

// awaitAudit waits until a new collection accepts writes, and returns it as it is then.
func (s *Service) awaitAudit(ctx context.Context, c *Collection) (*View, *Collection, error) {
	ctx, cancel := context.WithTimeout(ctx, s.opts.AttemptTimeout)
	defer cancel()
	v, err := s.WaitFor(ctx, func(v *View) bool {
		now, ok := v.Numbered(c.Name, c.ID)
		return !ok || !now.Audit.Unconfirmed
	})
	if err != nil {
		return v, nil, api.Refuse(api.CodeUnavailable, "%s: it is audited, and not every shard group knows this new collection yet (retry)", c.Name)
	}
	now, ok := v.Numbered(c.Name, c.ID)
	if !ok {
		return v, nil, NotFound(v, c.Name)
	}
	return v, now, nil
}

// Sections of records. The first ends a command or a revision, and both precede the history in a state:
//
//	| 120 | the setting, unless it is 0 |
//	| 121 | for each collection: added, unconfirmed |
const (
	auditAllSection   = 120
	auditAddedSection = 121
)

func (f *codec) auditAll(a *api.AuditAll) {
	if f.section(auditAllSection, *a != 0) {
		number(f, a)
		f.require(*a != 0, "an audit of nothing")
	}
}

func (f *codec) auditAdded(all []*Collection) {
	isAdded := func(c *Collection) bool { return c.Audit.Added != 0 || c.Audit.Unconfirmed }
	if !f.section(auditAddedSection, slices.ContainsFunc(all, isAdded)) {
		return
	}
	for _, c := range all {
		number(f, &c.Audit.Added)
		f.bool(&c.Audit.Unconfirmed)
	}
}
