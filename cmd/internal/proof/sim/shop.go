package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/migrate"
)

const (
	shopCustomers = 6
	// largeBytes is the size of the documents of a transaction that does not fit into one page of a link.
	largeBytes = 1500 << 10
)

// shop uses every feature that adds writes or rules of its own. Only its receipts have a known result.
type shop struct {
	rng        *rand.Rand
	prefix     string   // of its receipts
	receipts   []string // that were acknowledged
	steps      int
	migrations []migrate.Migration
	large      int // how many large transactions are left
}

// createShop defines the collections, and gives them some documents.
func createShop(ctx context.Context, db *client.DB) error {
	_, err := db.CreateCollection(ctx, "log", client.CollectionOptions{CappedBytes: 1 << 20, CappedDocuments: 4})
	errs := []error{err, db.CreateStreams(ctx, "events")}
	for name, x := range map[string]client.Index{
		"customers": {Fields: []string{"code"}, Unique: true},
		"orders":    {Fields: []string{"customer"}},
		"sessions":  {Fields: []string{"seen"}, Expire: true, ExpireAfter: time.Second},
	} {
		_, created := db.CreateCollection(ctx, name, client.CollectionOptions{})
		info, err := db.Collection(name).CreateIndex(ctx, x)
		errs = append(errs, created, err, db.Collection(name).AwaitIndex(ctx, info.Name))
	}
	errs = append(errs, db.Collection("orders").AddReference(ctx, client.Reference{Field: "customer", To: "customers", OnDelete: client.Cascade}))
	for _, name := range []string{"receipts", "large"} {
		_, err := db.CreateCollection(ctx, name, client.CollectionOptions{})
		errs = append(errs, err)
	}
	for i := range shopCustomers {
		_, err := db.Collection("customers").Put(ctx, fmt.Sprint("c", i), client.D{"code": i, "score": 0})
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// startShop runs clients, each step on the cluster that pick returns. stop returns the acknowledged receipts.
func startShop(ctx context.Context, seed uint64, pick func(*rand.Rand) *client.DB) (stop func() []string) {
	var shops []*shop
	var clients sync.WaitGroup
	var stopped atomic.Bool
	for i, step := range []func(*shop, context.Context, *client.DB){(*shop).write, (*shop).write, (*shop).alter} {
		s := &shop{rng: newRand(seed, 20+i), prefix: fmt.Sprint("r", i, "-")}
		if i == 0 && seed%3 == 0 {
			s.large = 1
		}
		shops = append(shops, s)
		clients.Go(func() {
			for !stopped.Load() && ctx.Err() == nil {
				patient, cancel := context.WithTimeout(ctx, 3*time.Second)
				step(s, patient, pick(s.rng))
				cancel()
				time.Sleep(time.Duration(s.rng.IntN(300)) * time.Millisecond)
			}
		})
	}
	return func() (receipts []string) {
		stopped.Store(true)
		clients.Wait()
		for _, s := range shops {
			receipts = append(receipts, s.receipts...)
		}
		return receipts
	}
}

func (s *shop) customer() string { return fmt.Sprint("c", s.rng.IntN(shopCustomers)) }

// write runs one transaction with a receipt. Many are rejected, as an order of a deleted customer is.
func (s *shop) write(ctx context.Context, db *client.DB) {
	s.steps++
	id, a, b, kind := fmt.Sprint(s.prefix, s.steps), s.customer(), s.customer(), s.rng.IntN(12)
	if kind == 0 && s.large > 0 {
		kind, s.large = -1, s.large-1
	}
	err := db.Transact(ctx, func(tx *client.Tx) (err error) {
		customers := tx.Collection("customers")
		switch kind {
		case -1:
			for i := range 4 {
				err = errors.Join(err, tx.Collection("large").Put(fmt.Sprint(i), client.D{"id": id, "text": strings.Repeat("x", largeBytes)}))
			}
		case 0:
			err = customers.Delete(a)
		case 1:
			err = customers.Put(a, client.D{"code": id, "score": 0})
		case 2, 3:
			err = exchangeCodes(ctx, customers, a, b)
		case 4, 5:
			_, err = tx.Append(ctx, "events", a, client.AnyVersion, client.NewEvent{Type: id})
		case 6, 7:
			err = tx.Collection("log").Insert(client.NewID(), client.D{"id": id})
		case 8:
			err = tx.Collection("sessions").Put(a, client.D{"seen": db.Now().Time()})
		default:
			err = tx.Collection("orders").Insert(id, client.D{"customer": a})
		}
		return errors.Join(err, tx.Collection("receipts").Put(id, client.D{}))
	})
	if err == nil {
		s.receipts = append(s.receipts, id)
	}
}

func exchangeCodes(ctx context.Context, customers *client.TxCollection, a, b string) error {
	both, err := customers.GetMany(ctx, []string{a, b})
	if err != nil || both[0] == nil || both[1] == nil {
		return err
	}
	return errors.Join(customers.Put(a, both[1].Body()), customers.Put(b, both[0].Body()))
}

// alter changes the catalog, the collections that it has just changed, or runs a migration. Many changes are rejected.
func (s *shop) alter(ctx context.Context, db *client.DB) {
	s.steps++
	a, b := fmt.Sprint("s", s.rng.IntN(3)), fmt.Sprint("s", s.rng.IntN(3))
	c := db.Collection(a)
	switch s.rng.IntN(20) {
	case 0:
		_ = db.DropCollection(ctx, a)
	case 1:
		_, _ = db.UndropCollection(ctx, a, client.UndropOptions{As: b})
	case 2:
		_, _ = db.RenameCollection(ctx, a, b)
	case 3:
		_, _ = db.ReplaceCollection(ctx, a, b)
	case 4:
		_ = db.SwapCollections(ctx, a, b)
	case 5:
		for range db.Collection("customers").Aggregate(ctx, []client.D{{"$out": a}}) {
			continue
		}
	case 6:
		_, _ = c.CreateIndex(ctx, client.Index{Name: "n", Fields: []string{"n"}, Unique: true, Sparse: true})
	case 7:
		_ = c.DropIndex(ctx, "n")
	case 8:
		_ = db.ReplaceView(ctx, client.View{Name: "recent", On: a})
	case 9:
		_ = db.SetAudit(ctx, a, api.Audited(s.rng.IntN(2))*api.AuditWrites)
	case 10:
		s.migrate(ctx, db)
	case 11: // has the TTL index look for expired documents
		_ = db.Collection("sessions").ExpireIndex(ctx, "seen_1", time.Duration(1+s.steps%2)*time.Second)
	case 12:
		_, _ = c.Delete(ctx, fmt.Sprint(s.rng.IntN(4)))
	default:
		_, _ = c.Put(ctx, fmt.Sprint(s.rng.IntN(4)), client.D{"n": s.rng.IntN(8), "step": s.steps})
	}
}

func (s *shop) migrate(ctx context.Context, db *client.DB) {
	text := []byte(`steps: [{update: {collection: customers, update: {$inc: {score: 1}}}}]`)
	next, _ := migrate.Parse(fmt.Sprint(len(s.migrations)+1, "_add.yaml"), text) // the text is valid
	s.migrations = append(s.migrations, next)
	_, _ = migrate.New(db, migrate.Options{}).Up(ctx, s.migrations, migrate.UpOptions{})
}

func differences(want, got map[string]string) (err error) {
	for _, key := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Keys(want)), slices.Collect(maps.Keys(got)))))) {
		if want[key] != got[key] {
			err = errors.Join(err, fmt.Errorf("%s is %.300q instead of %.300q", key, got[key], want[key]))
		}
	}
	return err
}

