package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// devCluster runs a cluster in this process and answers its address.
func devCluster(t testing.TB, flags ...string) (db *running, addr string) {
	t.Helper()
	db = start(t, append([]string{"dev", "--shards=3", "--data", t.TempDir(), "--port", "0"}, flags...)...)
	t.Cleanup(func() { db.end(t) }) // before its folder goes
	db.waitFor(t, "Ctrl-C ends it")
	_, addr, _ = strings.Cut(db.errOut.String(), "clients connect to ")
	addr, _, _ = strings.Cut(addr, "\n")
	return db, addr
}

// TestOperationsCopies backs a cluster up, restores one collection beside itself, loses the
// cluster, and restores all of it into a new one.
func TestOperationsCopies(t *testing.T) {
	t.Parallel()
	const script = `backup create /backup/shop --keep 26h
backup list /backup/shop
backup verify /backup/shop
backup create /backup/shop --keep 26h --full
backup expire /backup/shop --before 720h
backup restore /backup/shop --collection orders --into orders-before --at MOMENT
cluster init --nodes NEW
backup restore /backup/shop --addr NEW
cluster status --check --wait 60s --addr NEW
check --addr NEW`
	old, addr := devCluster(t)
	run := func(at string, args ...string) string {
		t.Helper()
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + at, "IDB_TIMEOUT=30s"}, args...)
		if code != exit.OK {
			t.Fatalf("idb %s: exit code %d\n%s%s", strings.Join(args, " "), code, out, errOut)
		}
		return out + errOut
	}
	run(addr, "collection", "create", "users", "--unique", "email", "--retention", "240h")
	run(addr, "cluster", "settings", "--retention", "48h")
	for i := range 20 {
		run(addr, "put", "users", fmt.Sprint("u", i), fmt.Sprintf(`{"email":"u%d@example.com"}`, i))
		run(addr, "put", "orders", fmt.Sprint("o", i), fmt.Sprintf(`{"n":%d,"total":{"$numberDecimal":"1.%d0"}}`, i, i))
	}
	// An ID that is no string, as it was written, and fields with the database's names.
	run(addr, "put", "orders", `{"_id":8.0,"z":1,"a":{"$oid":"507f1f77bcf86cd799439011"},"$_version":"own","__v":3}`)

	port := freePorts(t, 3)
	fresh := "127.0.0.1:" + strconv.Itoa(port)
	dir, kept := t.TempDir(), map[string]string{}
	moment := ""
	typed := 0
	for command := range strings.Lines(script) {
		if strings.HasPrefix(command, "cluster init") {
			for _, c := range []string{"users", "orders"} {
				kept[c] = run(addr, "export", c)
			}
			if old.end(t) != exit.OK {
				t.Fatalf("the old cluster: %s", old.errOut)
			}
			start(t, "node", "--id", "n1", "--data", t.TempDir(), "--client-addr", fresh, "--peer-addr", "127.0.0.1:"+strconv.Itoa(port+1), "--http-addr", "127.0.0.1:"+strconv.Itoa(port+2))
		}
		typed++
		command = strings.NewReplacer("/backup/shop", dir, "MOMENT", moment, "NEW", fresh).Replace(strings.TrimSpace(command))
		said := run(addr, strings.Fields(command)...)
		switch {
		case typed == 1:
			run(addr, "put", "orders", "late", `{"n":99}`)
			_, moment, _ = strings.Cut(run(addr, "get", "orders", "late"), `"_updatedAt":"`)
			moment, _, _ = strings.Cut(moment, `"`)
			run(addr, "delete", "orders", "late")
			run(addr, "put", "orders", "o1", `{"n":-1}`)
		case strings.Contains(command, "--into"):
			if n := strings.TrimSpace(run(addr, "count", "orders-before")); n != "22" {
				t.Errorf("orders-before has %s documents", n)
			}
			run(addr, "get", "orders-before", "late")
			run(addr, "collection", "drop", "orders-before", "--yes")
		case strings.HasPrefix(command, "backup restore") && !strings.Contains(said, "2 collections and 41 documents"):
			t.Errorf("%s: %s", command, said)
		}
	}
	for _, c := range []string{"users", "orders"} {
		if now := run(fresh, "export", c); now != kept[c] {
			t.Errorf("%s was\n%s\nand is\n%s", c, kept[c], now)
		}
	}
	if now := run(fresh, "cluster", "settings"); !strings.Contains(now, "172800") {
		t.Errorf("the settings are %s", now)
	}
}

