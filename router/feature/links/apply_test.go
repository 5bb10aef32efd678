package links

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

func TestBacklogIsAppliedInOrder(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		const transactions, each = 220, 5 // three commits of the capture, so that the middle is inside one
		eu.write(`items/first {}`)
		us.pullFrom(eu, items(api.LinkCollection{Owner: "eu"}))
		w.settle()
		us.do(api.LinksRequest{Action: api.LinksPause, Name: "eu"})
		eu.stop() // so the capture records many transactions in each commit
		for n := range transactions {
			writes := []string{fmt.Sprintf(`items/shared%d {"n":%d}`, n%7, n)}
			for i := range each {
				writes = append(writes, fmt.Sprintf(`items/%04d-%d {}`, n, i))
			}
			eu.must(eu.transact(writes...))
		}
		eu.start()
		eu.must(eu.AwaitCapture(t.Context()))
		us.do(api.LinksRequest{Action: api.LinksResume, Name: "eu"})
		w.settle()
		count, last := 0, uint64(0)
		for d, err := range us.db.Scan(t.Context(), api.ScanRequest{Collection: "items", Prefix: "0"}) {
			if us.must(err); d.UpdatedAt < last {
				t.Fatalf("the transaction of %s was committed before an earlier one", d.ID)
			}
			count, last = count+1, d.UpdatedAt
		}
		if count != transactions*each {
			t.Errorf("%d documents have arrived", count)
		}
	})
}

func TestEqualIncrementsAreAConflict(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		for _, each := range c {
			each.write(`items/a {"balance":100,"limit":5}`)
		}
		twoWay(c[0], c[1], items(api.LinkCollection{}))
		w.settle()
		w.cut.Store(true)
		for _, each := range c {
			each.write(`items/a {"$inc":{"balance":-10},"$set":{"state":"used"}}`)
		}
		w.cut.Store(false)
		w.settle()
		for _, each := range c {
			if all := each.do(api.LinksRequest{Action: api.LinksConflicts}).Conflicts; len(all) != 1 || all[0].Path[0] != "balance" {
				t.Errorf("%s has the conflicts %+v", each.name, all)
			}
		}
	})
}

// The state of a document of these clusters has room for about 62 KiB.
func TestConcurrentWritesOfALargeDocument(t *testing.T) {
	inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
		eu, us := c[0], c[1]
		text := func(letter string) string { return `"` + strings.Repeat(letter, 40<<10) + `"` }
		eu.write(`items/a {"a":0,"b":0,"text":`+text("x")+`}`, `items/b {}`)
		twoWay(eu, us, items(api.LinkCollection{}))
		w.settle()
		w.cut.Store(true)
		eu.write(`items/a {"$set":{"a":1}}`, `items/b {"$set":{"eu":`+text("e")+`}}`)
		us.write(`items/a {"$set":{"b":1}}`, `items/b {"$set":{"us":`+text("u")+`}}`)
		w.cut.Store(false)
		w.settle()

		// The second one is too large when merged, until one cluster makes it smaller.
		eu.write(`items/b {"$set":{"eu":"small"}}`)
		w.settle()
		for _, pair := range [][2]*cluster{{us, eu}, {eu, us}} {
			if parked := pair[0].status(pair[1]).Parked; parked == 0 {
				t.Errorf("%s has parked nothing", pair[0].name)
			}
			pair[0].do(api.LinksRequest{Action: api.LinksRetry, Name: pair[1].name})
			if parked := pair[0].status(pair[1]).Parked; parked != 0 {
				t.Errorf("%s has %d parked changes", pair[0].name, parked)
			}
		}
		w.settle()
		for _, each := range c {
			each.has("items", `a {"a":1,"b":1,"text":`+text("x")+`}`, `b {"eu":"small","us":`+text("u")+`}`)
		}
	})
}

func TestRetryOfPermutedUniqueValues(t *testing.T) {
	for name, ownIndex := range map[string]bool{"the source's index": false, "the target's own index": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, "eu us", func(t *testing.T, w *world, c ...*cluster) {
				eu, us := c[0], c[1]
				const count = 2*batchDocs + 100 // they take several commits
				fill := func(collection string, shift int) (docs []string) {
					for i := range count {
						docs = append(docs, fmt.Sprintf(`%d {"own":%d,"place":%d}`, i, i*(1-shift), (i+shift)%count))
						eu.write(collection + "/" + docs[i])
					}
					eu.must(eu.alter(uniqueIndex(collection, "place")))
					_, e := eu.node.AwaitIndex(t.Context(), collection, "place_1") // the target drops an index that is still building
					eu.must(e)
					return docs
				}
				want := fill("items", 0)
				us.pullFrom(eu, items(api.LinkCollection{Owner: "eu"}))
				w.settle()
				if ownIndex {
					us.must(us.alter(uniqueIndex("items", "own")))
				}
				if rotated := fill("next", 1); !ownIndex {
					want = rotated
				}
				eu.must(eu.alter(api.AlterRequest{Name: "next", Action: api.AlterRename, To: "items", Rename: api.RenameReplace}))
				w.settle()
				if us.status(eu).Parked == 0 {
					t.Fatal("nothing is parked")
				}
				if left := us.do(api.LinksRequest{Action: api.LinksRetry, Name: "eu"}).Links[0].Parked; left > 0 != ownIndex {
					t.Errorf("%d changes stay parked", left)
				}
				us.has("items", want...)
			})
		})
	}
}

func TestFeaturesThatNeedOneWriter(t *testing.T) {
	inWorld(t, "eu us ap", func(t *testing.T, w *world, c ...*cluster) {
		eu, us, ap := c[0], c[1], c[2]
		capped := api.CollectionOptions{CappedBytes: 1 << 20}
		collated := api.PolicyChange{Kind: api.PolicyCollation, Body: routertest.Value(t, `{"locale":"en","strength":2}`)}
		ap.must(ap.alter(api.AlterRequest{Name: "items", Action: api.AlterCreate, Options: capped}))
		us.fails(us.try(us.request(ap, items(api.LinkCollection{}))), api.CodeLinkRejected, "items is capped")

		eu.write(`plain/a {}`)
		twoWay(eu, us, api.LinkSpec{All: true, Collections: []api.LinkCollection{{Name: "log", Owner: "eu"}}})
		eu.fails(eu.alter(api.AlterRequest{Name: "new", Action: api.AlterCreate, Options: capped}), api.CodeLinkRejected, "capped")
		eu.fails(eu.alter(api.AlterRequest{Name: "plain", Action: api.AlterOptions, Options: capped}), api.CodeLinkRejected, "capped")
		eu.fails(eu.alter(api.AlterRequest{Name: "new", Action: api.AlterCreate, Policy: collated}), api.CodeLinkRejected, "default collation")
		if _, exists := eu.view().Collection("new"); exists {
			t.Error("a rejected creation has left its collection")
		}

		eu.must(eu.alter(api.AlterRequest{Name: "log", Action: api.AlterCreate, Options: capped}))
		us.await("the status names the order", func() bool {
			return strings.Contains(strings.Join(us.status(eu).Warnings, ""), "insertion order is not replicated")
		})
	})
}
