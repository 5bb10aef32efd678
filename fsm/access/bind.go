package access

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/series"
	"github.com/impossibledb/idb/placement"
)

// Bind returns the rules of a user in a collection, or nil if nothing restricts the user there. The ID prefixes
// are those of the grants on name. c is nil if the collection does not exist. A nil subject is unrestricted.
//
// In a read of the past, name may belong to another collection by now. The policies of both then apply.
func Bind(v *placement.View, name string, c *placement.Collection, s *Subject) *Rules {
	if s == nil {
		return nil
	}
	g := grants{v, name}
	r := Rules{ReadPrefixes: g.prefixes(s.Roles, api.RightRead), WritePrefixes: g.prefixes(s.Roles, api.RightWrite)}
	applying := [2]*Policy{policyFor(v, c, s)}
	if current := v.Protection(name); current != nil && c != nil && current.ID != c.ID {
		applying[1] = policyFor(v, current, s)
	}
	if applying[1] == nil && readsOnlyRecords(g, s) {
		applying[1] = recordsPolicy()
	}
	if applying == [2]*Policy{} && r.ReadPrefixes == nil && r.WritePrefixes == nil {
		return nil
	}
	key := binding{policies: applying, name: strings.Clone(name), subject: string(s.Encode())}
	key.meta = series.SortedField(c)
	if len(v.Roles) > 0 {
		key.roles = &v.Roles[0]
	}
	return bindings.get(key, func() (*Rules, int) {
		own, _ := DecodeSubject([]byte(key.subject)) // s may refer to a request
		rules := (&source{applying, grants{v, key.name}, cmp.Or(own, &Subject{}), r, key.meta}).bind(nil)
		if !rules.Policy && r.ReadPrefixes == nil && r.WritePrefixes == nil {
			return nil, len(key.subject)
		}
		return rules, len(key.subject) + 3*len(rules.identity)
	})
}

// source is what rules are made of, beside the values of their lookups.
type source struct {
	policies [2]*Policy
	grants   grants
	subject  *Subject
	prefixes Rules  // has only the ID prefixes
	meta     string // series.SortedField
}

func (x *source) bind(values []doc.Raw) *Rules {
	r, bound := x.prefixes, &rule{}
	table := &lookupTable{values: values}
	r.IndexedSearch = true
	for _, p := range x.policies {
		if p == nil {
			continue
		}
		b := &binder{policy: p, subject: x.subject, collection: x.grants.name, table: table, meta: x.meta}
		one, roles, restricts := p.combine(x.grants, b)
		bound.narrow(&one.rule)
		if p == x.policies[0] { // the other one is only for reads of the past
			r.operations = one.operations
		}
		r.Roles = append(r.Roles, roles...)
		r.Policy = r.Policy || restricts
		r.IndexedSearch = r.IndexedSearch && p.Version >= 2
	}
	r.IndexedSearch = r.IndexedSearch && r.Policy
	bound.read, bound.write = within(r.ReadPrefixes, bound.read), within(r.WritePrefixes, bound.write)
	rules := compile(bound, r)
	if r.Policy && len(table.all) > 0 {
		rules.lookups, rules.source = table.all, x
		rules.identity += string(table.encodeReads())
	}
	return rules
}

// binding is all that a user's rules depend on.
type binding struct {
	policies            [2]*Policy
	roles               *api.Role // the first of the cluster's, which views share until one changes
	name, subject, meta string
}

var (
	policies = cache[*byte, *Policy]{} // by the address of the body, which views share until it changes
	bindings = cache[binding, *Rules]{}
)

// policyFor returns a collection's policy, or nil if it has none or exempts the user.
func policyFor(v *placement.View, c *placement.Collection, s *Subject) *Policy {
	p := policyOf(c)
	if p == nil || p.exempts(v, c, s) {
		return nil
	}
	return p
}

// policyOf returns a collection's policy, or nil. One that this build cannot read has no rules.
func policyOf(c *placement.Collection) *Policy {
	if c == nil {
		return nil
	}
	stored := c.Policy(api.PolicyAccess)
	if stored == nil {
		return nil
	}
	return policies.get(&stored.Body[0], func() (*Policy, int) {
		p, err := Parse(stored.Body)
		if err != nil {
			p = &Policy{}
		}
		return p, len(stored.Body)
	})
}