// contentOf returns all documents by name/ID. If it is to be exact, it adds their creation times, the records of
// migrations, and the definitions by name.
func contentOf(ctx context.Context, db *client.DB, exact bool) (map[string]string, error) {
	all, err := db.Describe(ctx, api.DescribeRequest{Indexes: true, Policies: true})
	content := map[string]string{}
	for _, d := range all {
		name := d.Collection.Name
		if strings.HasPrefix(name, "system.") && (name != api.MigrationRecords || !exact) {
			continue
		}
		if exact {
			addDefinition(content, &d)
		}
		if d.View != nil {
			continue
		}
		for doc, err := range db.Collection(name).Scan(ctx) {
			if err != nil {
				return nil, err
			}
			content[name+"/"+doc.ID] = string(doc.Body())
			if exact {
				content[name+"/"+doc.ID] += fmt.Sprint(" ", doc.CreatedAt)
			}
		}
	}
	return content, err
}

func addDefinition(content map[string]string, d *api.Descriptor) {
	name := d.Collection.Name
	content[name] = fmt.Sprint(d.Collection.Options, d.Collection.Audited, d.View)
	for _, x := range d.Indexes {
		if x.Failed == "" {
			content[name+" index "+x.Spec.Name] = fmt.Sprint(x.Spec, x.Building)
		}
	}
	for _, p := range d.Policies {
		content[name+" policy "+p.Kind] = string(p.Body)
	}
}
