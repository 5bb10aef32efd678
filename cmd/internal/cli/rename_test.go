package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/routertest"
)

// names lists the live collections outside the system database, and the temporary ones.
func (r *restoreRig) names() string {
	r.t.Helper()
	list, err := r.db.Collections(r.t.Context())
	r.must(err)
	var names []string
	for _, c := range list {
		if !strings.HasPrefix(c.Name, "system.") || api.IsTemporary(c.Name) {
			names = append(names, c.Name)
		}
	}
	return strings.Join(names, " ")
}

// contents are the documents, indexes and schema of every collection.
func (r *restoreRig) contents() (text string) {
	r.t.Helper()
	for name := range strings.FieldsSeq(r.names()) {
		policies, err := r.db.Collection(name).Policies(r.t.Context())
		r.must(err)
		text += fmt.Sprintln(name, r.run("find %s --fields n,u", name), r.run("index list %s", name), len(policies))
	}
	return text
}

func (r *restoreRig) fillNumbers(name string, n int) {
	r.t.Helper()
	for from := 0; from < n; from += 5000 {
		b := r.db.Bulk()
		for i := from; i < min(n, from+5000); i++ {
			b.Put(r.db.Collection(name), strconv.Itoa(i), client.D{"n": i})
		}
		r.must(errorOf(b.Do(r.t.Context())))
	}
}

// Every moment between backups has its own names, and a rename copies no document again.
func TestRenameInBackups(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	r.run(`put a x {"n":1,"u":1}`)
	r.run(`put b x {"n":2}`)
	r.run("index create a u --no-duplicates --wait 30s")
	r.run("schema set a " + positiveSchema)
	r.run("backup create %s", dir)
	moments := map[string]string{}
	for _, changes := range []string{
		`collection rename a b --swap; put a y {"n":3}; put b y {"n":4,"u":2}`,
		`collection rename b c; put b x {"n":5}; collection rename b a --replace`,
		`collection undrop a --as d; collection drop c --yes`,
		`collection undrop c; aggregate d [{"$set":{"n":7}},{"$out":"a"}]`,
	} {
		for change := range strings.SplitSeq(changes, "; ") {
			r.run("%s", change)
		}
		moments[r.moment()] = r.contents()
	}
	r.exits(exit.Conflict, `put c z {"n":1,"u":2}`)
	r.exits(exit.Conflict, `put c z {"n":-1}`)
	r.run("backup create %s", dir)
	r.run("collection drop c --yes")
	r.run("backup create %s", dir)
	r.says(r.run("collection list --dropped"), "RETAINED UNTIL", "\nc ")
	r.run("collection undrop c")
	r.run("backup create %s", dir)
	r.run("check")

	fresh := newRestoreRig(t)
	moments[""] = r.contents()
	for at, want := range moments {
		if at != "" {
			at = "--at " + at
		}
		fresh.run("backup restore %s %s", dir, at)
		if got := fresh.contents(); got != want {
			t.Errorf("restored %s:\n%s\nwant:\n%s", at, got, want)
		}
		for name := range strings.FieldsSeq(fresh.names()) {
			fresh.run("collection drop %s --yes", name)
			fresh.run("collection purge %s", name)
			fresh.exits(exit.NotFound, "collection undrop %s", name)
		}
	}
}

func TestRenameInFeeds(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	m := r.mongo()
	r.run(`put shop.a old {}`)
	r.run(`put shop.b old {}`)
	feed, err := r.db.Collection("shop.a").Watch(ctx)
	r.must(err)
	defer feed.Close(ctx)
	stream, err := m.Collection("a").Watch(ctx, mongo.Pipeline{})
	r.must(err)
	defer stream.Close(ctx)
	rename := func(from, to string, drop bool) error {
		return m.Client().Database("admin").RunCommand(ctx, bsonOf("renameCollection", from, "to", to, "dropTarget", drop)).Err()
	}
	r.run(`put shop.a 1 {}`)
	r.run(`put shop.b unseen {}`)
	if e, ok := errors.AsType[mongo.CommandError](rename("shop.b", "shop.a", false)); !ok || e.Code != 48 {
		t.Errorf("a rename to a name that is taken: %v", e)
	}
	r.must(rename("shop.b", "shop.a", true))
	r.run(`put shop.a 2 {}`)
	r.must(rename("shop.a", "other.c", false))
	r.run(`put other.c unseen2 {}`)
	r.run(`put shop.a 3 {}`)

	want := []string{"insert shop.a 1", "drop shop.a shop.a", "alter shop.a shop.b", "insert shop.a 2", "alter other.c shop.a", "create shop.a ", "insert shop.a 3"}
	var got []string
	for len(got) < len(want) && feed.Next(ctx) {
		e := feed.Event()
		if e.Document != nil {
			e.FormerName = e.Document.ID
		}
		got = append(got, fmt.Sprint(e.Kind, " ", e.Collection, " ", e.FormerName))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the feed has %q, %v", got, feed.Err())
	}
	for got = nil; stream.Next(ctx); {
		var e struct {
			OperationType string `bson:"operationType"`
			Ns, To        struct{ Coll string }
		}
		r.must(stream.Decode(&e))
		got = append(got, e.OperationType+" "+e.Ns.Coll+" "+e.To.Coll)
	}
	if want := []string{"insert a ", "rename b a", "invalidate  "}; !slices.Equal(got, want) {
		t.Errorf("the change stream has %q, %v", got, stream.Err())
	}
}

