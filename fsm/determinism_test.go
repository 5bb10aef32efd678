package fsm

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

var determinismSeeds = flag.Uint64("determinism.seeds", 10, "logs of TestReplicasAgreeOnTransactions")

// Transactions contend for a few documents, while indexes, horizons and leases change and collections are dropped.
// The digest of every entry must not depend on a replica's caches, nor on its batches.
func TestReplicasAgreeOnTransactions(t *testing.T) {
	for seed := range *determinismSeeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			leader := &contention{spreadReplica: newSpreadReplica(t, scannedPartitions), rng: rng, collection: 1}
			log := leader.makeLog(400)
			for _, c := range []struct{ maxBatch, forgetEvery int }{{1, 1}, {testTail, 10}} {
				follower := newSpreadReplica(t, scannedPartitions)
				for rest := log; len(rest) > 0; {
					batch := rest[:min(1+rng.IntN(c.maxBatch), len(rest))]
					rest = rest[len(batch):]
					follower.mustApply(batch...)
					if rng.IntN(c.forgetEvery) == 0 {
						follower.forget(rng.IntN(10) == 0)
					}
				}
				if follower.rows() != leader.rows() {
					t.Errorf("%+v: the replicas have different rows", c)
				}
			}
		})
	}
}

// A bound of an index range may lie between two versions of an entry. The vote must not depend on whether the replica
// finds the version in its batch, in its list of written rows, or in the engine.
func TestSearchBoundBetweenVersions(t *testing.T) {
	key, _ := index.Compared(index.Equal, doc.AppendInt(nil, 1))
	entry := mvcc.AppendEntry(nil, 0, 0, key.From, 0, "d0")[keyHeader:]
	beforeVersions := string(entry) + "\x00"
	for _, c := range []struct {
		from, to string
		want     txn.State
	}{
		{beforeVersions, string(key.To), txn.VotedNo},
		{string(key.From), beforeVersions, txn.Prepared},
	} {
		for _, source := range []string{"batch", "list", "engine"} {
			r := newSpreadReplica(t, scannedPartitions)
			spec := api.IndexSpec{Name: "n", Fields: []api.IndexField{{Path: "n"}}}
			r.do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 1, Spec: spec}}}})
			search := txn.Range{Collection: 1, Index: 1, From: c.from, To: c.to, At: r.Clock()}
			commands := []Command{r.setting(0, 1), r.preparing(0, 1, txn.Part{Ranges: []txn.Range{search}})}
			if source != "batch" {
				r.do(commands[0])
				commands = commands[1:]
			}
			if source == "engine" {
				r.forget(true)
			}
			if vote := r.last(commands...).Txn.State; vote != c.want {
				t.Errorf("from %x to %x, by the %s: the vote is %v, want %v", c.from, c.to, source, vote, c.want)
			}
		}
	}
}

// forget empties the caches of documents, or with reload all memory.
func (r *spreadReplica) forget(reload bool) {
	r.heads.reset()
	r.newest.Reset()
	r.written.reset(r.Applied(), r.Clock())
	if !reload {
		return
	}
	if err := r.load(); err != nil {
		r.t.Fatal(err)
	}
}

// contention is a leader that makes random commands from its state.
type contention struct {
	*spreadReplica
	rng        *rand.Rand
	collection placement.CollectionID // the preceding ones are dropped
	lastIndex  placement.IndexID
	earlier    []Command
}

const contendedDocuments = 6

// makeLog applies random entries and returns them. Each compares the digest of the preceding one.
func (c *contention) makeLog(entries int) (log []Entry) {
	for range entries {
		commands := []Command{c.DigestCommand()}
		for range 1 + c.rng.IntN(2) {
			commands = append(commands, c.command())
		}
		c.earlier = append(c.earlier, commands[1:]...)
		c.entries++
		log = append(log, mustEntry(c.t, c.entries, commands...))
		c.mustApply(log[len(log)-1])
		p, id := c.document()
		_, _ = c.Get(ReadKey{Partition: p, Epoch: 1, Collection: c.collection, ID: id}, At{}, false) // fills the cache
	}
	return log
}

func (c *contention) command() Command {
	holders := c.Holders()
	switch n := c.rng.IntN(100); {
	case n < 25:
		return c.singleWrite()
	case n < 50:
		p, part := c.part()
		return c.step(p, &Txn{Prepare: &Prepare{CoordinatorPartition: 99, Deadline: hlc.Max, Part: part}})
	case n < 55:
		p, part := c.part()
		return c.step(p, &Txn{Commit: &Commit{Parts: []PartitionPart{{p, part}}}})
	case n < 60:
		p, part := c.part()
		return c.step(p, &Txn{Decide: &Decide{Part: part, MaxP: c.Clock() + 2}})
	case n < 80 && len(holders) > 0:
		h := holders[c.rng.IntN(len(holders))]
		resolve := &Resolve{Commit: c.rng.IntN(4) > 0, At: h.At + hlc.Timestamp(c.rng.IntN(4))}
		return Command{Txn: &Txn{ID: h.ID, Partition: h.Partition, Epoch: 1, Resolve: resolve}}
	case n < 85 && len(c.earlier) > 0:
		return c.earlier[max(0, len(c.earlier)-1-c.rng.IntN(30))]
	}
	return c.maintenance()
}

