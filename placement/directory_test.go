package placement

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// withSCIM returns a state whose provider gives the role reader to the group g0, and writer to g1.
func withSCIM() *State {
	return &State{ClusterID: "c", Level: Level4, Catalog: 1,
		Users: []User{{api.User{Name: "admin", Roles: []string{"admin"}}, api.Credentials{Salt: []byte{1}, Iterations: 4096, StoredKey: make([]byte, 32), ServerKey: make([]byte, 32)}}},
		Providers: []api.Provider{{
			Name: "corp", Issuer: "https://corp", Audience: "idb", ClientID: "idb", Scopes: []string{"email"}, SCIM: api.SCIMUserName,
			Roles: []api.GroupRole{{Group: "g0", Role: "reader"}, {Group: "g1", Role: "writer"}},
		}},
	}
}

// runEncoded applies a command as a replica does, from its bytes.
func runEncoded(t *testing.T, s *State, c Command) api.Code {
	t.Helper()
	decoded, err := DecodeCommand(c.Encode())
	if err != nil {
		t.Fatal(err)
	}
	return s.run(&decoded).Code
}

func provisioning(s *State, x api.DirectoryEntry) *Provision {
	x.Provider, x.Name = "corp", x.ID
	c := &Provision{Entry: x}
	if old := s.Directory.Get(SectionOf(&x), x.ID); old != nil {
		c.Version = old.Version
	}
	return c
}

// TestDirectoryAgainstModel: random changes give the roles that plain maps give, leave earlier states as they
// were, and survive a snapshot and a restore.
func TestDirectoryAgainstModel(t *testing.T) {
	s, rng := withSCIM(), rand.New(rand.NewPCG(1, 2))
	users, members := map[string]api.DirectoryStatus{}, map[string]map[string]bool{}
	for step := range 1500 {
		before := *s
		was := encodeState(&before)
		user, group := fmt.Sprint("u", rng.IntN(5)), fmt.Sprint("g", rng.IntN(3))
		_, exists := users[user]
		c, want := provisioning(s, api.DirectoryEntry{ID: group, Group: true}), true
		switch rng.IntN(8) {
		case 0, 1:
			users[user] = api.DirectoryStatus(rng.IntN(3))
			c = provisioning(s, api.DirectoryEntry{ID: user, Status: users[user]})
		case 2:
			c = provisioning(s, api.DirectoryEntry{ID: user})
			c.Delete, want = true, exists
			delete(users, user)
			for _, in := range members {
				delete(in, user)
			}
		case 3:
			c.Delete, want = true, members[group] != nil
			delete(members, group)
		default:
			joins := rng.IntN(4) > 0
			if c.Remove = []string{user}; joins {
				c.Entry.Members, c.Remove, want = c.Remove, nil, exists
			}
			if want {
				in := map[string]bool{}
				maps.Copy(in, members[group])
				in[user], members[group] = joins, in
			}
		}
		if code := runEncoded(t, s, Command{Provision: c}); (code == api.CodeOK) != want {
			t.Fatalf("step %d: %+v gives %v", step, c, code)
		}
		if !bytes.Equal(was, encodeState(&before)) {
			t.Fatalf("step %d changed a published state", step)
		}
		decoded, err := decodeState(encodeState(s))
		if err != nil || decoded.size() != s.size() {
			t.Fatalf("step %d: %v, or the size differs after a snapshot", step, err)
		}
		restored := &State{ClusterID: "d", Level: Level4}
		all := api.AccessState{Users: []api.User{s.Users[0].User}, Credentials: []api.Credentials{s.Users[0].Credentials}, Providers: s.Providers, Directory: s.Directory.Export()}
		runEncoded(t, restored, Command{SetAccess: &SetAccess{AccessRequest: api.AccessRequest{Change: api.AccessRestore, All: all}}})
		status, exists := users[user]
		var roles []string
		for i, role := range []string{"reader", "writer"} {
			if members[fmt.Sprint("g", i)][user] {
				roles = append(roles, role)
			}
		}
		for i, state := range []*State{s, decoded, restored} {
			u := state.TokenUser("corp:U"+user[1:], []string{"g0"}) // neither the case nor the token's groups count
			if (u != nil) != (exists && status != api.DirectoryInactive) || u != nil && !slices.Equal(u.Roles, roles) || !reflect.DeepEqual(state.Providers, s.Providers) {
				t.Fatalf("step %d, state %d: %s is %+v, want status %d and %v", step, i, user, u, status, roles)
			}
		}
	}
	plain := s.Providers[0]
	plain.SCIM = ""
	runEncoded(t, s, Command{Provision: provisioning(s, api.DirectoryEntry{ID: "last"})})
	if s.setProvider(plain).Code != api.CodeBadRequest {
		t.Error("SCIM can be switched off while it has users")
	}
	if s.dropProvider("corp"); s.Directory.bytes+s.Directory.index.Len()+s.Directory.entries.Len() != 0 {
		t.Error("a dropped provider leaves entries")
	}
}

