package feature_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

func (c *guardedCluster) rename(from, to string, mode api.RenameMode) error {
	req := &api.AlterRequest{Name: from, Action: api.AlterRename, To: to, Rename: mode}
	if _, e := c.admin.Alter(c.t.Context(), req); e != nil {
		return e
	}
	return nil
}

func TestReplacementKeepsThePolicy(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.Put("n1", "open", "a", routertest.M{})
		c.Put("n1", "next", "a", routertest.M{})
		c.setRule("next", `{}`)
		for _, err := range []error{
			c.rename("next", "tasks", api.RenameReplace),
			c.rename("next", "tasks", api.RenameSwap),
			c.rename("tasks", "next", api.RenameSwap),
		} {
			if router.CodeOf(err) != api.CodeCollectionExists {
				t.Fatalf("a rename that weakens the policy: %v", err)
			}
		}
		c.setRule("next", ownerRule)
		for _, err := range []error{
			c.rename("next", "tasks", api.RenameSwap),
			c.rename("next", "tasks", api.RenameReplace),
			c.rename("open", "tasks", api.RenameSwap),
			c.rename("open", "tasks", api.RenameReplace),
		} {
			if err != nil {
				t.Error(err)
			}
		}
		c.Put("n1", "unprotected", "a", routertest.M{"owner": "bob"})
		if err := c.rename("unprotected", "tasks", api.RenameReplace); err != nil {
			t.Fatal(err)
		}
		if d, err := c.ada.Document(t.Context(), "tasks", "a"); d != nil || err != nil {
			t.Errorf("ada reads %v, %v", d, err)
		}
	})
}

// The collection that had a name is read under its own policy, and under that of the name's current collection.
func TestPastOfAReplacedCollection(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setRule("tasks", `{"hidden":["old"]}`)
		c.store("mine", `{"owner":"ada","note":"secret","old":"secret"}`)
		c.store("theirs", `{"owner":"bob"}`)
		at := c.now()
		if err := c.rename("tasks", "archive", api.RenameOnly); err != nil {
			t.Fatal(err)
		}
		c.store("new", `{}`)
		c.setRule("tasks", ownerRule)

		const want = `[{"owner":"ada"}]`
		var found, got []string
		for d, err := range c.ada.Documents(t.Context(), api.FindRequest{Collection: "tasks", AtTime: at}) {
			if err != nil {
				t.Fatal(err)
			}
			found = append(found, doc.Raw(d.Body).String())
		}
		get := &api.GetRequest{Collection: "tasks", IDs: []string{"mine", "theirs"}, AtTime: at}
		reply, e := c.ada.Get(t.Context(), get)
		if e != nil {
			t.Fatal(e)
		}
		for _, result := range reply.Results {
			if result.Error == nil {
				got = append(got, doc.Raw(result.Doc.Body).String())
			}
		}
		if fmt.Sprint(found) != want || fmt.Sprint(got) != want {
			t.Errorf("a find returns %v and a get %v, want %s", found, got, want)
		}
	})
}

func TestMigrationRecordsConcealDocuments(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.Put("n1", api.MigrationRecords, "migration/1", routertest.M{"steps": []any{routertest.M{"state": "applying", "error": "secret"}}})
		c.Put("n1", api.MigrationRecords, "kept/1/2", routertest.M{"id": "secret"})
		restricted := c.user("rita", api.Grant{Rights: api.RightRead, On: "*"})
		exempt := c.user("max", api.Grant{Rights: api.RightRead | api.RightManage, On: "*"})
		for s, want := range map[*engine.Session]int{restricted: 0, exempt: 2} {
			var all string
			for d, err := range s.Documents(t.Context(), api.FindRequest{Collection: api.MigrationRecords}) {
				if err != nil {
					t.Fatal(err)
				}
				all += doc.Raw(d.Body).String()
			}
			if strings.Count(all, "secret") != want || !strings.Contains(all, "applying") {
				t.Errorf("%s, want %d secrets", all, want)
			}
		}
	})
}
