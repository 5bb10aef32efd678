package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func TestJudgeUsers(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		users []client.User
		want  []string
	}{
		{nil, []string{"there are no users"}},
		{[]client.User{{Name: "ada", Roles: []string{"admin"}}, {Name: "eve"}}, []string{"user eve has no role", "there is one admin"}},
		{[]client.User{{Name: "ada", Roles: []string{"admin"}}, {Name: "bob", Roles: []string{"admin"}}}, nil},
	} {
		got := judgeUsers(tc.users)
		if len(got) != len(tc.want) {
			t.Errorf("%+v: %+v, want %q", tc.users, got, tc.want)
			continue
		}
		for i, f := range got {
			if !strings.HasPrefix(f.What, tc.want[i]) || f.Do == "" {
				t.Errorf("%+v: %+v, want %q and what to do", tc.users, f, tc.want[i])
			}
		}
	}
}

func TestJudgeRoles(t *testing.T) {
	t.Parallel()
	on := func(name string, on ...string) client.Role {
		r := client.Role{Name: name}
		for _, c := range on {
			r.Grants = append(r.Grants, client.Grant{Rights: api.RightRead, On: c})
		}
		return r
	}
	collections := []client.CollectionInfo{{Name: "shop.orders"}}
	user := func(roles ...string) []client.User { return []client.User{{Name: "ada", Roles: roles}} }
	for _, tc := range []struct {
		users []client.User
		roles []client.Role
		want  string // commands
	}{
		{user("shop"), []client.Role{on("shop", "shop.*", "shop.orders", "*")}, ""},
		{user("reader"), []client.Role{on("shop", "shop.*")}, "idb role drop shop"},
		{user("shop"), []client.Role{on("shop", "old")}, "idb role revoke shop read --on old"},
		{user("shop"), []client.Role{{Name: "shop", Grants: []client.Grant{{Rights: api.RightRead, On: "old.*", Prefix: "US/"}}}}, "idb role revoke shop read --on 'old.*' --prefix US/"},
		{user("admin", "reader"), nil, "idb user roles ada admin"},
		{user("writer"), nil, "idb role grant ada-writer read,write --on COLLECTION, then idb user roles ada ada-writer"},
	} {
		got := ""
		for _, f := range judgeRoles(tc.users, tc.roles, collections) {
			got += f.Do
		}
		if got != tc.want {
			t.Errorf("%+v, %+v: %q, want %q", tc.users, tc.roles, got, tc.want)
		}
	}
}

// TestOwnSecrets finds a password that others may read.
func TestOwnSecrets(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	file := filepath.Join(t.TempDir(), "password")
	if err := errors.Join(os.WriteFile(file, []byte("p"), 0o600), os.Chmod(file, 0o644)); err != nil {
		t.Fatal(err)
	}
	if _, out, _ := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_PASSWORD_FILE=" + file}, "doctor"); !strings.Contains(out, "chmod go= "+file) {
		t.Errorf("%s says nothing of %s", out, file)
	}
}

// TestDoctor looks at a fresh cluster, which is open.
func TestDoctor(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, "doctor")
	if code != exit.Fault || strings.Count(errOut, "\n") != 1 || !strings.Contains(errOut, "not checked for known vulnerabilities") {
		t.Errorf("%d, %q", code, errOut)
	}
	for _, want := range []string{"there are no users", "connections that are not encrypted", "no backups are scheduled", "    idb user create NAME --role admin\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("%s\nsays nothing of %q", out, want)
		}
	}
}
