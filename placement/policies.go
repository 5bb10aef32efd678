package placement

import (
	"bytes"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// A policy is a rule that the write hooks of its kind enforce. The placement group stores its body and
// does not interpret it. A change is fenced (see descriptor.go).

// The earlier versions that a collection keeps of each kind. The last one is always kept.
const (
	maxPolicyVersions     = 20
	maxPolicyHistoryBytes = 512 << 10
)

// SetPolicy sets or removes a policy. It is applied at most once per Request.
type SetPolicy struct {
	Request    api.RequestID
	Collection string
	Change     api.PolicyChange
	Time       uint64
	// Create creates the collection with Options and the policy. If it exists, it must have both.
	Create  bool
	Options api.CollectionOptions
	Also    []api.PolicyChange // further policies of a collection that Create creates
}

// DefaultCollation returns the default collation of a collection, or nil.
func (v *View) DefaultCollation(name string) []byte {
	if c, ok := v.Collection(name); ok && c.Policy(api.PolicyCollation) != nil {
		return c.Policy(api.PolicyCollation).Body
	}
	return nil
}

// Policy returns the current policy of a kind, or nil. It must not be modified.
func (c *Collection) Policy(kind string) *api.Policy { return api.FindPolicy(c.Policies, kind) }

func (s *State) setPolicy(c *SetPolicy) *Result {
	change := &c.Change
	if change.Kind == api.PolicyAccess && len(change.Body) == 0 && !change.Conditional {
		if r := s.unprotect(c.Collection, func(kept *Collection) { kept.Policies = nil }); r != nil {
			return r
		}
	}
	have, missing := s.collection(c.Collection)
	if c.Create && change.Kind == api.PolicyReferences {
		return reject(api.CodeBadPolicy, "%s: references need an index, so they cannot be created with the collection", c.Collection)
	}
	if c.Create {
		if r := s.createCollection(&CreateCollection{Request: c.Request, Name: c.Collection, Options: c.Options, Time: c.Time}); r.Code != api.CodeOK {
			return r
		}
		if missing != nil { // no write can know the collection without its policy, so it needs no fence
			have, _ = s.collection(c.Collection)
			created := s.alter(have)
			created.setPolicy(change.Kind, change.Body, c.Time)
			for _, p := range c.Also {
				created.setPolicy(p.Kind, p.Body, c.Time)
			}
			return s.put(created)
		}
		for _, p := range c.Also {
			if old := have.Policy(p.Kind); old == nil || !bytes.Equal(old.Body, p.Body) {
				return otherPolicy(c.Collection, p.Kind)
			}
		}
	}
	if missing != nil {
		return missing
	}
	if change.Kind == api.PolicyMaterialized && len(have.references)+len(s.Collections.Referrers(have.Name)) > 0 {
		return reject(api.CodeBadPolicy, "%s has a reference or is the target of one, so it cannot become a materialized view (drop the reference first)", c.Collection)
	}
	if change.Kind == api.PolicyReferences {
		admitted := *change
		if admitted.Body, missing = s.admitReferences(have, change.Body); missing != nil {
			return missing
		}
		change = &admitted
	}
	var current api.Policy
	if p := have.Policy(change.Kind); p != nil {
		current = *p
	}
	switch {
	case change.Conditional && change.IfVersion != current.Version:
		return reject(api.CodeVersionConflict, "%s: the %s policy is at version %d, the change expected %d (re-read and retry)", c.Collection, change.Kind, current.Version, change.IfVersion)
	case bytes.Equal(change.Body, current.Body):
		return &Result{Collection: have.Info()}
	case c.Create:
		return otherPolicy(c.Collection, change.Kind)
	}
	changed := s.alter(have)
	changed.setPolicy(change.Kind, change.Body, c.Time)
	s.journalCollection(c.Time, api.CatalogAltered, changed)
	if mutant.On(mutant.PolicyUnfenced) {
		return s.put(changed)
	}
	if (change.Kind == api.PolicyAccess || change.Kind == api.PolicyCollation) && changed.Bound != Closed { // reads must observe it too
		return s.bind(changed)
	}
	return s.fence(changed)
}

func otherPolicy(collection, kind string) *Result {
	return reject(api.CodeCollectionExists, "collection %s exists with a different %s policy (change the policy, or drop the collection first)", collection, kind)
}

// setPolicy adds a version of a policy to the copy that State.alter returned. An empty body removes it.
func (c *Collection) setPolicy(kind string, body []byte, at uint64) {
	next := api.Policy{Kind: kind, Version: 1, Time: at, Body: body}
	history := slices.Clone(c.PolicyHistory)
	if old := c.Policy(kind); old != nil {
		history = append(history, *old)
	}
	for _, p := range history {
		if p.Kind == kind {
			next.Version = p.Version + 1
		}
	}
	c.Policies = withoutPolicy(c.Policies, kind)
	if len(body) == 0 {
		history = append(history, next)
	} else {
		c.Policies = append(c.Policies, next)
		slices.SortFunc(c.Policies, func(a, b api.Policy) int { return strings.Compare(a.Kind, b.Kind) })
	}
	versions, size := 0, 0
	for i := len(history) - 1; i >= 0; i-- {
		if history[i].Kind != kind {
			continue
		}
		if versions, size = versions+1, size+len(history[i].Body); versions > 1 && (versions > maxPolicyVersions || size > maxPolicyHistoryBytes) {
			history = slices.Delete(history, i, i+1)
		}
	}
	c.PolicyHistory = history
}

func withoutPolicy(all []api.Policy, kind string) (others []api.Policy) {
	for _, p := range all {
		if p.Kind != kind {
			others = append(others, p)
		}
	}
	return others
}

func (c *Collection) policiesSize() (n int) {
	for _, p := range slices.Concat(c.Policies, c.PolicyHistory) {
		n += fixedBytes + len(p.Kind) + len(p.Body)
	}
	return n
}

// policyParts returns the revision records of a collection's policies:
//
//	| 7 | kind | collection | the policy |
func (s *State) policyParts(name string) map[string]string {
	parts := map[string]string{}
	c, missing := s.collection(name)
	if missing != nil {
		return parts
	}
	for i := range c.Policies {
		f := newRevision(api.RevisionPolicy, c.Policies[i].Kind)
		number(f, &c.ID)
		key := string(f.out)
		f.policy(&c.Policies[i])
		parts[key] = string(f.out)
	}
	return parts
}

func (c *SetPolicy) describe(*State) (action, collection, detail string) {
	switch {
	case c.Create:
		return "create collection", c.Collection, "with a " + c.Change.Kind + " policy"
	case len(c.Change.Body) == 0:
		return "remove policy", c.Collection, c.Change.Kind
	}
	return "set policy", c.Collection, c.Change.Kind
}

func (c *SetPolicy) fields(f *codec) {
	f.request(&c.Request)
	f.text(&c.Collection, &c.Change.Kind)
	number(f, &c.Change.IfVersion, &c.Time)
	f.bytes(&c.Change.Body)
	f.bool(&c.Change.Conditional, &c.Create)
	f.options(&c.Options)
	each(f, &c.Also, func(p *api.PolicyChange) {
		f.text(&p.Kind)
		f.bytes(&p.Body)
	})
}

func (c *SetPolicy) traits() traits {
	return traits{
		kind: kindSetPolicy, version: indexesVersion, level: Level4,
		request: &c.Request, name: c.Collection, grows: len(c.Change.Body) > 0, revises: (*State).policyParts,
	}
}

func (c *SetPolicy) apply(s *State) *Result { return s.setPolicy(c) }

func (f *codec) policy(p *api.Policy) {
	f.text(&p.Kind)
	number(f, &p.Version, &p.Time)
	f.bytes(&p.Body)
}

// Policies follow the descriptors in the record of a state that has any:
//
//	| 70 | for each collection: its policies, their earlier versions |
const policiesSection = 70

func (f *codec) policies(all []*Collection) {
	hasPolicies := func(c *Collection) bool { return len(c.Policies)+len(c.PolicyHistory) > 0 }
	if !f.section(policiesSection, slices.ContainsFunc(all, hasPolicies)) {
		return
	}
	for _, c := range all {
		each(f, &c.Policies, f.policy)
		each(f, &c.PolicyHistory, f.policy)
	}
}
