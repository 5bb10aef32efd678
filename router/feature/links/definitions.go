package links

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/placement"
)

const (
	// settledLagMillis is the lag below which new unique indexes and references follow. Earlier, the documents
	// may not satisfy them yet.
	settledLagMillis = 2000
	maxWarnings      = 20
)

var followingPolicies = []string{api.PolicyAccess, api.PolicySchema, api.PolicyStreams, api.PolicyCollation, api.PolicyTimeSeries, api.PolicyReferences}

// describe returns the definitions that follow a link, and what the link does not replicate.
func describe(v *placement.View, link *placement.Link) (all []api.Descriptor, warnings []string) {
	for c := range v.Collections.Prefixed("") {
		if _, covered := link.Settings(c.Name); !covered {
			continue
		}
		if why := whyNotReplicated(c); why != "" {
			warnings = append(warnings, c.Name+" is not replicated: it is "+why)
			continue
		}
		d := api.Descriptor{Collection: api.CollectionInfo{Name: c.Name, Options: api.CollectionOptions{Separator: c.Options.Separator}}}
		if !link.Spec.NoDefinitions {
			d = definitionOf(c)
		}
		all = append(all, d)
	}
	for _, view := range v.Views {
		if _, covered := link.Settings(view.Name); covered && !link.Spec.NoDefinitions {
			all = append(all, api.Descriptor{Collection: api.CollectionInfo{Name: view.Name}, View: &view})
		}
	}
	return all, warnings
}

// definitionOf describes a collection without what differs between clusters.
func definitionOf(c *placement.Collection) api.Descriptor {
	d := api.Descriptor{Collection: api.CollectionInfo{Name: c.Name, Options: c.Options}}
	for _, x := range c.IndexInfos() {
		if x.Failed == "" && (!x.Spec.Unique || len(x.Building) == 0) {
			d.Indexes = append(d.Indexes, api.IndexInfo{Spec: x.Spec, Definition: x.Definition, Unbuilt: x.Unbuilt})
		}
	}
	for _, kind := range followingPolicies {
		if p := c.Policy(kind); p != nil && kind != api.PolicyReferences {
			d.Policies = append(d.Policies, api.Policy{Kind: kind, Body: p.Body})
		}
	}
	if all := slices.Clone(c.References()); len(all) > 0 {
		for i := range all {
			all[i] = reference.Reference{Field: all[i].Field, To: all[i].To, OnDelete: all[i].OnDelete}
		}
		d.Policies = append(d.Policies, api.Policy{Kind: api.PolicyReferences, Body: reference.Encode(all)})
	}
	return d
}

func policyBody(d *api.Descriptor, kind string) []byte {
	if p := d.Policy(kind); p != nil {
		return p.Body
	}
	return nil
}

func indexNamed(d *api.Descriptor, name string) *api.IndexInfo {
	if i := slices.IndexFunc(d.Indexes, func(x api.IndexInfo) bool { return x.Spec.Name == name }); i >= 0 {
		return &d.Indexes[i]
	}
	return nil
}

func equal(a, b api.Message) bool { return bytes.Equal(api.Append(nil, a), api.Append(nil, b)) }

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

func (f *follower) warnings() []string {
	all := slices.Concat(f.omitted, slices.Sorted(maps.Values(f.failures)))
	all = all[:min(len(all), maxWarnings)]
	for i := range all {
		all[i] = audit.Clean(all[i], 500)
	}
	return all
}

func (f *follower) hasSchemaOfSource(c *placement.Collection) bool {
	own, d := c.Policy(api.PolicySchema), f.source[c.Name]
	return own != nil && d != nil && bytes.Equal(own.Body, policyBody(d, api.PolicySchema))
}

func (p *puller) receiveDefinitions(ctx context.Context, reply *api.PullReply) error {
	p.source, p.omitted, p.awaited = map[string]*api.Descriptor{}, reply.Warnings, nil
	for i := range reply.Definitions {
		d := &reply.Definitions[i]
		if _, covered := p.link.Settings(d.Collection.Name); covered {
			if p.source[d.Collection.Name] = d; !equal(d, withoutNewConstraints(nil, d)) {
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
		followed := p.failures[name] != "" || equal(p.followed[name], p.source[name])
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
		if old != nil && equal(old, next) {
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
		err := p.inTurn(ctx, func() error {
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
	d.Indexes = slices.DeleteFunc(slices.Clone(d.Indexes), func(x api.IndexInfo) bool { return x.Spec.Unique && indexNamed(old, x.Spec.Name) == nil })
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
		req.Name = name
		_, e := p.node.Alter(ctx, &req)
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

func (p *puller) alterations(old, next *api.Descriptor) (all []api.AlterRequest) {
	name, options := next.Collection.Name, next.Collection.Options
	c, exists := p.view().Collection(name)
	var own api.Descriptor
	switch {
	case next.View != nil && next.View.On == "":
		return []api.AlterRequest{{Action: api.AlterDropView}}
	case next.View != nil:
		return []api.AlterRequest{{Action: api.AlterReplaceView, View: *next.View}}
	case exists:
		own = definitionOf(c)
	case old != nil && old.View == nil: // this cluster has dropped it
		return nil
	default:
		all = append(all, api.AlterRequest{Action: api.AlterCreate, Options: options.Exact()})
	}
	if old == nil {
		old = new(api.Descriptor)
	} else if was := old.Collection.Options; was.RetentionSeconds != options.RetentionSeconds || was.RetentionVersions != options.RetentionVersions {
		retention := api.CollectionOptions{RetentionSeconds: options.RetentionSeconds, RetentionVersions: options.RetentionVersions}
		all = append(all, api.AlterRequest{Action: api.AlterOptions, Options: retention, SetRetention: true, SetVersions: true})
	}
	for _, x := range next.Indexes {
		all = append(all, indexAlterations(indexNamed(old, x.Spec.Name), indexNamed(&own, x.Spec.Name), x)...)
	}
	for _, kind := range followingPolicies {
		was, is, here := policyBody(old, kind), policyBody(next, kind), policyBody(&own, kind)
		if !bytes.Equal(was, is) && bytes.Equal(here, was) {
			all = append(all, api.AlterRequest{Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: kind, Body: is}})
		}
	}
	for _, x := range old.Indexes { // after the references that needed them
		if indexNamed(next, x.Spec.Name) == nil {
			all = append(all, api.AlterRequest{Action: api.AlterDropIndex, Index: x})
		}
	}
	return all
}

// indexAlterations returns the changes that follow from an index of the source. was and own may be nil.
func indexAlterations(was, own *api.IndexInfo, x api.IndexInfo) []api.AlterRequest {
	create := api.AlterRequest{Action: api.AlterCreateIndex, Index: x}
	switch {
	case was != nil && equal(was, &x), own != nil && equal(own, &x):
		return nil
	case was == nil || own == nil:
		return []api.AlterRequest{create}
	}
	adjusted := own.Spec
	adjusted.Hidden, adjusted.ExpireAfter = x.Spec.Hidden, x.Spec.ExpireAfter
	if !equal(&adjusted, &x.Spec) {
		return []api.AlterRequest{{Action: api.AlterDropIndex, Index: x}, create}
	}
	all := []api.AlterRequest{{Action: api.AlterHideIndex, Index: x}}
	if x.Spec.Expires {
		all = append(all, api.AlterRequest{Action: api.AlterExpireIndex, Index: x})
	}
	return all
}
