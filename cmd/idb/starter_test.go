//go:build linux

package main

import (
	"bufio"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// startWithTestUsers runs idb dev, and returns the administrator's address and the URL of the login server.
func startWithTestUsers(t *testing.T, dir string, flags ...string) (dev *exec.Cmd, admin, login string) {
	t.Helper()
	dev = idb(t, append([]string{"dev", "--port", "0", "--data", dir}, flags...)...)
	log, err := dev.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewReader(log)
	admin = strings.Split(lineWith(t, lines, "export IDB_ADDR"), "'")[1]
	page := strings.Fields(lineWith(t, lines, "test users"))[0]
	return dev, admin, strings.TrimSuffix(page, "/login")
}

// tokenFile returns a file with a test user's token.
func tokenFile(t *testing.T, login, user string) string {
	t.Helper()
	response, err := http.PostForm(login+"/token", url.Values{"user": {user}})
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	token, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(path, token, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// withToken replaces the login in the administrator's address.
func withToken(admin, file string) string {
	addr, _, _ := strings.Cut(strings.Replace(admin, "admin@", "", 1), "password_file=")
	return addr + "token_file=" + file
}

// prints checks a command's output. The command must fail if, and only if, want begins with "!".
func prints(t *testing.T, want string, args ...string) {
	t.Helper()
	want, fails := strings.CutPrefix(want, "!")
	out, err := idb(t, args...).CombinedOutput()
	if fails != (err != nil) || !strings.Contains(string(out), want) {
		t.Errorf("idb %s: %v: %s; want %q", strings.Join(args, " "), err, out, want)
	}
}

func TestTestUsersSurviveAKill(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	dev, admin, login := startWithTestUsers(t, dir, "--test-users", "member")
	ada := tokenFile(t, login, "ada")
	prints(t, "!dev:ada", "put", "notes", "n1", "{}", "--addr", withToken(admin, ada))
	prints(t, "", "role", "grant", "member", "read,write", "--on", "notes", "--addr", admin)
	_ = dev.Process.Kill()
	_ = dev.Wait()

	_, admin, _ = startWithTestUsers(t, dir, "--test-users", "member")
	prints(t, "created", "put", "notes", "n1", "{}", "--addr", withToken(admin, ada))

	_, admin, login = startWithTestUsers(t, t.TempDir(), "--test-users", "writer", "--secure", "--nodes", "3")
	prints(t, "!token", "put", "notes", "n1", "{}", "--addr", withToken(admin, ada))
	prints(t, "created", "put", "notes", "n1", "{}", "--addr", withToken(admin, tokenFile(t, login, "bob")))
}

func TestTestUsersFlag(t *testing.T) {
	t.Parallel()
	prints(t, "!needs a role", "dev", "--port", "0", "--test-users", "")
	prints(t, "!role", "dev", "--port", "0", "--test-users", "no role")
	prints(t, "!--regions", "dev", "--port", "0", "--test-users", "member", "--regions", "eu,us")
}

func TestInitKeepsFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	prints(t, "!fastapi", "init", dir, "--template", "rails")
	for _, name := range []string{"package.json", "src"} {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte("mine"), 0o600); err != nil {
			t.Fatal(err)
		}
		prints(t, "!"+name, "init", dir)
		entries, _ := os.ReadDir(dir)
		text, _ := os.ReadFile(path)
		if len(entries) != 1 || string(text) != "mine" {
			t.Errorf("the directory has %v, and %s has %q", entries, name, text)
		}
		if err := os.Rename(path, filepath.Join(t.TempDir(), name)); err != nil {
			t.Fatal(err)
		}
	}
	prints(t, "npm run dev", "init", dir)
}

// The starters' rules hold for requests that their pages would never send.
func TestStarterMembership(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	prints(t, "", "init", dir)
	_, admin, login := startWithTestUsers(t, t.TempDir(), "--test-users", "member")
	setup := program(t, "sh", "-c", `idb() { "$IDB" "$@"; }; . "$0"`, filepath.Join(dir, "db/setup.sh"), admin)
	setup.Env = append(setup.Env, "IDB="+os.Args[0])
	if out, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	const search = `aggregate items [{"$searchMeta":{"autocomplete":{"path":"title","query":"mil"},"count":{"type":"total"}}}]`
	for _, step := range []struct{ user, command, want string }{
		{"ada", `put lists home {"name":"Home","owner":"ada","members":["ada","bob"]}`, ""},
		{"bob", `put items milk {"list":"home","title":"Milk","done":false,"by":"bob"}`, ""},
		{"ada", `update items milk {"$set":{"done":true}}`, ""},
		{"ada", search, `"1"`},
		{"ada", `update items milk {"$set":{"title":""}}`, "!schema"},
		{"ada", `update items milk {"$set":{"by":"ada"}}`, "!policy"},
		{"ada", `update lists home {"$set":{"owner":"bob"}}`, "!policy"},
		{"ada", `delete lists home`, "!policy"},
		{"bob", `put items tea {"list":"home","title":"Tea","done":false,"by":"ada"}`, "!policy"},
		{"bob", `update lists home {"$push":{"members":"eve"}}`, "!policy"},
		{"bob", `update lists home {"$set":{"owner":"bob"}}`, "!policy"},
		{"eve", `count lists`, "0"},
		{"eve", `update lists home {"$push":{"members":"eve"}}`, "!"},
		{"eve", `put lists home {"name":"Mine","owner":"eve","members":["eve"]}`, "!"},
		{"eve", `put lists own {"name":"Mine","owner":"ada","members":["eve"]}`, "!policy"},
		{"eve", `put lists own {"name":"Mine","owner":"eve","members":["eve"]}`, ""},
		{"eve", `count items`, "0"},
		{"eve", search, `"0"`},
		{"eve", `get items milk`, "!"},
		{"eve", `delete items milk`, "!"},
		{"eve", `put items milk {"list":"own","title":"Tea","done":false,"by":"eve"}`, "!"},
		{"eve", `put items tea {"list":"home","title":"Tea","done":false,"by":"eve"}`, "!policy"},
		{"eve", `put items tea {"list":"own","title":"Tea","done":false,"by":"eve"}`, ""},
		{"eve", `update items tea {"$set":{"list":"home"}}`, "!policy"},
		{"ada", `update lists home {"$pull":{"members":"bob"}}`, ""},
		{"bob", search, `"0"`},
		{"bob", `delete items milk`, "!"},
		{"ada", `get items milk`, "Milk"},
	} {
		addr := withToken(admin, tokenFile(t, login, step.user))
		prints(t, step.want, append(strings.Fields(step.command), "--addr", addr)...)
	}
	// An access check knows the claim that names a provider's user.
	prints(t, "Milk", "access", "why", "dev:ada", "read", "items/milk", "--addr", admin)
	prints(t, "Milk", "access", "why", "dev:ada", "read", "items/milk", "--claims", `{"team":"red"}`, "--addr", admin)
	prints(t, "!", "access", "why", "dev:bob", "read", "items/milk", "--addr", admin)
}
