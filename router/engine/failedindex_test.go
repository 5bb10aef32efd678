package engine

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/catalog"
	. "github.com/impossibledb/idb/router/routertest"
)

// A failed index serves no query, so it cannot stand in for MongoDB's definition under another name.
func TestDefinitionBesideFailedIndex(t *testing.T) {
	c := NewFakeCluster(t, 1, 1)
	c.Put("n1", "notes", "a", M{"body": "x", "language": "klingon"})
	create := func(x api.IndexInfo) *api.Error {
		req := &api.AlterRequest{Name: "notes", Action: api.AlterCreateIndex, Index: x}
		_, e := sessionAt(c, "n1").Alter(t.Context(), req)
		return e
	}
	defined := catalog.Index(rawJSON(t, `{"v":2,"key":{"body":"text"},"name":"body_text"}`))
	native := api.IndexInfo{Spec: defined.Spec}
	native.Spec.Name = "words"
	if e := create(native); e != nil {
		t.Fatal(e)
	}
	c.ReconcileIndexes(t)
	if e := create(defined); e == nil || !strings.Contains(e.Message, "its build has failed") {
		t.Errorf("the definition is not rejected: %v", e)
	}
}
