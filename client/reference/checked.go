package reference

import (
	"cmp"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// The policy api.PolicyCascades names the fields whose references observe the collection's access policy:
//
//	{"checked": ["list"]}

// DecodeChecked reads and validates the body of that policy.
func DecodeChecked(body doc.Raw) (fields []string, err error) {
	if len(body) == 0 {
		return nil, nil
	}
	list, _ := doc.Field(body, "checked")
	if list.Kind() != doc.KindArray || body.Len() != 1 || list.Decode(&fields) != nil {
		return nil, errors.New("the policy must have one field, checked, which is an array of fields")
	}
	return fields, nil
}

// Checked returns the fields that a collection's policies name as checked.
func Checked(policies []api.Policy) []string {
	fields, _ := DecodeChecked(policyOf(policies, api.PolicyCascades).Body) // the cluster has validated it
	return fields
}

// Of returns the references that a collection's policies define, with IgnorePolicy.
func Of(policies []api.Policy) []Reference {
	all, _ := Decode(policyOf(policies, api.PolicyReferences).Body) // the cluster has validated it
	checked := Checked(policies)
	for i := range all {
		all[i].IgnorePolicy = all[i].OnDelete != Restrict && !slices.Contains(checked, all[i].Field)
	}
	return all
}

// ObservesPolicy reports whether the reference has an action that the access policy must allow.
func (r *Reference) ObservesPolicy() bool { return r.OnDelete != Restrict && !r.IgnorePolicy }

// SetChecked returns the change that adds a field to the checked ones, or removes it. needed is false if the
// policies already say so.
func SetChecked(policies []api.Policy, field string, checked bool) (change api.PolicyChange, needed bool) {
	fields := Checked(policies)
	needed = slices.Contains(fields, field) != checked
	fields = slices.DeleteFunc(fields, func(other string) bool { return other == field })
	if checked {
		fields = append(fields, field)
	}
	change = api.PolicyChange{Kind: api.PolicyCascades, Conditional: true, IfVersion: policyOf(policies, api.PolicyCascades).Version}
	if len(fields) == 0 {
		return change, needed
	}
	change.Body = doc.AppendArrayHead(doc.AppendString(doc.AppendMapHead(nil, 1), "checked"), len(fields))
	for _, name := range slices.Sorted(slices.Values(fields)) {
		change.Body = doc.AppendString(change.Body, name)
	}
	return change, needed
}

func policyOf(policies []api.Policy, kind string) *api.Policy {
	return cmp.Or(api.FindPolicy(policies, kind), &api.Policy{})
}
