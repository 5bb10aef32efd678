package workload

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

// plugins inserts events, directly and through a procedure, while their plugin is upgraded and rolled back. A
// hook marks each event, and a trigger counts it. The procedure chooses a new ID in every run, so a call that is
// applied twice leaves two events. Clients also increment one document, into which a hook copies its previous value.
type plugins struct {
	*scratch
	outcomes sync.Map // of history.Outcome, by the name of an event
	compared int
	// added and maybeAdded count the increments that were acknowledged, and those with an unknown outcome.
	added, maybeAdded atomic.Int64
}

// triggerPatience is how long the trigger gets to catch up in a whole cluster.
const triggerPatience = 2 * time.Minute

func newPlugins(o Options) Workload {
	return &plugins{scratch: newScratch("plugin", o, "", "counts", "total")}
}

func (w *plugins) plugin() string {
	return fmt.Sprintf("verify-%08x", crc32.ChecksumIEEE([]byte(w.o.Prefix)))
}

func (w *plugins) spec(version int) client.PluginSpec {
	events, counts, total, event := w.full(""), w.full("counts"), w.full("total"), wasmtest.Input("new.event")
	return client.PluginSpec{
		Manifest: api.PluginManifest{
			Name: w.plugin(), Version: fmt.Sprint("1.0.", version), ABI: api.PluginABI,
			Hooks:      []api.PluginHandler{{Name: "mark", Collection: events}, {Name: "copy", Collection: total}},
			Triggers:   []api.PluginHandler{{Name: "count", Collection: events}},
			Procedures: []api.PluginHandler{{Name: "add"}}, Capabilities: api.PluginCapabilities{Write: []string{counts}},
		},
		Grant: api.PluginCapabilities{Read: []string{events, total}, Write: []string{events, counts, total}},
		Module: wasmtest.Module(wasmtest.Handlers{
			"hook/mark":     {wasmtest.Return(doc.D{"event": event, "mark": version})},
			"hook/copy":     {wasmtest.Return(doc.D{"n": wasmtest.Input("new.n"), "was": wasmtest.Input("old.n")})},
			"trigger/count": {wasmtest.Host("update", doc.D{"collection": counts, "id": event, "update": doc.D{"$inc": doc.D{"n": 1}}, "upsert": true})},
			"procedure/add": {wasmtest.Host("insert", doc.D{"collection": events, "document": doc.D{"event": wasmtest.Input("")}})},
		}),
	}
}

func (w *plugins) Setup(ctx context.Context, db *client.DB) error {
	err := w.scratch.Setup(ctx, db)
	if err == nil {
		_, err = db.Collection(w.full("total")).Put(ctx, "total", client.D{"n": 0, "was": -1})
	}
	if err == nil {
		_, err = db.InstallPlugin(ctx, w.spec(1))
	}
	return err
}

func (w *plugins) Client(s Session) Step {
	var count int
	return func(ctx context.Context) history.Outcome {
		count++
		event := fmt.Sprintf("e%d-%d", s.Number, count)
		var err error
		switch n := s.Rng.IntN(100); {
		case n < 4:
			return w.change(ctx, s)
		case n < 30:
			err = s.DB.Call(ctx, w.plugin()+".add", event, nil)
		case n < 50:
			err = s.DB.Collection(w.full("counts")).Call(ctx, event, w.plugin()+".add", event, nil)
		case n < 60:
			return w.increment(ctx, s)
		default:
			_, err = s.DB.Collection(w.full("")).Insert(ctx, event, client.D{"event": event})
		}
		outcome := history.Done
		if err != nil {
			outcome = w.outcome("add "+event, err)
		}
		w.outcomes.Store(event, outcome)
		return outcome
	}
}

// increment sends a single write while a transaction commits. Two single writes would wait for each other.
func (w *plugins) increment(ctx context.Context, s Session) history.Outcome {
	var transaction sync.WaitGroup
	defer transaction.Wait()
	transaction.Go(func() {
		w.count(s.DB.Transact(ctx, func(tx *client.Tx) error { return tx.Collection(w.full("total")).Update("total", client.Inc("n", 1)) }))
	})
	router.Pause(ctx, time.Duration(s.Rng.Int64N(int64(5*time.Millisecond))))
	_, err := s.DB.Collection(w.full("total")).Update(ctx, "total", client.Inc("n", 1))
	return w.count(err)
}