func (c *contention) maintenance() Command {
	garbage, err := c.FindGarbage(&Sweep{}, SweepLimits{}, func(placement.CollectionID) uint32 { return 0 })
	if err != nil {
		c.t.Fatal(err)
	}
	entries, err := c.FindEntryGarbage(&EntrySweep{}, SweepLimits{})
	if err != nil {
		c.t.Fatal(err)
	}
	collects := slices.Concat(garbage.Collects, entries.Collects)
	lease := LeaseID{Reader: [16]byte{byte(c.rng.IntN(2))}}
	switch n := c.rng.IntN(20); {
	case n < 3:
		c.collection++
		return Command{Drop: &Drop{Collection: c.collection - 1}}
	case n < 4:
		return Command{Lease: &Lease{ID: lease, At: c.recentTime(), Seconds: 1, Quota: uint64(c.rng.IntN(200))}}
	case n < 6:
		return Command{EndLease: &EndLease{ID: lease, Why: LeaseDone}}
	case n < 10 && len(collects) > 0:
		return Command{Collect: &collects[c.rng.IntN(len(collects))]}
	case n < 16 && c.Building():
		step := c.NextBuild()
		step.Documents = 3
		return Command{BuildIndex: step}
	case n < 7, n < 16 && c.view.Load().indexes.Get(c.collection) == nil:
		c.lastIndex++
		spec := api.IndexSpec{Name: "n", Fields: []api.IndexField{{Path: "n"}}}
		return Command{SetIndexes: &SetIndexes{Collection: c.collection, At: uint64(c.lastIndex), Indexes: []IndexDefinition{{ID: c.lastIndex, Spec: spec}}}}
	}
	requests := hlc.Timestamp(c.requests - min(c.requests, 10))
	return Command{Horizon: &Horizon{RequestIDs: requests, History: []HistoryHorizon{{Collection: c.collection, At: c.recentTime() - 1}}}}
}

func (c *contention) singleWrite() Command {
	p, id := c.document()
	w, op := c.putting(p, id), c.op()
	w.Write.Collection = c.someCollection()
	w.Write.Item.Op, w.Write.Item.Body = op.Op, op.Body
	return w
}

func (c *contention) step(p placement.PartitionID, x *Txn) Command {
	c.requests++
	x.ID, x.Partition, x.Epoch = txn.ID(request(c.requests, c.requests)), p, 1
	return Command{Txn: x}
}

// part returns a read of some kind, a write, or both.
func (c *contention) part() (p placement.PartitionID, part txn.Part) {
	p, id := c.document()
	collection := c.someCollection()
	r := txn.Range{Collection: collection, At: c.recentTime()}
	switch c.rng.IntN(8) {
	case 0:
		part.Reads = []txn.Read{{Collection: collection, ID: id, At: []hlc.Timestamp{0, txn.Exists, r.At}[c.rng.IntN(3)]}}
	case 1:
		r.From, r.To = id, []string{id, ""}[c.rng.IntN(2)]
		part.Ranges = []txn.Range{r}
	case 2, 3:
		r.Group = txn.GroupPartitions{Epoch: 1, Partitions: scannedPartitions}
		r.Filter = []string{"", string(c.number()), string(c.number())}[c.rng.IntN(3)]
		part.Ranges = []txn.Range{r}
	case 4, 5:
		from, to := c.indexBound(), c.indexBound()
		r.Index, r.From, r.To = max(c.lastIndex, 1), min(from, to), max(from, to)
		part.Ranges = []txn.Range{r}
	}
	if c.rng.IntN(4) > 0 {
		part.Writes = []txn.Write{{Collection: collection, ID: id, Ops: []txn.Op{c.op()}}}
	}
	return p, part
}

// indexBound returns a key, an entry, or a position among the versions of an entry. A client may send any of them.
func (c *contention) indexBound() string {
	keys, _ := index.Compared(index.Equal, doc.AppendInt(nil, int64(c.rng.IntN(3))))
	p, id := c.document()
	entry := mvcc.AppendEntry(nil, 0, 0, keys.From, p, id)[keyHeader:]
	return string([][]byte{keys.From, keys.To, entry, mvcc.AppendTime(entry, c.recentTime())}[c.rng.IntN(4)])
}

func (c *contention) op() txn.Op {
	switch c.rng.IntN(5) {
	case 0:
		return txn.Op{Op: api.OpDelete}
	case 1:
		return txn.Op{Op: api.OpInsert, Body: c.number()}
	case 2:
		return txn.Op{Op: api.OpUpsert, Body: body(c.t, `{"$inc":{"n":1}}`)}
	}
	return txn.Op{Op: api.OpPut, Body: c.number()}
}

func (c *contention) number() doc.Raw { return body(c.t, fmt.Sprintf(`{"n":%d}`, c.rng.IntN(3))) }

func (c *contention) document() (placement.PartitionID, string) {
	n := c.rng.IntN(contendedDocuments)
	return placement.PartitionID(n / 2), fmt.Sprint("d", n)
}

// someCollection returns the current collection, or sometimes the one that was dropped last.
func (c *contention) someCollection() placement.CollectionID {
	if c.collection > 1 && c.rng.IntN(4) == 0 {
		return c.collection - 1
	}
	return c.collection
}

func (c *contention) recentTime() hlc.Timestamp {
	return max(c.Clock()-min(c.Clock(), hlc.Timestamp(c.rng.IntN(6))), 1)
}
