// Package reference defines references between collections: their stored form, which is the body of the
// policy api.PolicyReferences, and the values that they select in a document.
package reference

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

const (
	// MaxPerCollection bounds the references that one collection has.
	MaxPerCollection = 32
	// MaxAffected bounds the documents that references delete or change in one transaction.
	MaxAffected = 4000

	maxFieldBytes = 256
)

// Action is what the delete of a document does to the documents that reference it.
type Action string

// The actions.
const (
	Restrict Action = "restrict" // the delete is rejected
	Cascade  Action = "cascade"  // they are deleted too
	SetNull  Action = "set-null" // the value becomes null
)

// State is the result of checking the documents that existed before a reference. The cluster sets it.
type State string

// The states.
const (
	Checking State = "checking" // writes observe the reference, but every action is Restrict
	Valid    State = "valid"
	Failed   State = "failed" // a value had no target; writes ignore the reference
)

// Reference requires that each value of a field is null or the _id of a document in another collection, or in
// the same one.
type Reference struct {
	Field    string `json:"field"` // a dotted path, which may lead through arrays and to an array
	To       string `json:"to"`    // the referenced collection
	OnDelete Action `json:"onDelete"`
	State    State  `json:"state,omitempty"`
	// IgnorePolicy lets OnDelete change documents that the access policy does not allow the deleting user to change.
	// It is stored apart; see Of.
	IgnorePolicy bool `json:"ignorePolicy,omitempty"`
}

// Encode returns the body of the policy, which is empty if there is no reference.
func Encode(all []Reference) doc.Raw {
	if len(all) == 0 {
		return nil
	}
	body := doc.AppendArrayHead(doc.AppendString(doc.AppendMapHead(nil, 1), "references"), len(all))
	for _, r := range all {
		body = doc.AppendMapHead(body, 4)
		for _, s := range [...]string{"field", r.Field, "onDelete", string(r.OnDelete), "state", string(r.State), "to", r.To} {
			body = doc.AppendString(body, s)
		}
	}
	return body
}

// Decode reads and validates the body of the policy.
func Decode(body doc.Raw) (all []Reference, err error) {
	if len(body) == 0 {
		return nil, nil
	}
	list, _ := doc.Field(body, "references")
	switch {
	case list.Kind() != doc.KindArray || body.Len() != 1:
		return nil, errors.New("the policy must have one field, references, which is an array")
	case list.Len() > MaxPerCollection:
		return nil, fmt.Errorf("a collection can have at most %d references", MaxPerCollection)
	}
	for it := list.Iter(); it.Next(); {
		var r Reference
		options := map[string]*string{"field": &r.Field, "to": &r.To, "onDelete": (*string)(&r.OnDelete), "state": (*string)(&r.State)}
		for option := it.Value().Iter(); option.Next(); {
			text, ok := option.Value().Str()
			if !ok || options[string(option.Key())] == nil {
				return nil, fmt.Errorf("reference %d: %.40q is not an option, or not a string", len(all)+1, option.Key())
			}
			*options[string(option.Key())] = text
		}
		if err := r.Check(); err != nil {
			return nil, err
		}
		if Find(all, r.Field) != nil {
			return nil, fmt.Errorf("the field %s has two references", r.Field)
		}
		all = append(all, r)
	}
	return all, nil
}

// Check validates a definition.
func (r *Reference) Check() error {
	names := strings.Split(r.Field, ".")
	invalid := func(name string) bool {
		return strings.Trim(name, "0123456789") == "" || name[0] == '$' || strings.Contains(name, "\x00")
	}
	switch {
	case len(r.Field) > maxFieldBytes || slices.ContainsFunc(names, invalid):
		return fmt.Errorf("the field %.40q is not a dotted path of at most %d bytes without array positions and $ names", r.Field, maxFieldBytes)
	case slices.Contains([]string{"_id", "_version", "_createdAt", "_updatedAt"}, names[0]):
		return fmt.Errorf("the system field %s cannot be a reference", names[0])
	case r.To == "":
		return fmt.Errorf("the reference of %s names no collection", r.Field)
	case !slices.Contains([]Action{Restrict, Cascade, SetNull}, r.OnDelete):
		return fmt.Errorf("the reference of %s has the action %.40q (use restrict, cascade or set-null)", r.Field, r.OnDelete)
	case !slices.Contains([]State{"", Checking, Valid, Failed}, r.State):
		return fmt.Errorf("the reference of %s has the unknown state %.40q", r.Field, r.State)
	}
	return nil
}

// Find returns the reference of a field, or nil.
func Find(all []Reference, field string) *Reference {
	for i := range all {
		if all[i].Field == field {
			return &all[i]
		}
	}
	return nil
}

// Action is what a delete does now. Until the reference is valid it changes no document, so a failed check has
// no effect.
func (r *Reference) Action() Action {
	if r.State != Valid {
		return Restrict
	}
	return r.OnDelete
}

// Target returns the ID that a value references. It is empty if no document can be referenced by that value.
func Target(value doc.Raw) string {
	if first := value.Iter(); value.IsNull() || first.Next() && strings.HasPrefix(string(first.Key()), "$") {
		return "" // a query could not find it
	}
	id, _ := doc.IDOf(value)
	return id
}

// In returns the filter {field: {$in: values}}.
func In(field string, values []doc.Raw) doc.Raw {
	filter := doc.AppendString(doc.AppendMapHead(doc.AppendString(doc.AppendMapHead(nil, 1), field), 1), "$in")
	return append(doc.AppendArrayHead(filter, len(values)), slices.Concat(values...)...)
}

// Values returns the values of the field in a document, without nulls. As in a query, the path leads through
// the objects of an array, and an array at its end stands for its elements.
func (r *Reference) Values(body doc.Raw) (values []doc.Raw) {
	walk(body, r.Field, 0, false, func(value doc.Raw, _ int) { values = append(values, value) })
	return values
}

// Clear returns the document with null in place of the selected values. It returns body if there is none.
func (r *Reference) Clear(body doc.Raw, selected func(value doc.Raw) bool) doc.Raw {
	var out []byte
	copied := 0
	walk(body, r.Field, 0, false, func(value doc.Raw, offset int) {
		if selected(value) {
			out, copied = doc.AppendNull(append(out, body[copied:offset]...)), offset+len(value)
		}
	})
	if out == nil {
		return body
	}
	return append(out, body[copied:]...)
}

// walk visits the values at a path below v, in order, with their offsets in the document.
func walk(v doc.Raw, path string, offset int, inArray bool, visit func(value doc.Raw, offset int)) {
	switch {
	case v.Kind() == doc.KindArray && !inArray:
		for it := v.Iter(); it.Next(); {
			walk(it.Value(), path, offset+it.End()-len(it.Value()), true, visit)
		}
	case path == "" && !v.IsNull():
		visit(v, offset)
	case v.Kind() == doc.KindMap:
		name, rest, _ := strings.Cut(path, ".")
		for it := v.Iter(); it.Next(); {
			if string(it.Key()) == name {
				walk(it.Value(), rest, offset+it.End()-len(it.Value()), false, visit)
			}
		}
	}
}
