package links

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/definition"
)

const (
	// settledLagMillis is the lag below which new unique indexes and references follow. Earlier, the documents
	// may not satisfy them yet.
	settledLagMillis = 2000
	maxWarnings      = 20
)

// describe returns the definitions that follow a link, and what the link does not replicate.
func describe(rules definition.Rules, v *placement.View, link *placement.Link) (all []api.Descriptor, warnings []string) {
	var ordered []string
	for c := range v.Collections.Prefixed("") {
		settings, covered := link.Settings(c.Name)
		if !covered {
			continue
		}
		if why := whyNotReplicated(rules, c); why != "" {
			warnings = append(warnings, c.Name+" is not replicated: it is "+why)
			continue
		}
		d := api.Descriptor{Collection: api.CollectionInfo{Name: c.Name, Options: api.CollectionOptions{Separator: c.Options.Separator}}}
		if !link.Spec.NoDefinitions {
			hasOtherOwner := settings.Owner != "" && settings.Owner != v.Links.Name
			d = definitionOf(rules, c, c.Replica || hasOtherOwner)
			for _, omitted := range rules.Plan(nil, &api.Descriptor{Policies: c.Policies}, definition.Link).Omitted {
				warnings = append(warnings, c.Name+": "+omitted)
			}
		}
		if c.Options.InsertionOrder() && !link.Spec.Standby {
			ordered = append(ordered, c.Name)
		}
		all = append(all, d)
	}
	if len(ordered) > 0 {
		warnings = append(warnings, "the insertion order is not replicated, also that of a capped collection: "+strings.Join(ordered, ", "))
	}
	for _, view := range v.Views {
		if _, covered := link.Settings(view.Name); covered && !link.Spec.NoDefinitions {
			all = append(all, api.Descriptor{Collection: api.CollectionInfo{Name: view.Name}, View: &view})
		}
	}
	return all, warnings
}

// definitionOf describes a collection without what differs between clusters. In a copy of another cluster's collection,
// a reference can fail because a filter excludes its targets. It stays in the description, or the owner would remove it.
func definitionOf(rules definition.Rules, c *placement.Collection, isCopy bool) api.Descriptor {
	d := api.Descriptor{Collection: api.CollectionInfo{Name: c.Name, Options: c.Options, Audited: c.Audit.Own()}}
	for _, x := range c.IndexInfos() {
		if x.Failed == "" && (!x.Spec.Unique || len(x.Building) == 0) {
			d.Indexes = append(d.Indexes, api.IndexInfo{Spec: x.Spec, Definition: x.Definition, Unbuilt: x.Unbuilt})
		}
	}
	for _, p := range rules.Carried(c.Policies, definition.Link) {
		if p.Kind != api.PolicyReferences {
			d.Policies = append(d.Policies, api.Policy{Kind: p.Kind, Body: p.Body})
		}
	}
	all := slices.Clone(c.References())
	if isCopy {
		all = c.AllReferences()
	}
	if len(all) > 0 {
		for i := range all {
			all[i] = reference.Reference{Field: all[i].Field, To: all[i].To, OnDelete: all[i].OnDelete}
		}
		d.Policies = append(d.Policies, api.Policy{Kind: api.PolicyReferences, Body: reference.Encode(all)})
	}
	return d
}

// follower is the part of a puller that applies the source's changes of definitions. It compares them with
// the definitions that it has applied before, so the target's own indexes and policies stay.
type follower struct {
	catalog   uint64                     // the source's version of the following
	source    map[string]*api.Descriptor // by name
	omitted   []string                   // the source's warnings
	followed  map[string]*api.Descriptor // as stored; nil: not loaded
	failures  map[string]string          // by name
	awaited   []string                   // collections whose constraints may not hold here yet
	unsettled bool                       // constraints and parked changes wait for the link to catch up
}

// differences names the rules of the source that do not hold here, because no change can give them to the
// collection, or because this cluster has its own.
func (p *puller) differences() (all []string) {
	v := p.view()
	for name, d := range p.source {
		c, exists := v.Collection(name)
		if !exists || d.View != nil || p.link.Spec.NoDefinitions {
			continue
		}
		fixed := func(o api.CollectionOptions) api.CollectionOptions {
			return api.CollectionOptions{Unique: o.Unique, Separator: o.Separator}
		}
		if !fixed(c.Options).Equal(fixed(d.Collection.Options)) {
			all = append(all, name+" does not have the source's unique fields and separator, which cannot change")
		}
		own := c.Policy(api.PolicyAccess)
		if want := d.Policy(api.PolicyAccess); want != nil && (own == nil || !bytes.Equal(own.Body, want.Body)) {
			all = append(all, name+" does not have the source's access policy, because this cluster has changed its own")
		}
		if d.Collection.Audited&^c.Audit.Own() != 0 {
			all = append(all, name+" is not audited as at the source, because this cluster has changed its own setting")
		}
	}
	slices.Sort(all)
	return all
}

func (p *puller) warnings() []string {
	return cleanWarnings(slices.Concat(p.omitted, slices.Sorted(maps.Values(p.failures)), p.differences()))
}

