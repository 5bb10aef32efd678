package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/hook"
)

// rejectBad rejects documents that have {bad: true}.
type rejectBad struct {
	off       atomic.Bool
	protocols sync.Map
}

func (*rejectBad) Applies(c *placement.Collection) bool { return c.Name != "shop.source" }

func (h *rejectBad) Before(_ context.Context, c *hook.Change) error {
	h.protocols.Store(c.Actor.Protocol(), true)
	if c.New == nil || h.off.Load() {
		return nil
	}
	if v, ok := doc.Field(c.New, "bad"); ok && string(v.JSON()) == "true" {
		return hook.Reject("the document is bad")
	}
	return nil
}

// One hook holds for every way to write, although none of them knows about it.
func TestHookStopsEveryWrite(t *testing.T) {
	t.Parallel()
	ctx, h := t.Context(), &rejectBad{}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	hooked := engine.Feature{Name: "hook", Start: func(*engine.Engine) engine.Parts {
		return engine.Parts{Hooks: []engine.StagedHook{{Stage: engine.StageCustom, Hook: h}}}
	}}
	dev, err := node.StartDev(ctx, node.DevConfig{Dir: t.TempDir(), Nodes: 3, Node: node.Config{Features: []engine.Feature{hooked}}}, nil)
	must(err)
	defer func() { must(dev.Shutdown(ctx)) }()
	addrs := strings.Join(dev.Addrs(), ",")
	db, err := client.Dial(ctx, addrs)
	must(err)
	defer db.Close()
	driver, err := mongo.Connect(options.Client().ApplyURI("mongodb://" + dev.Nodes()[1].MongoAddr()))
	must(err)
	defer func() { must(driver.Disconnect(ctx)) }()
	idb := func(args ...string) error {
		t.Helper()
		if code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addrs, "IDB_TIMEOUT=2m"}, args...); code != 0 {
			return errors.New(out + errOut)
		}
		return nil
	}
	errorOf := func(_ any, err error) error { return err }

	items, coll := db.Collection("shop.items"), driver.Database("shop").Collection("items")
	bad, set := bson.M{"bad": true}, bson.M{"$set": bson.M{"bad": true}}
	h.off.Store(true)
	must(errorOf(items.Put(ctx, "a", client.D{"bad": true})))
	must(errorOf(db.Collection("shop.old").Put(ctx, "a", client.D{"bad": true})))
	h.off.Store(false)
	must(errorOf(items.Put(ctx, "a", client.D{"n": 1})))
	must(errorOf(db.Collection("shop.source").Put(ctx, "b", client.D{"bad": true})))
	file := filepath.Join(t.TempDir(), "bad.jsonl")
	must(os.WriteFile(file, []byte(`{"_id":"b","bad":true}`+"\n"), 0o600))

	for name, write := range map[string]func() error{
		"put":       func() error { return errorOf(items.Put(ctx, "b", client.D{"bad": true})) },
		"operators": func() error { return errorOf(items.Update(ctx, "a", client.Set("bad", true))) },
		"bulk": func() error {
			b := db.Bulk()
			b.Insert(items, "b", client.D{"bad": true})
			b.Update(items, "a", client.Set("bad", true))
			return errorOf(b.Do(ctx))
		},
		"transaction": func() error {
			return db.Transact(ctx, func(tx *client.Tx) error {
				c := tx.Collection("shop.items")
				return errors.Join(c.Put("c", client.D{"n": 1}), c.Update("a", client.Set("bad", true)))
			})
		},
		"by filter":        func() error { return errorOf(items.UpdateWhere(ctx, client.D{"n": 1}, client.Set("bad", true))) },
		"import":           func() error { return idb("import", "shop.items", file) },
		"idb restore":      func() error { return idb("restore", "shop.items", "a", "1") },
		"$merge":           func() error { return idb("aggregate", "shop.source", `[{"$merge":"shop.items"}]`) },
		"$out":             func() error { return idb("aggregate", "shop.source", `[{"$out":"shop.items"}]`) },
		"mongo insert":     func() error { return errorOf(coll.InsertOne(ctx, bad)) },
		"mongo insertMany": func() error { return errorOf(coll.InsertMany(ctx, []any{bad, bad})) },
		"mongo update":     func() error { return errorOf(coll.UpdateByID(ctx, "a", set)) },
		"mongo updateMany": func() error { return errorOf(coll.UpdateMany(ctx, bson.M{}, set)) },
		"mongo replace":    func() error { return errorOf(coll.ReplaceOne(ctx, bson.M{"n": 1}, bad)) },
		"mongo modify":     func() error { return coll.FindOneAndUpdate(ctx, bson.M{"n": 1}, set).Err() },
		"mongo $merge": func() error {
			return errorOf(driver.Database("shop").Collection("source").Aggregate(ctx, bson.A{bson.M{"$merge": "items"}}))
		},
		"mongo transaction": func() error {
			return driver.UseSession(ctx, func(ctx context.Context) error {
				return errorOf(mongo.SessionFromContext(ctx).WithTransaction(ctx, func(ctx context.Context) (any, error) { return coll.InsertOne(ctx, bad) }))
			})
		},
	} {
		err := write()
		var server mongo.ServerError
		if err == nil || !strings.Contains(err.Error(), "the document is bad") || errors.As(err, &server) && !server.HasErrorCode(121) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := items.Put(ctx, "b", client.D{"bad": true}); !errors.Is(err, client.ErrWriteRejected) {
		t.Errorf("a rejected put: %v", err)
	}
	for d, err := range items.Scan(ctx) {
		if must(err); d.ID != "a" || d.Version != 2 {
			t.Errorf("%s was written: version %d", d.ID, d.Version)
		}
	}
	if _, ok := h.protocols.Load("idb"); !ok {
		t.Error("the hook did not learn the actor")
	}

	// A backup is restored as it is, and the hook holds afterwards.
	backup := filepath.Join(t.TempDir(), "backup")
	must(idb("backup", "create", backup))
	must(db.DropCollection(ctx, "shop.old"))
	must(idb("backup", "restore", backup, "--collection", "shop.old"))
	old := db.Collection("shop.old")
	if n, err := old.CountWhere(ctx, client.D{"bad": true}); err != nil || n != 1 {
		t.Errorf("%d restored documents: %v", n, err)
	}
	if _, err := old.Update(ctx, "a", client.Set("n", 1)); !errors.Is(err, client.ErrWriteRejected) {
		t.Errorf("an update after the restore: %v", err)
	}
}

func (*rejectBad) Sees(o hook.Origin) bool { return o != hook.Restore }
