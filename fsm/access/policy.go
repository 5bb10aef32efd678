package access

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// OtherRoles names the rule of users none of whose roles has one.
const OtherRoles = "*"

// Limits of a policy.
const (
	maxVariables = 1000
	maxKeepLast  = 64
)

// Policy is a parsed access policy. It is read only.
type Policy struct {
	rules map[string]*rule
}

// rule is what one role may do. Its filters may have variables.
type rule struct {
	read, write      doc.Raw // nil: all documents
	hidden, readOnly []string
	masks            []mask
	tested           []string // the fields that the filters name

	statesRead, statesWrite bool // otherwise read is all documents, and write is read
}

// mask replaces a field's value. It keeps the last characters of a string.
type mask struct {
	path     string
	keepLast int
}

// Parse validates the body of a policy, which is in canonical bytes. The policy refers to them.
func Parse(body doc.Raw) (*Policy, error) {
	roles, _ := doc.Field(body, "roles")
	if roles.Kind() != doc.KindMap || body.Len() != 1 {
		return nil, errors.New(`expected an object with the one field "roles", such as {"roles": {"member": {"read": {"owner": "$$user.id"}}}}`)
	}
	p, check := &Policy{rules: map[string]*rule{}}, &binder{}
	for it := roles.Iter(); it.Next(); {
		name := string(it.Key())
		switch name {
		case "":
			return nil, errors.New("the name of a role is empty")
		case "admin":
			return nil, errors.New("the role admin cannot have a rule: it must remain able to change the policy")
		}
		r, err := parseRule(it.Value())
		if err == nil {
			err = r.checkFilters(check)
		}
		if err != nil {
			return nil, fmt.Errorf("role %.130q: %w", name, err)
		}
		p.rules[name] = r
	}
	if check.variables > maxVariables {
		return nil, fmt.Errorf("it uses variables %d times, and at most %d are allowed", check.variables, maxVariables)
	}
	return p, nil
}

func parseRule(raw doc.Raw) (*rule, error) {
	if raw.Kind() != doc.KindMap {
		return nil, fmt.Errorf("a rule is an object, not %s", raw.Kind().Phrase())
	}
	r := &rule{}
	for it := raw.Iter(); it.Next(); {
		var err error
		switch v := it.Value(); string(it.Key()) {
		case "read":
			r.read, err = parseCondition(v)
			r.statesRead = true
		case "write":
			r.write, err = parseCondition(v)
			r.statesWrite = true
		case "hidden":
			r.hidden, err = parseList(v, parsePath)
		case "readOnly":
			r.readOnly, err = parseList(v, parsePath)
		case "masked":
			r.masks, err = parseList(v, parseMask)
		default:
			return nil, fmt.Errorf("unknown field %.40q (a rule has read, write, hidden, masked and readOnly)", it.Key())
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", it.Key(), err)
		}
	}
	if !r.statesWrite {
		r.write = r.read
	}
	return r, nil
}

// parseCondition reads a filter or a boolean. It returns nil for all documents.
func parseCondition(v doc.Raw) (doc.Raw, error) {
	switch all, isBool := v.Bool(); {
	case isBool && !all:
		return noDocuments, nil
	case !isBool && v.Kind() != doc.KindMap:
		return nil, fmt.Errorf("expected a filter or false, not %s", v.Kind().Phrase())
	case v.Len() == 0:
		return nil, nil
	}
	return v, nil
}

