package placement

import (
	"bytes"
	"reflect"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestPolicies(t *testing.T) {
	m, _ := journalled(t, Level4)
	now := uint64(100)
	set := func(want api.Code, create bool, change api.PolicyChange) *Collection {
		t.Helper()
		now++
		c := Command{SetPolicy: &SetPolicy{Request: api.RequestID{Time: now}, Collection: "c", Change: change, Time: now, Create: create}}
		if back, err := DecodeCommand(c.Encode()); err != nil || !reflect.DeepEqual(back, c) {
			t.Fatalf("%+v came back as %+v, %v", c, back, err)
		}
		if r, err := m.Apply(now, c.Encode()); err != nil || r.Code != want {
			t.Fatalf("%+v: %+v, %v, want %s", change, r, err, want)
		}
		coll, _ := m.View().Collection("c")
		return coll
	}
	body := func(b byte) api.PolicyChange { return api.PolicyChange{Kind: "schema", Body: []byte{b}} }
	set(api.CodeCollectionNotFound, false, body(1))
	if c := set(api.CodeOK, true, body(1)); c.Policy("schema").Version != 1 || len(c.Unheard) != 0 {
		t.Errorf("created as %+v", c)
	}
	set(api.CodeOK, true, body(1))
	set(api.CodeCollectionExists, true, body(2))
	set(api.CodeVersionConflict, false, api.PolicyChange{Kind: "schema", Conditional: true})
	set(api.CodeOK, false, api.PolicyChange{Kind: "other", Body: []byte{9}, Conditional: true})
	if c := set(api.CodeOK, false, api.PolicyChange{Kind: "schema", Conditional: true, IfVersion: 1}); c.Policy("schema") != nil || c.Epoch != m.View().Epoch || len(c.Unheard) == 0 {
		t.Errorf("after an unfenced removal: %+v", c)
	}
	var undone []string
	for _, r := range m.View().Revisions(0, false).List {
		if undone = append(undone, r.Name); r.Policy != nil {
			undone = append(undone, string(r.Policy.Body))
		}
	}
	if want := []string{"schema", "other", "schema", "\x01"}; !slices.Equal(undone, want) {
		t.Errorf("revisions %q, want %q", undone, want)
	}

	var c *Collection
	for i := range 30 {
		c = set(api.CodeOK, false, body(byte(i)))
	}
	if c.Policy("schema").Version != 32 || len(c.PolicyHistory) != maxPolicyVersions || c.Policy("other") == nil {
		t.Errorf("after 32 versions: %+v", c)
	}
	for i := range 4 {
		c = set(api.CodeOK, false, api.PolicyChange{Kind: "schema", Body: bytes.Repeat([]byte{byte(i)}, api.MaxPolicyBytes)})
	}
	if len(c.PolicyHistory) != 2 {
		t.Errorf("%d large versions are kept", len(c.PolicyHistory))
	}
	back, err := decodeState(encodeState(m.View().State))
	if err != nil || !reflect.DeepEqual(slices.Collect(back.Collections.All()), slices.Collect(m.View().Collections.All())) {
		t.Errorf("the state came back differently: %v", err)
	}
}
