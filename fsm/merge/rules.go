package merge

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// MaxRules is the greatest number of rules for one collection.
const MaxRules = 1000

// kind says how concurrent values are merged. The numbers are stored.
type kind uint8

const (
	kindObject   kind = iota // field by field
	kindRegister             // one value wins
	kindCounter
	kindSet
	kindMin
	kindMax
)

var kindNames = map[string]kind{
	"merge": kindObject, "lww": kindRegister, "counter": kindCounter, "set": kindSet, "min": kindMin, "max": kindMax,
}

// accepts reports whether the value can be merged in this way.
func (k kind) accepts(value doc.Raw) bool {
	switch k {
	case kindObject:
		return value.Kind() == doc.KindMap
	case kindSet:
		return value.Kind() == doc.KindArray
	case kindCounter:
		return exact(value) != nil
	}
	return k <= kindMax
}

// Rules are the merge rules of a collection. The zero value merges field by field.
type Rules struct {
	stated bool
	kind   kind
	prefer string
	fields map[string]Rules
}

// ParseRules reads rules of the form RULE, for the collection, or PATH=RULE, for a
// field. A path is field names separated by dots, and does not lead into arrays.
//
//	merge           field by field; the last writer of each field wins (the default)
//	lww             the last writer wins the whole document or value
//	prefer:CLUSTER  field by field; that cluster wins, here and in nested fields
//	counter, set, min, max   for fields only
func ParseRules(specs []string) (Rules, error) {
	if len(specs) > MaxRules {
		return Rules{}, fmt.Errorf("%d merge rules for one collection; the limit is %d", len(specs), MaxRules)
	}
	var rules Rules
	for _, spec := range specs {
		path, rule, err := parseRule(spec)
		if err == nil {
			err = rules.add(path, rule)
		}
		if err != nil {
			return Rules{}, fmt.Errorf("merge rule %q: %w", spec, err)
		}
	}
	return rules, nil
}

func parseRule(spec string) (path []string, rule Rules, err error) {
	name := spec
	if i := strings.LastIndexByte(spec, '='); i >= 0 {
		path, name = strings.Split(spec[:i], "."), spec[i+1:]
	}
	if slices.Contains(path, "") || len(path) > doc.Form2.MaxDepth() {
		return nil, rule, errors.New("the path must be field names separated by dots")
	}
	if cluster, ok := strings.CutPrefix(name, "prefer:"); ok && cluster != "" {
		return path, Rules{prefer: cluster}, nil
	}
	k, ok := kindNames[name]
	if !ok {
		return nil, rule, errors.New("unknown rule (use merge, lww, counter, set, min, max or prefer:CLUSTER)")
	}
	if len(path) == 0 && k > kindRegister {
		return nil, rule, fmt.Errorf("%s is a rule for a field (write FIELD=%s)", name, name)
	}
	return path, Rules{kind: k}, nil
}

func (r *Rules) add(path []string, rule Rules) error {
	if len(path) == 0 {
		if r.stated {
			return errors.New("there is already a rule for this path")
		}
		r.stated, r.kind, r.prefer = true, rule.kind, rule.prefer
	} else {
		field := r.fields[path[0]]
		if err := field.add(path[1:], rule); err != nil {
			return err
		}
		if r.fields == nil {
			r.fields = map[string]Rules{}
		}
		r.fields[path[0]] = field
	}
	if r.kind != kindObject && len(r.fields) > 0 {
		return errors.New("a field can have a rule only if the objects that contain it have the rule merge or prefer")
	}
	return nil
}

// field returns the rules for a field of the object that r is for.
func (r Rules) field(name string) Rules {
	field := r.fields[name]
	if !field.stated {
		field.prefer = r.prefer
	}
	return field
}
