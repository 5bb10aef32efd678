package oversight

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// TestAccessWhy: the answer names the grant, or what is missing.
func TestAccessWhy(t *testing.T) {
	s := &placement.State{Roles: []api.Role{
		{Name: "shop", Grants: []api.Grant{{Rights: api.RightManage, On: "shop.*"}}},
		{Name: "us", Grants: []api.Grant{{Rights: api.RightRead | api.RightWrite, On: "orders", Prefix: "US/"}}},
	}}
	u := &placement.User{User: api.User{Name: "ada", Roles: []string{"us", "shop", "monitor"}}}
	for _, tc := range []struct{ operation, collection, id, want string }{
		{"find", "orders", "", "yes, partially: role us grants read,write on orders for IDs with the prefix US/"},
		{"get", "orders", "US/1", "yes: role us"},
		{"write", "orders", "DE/1", "no: this requires the write permission on orders, and role us"},
		{"create_index", "shop.cart", "", "yes: role shop grants manage on shop.*"},
		{"create_index", "orders", "", "idb role grant ROLE manage --on orders, then idb user roles ada"},
		{"running", "", "", "yes: role monitor grants monitor on *"},
		{"settings", "orders", "", "no: this requires the operate permission on the cluster"},
		{"aggregate", "others", "", "no: this requires the read permission on others"},
		{"topology", "", "", "yes: every user"},
	} {
		need, err := neededFor(tc.operation)
		if err != nil {
			t.Fatal(err)
		}
		allowed, got := why(s, u, need, tc.operation, tc.collection, tc.id)
		if allowed != strings.HasPrefix(tc.want, "yes") || !strings.Contains(got, tc.want) {
			t.Errorf("%s %s/%s: %t %q, want %q", tc.operation, tc.collection, tc.id, allowed, got, tc.want)
		}
	}
	need, err := neededFor("hold") // of the whole cluster: a part is not enough
	if err != nil {
		t.Fatal(err)
	}
	s.Roles = append(s.Roles, api.Role{Name: "whole-parts", Grants: []api.Grant{{Rights: api.RightRead, On: "*", Prefix: "US/"}}})
	if allowed, got := why(s, &placement.User{User: api.User{Name: "bob", Roles: []string{"whole-parts"}}}, need, "hold", "", ""); allowed {
		t.Errorf("hold, with the right on some documents: %q", got)
	}
	if _, err := neededFor("fly"); err == nil || !strings.Contains(err.Error(), "find") {
		t.Errorf("an operation that there is not: %v", err)
	}
}
