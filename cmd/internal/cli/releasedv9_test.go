package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/router/routertest"
)

// writtenV9 is just after testdata/formats/datadir-v9.sh wrote the files of release 0.3.0.
var writtenV9 = time.Date(2026, 12, 28, 1, 55, 0, 0, time.UTC)

// replayV9 repeats the commands of the transcript, whose writes show that each feature still acts. The output
// may have more fields than the release's.
func (c *releasedCluster) replayV9(restored bool) {
	t := c.t
	file, err := os.ReadFile(formatsDir + "datadir-v9.txt")
	if err != nil {
		t.Fatal(err)
	}
	transcript, rest, _ := strings.Cut(string(file), "# Backups do not contain what follows.\n")
	// The transcript's own writes have new times, and so does everything that a restore writes.
	ignored := map[string]bool{"timestamp": true, "chain": true, "_updatedAt": restored, "createdAt": restored}
	if !restored {
		transcript += rest
	}
	for section := range strings.SplitSeq(strings.TrimSpace(transcript[2:]), "\n# ") {
		lines := strings.Split(section, "\n")
		args, want := strings.Split(lines[0], "\t"), lines[1:]
		user, other := strings.CutPrefix(args[0], "IDB_USER=")
		if other {
			args = args[1:]
		} else {
			user = "admin"
		}
		ignored["at"], ignored["n"] = args[0] == "audit", args[0] == "audit"
		code := exit.OK
		if _, err := fmt.Sscanf(lines[len(lines)-1], "exit %d", &code); err == nil {
			want = want[:len(want)-1]
		}
		got := strings.FieldsFunc(c.idb(user, code, args...), func(r rune) bool { return r == '\n' })
		if len(got) != len(want) {
			t.Errorf("%q prints %q, want %q", args, got, want)
			continue
		}
		for i := range want {
			var g, w map[string]any
			if json.Unmarshal([]byte(got[i]), &g) != nil || json.Unmarshal([]byte(want[i]), &w) != nil {
				t.Fatalf("%q: not JSON: %s", args, got[i])
			}
			for name := range w {
				if !ignored[name] && !reflect.DeepEqual(g[name], w[name]) {
					t.Errorf("%q: %s differs\n got  %s\n want %s", args, name, got[i], want[i])
				}
			}
		}
	}
	routertest.Until(t, "the trigger to count the new document", func() bool {
		return strings.Contains(c.idb("admin", exit.OK, "get", "sums", "triggers"), `"n":2`)
	})
	routertest.Until(t, "the materialized view to follow the cascade", func() bool {
		totals := c.idb("admin", exit.OK, "find", "totals")
		return strings.Contains(totals, "saga") && !strings.Contains(totals, "bob")
	})
	c.checkProvisionedUser()
	if !restored {
		c.checkQuerySettings()
	}
	c.idb("admin", exit.OK, "check")
}

// checkQuerySettings sends the query whose shape the release was told to reject.
func (c *releasedCluster) checkQuerySettings() {
	t := c.t
	admin := options.Credential{Username: "admin", Password: fixturePassword}
	driver, err := mongo.Connect(options.Client().SetHosts(c.dev.MongoAddrs()).SetAuth(admin))
	if err != nil {
		t.Fatal(err)
	}
	defer driver.Disconnect(t.Context())
	_, err = driver.Database("shop").Collection("orders").Find(t.Context(), bson.M{"total": 20})
	if e, _ := errors.AsType[mongo.CommandError](err); e.Name != "QueryRejectedBySettings" {
		t.Errorf("the query settings do not reject the query: %v", err)
	}
}

// checkProvisionedUser looks for the user that a provider has created by SCIM.
func (c *releasedCluster) checkProvisionedUser() {
	t := c.t
	users := "http://" + c.dev.Nodes()[0].HTTPAddr() + "/scim/v2/corp/Users"
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, users, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.SetBasicAuth("admin", fixturePassword)
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil || !strings.Contains(string(body), `"userName":"ada@example.org"`) {
		t.Errorf("the provisioned users are %s (%v)", body, err)
	}
}

func TestReleasedDirectoryV9(t *testing.T) {
	t.Parallel()
	startClusterAt(t, unpackFormat(t, "datadir-v9.tar.gz"), writtenV9, node.Config{}).replayV9(false)
}

func TestReleasedEncryptedDirectoryV9(t *testing.T) {
	t.Parallel()
	dir := unpackFormat(t, "datadir-v9-encrypted.tar.gz")
	var config node.Config
	config.MasterKey.File = filepath.Join(dir, "master.key")
	c := startClusterAt(t, dir, writtenV9, config)
	c.idb("admin", exit.OK, "get", "encrypted", "e1")
	c.idb("admin", exit.OK, "check")
	if !testing.Short() { // the plain directory has the same contents
		c.replayV9(false)
	}
}

func TestReleasedBackupV9(t *testing.T) {
	t.Parallel()
	dir := unpackFormat(t, "backup-v9.tar.gz")
	c := startClusterAt(t, t.TempDir(), writtenV9, node.Config{})
	c.idb("", exit.OK, "backup", "restore", filepath.Join(dir, "backup"), "--key-file", filepath.Join(dir, "key"))
	c.replayV9(true)
}