// TestLargeDirectory: 50,000 typical users fit, a change costs about what it does among 500, and a full catalog
// still accepts a deactivation.
func TestLargeDirectory(t *testing.T) {
	s := withSCIM()
	const profile = `{"displayName":"Ada Lovelace","emails":[{"primary":true,"type":"work","value":"ada.lovelace@example.com"}],"name":{"familyName":"Lovelace","givenName":"Ada"}}`
	user := func(i int) api.DirectoryEntry {
		return api.DirectoryEntry{Provider: "corp", ID: fmt.Sprintf("%010d", i), Name: fmt.Sprintf("%012d@example.com", i), ExternalID: fmt.Sprintf("%036d", i), Profile: profile}
	}
	n := 0
	costAt := func(users int) float64 {
		for s.Directory = s.Directory.clone(); n < users; n++ {
			s.Directory.put(Provisioned{user(n), 1, 1})
			s.Directory.link(Section{"corp", true}, "everybody0", user(n).ID, true)
		}
		return testing.AllocsPerRun(5, func() {
			n++
			group := provisioning(s, api.DirectoryEntry{ID: "everybody0", Group: true, Members: []string{user(n).ID}})
			if r := s.run(&Command{Provision: &Provision{Entry: user(n)}}); r.Code != api.CodeOK || s.run(&Command{Provision: group}).Code != api.CodeOK {
				t.Fatal(n, r)
			}
		})
	}
	if small, large := costAt(500), costAt(50_000); large > 3*small {
		t.Errorf("%v allocations for a change among 500 users, and %v among 50,000", small, large)
	}
	if spare := maxStateBytes - s.size(); spare < 4*11*50_000 || len(encodeState(s)) > s.size() {
		t.Errorf("%d bytes are left for four more groups of each user; %d are counted and %d encoded", spare, s.size(), len(encodeState(s)))
	}
	s.Directory.bytes += maxStateBytes
	leaver := user(7)
	leaver.Status = api.DirectoryInactive
	if s.run(&Command{Provision: &Provision{Entry: user(n + 1)}}).Code != api.CodeTooManyItems || s.run(&Command{Provision: &Provision{Entry: leaver, Version: 1}}).Code != api.CodeOK {
		t.Error("a full catalog must reject a new user, and accept a deactivation")
	}
}

func TestRevocationList(t *testing.T) {
	s := withSCIM()
	revocation := func(serial string) Command {
		return Command{SetAccess: &SetAccess{AccessRequest: api.AccessRequest{Change: api.AccessRevokeCertificates, All: api.AccessState{Revoked: []api.Revocation{{Serial: serial}}}}}}
	}
	for i, serial := range []string{"b1", "a", "b1", "", "0a", "B1"} {
		if code := runEncoded(t, s, revocation(serial)); (code == api.CodeOK) != (i < 3) {
			t.Errorf("%q: %v", serial, code)
		}
	}
	s, err := decodeState(encodeState(s))
	if err != nil || len(s.Revoked) != 2 || !s.IsRevoked("a") || !s.IsRevoked("b1") || s.IsRevoked("b") {
		t.Errorf("%+v, %v", s.Revoked, err)
	}
	for _, c := range []Command{revocation("a"), {Provision: &Provision{}}, {SetAccess: &SetAccess{AccessRequest: api.AccessRequest{Provider: api.Provider{ClientID: "idb"}}}}} {
		if c.Requires() != Level4 {
			t.Errorf("%+v is proposed to older builds", c)
		}
	}
}