// $out writes more than a transaction holds, and a failure changes nothing.
func TestOutBySwap(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.run(`put shop.target old {"n":1,"u":1}`)
	r.run("index create shop.target u --no-duplicates --wait 30s")
	r.run("schema set shop.target " + positiveSchema)
	r.fillNumbers("shop.source", 101)
	before := r.contents()
	const many = `{"$set":{"k":{"$range":[0,100]}}},{"$unwind":"$k"},{"$project":{"n":1,"_id":{"$add":[{"$multiply":["$n",100]},"$k"]}}},`
	for stages, want := range map[string]string{
		`{"$set":{"u":1}}`:   "shop.target/",
		`{"$set":{"_id":1}}`: "two documents have the _id",
		`{"$set":{"u":"$n","n":{"$subtract":[99,"$n"]}}}`: "n must be at least 0",
		`{"$set":{"n":{"$divide":[1,0]}}}`:                "zero",
	} {
		code, _, said := runCLI(t, "", r.env, "aggregate", "shop.source", `[`+stages+`,{"$out":"shop.target"}]`)
		if code == exit.OK || !strings.Contains(said, want) || strings.Contains(said, api.TemporaryPrefix) {
			t.Errorf("%s: exit code %d, %s", stages, code, said)
		}
		routertest.Until(t, "the temporary collection is dropped", func() bool { return r.names() == "shop.source shop.target" })
	}
	if after := r.contents(); after != before {
		t.Errorf("after failures the collections are\n%s\nand were\n%s", after, before)
	}

	var pipeline struct{ Stages bson.A }
	r.must(bson.UnmarshalExtJSON([]byte(`{"stages":[`+many+`{"$set":{"u":"$_id"}},{"$match":{"n":{"$lt":2}}},{"$out":"target"}]}`), false, &pipeline))
	r.must(errorOf(r.mongo().Collection("source").Aggregate(ctx, pipeline.Stages)))
	r.exits(exit.Conflict, `put shop.target new {"n":1,"u":1}`)
	r.exits(exit.Conflict, `put shop.target new {"n":-1}`)
	r.run(`aggregate shop.source [` + many + `{"$out":"shop.large"}]`)
	r.run("collection undrop shop.target --as shop.old")
	r.says(r.run("count shop.target")+r.run("count shop.large")+r.run("count shop.old"), "200\n10100\n1\n")
}

func TestRenamePermissions(t *testing.T) {
	t.Parallel()
	r, ctx := newRestoreRig(t), t.Context()
	r.run(`put secret x {}`)
	r.run(`put own x {}`)
	all := api.RightRead | api.RightWrite | api.RightManage
	r.must(r.db.SetRole(ctx, client.Role{Name: "narrow", Grants: []client.Grant{{Rights: all, On: "own"}, {Rights: all, On: "own2"}, {Rights: api.RightManage, On: "secret"}}}))
	r.must(r.db.CreateUser(ctx, "root", "p", "admin"))
	dial := func(user string) (db *client.DB) {
		routertest.Until(t, "the login of "+user, func() (ok bool) {
			db, _ = client.Dial(ctx, strings.TrimPrefix(r.env[0], "IDB_ADDR="), client.WithUser(user, "p"))
			return db != nil
		})
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	root := dial("root")
	r.must(root.CreateUser(ctx, "ann", "p", "narrow"))
	db := dial("ann")
	out := func(target string) error {
		return errorOf(client.Collect(db.Collection("own").Aggregate(ctx, []client.D{{"$out": target}})))
	}
	denied := func(what string, err error) {
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != api.CodeNotAllowed {
			t.Errorf("%s: %v", what, err)
		}
	}
	denied("a rename that would let her read", errorOf(db.RenameCollection(ctx, "secret", "own2")))
	denied("a rename that would let her write", errorOf(db.ReplaceCollection(ctx, "own", "secret")))
	denied("a rename to a foreign name", errorOf(db.RenameCollection(ctx, "own", "other")))
	denied("a swap", db.SwapCollections(ctx, "own", "secret"))
	denied("$out", out("secret"))
	r.must(db.DropCollection(ctx, "secret"))
	denied("an undrop that would let her read", errorOf(db.UndropCollection(ctx, "secret", client.UndropOptions{As: "own2"})))
	r.must(errorOf(db.UndropCollection(ctx, "secret", client.UndropOptions{})), out("own2"), db.SwapCollections(ctx, "own", "own2"))
}

var renameDocuments = flag.Int("rename.documents", 1_000_000, "the larger size of BenchmarkRenameTime")

// BenchmarkRenameTime prints how long a rename takes with 1,000 documents and with many.
func BenchmarkRenameTime(b *testing.B) {
	if testing.Short() {
		b.Skip("not a microbenchmark")
	}
	r, sizes := newRestoreRig(b), []int{1000, *renameDocuments}
	for which, n := range sizes {
		r.fillNumbers(fmt.Sprint("c", which, "-0"), n)
	}
	var took [2][]time.Duration
	for i := range 21 {
		for which := range sizes {
			ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
			began := time.Now()
			r.must(errorOf(r.db.RenameCollection(ctx, fmt.Sprint("c", which, "-", i), fmt.Sprint("c", which, "-", i+1))))
			took[which] = append(took[which], time.Since(began))
			cancel()
		}
	}
	for which, n := range sizes {
		slices.Sort(took[which])
		b.Logf("%d documents: median %v, slowest %v", n, took[which][10], took[which][20])
	}
}
