package mongo

import (
	"context"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/catalog"
	queryshapes "github.com/impossibledb/idb/router/engine/shapes"
	"github.com/impossibledb/idb/txn/hlc"
)

// latencyKinds are the groups of commands in $collStats.
var latencyKinds = [...]string{"reads", "writes", "commands", "transactions"}

// latency counts the commands of one kind on one collection.
type latency struct {
	micros  atomic.Int64
	buckets [32]atomic.Int64 // by the bit length of the microseconds
}

// timing adds up some commands.
type timing struct{ micros, count atomic.Int64 }

func (t *timing) add(took time.Duration) {
	t.micros.Add(took.Microseconds())
	t.count.Add(1)
}

// topKinds are the groups of commands in top: those of countedCommands, and all others.
var topKinds = [len(countedCommands) + 1]string{"insert", "queries", "update", "remove", "getmore", "commands"}

// collectionUsage has the commands on one collection.
type collectionUsage struct {
	kinds         [len(latencyKinds)]latency
	operations    [len(topKinds)]timing
	reads, writes timing
}

// maxLatencyNames bounds the memory of latencies, which take about a kilobyte for each name.
const maxLatencyNames = 10_000

// latencies are those of this node's commands. They start over when there are too many names.
type latencies struct {
	of    sync.Map // [2]string{database, collection} → *collectionUsage
	names atomic.Int64
	total [len(latencyKinds)]timing
}

func (l *latencies) record(c *call, cmd *command, took time.Duration) {
	key, kind := [2]string{c.db, c.subject()}, 2
	switch {
	case c.of == "drop":
		l.of.Delete(key)
		return
	case len(key[0])+len(key[1]) > api.MaxCollectionBytes:
		return
	case c.transacts():
		kind = 3
	case cmd.reads || c.of == "getMore":
		kind = 0
	case repeatable[c.of]:
		kind = 1
	}
	l.total[kind].add(took)
	all, known := l.of.Load(key)
	if !known {
		if l.names.Add(1)%maxLatencyNames == 0 {
			l.of.Clear()
		}
		all, _ = l.of.LoadOrStore([2]string{strings.Clone(key[0]), strings.Clone(key[1])}, new(collectionUsage))
	}
	usage := all.(*collectionUsage)
	usage.operations[counterOf(c.of)].add(took)
	if c.of == "getMore" || cmd.reads && !c.writes(cmd) {
		usage.reads.add(took)
	} else {
		usage.writes.add(took)
	}
	one := &usage.kinds[kind]
	one.micros.Add(took.Microseconds())
	one.buckets[min(bits.Len64(uint64(took.Microseconds())), len(one.buckets)-1)].Add(1)
}

// runTop reports the time that this node's commands have spent on each collection. idb takes no collection locks,
// so readLock and writeLock are the reads and the writes.
func runTop(_ context.Context, c *call, r *reply) error {
	report := func(name string, parts ...*timing) {
		var micros, count int64
		for _, t := range parts {
			micros += t.micros.Load()
			count += t.count.Load()
		}
		r.document(name)
		r.int64("time", micros)
		r.int64("count", count)
		r.end()
	}
	view := c.s.o.Engine.Opts.Placement.View()
	r.document("totals")
	r.string("note", "all times in microseconds")
	for key, value := range c.s.latencies.of.Range {
		names, usage := key.([2]string), value.(*collectionUsage)
		name, err := collectionName(names[0], names[1])
		if _, exists := view.Collection(name); err != nil || !exists {
			continue
		}
		r.document(names[0] + "." + names[1])
		report("total", &usage.reads, &usage.writes)
		report("readLock", &usage.reads)
		report("writeLock", &usage.writes)
		for i, kind := range topKinds {
			report(kind, &usage.operations[i])
		}
		r.end()
	}
	r.end()
	return nil
}

// latencyStats describes the latencies of the command's collection.
func (c *call) latencyStats(collection string, histograms bool) (out doc.Ordered) {
	all := new([len(latencyKinds)]latency)
	if known, ok := c.s.latencies.of.Load([2]string{c.db, c.subject()}); ok && c.scope.Has(api.RightRead, collection) {
		all = &known.(*collectionUsage).kinds
	}
	for i, kind := range latencyKinds {
		ops, histogram := int64(0), []any{}
		for bucket := range all[i].buckets {
			if n := all[i].buckets[bucket].Load(); n > 0 {
				ops, histogram = ops+n, append(histogram, doc.Ordered{{Name: "micros", Value: doc.Long(1 << bucket >> 1)}, {Name: "count", Value: doc.Long(n)}})
			}
		}
		d := doc.Ordered{{Name: "latency", Value: doc.Long(all[i].micros.Load())}, {Name: "ops", Value: doc.Long(ops)}}
		if histograms {
			d = append(d, doc.E{Name: "histogram", Value: histogram})
		}
		out = append(out, doc.E{Name: kind, Value: d})
	}
	return out
}

// uses returns how often the queries of all nodes have used a collection's indexes. Plans depend on all documents,
// so a user who may read only some gets zeros.
func (c *call) uses(ctx context.Context, d *api.Descriptor) queryshapes.Uses {
	if name := d.Collection.Name; !c.scope.Has(api.RightRead|api.RightManage, name) {
		return queryshapes.Uses{}
	}
	return c.s.o.Engine.Reads.Uses(ctx, placement.CollectionID(d.Collection.ID))
}

// indexStatsStage lists the indexes of a collection, or of a view's source.
func (c *call) indexStatsStage(ctx context.Context, options doc.Raw, collection string) (out []any, err error) {
	if options.Kind() != doc.KindMap || options.Len() > 0 {
		return nil, refuse(28803, "The $indexStats stage specification must be an empty object")
	}
	d, err := c.describe(ctx, collection)
	if d != nil && d.View != nil {
		d, err = c.describe(ctx, d.View.On)
	}
	if d == nil || d.View != nil {
		return nil, err
	}
	uses := c.uses(ctx, d)
	for _, index := range definitionsOf(d.Indexes) {
		ops, created, building := uses.ByID, d.Collection.CreatedAt, false
		if i := slices.IndexFunc(d.Indexes, func(x api.IndexInfo) bool { return catalog.Definition(&x).Equal(index) }); i >= 0 {
			x := &d.Indexes[i]
			ops, created, building = uses.Indexes[x.ID], x.CreatedAt, len(x.Building) > 0
		}
		since := time.UnixMilli(max(hlc.Timestamp(created).Millis(), c.s.counters.began.UnixMilli()))
		index = ListedIndex(index)
		one := doc.Ordered{
			{Name: "name", Value: indexName(index)}, {Name: "key", Value: indexKey(index)}, {Name: "host", Value: c.conn.nc.LocalAddr().String()},
			{Name: "accesses", Value: doc.Ordered{{Name: "ops", Value: doc.Long(ops)}, {Name: "since", Value: since}}}, {Name: "spec", Value: index},
		}
		if building {
			one = append(one, doc.E{Name: "building", Value: true})
		}
		out = append(out, one)
	}
	return out, nil
}