func parseList[T any](list doc.Raw, parse func(doc.Raw) (T, error)) (all []T, err error) {
	if list.Kind() != doc.KindArray {
		return nil, fmt.Errorf("expected an array of fields, not %s", list.Kind().Phrase())
	}
	for it := list.Iter(); it.Next(); {
		one, err := parse(it.Value())
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

func parsePath(v doc.Raw) (string, error) {
	path, ok := v.Str()
	if !ok {
		return "", errors.New(`a field is named by a string, such as "address.street"`)
	}
	names := strings.Split(path, ".")
	if slices.Contains([]string{doc.FieldID, doc.FieldVersion, doc.FieldCreatedAt, doc.FieldUpdatedAt}, names[0]) {
		return "", fmt.Errorf("%s is a system field, which has no rules", names[0])
	}
	invalid := func(name string) bool { return name == "" || name[0] == '$' || name == "*" || isIndex(name) }
	if len(names) > doc.Form2.MaxDepth() || slices.ContainsFunc(names, invalid) {
		return "", fmt.Errorf("%.100q is not a path of field names (it applies to all elements of an array, so it has no positions or wildcards)", path)
	}
	return path, nil
}

func isIndex(name string) bool {
	_, ok := doc.ParseIndex(name)
	return ok
}

func parseMask(v doc.Raw) (m mask, err error) {
	if v.Kind() == doc.KindMap {
		keep, _ := doc.Field(v, "keepLast")
		n, ok := keep.Int()
		if !ok || n < 0 || n > maxKeepLast || v.Len() != 2 {
			return m, fmt.Errorf(`expected a path, or an object such as {"path": "card", "keepLast": 4} that keeps at most %d characters`, maxKeepLast)
		}
		m.keepLast = int(n)
		v, _ = doc.Field(v, "path")
	}
	m.path, err = parsePath(v)
	return m, err
}

// checkFilters parses the filters with placeholders for their variables.
func (r *rule) checkFilters(b *binder) error {
	for i, filter := range []doc.Raw{r.read, r.write} {
		if filter == nil {
			continue
		}
		f, err := parseFilter(b.branch(filter))
		if err = cmp.Or(b.err, err); err != nil {
			return fmt.Errorf("%s: %w", []string{"read", "write"}[i], err)
		}
		paths, _ := f.Reads()
		r.tested = append(r.tested, paths...)
	}
	return nil
}

// parseFilter parses a filter without variables. No option of a user's query applies to it.
func parseFilter(raw doc.Raw) (*query.Filter, error) {
	f, err := query.ParseFilter(raw, query.Options{Deterministic: true, Stored: true})
	if err != nil {
		return nil, err
	}
	return f, f.RejectNear()
}

// Derives returns an error unless every rule restricts a field at least as much as the one that it is
// computed from.
func (p *Policy) Derives(field, from string) error {
	for _, role := range p.Roles() {
		if r := p.rules[role]; r.strictness(field) < r.strictness(from) {
			return fmt.Errorf("the access policy restricts %s for the role %s, and must restrict %s in the same way, because a migration computes one from the other", from, role, field)
		}
	}
	return nil
}

// Concealed lists the paths that some rule hides or masks, in order.
func (p *Policy) Concealed() (paths []string) {
	for _, r := range p.rules {
		paths = append(paths, r.hidden...)
		for _, m := range r.masks {
			paths = append(paths, m.path)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// Outlasts returns an error if a filter names a field that a migration removes. It might then match more.
func (p *Policy) Outlasts(field string) error {
	for _, role := range p.Roles() {
		if slices.ContainsFunc(p.rules[role].tested, overlapping(field)) {
			return fmt.Errorf("the access policy has a filter on %s for the role %s, and a migration removes that field (use its other name)", field, role)
		}
	}
	return nil
}

// overlapping returns a test for a field, its parents and the fields in it.
func overlapping(field string) func(path string) bool {
	return func(path string) bool {
		return strings.HasPrefix(field+".", path+".") || strings.HasPrefix(path, field+".")
	}
}

// strictness ranks the strongest restriction of a field, of its parents and of the fields in it.
func (r *rule) strictness(field string) int {
	switch overlaps := overlapping(field); {
	case slices.ContainsFunc(r.hidden, overlaps):
		return 3
	case slices.ContainsFunc(r.masks, func(m mask) bool { return overlaps(m.path) }):
		return 2
	case slices.ContainsFunc(r.readOnly, overlaps):
		return 1
	}
	return 0
}

// Roles lists the roles that have a rule, in order.
func (p *Policy) Roles() []string { return slices.Sorted(maps.Keys(p.rules)) }
