package access

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/placement"
)

// A lookup is a query of another collection, such as "the lists of which the user is a member". A filter uses its
// values as the list of $in, and never below a negation. So more values never allow less.
//
// Bind leaves every lookup empty. The engine reads the values, and passes them to Rules.With. Code that omits this
// step denies too much, and never too little.

// Limits of lookups.
const (
	maxLookups = 8 // of a policy
	// MaxLookupValues bounds the result of one lookup.
	MaxLookupValues = 10_000
)

// lookupPrefix begins the variable of a lookup.
const lookupPrefix = "$$lookup."

// lookup is the definition of a lookup. Its filter has variables.
type lookup struct {
	from   string // a collection of the policy's database
	where  doc.Raw
	field  string
	tested []string // see Lookup.Tested
	reads  []string // all fields that it names
}

// Lookup is the query of a lookup for one user.
type Lookup struct {
	Name       string
	Collection string
	Filter     doc.Raw
	Field      string
	Tested     []string // the fields that Filter compares with a variable, or else all that it names
	ForReads   bool     // a read filter uses it
}

// Request returns the query for the values.
func (l *Lookup) Request() api.FindRequest {
	return api.FindRequest{Collection: l.Collection, Filter: l.Filter, Want: api.WantDistinct, Field: l.Field, Collation: collation.Simple}
}

// CheckSource rejects a collection without an access policy. A rename, a branch or a restore can put the rules beside
// such a collection, which their users could then fill themselves. v must be as new as the view of the query.
func (l *Lookup) CheckSource(v *placement.View) *api.Error {
	if c, exists := v.Collection(l.Collection); !exists || c.Policy(api.PolicyAccess) != nil {
		return nil
	}
	return denied("looks up %s, which needs an access policy of its own", l.Collection)
}

// Values returns the usable values of the response to Request, in order. It omits null, which would match a
// missing field, and the types that $in treats as patterns or operators.
func (l *Lookup) Values(distinct doc.Raw) (doc.Raw, *api.Error) {
	if distinct.Len() > MaxLookupValues {
		return nil, api.Refuse(api.CodeQueryTooLarge, "the lookup %s of the access policy has more than %d values for this user", l.Name, MaxLookupValues)
	}
	var values []doc.Raw
	for it := distinct.Iter(); it.Next(); {
		switch it.Value().Kind() {
		case doc.KindNull, doc.KindRegex, doc.KindMap, doc.KindArray, doc.KindUndefined:
		default:
			values = append(values, it.Value())
		}
	}
	slices.SortFunc(values, doc.Compare)
	return array(values...), nil
}

func (p *Policy) parseLookups(raw doc.Raw) (map[string]*lookup, error) {
	if raw.Kind() != doc.KindMap || raw.Len() > maxLookups {
		return nil, fmt.Errorf("expected an object with at most %d lookups", maxLookups)
	}
	all := map[string]*lookup{}
	for it := raw.Iter(); it.Next(); {
		l, err := p.parseLookup(it.Value())
		if err != nil {
			return nil, fmt.Errorf("%.100q: %w", it.Key(), err)
		}
		all[string(it.Key())] = l
	}
	return all, nil
}

func (p *Policy) parseLookup(raw doc.Raw) (*lookup, error) {
	l := &lookup{}
	from, _ := doc.Field(raw, "from")
	field, _ := doc.Field(raw, "select")
	l.from, _ = from.Str()
	l.field, _ = field.Str()
	l.where, _ = doc.Field(raw, "where")
	if raw.Len() != 3 || l.from == "" || l.field == "" || l.where.Kind() != doc.KindMap {
		return nil, errors.New(`expected an object such as {"from": "members", "where": {"user": "$$user.id"}, "select": "list"}`)
	}
	if l.field != doc.FieldID {
		if _, err := parsePath(field); err != nil {
			return nil, fmt.Errorf("select: %w", err)
		}
	}
	check := &binder{policy: &Policy{Version: p.Version}} // it has no lookups
	f, err := parseFilter(check.branch(l.where))
	if err = cmp.Or(check.err, err); err != nil {
		return nil, fmt.Errorf("where: %w", err)
	}
	l.reads, _ = f.Reads()
	if l.tested = check.compared; l.tested == nil {
		l.tested = l.reads
	}
	l.reads = append(slices.Clip(l.reads), l.field)
	return l, nil
}