// count records the outcome of an increment.
func (w *plugins) count(err error) history.Outcome {
	if err == nil {
		w.added.Add(1)
		return history.Done
	}
	outcome := w.outcome("increment the total", err)
	if outcome != history.Refused {
		w.maybeAdded.Add(1)
	}
	return outcome
}

func (w *plugins) checkTotal(ctx context.Context, db *client.DB) error {
	var total struct {
		N   int64 `json:"n"`
		Was int64 `json:"was"`
	}
	d, err := db.Collection(w.full("total")).Get(ctx, "total")
	if err == nil {
		err = d.Decode(&total)
	}
	switch least, most := w.added.Load(), w.added.Load()+w.maybeAdded.Load(); {
	case err != nil:
	case total.N < least:
		w.anomaly("lost update", "the total is %d after at least %d increments", total.N, least)
	case total.N > most:
		w.anomaly("repeated update", "the total is %d after at most %d increments", total.N, most)
	case total.Was != total.N-1:
		w.anomaly("missed hook", "the total is %d, and its hook has seen %d before", total.N, total.Was)
	}
	return err
}

func (w *plugins) change(ctx context.Context, s Session) history.Outcome {
	var err error
	if version := s.Rng.IntN(4); version == 0 {
		_, err = s.DB.RollbackPlugin(ctx, w.plugin())
	} else {
		_, err = s.DB.UpgradePlugin(ctx, w.plugin(), w.spec(version))
	}
	switch {
	case err == nil:
		return history.Done
	case errors.Is(err, client.ErrVersionConflict), errors.Is(err, client.ErrPluginNotFound): // another change, or none yet
		return history.Refused
	}
	return w.outcome("change the plugin", err)
}

func (w *plugins) Final(ctx context.Context, db *client.DB) error {
	stored := map[string]int64{}
	var documents uint64
	for d, err := range db.Collection(w.full("")).Scan(ctx) {
		if err != nil {
			return err
		}
		field, _ := d.Get("event")
		event, _ := field.Str()
		if _, marked := d.Get("mark"); !marked {
			w.anomaly("missed hook", "the event %s has no mark", event)
		}
		stored[event]++
		documents++
	}
	for event, outcome := range w.outcomes.Range {
		if n := stored[event.(string)]; n > 1 || n == 0 && outcome == history.Done || n == 1 && outcome == history.Refused {
			w.anomaly("lost or repeated call", "the event %s is stored %d times, and its outcome was %v", event, n, outcome)
		}
	}
	if err := w.awaitTrigger(ctx, db, documents); err != nil {
		return err
	}
	counted := map[string]int64{}
	for d, err := range db.Collection(w.full("counts")).Scan(ctx) {
		if err != nil {
			return err
		}
		field, _ := d.Get("n")
		counted[d.ID], _ = field.Int()
	}
	for _, event := range slices.Sorted(maps.Keys(stored)) {
		if counted[event] > stored[event] {
			w.anomaly("repeated trigger", "the event %s was counted %d times", event, counted[event])
		} else if counted[event] < stored[event] {
			w.anomaly("missed trigger", "the event %s was not counted", event)
		}
	}
	w.compared = len(stored)
	return w.checkTotal(ctx, db)
}

// awaitTrigger also ends if the trigger never gets there, which the comparison then reports.
func (w *plugins) awaitTrigger(ctx context.Context, db *client.DB, changes uint64) error {
	for began := time.Now(); time.Since(began) < triggerPatience && router.Pause(ctx, 100*time.Millisecond); {
		info, err := db.Plugin(ctx, w.plugin())
		if err != nil {
			return err
		}
		if len(info.Triggers) == 1 && info.Triggers[0].Processed >= changes {
			break
		}
	}
	return ctx.Err()
}

func (w *plugins) Judge() []history.Verdict { return w.checked(w.compared, "events") }

func (w *plugins) Cleanup(ctx context.Context, db *client.DB) error {
	err := db.RemovePlugin(ctx, w.plugin())
	if errors.Is(err, client.ErrPluginNotFound) {
		err = nil
	}
	return errors.Join(err, w.scratch.Cleanup(ctx, db))
}