// exempts reports whether a user manages a collection by a role without a rule, and so could remove the policy.
func (p *Policy) exempts(v *placement.View, c *placement.Collection, s *Subject) bool {
	var unnamed placement.User
	for _, role := range s.Roles {
		if p.rules[role] == nil && (p.exempt == nil || slices.Contains(p.exempt, role)) {
			unnamed.Roles = append(unnamed.Roles, role)
		}
	}
	if !v.Allowed(&unnamed, api.RightManage, c.Name) {
		return false
	}
	now, ok := v.CollectionByID(c.ID) // a read of the past may know it by a former name
	return !ok || v.Allowed(&unnamed, api.RightManage, now.Name)
}

// grants are the permissions of roles on one collection.
type grants struct {
	view *placement.View
	name string
}

// prefixes returns the ID prefixes to which roles limit a permission; nil: they have it on all IDs, or on none.
func (g grants) prefixes(roles []string, right api.Rights) []string {
	user := &placement.User{User: api.User{Roles: roles}}
	if g.view.Allowed(user, right, g.name) {
		return nil
	}
	return g.view.Prefixes(user, right, g.name)
}

// have reports whether roles have one of some permissions on any documents.
func (g grants) have(roles []string, rights api.Rights) bool {
	return len(g.view.Prefixes(&placement.User{User: api.User{Roles: roles}}, rights, g.name)) > 0
}

// combination is the rules of several roles.
type combination struct {
	rule
	operations operations
}

// combine returns one rule without variables, and the roles that it comes from. It has the documents of all
// of them, and all their restrictions of fields: otherwise one role would reveal a field in the documents of
// another. restricts is false if one role allows all that the user's permissions do.
func (p *Policy) combine(g grants, b *binder) (all *combination, roles []string, restricts bool) {
	s := b.subject
	roles = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(s.Roles))), func(role string) bool { return p.rules[role] == nil })
	if len(roles) == 0 && p.rules[OtherRoles] != nil {
		roles = []string{OtherRoles}
	}
	// documents returns what a role adds for a permission. A filter that its rule only implies must not widen
	// what another role permits, unless the role is a mere label for the grants of roles without a rule.
	documents := func(role []string, right api.Rights, filter doc.Raw, stated bool) doc.Raw {
		if !stated && !g.have(role, right) && (g.have(role, api.RightRead|api.RightInsert) || g.have(roles, right)) {
			return noDocuments
		}
		if own := g.prefixes(role, right); !slices.Equal(own, g.prefixes(s.Roles, right)) {
			return within(own, filter)
		}
		return filter
	}
	unlimited := func(filter doc.Raw, right api.Rights) bool { return filter == nil || !g.have(s.Roles, right) }
	writing := api.RightWrite
	if !g.have(s.Roles, writing) { // the gateway lets only inserts through, if anything
		writing = api.RightInsert
	}
	all = &combination{}
	var reads, writes []doc.Raw
	var each []rule
	for i, role := range roles {
		r := p.rules[role]
		b.reading = true
		read := documents(roles[i:i+1], api.RightRead, b.filter(r.read), r.statesRead)
		b.reading = false
		right := writing
		if g.have(roles[i:i+1], api.RightInsert) && !g.have(roles[i:i+1], api.RightWrite) {
			right = api.RightInsert
		}
		write := documents(roles[i:i+1], right, b.filter(r.write), r.statesWrite)
		own := rule{write: write, insert: b.filter(r.insert), update: b.filter(r.update), delete: b.filter(r.delete)}
		if right != writing { // its documents must not widen the write permission of another role
			own.insertsOnly, own.update, own.delete = true, noDocuments, noDocuments
		}
		writesAll := unlimited(write, writing) && (!own.hasOperations() || !g.have(s.Roles, writing))
		if unlimited(read, api.RightRead) && writesAll && len(r.hidden)+len(r.masks)+len(r.readOnly) == 0 {
			return &combination{}, nil, false
		}
		each = append(each, own)
		reads, writes = append(reads, read), append(writes, write)
		all.hidden, all.readOnly = append(all.hidden, r.hidden...), append(all.readOnly, r.readOnly...)
		all.masks = append(all.masks, r.masks...)
	}
	if len(all.hidden)+len(all.masks) > 0 {
		all.hidden = append(all.hidden, api.ExpansionMarker) // it has hashes of fields
	}
	all.read, all.write = anyOf(reads), anyOf(writes)
	all.operations = combineOperations(each)
	return all, roles, true
}