// of describes a lookup in the policy of a collection, without its filter.
func (l *lookup) of(name, collection string) Lookup {
	from := api.InDatabase(api.DatabaseOf(collection), "."+l.from)
	return Lookup{Name: name, Collection: from, Field: l.field, Tested: l.tested}
}

// Lookups describes the lookups of a collection's policy in order, without their filters.
func (p *Policy) Lookups(collection string) (all []Lookup) {
	for _, name := range slices.Sorted(maps.Keys(p.lookups)) {
		all = append(all, p.lookups[name].of(name, collection))
	}
	return all
}

// LookedUp returns the fields of another collection that the policy of a collection reads.
func (p *Policy) LookedUp(collection, other string) (fields []string) {
	for _, l := range p.Lookups(collection) {
		if l.Collection == other {
			fields = append(fields, p.lookups[l.Name].reads...)
		}
	}
	return fields
}

// lookupTable collects the lookups that a user's rules use, and supplies their values.
type lookupTable struct {
	all    []Lookup
	values []doc.Raw // by the index in all; a missing one is empty
}

func (t *lookupTable) valuesOf(l Lookup) doc.Raw {
	i := slices.IndexFunc(t.all, func(other Lookup) bool {
		return other.Collection == l.Collection && other.Field == l.Field && other.Filter.Equal(l.Filter)
	})
	if i < 0 {
		i = len(t.all)
		t.all = append(t.all, l)
	}
	t.all[i].ForReads = t.all[i].ForReads || l.ForReads
	if i >= len(t.values) || t.values[i] == nil {
		return array()
	}
	return t.values[i]
}

// encodeReads identifies the lookups of the read filter.
func (t *lookupTable) encodeReads() (b []byte) {
	for _, l := range t.all {
		if l.ForReads {
			b = append(b, array(stringArray([]string{l.Collection, l.Field}), l.Filter)...)
		}
	}
	return b
}

// lookup binds the variable of a lookup.
func (b *binder) lookup(name string) doc.Raw {
	l := b.policy.lookups[name]
	switch {
	case l == nil:
		b.fail("unknown variable %.100q (define it in the policy's lookups, which cannot use each other)", lookupPrefix+name)
		return array()
	case b.subject == nil:
		return array()
	}
	bound := l.of(name, b.collection)
	bound.Filter = (&binder{policy: b.policy, subject: b.subject}).branch(l.where)
	bound.ForReads = b.reading
	if noDocuments.Equal(bound.Filter) {
		return array()
	}
	return b.table.valuesOf(bound)
}

func lookupName(v doc.Raw) (name string, ok bool) {
	text, _ := v.Str()
	return strings.CutPrefix(text, lookupPrefix)
}

// Lookups returns the queries whose values the rules lack. They must not be modified.
func (r *Rules) Lookups() []Lookup {
	if r == nil {
		return nil
	}
	return r.lookups
}

// ReadsLookups reports whether the read filter lacks the values of a lookup.
func (r *Rules) ReadsLookups() bool {
	return slices.ContainsFunc(r.Lookups(), func(l Lookup) bool { return l.ForReads })
}

// completion is all that the result of With depends on.
type completion struct {
	rules  *Rules
	values string
}

var completions = cache[completion, *Rules]{}

// With returns the rules with a result of Lookup.Values for each of Lookups. A nil one stays empty.
func (r *Rules) With(values []doc.Raw) *Rules {
	if len(r.Lookups()) == 0 {
		return r
	}
	var key []byte
	for _, v := range values {
		key = doc.AppendBytes(key, v)
	}
	return completions.get(completion{r, string(key)}, func() (*Rules, int) {
		complete := r.source.bind(values)
		complete.identity, complete.lookups, complete.source = r.identity, nil, nil
		return complete, 4 * len(key) // also in the filters
	})
}

// Includes reports whether each result of Lookup.Values has all the values of an earlier one.
func Includes(now, before []doc.Raw) bool {
	for i := range before {
		has := now[i].Iter()
		for it := before[i].Iter(); it.Next(); {
			found := false
			for !found && has.Next() {
				found = doc.Compare(has.Value(), it.Value()) == 0
			}
			if !found {
				return false
			}
		}
	}
	return true
}
