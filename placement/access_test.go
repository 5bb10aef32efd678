package placement

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestAccessChanges(t *testing.T) {
	m := NewMachine()
	n := uint64(0)
	do := func(c Command) *Result {
		t.Helper()
		n++
		decoded, err := DecodeCommand(c.Encode())
		if err != nil || !reflect.DeepEqual(decoded, c) {
			t.Fatalf("%+v comes back as %+v, %v", c, decoded, err)
		}
		r, err := m.Apply(n, c.Encode())
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	do(Command{InitCluster: &InitCluster{ClusterID: "c", Members: []NodeID{"n1"}, Nodes: []Node{{ID: "n1", Level: LatestLevel}}, Groups: []Group{{ID: 1, Replicas: []NodeID{"n1"}, Preferred: "n1"}}, Owners: []GroupID{1}}})
	key := func(b byte) api.Credentials {
		return api.Credentials{Salt: []byte("salt"), Iterations: 15_000, StoredKey: bytes.Repeat([]byte{b}, 32), ServerKey: bytes.Repeat([]byte{b}, 32)}
	}
	user := func(change api.AccessChange, name string, c api.Credentials, roles ...string) api.AccessRequest {
		return api.AccessRequest{Change: change, User: api.User{Name: name, Roles: roles}, Credentials: c}
	}
	role := func(change api.AccessChange, name string, grants ...api.Grant) api.AccessRequest {
		return api.AccessRequest{Change: change, Role: api.Role{Name: name, Grants: grants}}
	}
	provider := func(change api.AccessChange, name, issuer, role string) api.AccessRequest {
		p := api.Provider{Name: name, Issuer: issuer, Audience: "idb"}
		if role != "" {
			p.Roles = []api.GroupRole{{Group: "staff", Role: role}}
		}
		return api.AccessRequest{Change: change, Provider: p}
	}
	var none api.Credentials
	for i, tc := range []struct {
		req  api.AccessRequest
		want string // empty: it is done
	}{
		{role(api.AccessSetRole, "shop", api.Grant{Rights: api.RightRead, On: "shop.*"}), ""}, // before there are users
		{user(api.AccessCreateUser, "ada", key(1), "reader"), "give it the role admin"},
		{user(api.AccessCreateUser, "ada", none, "admin"), "are not those of SCRAM"},
		{user(api.AccessCreateUser, "a b", key(1), "admin"), "cannot be called"},
		{user(api.AccessCreateUser, api.NodeUser, key(1), "admin"), "cannot be called"},
		{user(api.AccessCreateUser, "ada", key(1), "admin"), ""},
		{user(api.AccessCreateUser, "ada", key(1), "admin"), "there is a user ada already"},
		{user(api.AccessCreateUser, "bob", key(2), "shop", "nothing"), "there is no role nothing"},
		{user(api.AccessCreateUser, "bob", key(2), "shop"), ""},
		{user(api.AccessSetPassword, "bob", key(3)), ""},
		{user(api.AccessSetPassword, "eve", key(3)), "there is no user eve"},
		{user(api.AccessSetRoles, "ada", none, "shop"), "nobody could administer users any more"},
		{user(api.AccessDropUser, "ada", none), "nobody could administer users any more"},
		{role(api.AccessSetRole, "admin"), "is built in"},
		{role(api.AccessSetRole, "shop", api.Grant{On: "x"}), "has no rights"},
		{role(api.AccessDropRole, "shop"), "is user bob's"},
		{user(api.AccessSetRoles, "bob", none, "writer", "reader", "writer"), ""},
		{provider(api.AccessSetProvider, "corp", "https://login.example.com", "shop"), ""},
		{role(api.AccessDropRole, "shop"), "the provider corp gives the role shop"},
		{provider(api.AccessSetProvider, "corp", "http://login.example.com", "shop"), "is no https URL"},
		{provider(api.AccessSetProvider, "corp", "http://127.0.0.1.example.com", "shop"), "is no https URL"},
		{provider(api.AccessSetProvider, "corp", "http://[::1]:99/x", "none"), "there is no role none"},
		{provider(api.AccessSetProvider, "corp", "http://[::1]:99/x", "reader"), ""},
		{provider(api.AccessSetProvider, "other", "https://login.example.com", "reader"), ""},
		{provider(api.AccessDropProvider, "other", "", ""), ""},
		{provider(api.AccessDropProvider, "other", "", ""), "there is no provider other"},
		{role(api.AccessSetRole, "us", api.Grant{Rights: api.RightManage, On: "orders", Prefix: "US/"}), "can be of read and write"},
		{role(api.AccessSetRole, "us", api.Grant{Rights: api.RightRead, On: "orders", Prefix: "US/"}), ""},
		{role(api.AccessGrant, "us", api.Grant{Rights: api.RightRead, On: "users"}), ""},
		{role(api.AccessGrant, "us", api.Grant{Rights: api.RightWrite, On: "orders", Prefix: "US/"}), ""},
		{role(api.AccessRevoke, "us", api.Grant{Rights: api.RightRead, On: "orders"}), "has no grant of read"},
		{role(api.AccessRevoke, "us", api.Grant{Rights: api.RightRead, On: "orders", Prefix: "US/"}), ""},
		{role(api.AccessRevoke, "us", api.Grant{Rights: api.RightRead, On: "orders", Prefix: "US/"}), "has no grant of read"},
		{role(api.AccessGrant, "admin", api.Grant{Rights: api.RightRead, On: "orders"}), "is built in"},
		{role(api.AccessGrant, "new", api.Grant{Rights: api.RightRead, On: "a"}), ""},
		{role(api.AccessRevoke, "new", api.Grant{Rights: api.RightRead, On: "a"}), ""},
		{role(api.AccessDropRole, "shop"), ""},
		{api.AccessRequest{Change: 99}, "does not know the change"},
	} {
		tc.req.RequestID = api.RequestID{Time: uint64(i + 1)}
		r := do(Command{SetAccess: &SetAccess{AccessRequest: tc.req, Nodes: NodeLogin{"p", key(9)}}})
		if (r.Code == api.CodeOK) != (tc.want == "") || !strings.Contains(r.Message, tc.want) {
			t.Errorf("%+v: %d %q, want %q", tc.req, r.Code, r.Message, tc.want)
		}
	}
	s := m.View().State
	bob, ok := s.User("bob")
	if !ok || len(s.Users) != 2 || !reflect.DeepEqual(bob.Roles, []string{"reader", "writer"}) || !reflect.DeepEqual(bob.Credentials, key(3)) || s.NodeLogin.Password != "p" {
		t.Errorf("the users are %+v", s.Users)
	}
	if u := s.TokenUser("corp:eve", []string{"staff"}); u == nil || !slices.Equal(u.Roles, []string{"reader"}) || s.TokenUser("other:eve", nil) != nil || s.TokenUser("corp", nil) != nil {
		t.Errorf("the provider's user is %+v", u)
	}
	if us, _ := s.Role("us"); !slices.Equal(us.Grants, []api.Grant{{Rights: api.RightWrite, On: "orders", Prefix: "US/"}, {Rights: api.RightRead, On: "users"}}) {
		t.Errorf("the role us is %+v", us)
	}
	again := NewMachine()
	if snapshot, err := m.Snapshot(); err != nil {
		t.Fatal(err)
	} else if err := again.Restore(snapshot); err != nil || !bytes.Equal(encodeState(again.View().State), encodeState(s)) {
		t.Errorf("a snapshot has %+v, %v", again.View().State, err)
	}
}

func TestGrants(t *testing.T) {
	s := &State{Roles: []api.Role{{Name: "r", Grants: []api.Grant{{Rights: api.RightRead, On: "shop.*"}, {Rights: api.RightWrite, On: "orders"}}}}}
	u := &User{User: api.User{Roles: []string{"r", "gone"}}}
	for _, tc := range []struct {
		right api.Rights
		on    string
		want  bool
	}{
		{api.RightRead, "shop.a", true}, {api.RightRead, "shop.", true}, {api.RightRead, "shop", false}, {api.RightRead, "shopping", false},
		{api.RightWrite, "shop.a", false}, {api.RightWrite, "orders", true}, {api.RightRead, "orders", false}, {api.RightWrite, "orders2", false},
		{api.RightRead, "", false}, {api.RightUsers, "", false},
	} {
		if got := s.Allowed(u, tc.right, tc.on); got != tc.want {
			t.Errorf("%s on %q: %t", tc.right, tc.on, got)
		}
	}
	s = &State{Roles: []api.Role{{Name: "r", Grants: []api.Grant{{Rights: api.RightRead, On: "orders", Prefix: "US/CA"}, {Rights: api.RightRead, On: "*", Prefix: "US/"}, {Rights: api.RightRead, On: "orders", Prefix: "DE/"}, {Rights: api.RightWrite, On: "orders", Prefix: "FR/"}}}}}
	if got := s.Prefixes(u, api.RightRead, "orders"); !slices.Equal(got, []string{"DE/", "US/"}) || s.Allowed(u, api.RightRead, "orders") {
		t.Errorf("prefixes %q", got)
	}
	admin := &User{User: api.User{Roles: []string{"admin"}}}
	if !s.Allowed(admin, api.RightOperate, "") || !s.Allowed(admin, api.RightWrite, "any") {
		t.Error("an admin may not do everything")
	}
}

// The nodes' login stays when the last role goes before there is a user: a member that has restored a
// snapshot would take another one than the others.
func TestNodeLoginStays(t *testing.T) {
	w := newWorld(t, 1, 1, 1)
	key := api.Credentials{Salt: []byte("salt"), Iterations: 15_000, StoredKey: make([]byte, 32), ServerKey: make([]byte, 32)}
	change := func(password string, req api.AccessRequest) {
		t.Helper()
		w.request++
		req.RequestID = api.RequestID{Time: w.request}
		if err := w.apply(Command{SetAccess: &SetAccess{AccessRequest: req, Nodes: NodeLogin{password, key}}}).Err(); err != nil {
			t.Fatal(err)
		}
	}
	change("first", api.AccessRequest{Change: api.AccessSetRole, Role: api.Role{Name: "r"}})
	change("second", api.AccessRequest{Change: api.AccessDropRole, Role: api.Role{Name: "r"}})
	snapshot, err := w.m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	if err := w.m.Restore(snapshot); err != nil {
		t.Fatal(err)
	}
	change("third", api.AccessRequest{Change: api.AccessCreateUser, User: api.User{Name: "ada", Roles: []string{"admin"}}, Credentials: key})
	if got := w.m.View().NodeLogin.Password; got != "first" {
		t.Errorf("after a snapshot the nodes' password is the %s", got)
	}
}