func cleanWarnings(all []string) []string {
	all = all[:min(len(all), maxWarnings)]
	for i := range all {
		all[i] = audit.Clean(all[i], 500)
	}
	return all
}

func (f *follower) hasSchemaOfSource(c *placement.Collection) bool {
	own, d := c.Policy(api.PolicySchema), f.source[c.Name]
	return own != nil && d != nil && bytes.Equal(own.Body, definition.PolicyBody(d, api.PolicySchema))
}

// isEnforcedBySource reports whether the source has a reference, and both of its collections are read-only here.
// Then it holds once all changes have arrived, although no part of a large transaction may satisfy it.
func (p *puller) isEnforcedBySource(c *placement.Collection, r *reference.Reference) bool {
	target, exists := p.view().Collection(r.To)
	source := p.source[c.Name]
	if !c.Replica || !exists || !target.Replica || source == nil || p.source[r.To] == nil {
		return false
	}
	theirs := reference.Find(reference.Of(source.Policies), r.Field)
	return theirs != nil && theirs.To == r.To
}

// hasOnlyIndexesOfSource reports whether the source has each unique index and constraint of a collection.
func (p *puller) hasOnlyIndexesOfSource(name string) bool {
	c, exists := p.view().Collection(name)
	if !exists {
		return true
	}
	source := cmp.Or(p.followed[name], new(api.Descriptor))
	isOwn := func(x api.IndexInfo) bool {
		theirs := definition.IndexNamed(source, x.Spec.Name)
		return x.Spec.Unique && (theirs == nil || !definition.Equal(&theirs.Spec, &x.Spec))
	}
	sameFields := api.CollectionOptions{Unique: c.Options.Unique}.Equal(api.CollectionOptions{Unique: source.Collection.Options.Unique})
	return sameFields && !slices.ContainsFunc(c.IndexInfos(), isOwn)
}

func (p *puller) receiveDefinitions(ctx context.Context, reply *api.PullReply) error {
	p.source, p.omitted, p.awaited = map[string]*api.Descriptor{}, reply.Warnings, nil
	for i := range reply.Definitions {
		d := &reply.Definitions[i]
		if _, covered := p.link.Settings(d.Collection.Name); covered {
			if p.source[d.Collection.Name] = d; !definition.Equal(d, withoutNewConstraints(nil, d)) {
				p.awaited = append(p.awaited, d.Collection.Name)
			}
		}
	}
	if err := p.followDefinitions(ctx, false); err != nil {
		return err
	}
	p.catalog = reply.Catalog
	return nil
}

// awaitsConstraints reports whether a unique index or a reference of the source is still to be created or built
// here. A standby that is promoted before would accept writes that violate it.
func (p *puller) awaitsConstraints() bool {
	v := p.view()
	p.awaited = slices.DeleteFunc(p.awaited, func(name string) bool {
		c, _ := v.Collection(name)
		isBuilding := func(x api.IndexInfo) bool { return x.Spec.Unique && x.Failed == "" && len(x.Building) > 0 }
		followed := p.failures[name] != "" || definition.Equal(p.followed[name], p.source[name])
		return followed && (c == nil || !slices.ContainsFunc(c.IndexInfos(), isBuilding))
	})
	return len(p.awaited) > 0
}

func (p *puller) loadFollowed(ctx context.Context) error {
	followed := map[string]*api.Descriptor{}
	for d, err := range p.db.Scan(ctx, api.ScanRequest{Collection: api.LinkRecords, Prefix: p.prefix + "definition/"}) {
		var record definitionRecord
		var descriptor api.Descriptor
		if err != nil {
			return err
		}
		if err := cmp.Or(decode(&d, &record), api.Decode(record.Descriptor, &descriptor)); err != nil {
			return err
		}
		followed[descriptor.Collection.Name] = &descriptor
	}
	p.followed = followed
	return nil
}

// followDefinitions applies what has changed at the source. What this cluster rejects becomes a warning.
func (p *puller) followDefinitions(ctx context.Context, settled bool) error {
	if p.followed == nil {
		if err := p.loadFollowed(ctx); err != nil {
			return err
		}
	}
	p.failures = map[string]string{}
	wanted := maps.Clone(p.source)
	for name, old := range p.followed {
		if old.View != nil && wanted[name] == nil {
			wanted[name] = &api.Descriptor{Collection: old.Collection, View: &api.View{}} // dropped
		}
	}
	changed := false
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		old, next := p.followed[name], wanted[name]
		if old != nil && definition.Equal(old, next) {
			continue
		}
		if changed = true; !settled {
			next = withoutNewConstraints(old, next)
		}
		if err := p.follow(ctx, old, next); err != nil {
			return err
		}
		if p.failures[name] != "" { // the next change of the source's catalog tries again
			continue
		}
		err := p.turn.Do(ctx, func() error {
			b := p.newBatch()
			b.records[p.prefix+"definition/"+collectionPrefix(name)] = encode(&definitionRecord{api.Append(nil, next)})
			return p.commit(ctx, b)
		})
		if err != nil {
			return err
		}
		p.followed[name] = next
	}
	p.unsettled = !settled && (p.unsettled || changed)
	return nil
}

