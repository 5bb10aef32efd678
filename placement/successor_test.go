package placement

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestSuccessorMustBeBuilt(t *testing.T) {
	m, apply := indexed(t)
	requests := uint64(1)
	create := func(name string, unique, replace bool, want api.Code) {
		t.Helper()
		requests++
		c := &CreateIndex{Request: asked(requests), Collection: "c", Spec: byField("a"), Definition: []byte{0x80}}
		c.Spec.Name, c.Spec.Unique, c.Replace = name, unique, replace
		r := apply(Command{CreateIndex: c})
		if r.Code != want {
			t.Fatalf("request %d: %+v, want %v", requests, r, want)
		}
	}
	create("a", false, false, api.CodeOK)
	create("a", true, true, api.CodeIndexNotFound)
	create("next", true, false, api.CodeOK)
	for _, g := range []GroupID{1, 2, 5} {
		create("a", true, true, api.CodeIndexNotFound)
		apply(Command{IndexHeard: &IndexHeard{Collection: 1, Index: 2, Group: g}})
		apply(Command{IndexBuilt: &IndexBuilt{Collection: 1, Index: 2, Group: g}})
	}
	create("a", true, true, api.CodeOK)
	all := first(m.View()).Indexes
	if len(all) != 1 || all[0].ID != 2 || all[0].Spec.Name != "a" || !all[0].Locates() {
		t.Errorf("after the promotion: %+v", all)
	}
}