// Every kind of index is in a copy, and a restored collection has it.
func TestCopiesHaveIndexes(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	_, fresh := devCluster(t)
	run := func(at string, want int, args ...string) string {
		t.Helper()
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + at, "IDB_TIMEOUT=30s"}, args...)
		if code != want {
			t.Fatalf("idb %s: exit code %d, want %d\n%s%s", strings.Join(args, " "), code, want, out, errOut)
		}
		return out
	}
	run(addr, exit.OK, "put", "users", "ada", `{"email":"ada@example.com","seen":{"$date":"2999-01-01T00:00:00Z"}}`)
	for _, index := range [][]string{
		{"country,-population"},
		{"address.city", "--name", "by-city", "--sparse"},
		{"email", "--no-duplicates"},
		{"phone", "--no-duplicates", "--sparse"},
		{"due", "--where", `{"status":"open","n":{"$gt":5}}`},
		{"name", "--collation", `{"locale":"en","strength":2}`},
		{"token:hashed"},
		{"specs.$**"},
		{"$**", "--project", `{"specs":0}`},
		{"logins", "--hidden"},
		{"seen", "--expire-after", "87600h"},
		{"owner", "--global"},
		{"team", "--include", "email,country"},
	} {
		run(addr, exit.OK, append([]string{"index", "create", "users", "--wait", "30s"}, index...)...)
	}
	want := run(addr, exit.OK, "index", "list", "users")
	dir := t.TempDir()
	run(addr, exit.OK, "backup", "create", dir)
	run(fresh, exit.OK, "backup", "restore", dir)
	if got := run(fresh, exit.OK, "index", "list", "users"); got != want || strings.Count(got, "complete") != 13 {
		t.Errorf("the indexes were\n%s\nand are\n%s", want, got)
	}
	run(fresh, exit.Conflict, "put", "users", "bob", `{"email":"ada@example.com"}`)

	run(fresh, exit.OK, "backup", "restore", dir, "--collection", "users", "--into", "plain", "--no-indexes")
	if got := run(fresh, exit.OK, "index", "list", "plain"); strings.Count(got, "\n") != 1 {
		t.Errorf("without indexes there are\n%s", got)
	}
}

// What cannot be done says what to do, with an exit code.
func TestBackupRefuses(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	dir := t.TempDir()
	folder, key, wrong := filepath.Join(dir, "copies"), filepath.Join(dir, "key"), filepath.Join(dir, "wrong")
	if err := os.WriteFile(wrong, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		line string
		code int
		says string
	}{
		{"backup list " + folder + " -o yaml", exit.Usage, "choose table or json"},
		{"backup list " + folder, exit.NotFound, "idb backup create makes one"},
		{"backup verify " + folder, exit.NotFound, "idb backup create makes one"},
		{"backup verify s3://copies", exit.Usage, "AWS_ENDPOINT_URL is missing"},
		{"backup restore " + folder, exit.NotFound, "idb backup create makes one"},
		{"backup key " + key, exit.OK, "encrypted for age1"},
		{"backup key " + key, exit.Conflict, "may be the only key"},
		{"put users ada {\"n\":1}", exit.OK, ""},
		{"backup create " + folder + " --key-file " + wrong, exit.Refused, "idb backup key makes one"},
		{"backup create " + folder + " --keep 999h", exit.Usage, "up to 240h"},
		{"backup create " + folder + " --key-file " + key, exit.OK, "1 document and"},
		{"backup restore " + folder, exit.Refused, "give its key with --key-file"},
		{"backup restore " + folder + " --key-file " + key, exit.Conflict, "restore it under another name with --into"},
		{"backup restore " + folder + " --into x", exit.Usage, "--into needs one --collection"},
		{"backup restore " + folder + " --at 24h", exit.NotFound, "the backups cover the time from"},
		{"backup restore " + folder + " --at noon", exit.Usage, "a time such as"},
		{"backup restore " + folder + " --key-file " + key + " --collection nobody", exit.NotFound, "the backups have no collection nobody"},
		{"backup restore " + folder + " --key-file " + key + " --collection users --into users2", exit.OK, "1 collection and 1 document"},
		{"backup restore " + folder + " --key-file " + key + " --again", exit.Usage, "needs --at with the time"},
		{"backup restore " + folder + " --key-file " + key + " --again --at 24h", exit.Usage, "needs --at with the time"},
		{"backup restore " + folder + " --key-file " + key + " --at 24h --again --at 2026-01-01T00:00:00Z", exit.NotFound, "and not 2026-01-01T00:00:00.000Z"},
		{"backup verify " + folder, exit.OK, "all checksums match"},
		{"backup schedule", exit.OK, "no backups are scheduled"},
		{"backup schedule copies --every 1h", exit.Usage, "give an absolute path"},
		{"backup schedule --every 1h", exit.Usage, "FOLDER is missing"},
		{"backup schedule " + folder + " --every 1ms", exit.Usage, "want 1s or more"},
		{"backup schedule " + folder + " --every 999h", exit.Refused, "choose 1 second to 7 days"},
		{"backup schedule " + folder + " --off", exit.Usage, "takes no folder"},
		{"backup expire " + folder, exit.Usage, "--before is missing"},
		{"backup expire " + folder + " --before 1h", exit.OK, "--full starts a new chain"},
	} {
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}, strings.Fields(x.line)...)
		if code != x.code || !strings.Contains(out+errOut, x.says) {
			t.Errorf("idb %s: exit code %d, want %d and %q\n%s%s", x.line, code, x.code, x.says, out, errOut)
		}
	}
}

// A schedule takes the destination's lock too, so the error must not blame only a command.
func TestBackupOfLockedDestination(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	folder := t.TempDir()
	_, unlock, err := backup.OpenDir(folder).Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const want = "the destination is locked by another idb backup command, or by a scheduled backup"
	for _, args := range [][]string{{"backup", "create", folder}, {"backup", "expire", folder, "--before", "1h"}} {
		code, _, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, args...)
		if code != exit.Conflict || !strings.Contains(errOut, want) {
			t.Errorf("idb %s: exit code %d\n%s", strings.Join(args, " "), code, errOut)
		}
	}
	if err := unlock(); err != nil {
		t.Fatal(err)
	}
}