func withoutNewConstraints(old, next *api.Descriptor) *api.Descriptor {
	d := *next
	old = cmp.Or(old, new(api.Descriptor))
	d.Indexes = slices.DeleteFunc(slices.Clone(d.Indexes), func(x api.IndexInfo) bool { return x.Spec.Unique && definition.IndexNamed(old, x.Spec.Name) == nil })
	d.Policies = slices.DeleteFunc(slices.Clone(d.Policies), func(p api.Policy) bool {
		return p.Kind == api.PolicyReferences && old.Policy(p.Kind) == nil
	})
	return &d
}

// createCollection creates a collection that this cluster lacks, for a document of the source.
func (p *puller) createCollection(ctx context.Context, name string) error {
	d := cmp.Or(p.source[name], &api.Descriptor{Collection: api.CollectionInfo{Name: name}})
	if err := p.follow(ctx, nil, withoutNewConstraints(p.followed[name], d)); err != nil {
		return err
	}
	if _, exists := p.view().Collection(name); !exists {
		return api.Refuse(api.CodeBadCollection, "%s cannot be created in this cluster", name)
	}
	return nil
}

// follow applies the difference between two definitions of the source. old is nil at first.
func (p *puller) follow(ctx context.Context, old, next *api.Descriptor) error {
	name := next.Collection.Name
	for _, req := range p.alterations(old, next) {
		var e *api.Error
		if req.Action == definition.SetAudit {
			_, e = p.e.Auth.SetAudit(ctx, &api.SetAuditRequest{Collection: name, Audited: req.Audited, RequestID: p.e.NewRequestID()})
		} else {
			_, e = p.node.Alter(ctx, &req.AlterRequest)
		}
		switch {
		case e == nil, e.Code == api.CodeIndexNotFound, e.Code == api.CodeCollectionNotFound && req.Action == api.AlterDropView:
		case e.Code.Retryable() || e.Code.Unknown() || req.Policy.Kind == api.PolicyAccess: // no document arrives without its access policy
			return e
		default:
			p.failures[name] = fmt.Sprintf("a definition of %s has not followed the link: %v", name, e)
		}
	}
	return nil
}

func (p *puller) alterations(old, next *api.Descriptor) []definition.Change {
	name, rules := next.Collection.Name, p.e.CopyRules()
	if next.View != nil && next.View.On == "" {
		return []definition.Change{{AlterRequest: api.AlterRequest{Name: name, Action: api.AlterDropView}}}
	}
	want := *next
	want.Collection.Options = want.Collection.Options.Exact()
	var have *api.Descriptor
	if c, exists := p.view().Collection(name); exists {
		own := definitionOf(rules, c, c.Replica)
		have = followedPart(old, &want, &own)
	} else if old != nil && old.View == nil && next.View == nil { // this cluster has dropped it
		return nil
	}
	if kept := p.view().Protection(name); have == nil && kept != nil { // the new collection takes it over
		want.Collection.Audited |= kept.Audit.Own()
		if own := kept.Policy(api.PolicyAccess); own != nil && !bytes.Equal(own.Body, definition.PolicyBody(p.followed[name], api.PolicyAccess)) {
			want.Policies = slices.DeleteFunc(slices.Clone(want.Policies), func(p api.Policy) bool { return p.Kind == api.PolicyAccess })
		}
	}
	plan := rules.Plan(have, &want, definition.Link)
	return plan.All()
}

// followedPart returns what a link may change of the target's definition: what the source has changed since old,
// unless the target has its own. In all other parts the result equals next.
func followedPart(old, next, own *api.Descriptor) *api.Descriptor {
	have := &api.Descriptor{Collection: next.Collection}
	if old == nil {
		old = new(api.Descriptor)
	} else {
		have.Collection.Options = old.Collection.Options
	}
	if own.Collection.Audited == old.Collection.Audited {
		have.Collection.Audited = old.Collection.Audited
	}
	for _, x := range next.Indexes {
		switch was, here := definition.IndexNamed(old, x.Spec.Name), definition.IndexNamed(own, x.Spec.Name); {
		case was != nil && definition.Equal(was, &x), here != nil && definition.Equal(here, &x):
			have.Indexes = append(have.Indexes, x)
		case was != nil && here != nil:
			have.Indexes = append(have.Indexes, *here)
		}
	}
	for _, x := range old.Indexes {
		if definition.IndexNamed(next, x.Spec.Name) == nil {
			have.Indexes = append(have.Indexes, x)
		}
	}
	for _, p := range slices.Concat(old.Policies, next.Policies) {
		if p.Body = definition.PolicyBody(old, p.Kind); !bytes.Equal(p.Body, definition.PolicyBody(own, p.Kind)) {
			p.Body = definition.PolicyBody(next, p.Kind)
		}
		have.Policies = append(have.Policies, p)
	}
	return have
}
