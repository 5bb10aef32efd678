package cli

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
)

// The files of format 8 are written by testdata/formats/datadir-v8.sh.
const (
	formatsDir      = "../../../testdata/formats/"
	fixturePassword = "fixture-password"
)

// releasedCluster is a cluster that holds, or is about to hold, the data of a release.
type releasedCluster struct {
	t        *testing.T
	dev      *node.Dev
	password string // its file
	commands int    // counts those that it has run
}

func unpackFormat(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("tar", "-xzf", formatsDir+name, "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("%s%v", out, err)
	}
	return dir
}

// startReleasedCluster starts nodes whose clocks are just past the time when the files were written.
func startReleasedCluster(t *testing.T, dir string) *releasedCluster {
	t.Helper()
	return startClusterAt(t, dir, time.Date(2026, 12, 26, 2, 5, 0, 0, time.UTC), node.Config{})
}

func startClusterAt(t *testing.T, dir string, now time.Time, config node.Config) *releasedCluster {
	t.Helper()
	begun := time.Now()
	config.Now = func() time.Time { return now.Add(time.Since(begun)) }
	dev, err := node.StartDev(t.Context(), node.DevConfig{Dir: dir, Node: config}, nil)
	if err != nil {
		t.Fatal(err)
	}
	c := &releasedCluster{t: t, dev: dev, password: filepath.Join(t.TempDir(), "password")}
	if err := os.WriteFile(c.password, []byte(fixturePassword), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := dev.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return c
}

// idb runs a command as a user, or as nobody, and expects an exit code.
func (c *releasedCluster) idb(user string, want int, args ...string) string {
	c.t.Helper()
	// The nodes take turns. A command logs in at each node that it is given, which takes most of its time.
	addrs := c.dev.Addrs()
	c.commands++
	env := []string{"IDB_ADDR=" + addrs[c.commands%len(addrs)], "IDB_TIMEOUT=2m"}
	if user != "" {
		env = append(env, "IDB_USER="+user, "IDB_PASSWORD_FILE="+c.password)
	}
	code, out, errOut := runCLI(c.t, "", env, args...)
	if code != want {
		c.t.Errorf("%q: exit code %d, want %d\n%s%s", args, code, want, out, errOut)
	}
	return out
}

// check repeats the commands of the transcript. The output may have more fields than the release's.
// A restore keeps neither the history nor the times.
func (c *releasedCluster) check(restored bool) {
	t := c.t
	t.Helper()
	transcript, err := os.ReadFile(formatsDir + "datadir-v8.txt")
	if err != nil {
		t.Fatal(err)
	}
	for section := range strings.SplitSeq(strings.TrimSpace(string(transcript[2:])), "\n# ") {
		lines := strings.Split(section, "\n")
		args, want := strings.Split(lines[0], "\t"), lines[1:]
		if restored && args[0] == "history" {
			continue
		}
		got := strings.FieldsFunc(c.idb("admin", exit.OK, args...), func(r rune) bool { return r == '\n' })
		if lines[0] == "index\tlist\tshop.orders\t-o\tjson" { // the release did not list its text and geospatial definitions
			all := len(got)
			got = slices.DeleteFunc(got, func(line string) bool {
				return strings.Contains(line, `"name":"note_text"`) || strings.Contains(line, `"name":"place_2dsphere"`)
			})
			if all-len(got) != 2 {
				t.Errorf("%d text and geospatial indexes, want 2", all-len(got))
			}
		}
		if len(got) != len(want) {
			t.Errorf("%q: %d lines, want %d", args, len(got), len(want))
			continue
		}
		for i := range want {
			var g, w map[string]any
			if json.Unmarshal([]byte(got[i]), &g) != nil || json.Unmarshal([]byte(want[i]), &w) != nil {
				t.Fatalf("%q: not JSON: %s", args, got[i])
			}
			for name := range w {
				if !reflect.DeepEqual(g[name], w[name]) && !(restored && (name == "_updatedAt" || name == "createdAt")) {
					t.Errorf("%q: %s differs\n got  %s\n want %s", args, name, got[i], want[i])
				}
			}
		}
	}
	c.idb("admin", exit.Conflict, "put", "items", "DE/99", `{"email":"u1@example.org"}`)
	c.idb("admin", exit.Conflict, "put", "accounts", "eve", `{"email":"ada@example.org"}`)
	c.idb("admin", exit.OK, "check")
	c.idb("saga", exit.OK, "get", "items", "IS/2")
	c.idb("saga", exit.Refused, "get", "items", "FR/1")

	driver, err := mongo.Connect(options.Client().SetHosts(c.dev.MongoAddrs()).SetAuth(options.Credential{Username: "admin", Password: fixturePassword}))
	if err != nil {
		t.Fatal(err)
	}
	defer driver.Disconnect(t.Context())
	shop := driver.Database("shop")
	if n, err := shop.Collection("large").CountDocuments(t.Context(), bson.D{}); n != 2 || err != nil {
		t.Errorf("the view has %d documents: %v", n, err)
	}
	if indexes, err := shop.Collection("orders").Indexes().ListSpecifications(t.Context()); len(indexes) != 5 || err != nil {
		t.Errorf("MongoDB's clients see the indexes %v: %v", indexes, err)
	}
}

// The data directories of release 0.2.0 open whole, before and after the upgrade is finalized.
func TestReleasedDirectoryV8(t *testing.T) {
	t.Parallel()
	c := startReleasedCluster(t, unpackFormat(t, "datadir-v8.tar.gz"))
	c.check(false)
	c.idb("admin", exit.OK, "cluster", "finalize")
	c.checkGeoIndex()
	c.check(false)

	// A write removes the index entries that the release made.
	c.idb("admin", exit.OK, "put", "items", "IS/10", `{"email":"other@example.org"}`)
	c.idb("admin", exit.OK, "put", "items", "DE/99", `{"email":"u10@example.org","phone":10}`)
	c.idb("admin", exit.OK, "check")
}

func TestReleasedBackupV8(t *testing.T) {
	t.Parallel()
	dir := unpackFormat(t, "backup-v8.tar.gz")
	c := startReleasedCluster(t, t.TempDir())
	c.idb("", exit.OK, "backup", "restore", filepath.Join(dir, "backup"), "--key-file", filepath.Join(dir, "key"))
	c.checkGeoIndex()
	c.check(true)
}

// checkGeoIndex waits for the index that the release had only stored the definition of.
func (c *releasedCluster) checkGeoIndex() {
	c.t.Helper()
	if out := c.idb("admin", exit.OK, "index", "list", "shop.orders", "-o", "json"); !strings.Contains(out, `"kind":"2dsphere"`) {
		c.t.Fatalf("the geospatial index is not built:\n%s", out)
	}
	c.idb("admin", exit.OK, "index", "create", "shop.orders", "place", "--geo", "--wait", "2m")
	c.idb("admin", exit.OK, "find", "shop.orders", "--near", "0,0")
}
