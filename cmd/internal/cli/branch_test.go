package cli

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (r *restoreRig) prints(got string, want ...string) {
	r.t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			r.t.Errorf("the output lacks %q:\n%s", text, got)
		}
	}
}

func TestBranchDiffAndRevert(t *testing.T) {
	t.Parallel()
	r, dir, ctx := newRestoreRig(t), t.TempDir(), t.Context()
	r.run(`put shop.users ada {"city":"London","email":"a"}`)
	r.run(`put shop.users bob {"city":"Rome","email":"b"}`)
	r.run(`put shop.orders o1 {}`)
	r.run("index create shop.users email --unique --wait 1m")
	if _, err := r.mongo().Collection("users").InsertOne(ctx, bson.D{{Key: "_id", Value: 7}, {Key: "email", Value: "c"}}); err != nil {
		t.Fatal(err)
	}
	before := r.moment()
	r.prints(r.run("branch create trial shop.users --job-id copy"), "3 copied")
	r.run("branch create trial shop.users --job-id copy")
	r.exits(exit.Conflict, "branch create trial shop.users")
	r.run("diff --branches trial --exit-code")
	r.run("diff --branches shop trial --exit-code")

	// A driver needs only the database's name.
	users := r.mongo().Client().Database("trial").Collection("users")
	if _, err := users.UpdateOne(ctx, bson.M{"_id": 7}, bson.M{"$set": bson.M{"n": 1}}); err != nil {
		t.Fatal(err)
	}
	r.exits(exit.Conflict, `put trial.users eve {"email":"a"}`)
	r.run("delete trial.users bob")
	r.run("index create trial.users city --wait 1m")
	r.prints(r.exits(exit.Conflict, "diff --branches trial --exit-code"),
		`+ trial.users index city_1: {"fields":["city"]}`, `- trial.users/bob: {"city":"Rome","email":"b"}`, "    + n: 1\n", "1 added, 1 removed, 1 changed")
	r.prints(r.run("diff shop.users trial.users -o json"), `"change":"changed","id":7,"fields":[{"path":"n","new":1}]`)

	r.run(`update shop.users ada {"$set":{"email":"x"}}`)
	r.run(`update shop.users bob {"$set":{"email":"a"}}`)
	r.run(`put shop.users eve {"email":"b"}`)
	r.prints(r.run("collection revert shop.users --to %s --dry-run", before), "1 deleted, 2 restored")
	r.prints(r.exits(exit.Incomplete, `collection revert shop.users --to %s --where {"_id":"ada"}`, before), "1 skipped", "is held by bob")
	r.prints(r.run("collection revert shop.users --to %s --job-id undo", before), "1 deleted, 2 restored")
	r.run("diff shop.users --from %s --exit-code", before)
	r.prints(r.run("job show undo"), "succeeded")
	r.exits(exit.NotFound, "collection revert shop.users --to 2020-01-01T00:00:00Z")
	r.exits(exit.NotFound, "branch drop shop")

	restored := newRestoreRig(t)
	r.run("backup create %s/b", dir)
	restored.run("backup restore %s/b", dir)
	restored.prints(restored.run("branch list -o json"), r.run("branch list -o json"), `"name":"trial"`)
	restored.run("branch drop trial")
	if got := restored.run("collection list"); strings.Contains(got, "trial") {
		t.Errorf("after the drop:\n%s", got)
	}

	t.Run("permissions", func(t *testing.T) { r.t = t; r.branchPermissions(dir, before) })
}

func (r *restoreRig) branchPermissions(dir, before string) {
	const password = "correct horse battery"
	ctx, env := r.t.Context(), r.env
	as := func(user string) { r.env = append(env[:2:2], "IDB_USER="+user, "IDB_PASSWORD_FILE="+dir+"/password") }
	r.run("audit on shop.users")
	if err := errors.Join(os.WriteFile(dir+"/password", []byte(password), 0o600), r.db.CreateUser(ctx, "root", password, "admin")); err != nil {
		r.t.Fatal(err)
	}
	root, err := client.Dial(ctx, strings.TrimPrefix(env[0], "IDB_ADDR="), client.WithUser("root", password))
	if err != nil {
		r.t.Fatal(err)
	}
	defer root.Close()
	const readWrite = api.RightRead | api.RightWrite
	for name, grants := range map[string][]client.Grant{
		"clerk":  {{Rights: readWrite, On: "shop.users"}},
		"tester": {{Rights: api.RightRead, On: "shop.*"}, {Rights: readWrite | api.RightManage, On: "test.*"}},
		"tenant": {{Rights: readWrite, On: "shop.users", Prefix: "a"}, {Rights: api.RightManage, On: "test.*"}},
	} {
		if err := errors.Join(root.SetRole(ctx, client.Role{Name: name + "s", Grants: grants}), root.CreateUser(ctx, name, password, name+"s")); err != nil {
			r.t.Fatal(err)
		}
	}
	as("tenant")
	r.exits(exit.Refused, "collection revert shop.users --to %s", before)
	r.exits(exit.Refused, "branch create test shop.users")
	r.exits(exit.NotFound, "job wait undo")
	as("tester")
	r.exits(exit.Refused, "collection revert shop.users --to %s", before)
	r.exits(exit.Refused, "branch create other shop.users")
	r.run("collection revert shop.users --to %s --dry-run", before)
	r.run("branch create test --database shop")
	r.run("diff --branches test --exit-code")
	r.run("branch drop test")
	as("clerk")
	r.run("delete shop.users ada")
	r.prints(r.run("collection revert shop.users --to %s", before), "1 reinserted")
	as("root")
	records := r.run("audit list --user clerk -o json")
	r.prints(records, `"submit job"`, `"insert"`)
}

var jobDocuments = flag.Int("jobs.documents", 1_000_000, "the size of BenchmarkJobsAtSize")

func TestJobsAtSize(t *testing.T) { branchAndRevert(t, 1000) }

func BenchmarkJobsAtSize(b *testing.B) {
	if testing.Short() {
		b.Skip("not a microbenchmark")
	}
	for step, took := range branchAndRevert(b, *jobDocuments) {
		b.ReportMetric(took.Seconds(), "s/"+step)
	}
}

// branchAndRevert branches, changes, compares and reverts n documents. It returns the time of each step.
func branchAndRevert(t testing.TB, n int) map[string]time.Duration {
	r, file := newRestoreRig(t), t.TempDir()+"/items.jsonl"
	r.env = append(r.env, "IDB_TIMEOUT=1h")
	var lines []byte
	for i := range n {
		lines = fmt.Appendf(lines, `{"_id":"d%d","name":"item %[1]d","n":%[1]d,"tags":["a","b"]}`+"\n", i)
	}
	if err := os.WriteFile(file, lines, 0o600); err != nil {
		t.Fatal(err)
	}
	r.run("import items %s", file)
	r.run("index create items n --wait 1h")
	before := r.moment()
	took := map[string]time.Duration{}
	step := func(name, want, format string, args ...any) {
		t.Helper()
		began := time.Now()
		r.prints(r.run(format, args...), want)
		took[name] = time.Since(began)
	}
	all := display.Thousands(int64(n))
	step("branch", all+" copied", "branch create trial")
	step("update", "", `update items {"$inc":{"n":1}} --where {} --in-parts`)
	step("diff", all+" changed", "diff items trial.items --summary")
	step("revert", all+" restored", "collection revert items --to %s", before)
	step("equal", "0 changed", "diff items trial.items --summary --exit-code")
	return took
}