// narrow adds the restrictions of another rule.
func (r *rule) narrow(other *rule) {
	r.read = allOf(r.read, other.read)
	r.write = allOf(r.write, other.write)
	r.hidden = append(r.hidden, other.hidden...)
	r.readOnly = append(r.readOnly, other.readOnly...)
	r.masks = append(r.masks, other.masks...)
}

// allOf returns the conjunction of two filters, where nil stands for all documents.
func allOf(a, b doc.Raw) doc.Raw {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	}
	return object("$and", array(a, b))
}

// anyOf returns the disjunction of filters, where nil stands for all documents.
func anyOf(filters []doc.Raw) doc.Raw {
	if slices.ContainsFunc(filters, func(f doc.Raw) bool { return f == nil }) {
		return nil
	}
	switch filters = slices.DeleteFunc(filters, noDocuments.Equal); len(filters) {
	case 0:
		return noDocuments
	case 1:
		return filters[0]
	}
	return object("$or", array(filters...))
}

// within adds to a filter that the ID has one of the prefixes, if there are any.
func within(prefixes []string, filter doc.Raw) doc.Raw {
	if prefixes == nil {
		return filter
	}
	var each []doc.Raw
	for _, p := range prefixes {
		each = append(each, object(doc.FieldID, object("$regex", doc.AppendString(nil, "^"+regexp.QuoteMeta(p)))))
	}
	return allOf(anyOf(each), filter)
}

// Confine adds ID prefixes to a user's filter, for nodes that know no rules. A filter evaluates its $and
// conditions first, so the inner one keeps the user's away from other documents, on which it could fail.
func Confine(filter doc.Raw, prefixes []string) doc.Raw {
	if len(filter) == 0 {
		filter = doc.EmptyMap()
	}
	return object("$and", array(object("$and", array(doc.EmptyMap(), within(prefixes, nil))), filter))
}

// compile completes r with a rule that has no variables.
func compile(bound *rule, r Rules) *Rules {
	r.Read, r.Write = compileFilter(bound.read), compileFilter(bound.write)
	r.Hidden, r.ReadOnly = slices.Compact(slices.Sorted(slices.Values(bound.hidden))), slices.Compact(slices.Sorted(slices.Values(bound.readOnly)))
	root := &field{}
	for _, path := range r.Hidden {
		root.at(path).hidden = true
	}
	// Of several masks of a field, the one that keeps the least comes first.
	slices.SortFunc(bound.masks, func(a, b mask) int { return cmp.Or(strings.Compare(a.path, b.path), a.keepLast-b.keepLast) })
	var masks []doc.Raw
	for _, m := range bound.masks {
		if f := root.at(m.path); !f.hidden && !f.masked {
			f.masked, f.keepLast, r.Masked = true, m.keepLast, append(r.Masked, m.path)
			masks = append(masks, merge(object("path", doc.AppendString(nil, m.path)), object("keepLast", doc.AppendInt(nil, int64(m.keepLast)))))
		}
	}
	if root.inside != nil {
		r.concealed = root
	}
	if r.Read != nil || r.concealed != nil {
		read := bound.read
		if read == nil {
			read = doc.EmptyMap()
		}
		parts := []doc.Raw{object("read", read), object("hidden", stringArray(r.Hidden)), object("masked", array(masks...))}
		if r.IndexedSearch {
			parts = append(parts, object(indexedSearch, doc.AppendBool(nil, true)))
		}
		r.reads = merge(parts...)
	}
	r.identity = string(r.reads)
	return &r
}

// compileFilter returns a filter that matches nothing if a claim does not fit its operator.
func compileFilter(raw doc.Raw) *query.Filter {
	if raw == nil {
		return nil
	}
	f, err := parseFilter(raw)
	if err != nil {
		f, _ = parseFilter(noDocuments)
	}
	return f
}

// maxCachedBytes bounds the sources of a cache's values.
const maxCachedBytes = 8 << 20

// cache keeps the results of a pure function. It is emptied when it is full.
type cache[K comparable, V any] struct {
	mu     sync.RWMutex
	values map[K]V // guarded by mu
	bytes  int     // guarded by mu
}

func (c *cache[K, V]) get(key K, compute func() (value V, bytes int)) V {
	c.mu.RLock()
	value, ok := c.values[key]
	c.mu.RUnlock()
	if ok {
		return value
	}
	value, bytes := compute()
	const overhead = 512
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.values == nil || c.bytes > maxCachedBytes {
		c.values, c.bytes = map[K]V{}, 0
	}
	c.values[key], c.bytes = value, c.bytes+bytes+overhead
	return value
}
