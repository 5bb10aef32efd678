package access

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// Bind returns the rules of a user in a collection, or nil if nothing restricts the user there. The ID prefixes
// are those of the grants on name. c is nil if the collection does not exist. A nil subject is unrestricted.
func Bind(v *placement.View, name string, c *placement.Collection, s *Subject) *Rules {
	if s == nil {
		return nil
	}
	user := &placement.User{User: api.User{Name: s.User, Roles: s.Roles}}
	prefixes := func(right api.Rights) []string {
		if v.Allowed(user, right, name) {
			return nil
		}
		return v.Prefixes(user, right, name)
	}
	r := Rules{ReadPrefixes: prefixes(api.RightRead), WritePrefixes: prefixes(api.RightWrite)}
	p := policyOf(c)
	if p != nil {
		r.Roles, r.Policy = p.rolesOf(v, c, s)
	}
	if !r.Policy && r.ReadPrefixes == nil && r.WritePrefixes == nil {
		return nil
	}
	key := binding{prefixes: string(array(stringArray(r.ReadPrefixes), stringArray(r.WritePrefixes)))}
	if r.Policy {
		key.policy, key.subject = p, string(s.Encode())
	}
	return bindings.get(key, func() (*Rules, int) {
		bound := &rule{}
		if r.Policy {
			bound = p.combine(r.Roles, s)
		}
		bound.read, bound.write = within(r.ReadPrefixes, bound.read), within(r.WritePrefixes, bound.write)
		rules := compile(bound, r)
		return rules, len(key.subject) + len(rules.Key)
	})
}

// binding is all that a user's rules depend on.
type binding struct {
	policy            *Policy
	subject, prefixes string
}

var (
	policies = cache[*byte, *Policy]{} // by the address of the body, which views share until it changes
	bindings = cache[binding, *Rules]{}
)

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

// rolesOf returns the roles whose rules apply to a user. restricts is false if the user is exempt.
func (p *Policy) rolesOf(v *placement.View, c *placement.Collection, s *Subject) (roles []string, restricts bool) {
	var unnamed placement.User
	for _, role := range s.Roles {
		if p.rules[role] != nil {
			roles = append(roles, role)
		} else {
			unnamed.Roles = append(unnamed.Roles, role)
		}
	}
	if roles == nil && p.rules[OtherRoles] != nil {
		roles = []string{OtherRoles}
	}
	if slices.ContainsFunc(roles, func(role string) bool { return p.rules[role].allowsAll() }) {
		return nil, false
	}
	if v.Allowed(&unnamed, api.RightManage, c.Name) {
		// A read of the past may know the collection by a former name.
		if now, ok := v.CollectionByID(c.ID); !ok || v.Allowed(&unnamed, api.RightManage, now.Name) {
			return nil, false
		}
	}
	slices.Sort(roles)
	return slices.Compact(roles), true
}

// combine returns one rule without variables. It has the documents of all roles, and all their restrictions
// of fields: otherwise one role would reveal a field in the documents of another.
func (p *Policy) combine(roles []string, s *Subject) *rule {
	all, b := &rule{}, &binder{subject: s}
	var reads, writes []doc.Raw
	for _, role := range roles {
		r := p.rules[role]
		reads, writes = append(reads, b.branch(r.read)), append(writes, b.branch(r.write))
		all.hidden, all.readOnly = append(all.hidden, r.hidden...), append(all.readOnly, r.readOnly...)
		all.masks = append(all.masks, r.masks...)
	}
	if len(all.hidden)+len(all.masks) > 0 {
		all.hidden = append(all.hidden, api.ExpansionMarker) // it has hashes of fields
	}
	all.read, all.write = anyOf(reads), anyOf(writes)
	return all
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
	if filter == nil {
		return anyOf(each)
	}
	return object("$and", array(anyOf(each), filter))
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
		r.reads = merge(object("read", read), object("hidden", stringArray(r.Hidden)), object("masked", array(masks...)))
	}
	r.Key = fmt.Sprintf("%t%q%q%q", r.Policy, []byte(r.reads), []byte(bound.write), r.ReadOnly)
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
