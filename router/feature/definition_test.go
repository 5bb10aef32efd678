package feature_test

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/feature"
)

var purposes = []definition.Purpose{
	definition.Restore, definition.Import, definition.LiveImport, definition.Clone, definition.Branch, definition.Link, definition.Standby,
}

// What a copy does with a field of a descriptor.
const (
	copied    = iota + 1
	identity  // it names the original, or is part of its history
	derived   // the catalog computes it from the others
	condition // it decides whether its index is copied
)

// descriptorFields has every field of a descriptor. A new one needs an entry, and if it is copied, code in Plan.
var descriptorFields = map[string]int{
	"Collection.ID": identity, "Collection.Name": copied, "Collection.CreatedAt": identity, "Collection.Dropping": identity,
	"Collection.HashName": identity, "Collection.Unique": derived, "Collection.Derives": derived, "Collection.Audited": copied,

	"Collection.Options.Separator": copied, "Collection.Options.Unique": copied, "Collection.Options.Order": copied,
	"Collection.Options.RetentionSeconds": copied, "Collection.Options.RetentionVersions": copied,
	"Collection.Options.CappedBytes": copied, "Collection.Options.CappedDocuments": copied,

	"Indexes.ID": identity, "Indexes.CreatedAt": identity, "Indexes.Building": identity, "Indexes.GlobalAt": identity,
	"Indexes.Failed": condition,
	"Indexes.Spec":   copied, "Indexes.Definition": copied, "Indexes.Unbuilt": copied,

	"Policies.Kind": copied, "Policies.Body": copied, "Policies.Version": identity, "Policies.Time": identity,

	"View": copied, "Version": identity, "Redacted": derived, "PolicyHistory": identity, "DroppedAt": identity, "RetainedUntil": identity,
}

// eachField calls visit with the fields of a descriptor, down to those of descriptorFields.
func eachField(v reflect.Value, path string, visit func(path string, field reflect.Value)) {
	if v.Kind() == reflect.Slice && (path == "Indexes" || path == "Policies") {
		v = v.Index(0)
	} else if descriptorFields[path] != 0 || v.Kind() != reflect.Struct {
		visit(path, v)
		return
	}
	for field, value := range v.Fields() {
		eachField(value, strings.TrimPrefix(path+"."+field.Name, "."), visit)
	}
}

// change gives a field another value.
func change(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		change(v.Field(0))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case reflect.Slice:
		v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
	case reflect.String:
		v.SetString(v.String() + "x")
	case reflect.Bool:
		v.SetBool(true)
	default:
		v.SetUint(v.Uint() + 1)
	}
}

func newDescriptor(kind string) *api.Descriptor {
	return &api.Descriptor{Indexes: make([]api.IndexInfo, 1), Policies: []api.Policy{{Kind: kind, Body: []byte{1}}}}
}

func TestEveryFieldHasACopyRule(t *testing.T) {
	rules := feature.CopyRules()
	eachField(reflect.ValueOf(newDescriptor("")).Elem(), "", func(path string, _ reflect.Value) {
		if descriptorFields[path] == 0 {
			t.Errorf("the field %s of a descriptor has no copy rule", path)
		}
		if descriptorFields[path] != copied && descriptorFields[path] != condition {
			return
		}
		changed := newDescriptor(api.PolicySchema)
		eachField(reflect.ValueOf(changed).Elem(), "", func(other string, field reflect.Value) {
			if other == path {
				change(field)
			}
		})
		for _, p := range purposes {
			lacksSource := path == "Collection.Audited" && p == definition.LiveImport
			if same := reflect.DeepEqual(rules.Plan(nil, changed, p), rules.Plan(nil, newDescriptor(api.PolicySchema), p)); same != lacksSource {
				t.Errorf("%s does not change the plan of a %s", path, p)
			}
		}
	})
}

// The result of each kind of policy that is not simply carried.
func TestCopyRulesOfPolicies(t *testing.T) {
	want := map[string]string{
		"branch, link": "ignored", "indexing, link": "ignored", "expansion, link": "reported", "materialized, branch": "reported",
		"materialized, clone": "excluded", "materialized, link": "excluded", "keyVault, branch": "excluded", "keyVault, link": "excluded",
		"keyVault, standby": "excluded",
	}
	got, rules := map[string]string{}, feature.CopyRules()
	for kind := range rules {
		for _, p := range purposes {
			plan, cell := rules.Plan(nil, newDescriptor(kind), p), fmt.Sprintf("%s, %s", kind, p)
			switch {
			case plan.Excluded != "":
				got[cell] = "excluded"
			case len(plan.Omitted) > 0:
				got[cell] = "reported"
			case !slices.ContainsFunc(plan.All(), func(x definition.Change) bool { return x.Policy.Kind == kind }):
				got[cell] = "ignored"
			}
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestPlanOrder(t *testing.T) {
	index := func(name string, hidden bool) api.IndexInfo {
		return api.IndexInfo{Spec: api.IndexSpec{Name: name, Hidden: hidden}}
	}
	have := &api.Descriptor{Indexes: []api.IndexInfo{index("old", false), index("kept", false), index("hidden", false)}}
	have.Policies = []api.Policy{{Kind: api.PolicyReferences, Body: []byte{1}}}
	want := &api.Descriptor{Indexes: []api.IndexInfo{index("kept", false), index("hidden", true), index("new", false)}}
	want.Collection.Audited, want.Collection.Options.RetentionVersions = api.AuditReads, 3
	want.Policies = []api.Policy{{Kind: api.PolicyAccess, Body: []byte{1}}}
	plan := feature.CopyRules().Plan(have, want, definition.Link)
	var got [3][]api.AlterAction
	for i, phase := range [][]definition.Change{plan.First, plan.Then, plan.Last} {
		for _, x := range phase {
			got[i] = append(got[i], x.Action)
		}
	}
	if !reflect.DeepEqual(got, [3][]api.AlterAction{
		{api.AlterOptions, api.AlterSetPolicy},
		{api.AlterHideIndex, api.AlterCreateIndex, definition.SetAudit},
		{api.AlterSetPolicy, api.AlterDropIndex},
	}) {
		t.Errorf("actions: %v", got)
	}
	if plan := feature.CopyRules().Plan(want, want, definition.Link); len(plan.All()) > 0 {
		t.Errorf("equal definitions need %v", plan.All())
	}
}

func TestPlanDropsASuccessorFirst(t *testing.T) {
	index := func(name string, unique bool) api.IndexInfo {
		return api.IndexInfo{Spec: api.IndexSpec{Name: name, Unique: unique}}
	}
	have := &api.Descriptor{Indexes: []api.IndexInfo{index("a", false), index("next", true)}}
	want := &api.Descriptor{Indexes: []api.IndexInfo{index("a", true)}}
	plan := feature.CopyRules().Plan(have, want, definition.Link)
	all := plan.All()
	if len(all) != 3 || all[0].Action != api.AlterDropIndex || all[0].Index.Spec.Name != "next" {
		t.Errorf("changes: %+v", all)
	}
}

func TestPlanCompletesAPreparedIndex(t *testing.T) {
	with := func(prepared bool) *api.Descriptor {
		stored := catalog.WithUniqueness(doc.EmptyMap(), true, prepared)
		return &api.Descriptor{Indexes: []api.IndexInfo{{Spec: api.IndexSpec{Name: "a", Unique: true}, Definition: stored}}}
	}
	plan := feature.CopyRules().Plan(with(true), with(false), definition.Link)
	if all := plan.All(); all[len(all)-1].Action != api.AlterReplaceIndex {
		t.Errorf("changes: %+v", all)
	}
}
