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

// adminRole can always change a policy.
const adminRole = "admin"

// Limits of a policy.
const (
	maxVariables = 1000
	maxKeepLast  = 64
)

// Policy is a parsed access policy. It is read only.
type Policy struct {
	// Version is 1 or 2. In version 2 a field that is compared with a variable is a scalar.
	Version int

	rules   map[string]*rule
	lookups map[string]*lookup
	exempt  []string // the only roles beside admin whose manage permission exempts; nil: all without a rule
}

// rule is what one role may do. Its filters may have variables.
type rule struct {
	insertsOnly bool // in a bound rule: the role has the insert permission, and another one has write

	read, write doc.Raw // nil: all documents
	// insert, update and delete narrow write. update is about the document {old: …, new: …}.
	insert, update, delete doc.Raw
	hidden, readOnly       []string
	masks                  []mask
	tested                 []string // the fields that the filters name
	compared               []string // those that they compare with a variable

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
	if roles.Kind() != doc.KindMap {
		return nil, errors.New(`expected an object with the field "roles", such as {"version": 2, "roles": {"member": {"read": {"owner": "$$user.id"}}}}`)
	}
	p := &Policy{Version: 1, rules: map[string]*rule{}}
	if err := p.parseOptions(body); err != nil {
		return nil, err
	}
	check := &binder{policy: p}
	for it := roles.Iter(); it.Next(); {
		name := string(it.Key())
		switch name {
		case "":
			return nil, errors.New("the name of a role is empty")
		case adminRole:
			return nil, errors.New("the role admin cannot have a rule: it must remain able to change the policy")
		}
		r, err := parseRule(it.Value(), p.Version)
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

// parseOptions reads all but the roles.
func (p *Policy) parseOptions(body doc.Raw) (err error) {
	if stated, ok := doc.Field(body, "version"); ok {
		version, _ := stated.Int()
		if version != 1 && version != 2 {
			return fmt.Errorf("the version is 1 or 2, not %.40s", stated)
		}
		p.Version = int(version)
	}
	for it := body.Iter(); it.Next(); {
		switch name := string(it.Key()); {
		case name == "version" || name == "roles":
		case name != "lookups" && name != "exempt":
			return fmt.Errorf(`unknown field %.40q (a policy has "version", "roles", "lookups" and "exempt")`, name)
		case p.Version < 2:
			return needsVersion2(name)
		case name == "lookups":
			p.lookups, err = p.parseLookups(it.Value())
		default:
			p.exempt, err = parseExempt(it.Value())
		}
		if err != nil {
			return fmt.Errorf("%s: %w", it.Key(), err)
		}
	}
	return nil
}

func needsVersion2(name string) error { return fmt.Errorf(`%s needs a policy with "version": 2`, name) }

// parseExempt never returns nil without an error.
func parseExempt(list doc.Raw) ([]string, error) {
	var roles []string
	if list.Kind() != doc.KindArray || list.Decode(&roles) != nil {
		return nil, errors.New("expected an array with names of roles")
	}
	return append(roles, adminRole), nil
}

func parseRule(raw doc.Raw, version int) (*rule, error) {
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
		case "insert":
			r.insert, err = parseCondition(v)
		case "update":
			r.update, err = parseCondition(v)
		case "delete":
			r.delete, err = parseCondition(v)
		case "hidden":
			r.hidden, err = parseList(v, parsePath)
		case "readOnly":
			r.readOnly, err = parseList(v, parsePath)
		case "masked":
			r.masks, err = parseList(v, parseMask)
		default:
			return nil, fmt.Errorf("unknown field %.40q (a rule has read, write, insert, update, delete, hidden, masked and readOnly)", it.Key())
		}
		if name := string(it.Key()); version < 2 && slices.Contains([]string{"insert", "update", "delete"}, name) {
			return nil, needsVersion2(name)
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
	b.compared = nil
	for _, part := range []struct {
		name   string
		filter doc.Raw
	}{{"read", r.read}, {"write", r.write}, {"insert", r.insert}, {"update", r.update}, {"delete", r.delete}} {
		if part.filter == nil {
			continue
		}
		f, err := parseFilter(b.branch(part.filter))
		var paths []string
		if err = cmp.Or(b.err, err); err == nil {
			paths, _ = f.Reads()
		}
		if err == nil && part.name == "update" {
			paths, err = pathsOfVersions(paths)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", part.name, err)
		}
		r.tested = append(r.tested, paths...)
	}
	r.compared = b.compared
	return nil
}

// pathsOfVersions validates the paths that an update rule reads, and returns them without "old." and "new.".
func pathsOfVersions(paths []string) (within []string, err error) {
	for _, path := range paths {
		version, rest, _ := strings.Cut(path, ".")
		top, _, _ := strings.Cut(rest, ".")
		switch {
		case version != oldVersion && version != newVersion:
			return nil, fmt.Errorf("%.100q must begin with old or new, for the document before or after the update", path)
		case slices.Contains([]string{doc.FieldVersion, doc.FieldCreatedAt, doc.FieldUpdatedAt}, top):
			return nil, fmt.Errorf("%s is not available (use it in the write filter)", path)
		case rest != "":
			within = append(within, rest)
		}
	}
	return within, nil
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

// Compared lists the fields that some rule compares with a variable, in order.
func (p *Policy) Compared() (paths []string) {
	for _, r := range p.rules {
		paths = append(paths, r.compared...)
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// HidesRows reports whether some rule has a read filter.
func (p *Policy) HidesRows() bool {
	return slices.ContainsFunc(p.Roles(), func(role string) bool { return p.rules[role].read != nil })
}

// Exempt lists the roles that the policy names as exempt, and admin. It is nil if the policy has no such list.
func (p *Policy) Exempt() []string { return p.exempt }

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
