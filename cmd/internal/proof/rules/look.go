package rules

import (
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// Reads in two looks. What confirms leadership, and what restarts and installed snapshots do to
// the list of written rows, is shown in one group with replicas (Shards): there every answer is
// compared with the log. Transactions and several groups are the ring Looks.
var Looks = ring{"looks", func(r *Run, pool *enginePool) { runLooks(r, pool, noMistake) }}

// Mistakes with looks. Others are lines in the product (package fsm/mutant).
const (
	lookPreparedUnread mistake = iota + firstLookMistake // prepared transactions do not count
	lookListFirst                                        // the list of rows is searched before prepared transactions
	lookFailedOnly                                       // only the groups where something has changed are asked again
	lastLookMistake
)

const searched = placement.IndexID(1)

// searchedBy makes an index by one field.
func searchedBy(field string) *fsm.SetIndexes {
	spec := api.IndexSpec{Name: field, Fields: []api.IndexField{{Path: field}}}
	return &fsm.SetIndexes{Collection: 1, At: 1, Indexes: []fsm.IndexDefinition{{ID: searched, Spec: spec}}}
}

// search calls fn with the documents that have a value from lo to hi in the index. ok is false if
// there is no index yet.
func search(s fsm.Snapshot, lo, hi doc.Raw, fn func(fsm.IndexEntry) bool) (ok bool, err error) {
	indexes, _, err := s.Indexes(0)
	if err != nil || len(indexes) == 0 {
		return false, err
	}
	from, _ := index.Compared(index.GreaterOrEqual, lo)
	to, _ := index.Compared(index.LessOrEqual, hi)
	return true, s.Entries(0, &indexes[0], index.Intersect(from, to), false, fn)
}

// index is the next step towards an index by "n".
func (s *shardRun) index(m *fsm.Machine) (c fsm.Command) {
	if m.Level() < placement.Level2 {
		return c
	}
	if c.BuildIndex = m.NextBuild(); c.BuildIndex == nil && m.IndexSet(1).At == 0 {
		c.SetIndexes = searchedBy("n")
	}
	return c
}

// sight is what a first look has found.
type sight struct {
	keys   []docKey
	times  map[docKey]uint64 // of the versions that were found
	ranged bool              // all documents with a number from lo to hi were looked for, and keys are those
	lo, hi int
	seen   *fsm.ReadSet
}

// clientLooks reads documents at any node, and then asks a leader whether they have changed.
func (s *shardRun) clientLooks() {
	since := s.acked
	at, to := s.g.any(), s.towards()
	if !at.up {
		return
	}
	v := s.glance(at)
	if v == nil {
		return
	}
	s.net.Send("client", to.name, "has it changed?", func() {
		if to.up {
			to.Confirm(func(err error) {
				if err == nil {
					s.still(to, since, v)
				}
			})
		}
	})
}

// glance makes a first look.
func (s *shardRun) glance(n *Node) *sight {
	if !n.up {
		return nil
	}
	all := []placement.PartitionID{0, 1, 2}
	f := fsm.Footprint{Ranges: []fsm.Range{{Collection: 1, Partitions: all, Epoch: 2}}}
	g := s.machine(n).OptimisticRead(f)
	defer g.Close()
	v := &sight{times: map[docKey]uint64{}, lo: s.IntN(100)}
	v.hi = v.lo + s.IntN(40)
	number := func(n int) doc.Raw { return doc.AppendInt(nil, int64(n)) }
	var err error
	if v.ranged, err = search(g, number(v.lo), number(v.hi), func(e fsm.IndexEntry) bool {
		v.keys = append(v.keys, docKey{e.Partition, 1, e.ID()})
		return true
	}); err != nil {
		return nil // the replica is behind
	}
	if !v.ranged || s.Once(3) {
		v.ranged, v.keys = false, nil
		for _, i := range s.Perm(len(shardKeys))[:1+s.IntN(3)] {
			if shardKeys[i].collection == 1 {
				v.keys = append(v.keys, shardKeys[i])
			}
		}
	}
	for _, k := range v.keys {
		d, err := g.Get(fsm.ReadKey{Partition: k.partition, Epoch: 2, Collection: 1, ID: k.id}, 0)
		if code := codeOf(err); code != api.CodeOK && code != api.CodeNotFound {
			return nil
		}
		v.times[k] = d.UpdatedAt
	}
	if len(v.keys) == 0 && !v.ranged {
		return nil
	}
	v.seen = g.ReadSet()
	return v
}

// still makes the second look, and judges what it lets pass: it must be what the log said at one
// moment between question and answer.
func (s *shardRun) still(n *Node, since uint64, v *sight) {
	same, err := s.machine(n).ValidateReadSet(v.seen)
	if !s.Must("second look", err) || !same {
		s.Met("looks in vain", 1)
		return
	}
	s.Met("reads in two looks", 1)
	if v.ranged {
		s.Met("searches in two looks", 1)
	}
	for at := since; at <= uint64(len(s.g.log)); at++ {
		if s.was(v, at) {
			return
		}
	}
	s.Fail("no such moment: %s lets pass %v (numbers %d to %d: %v), seen after entry %d; the client had been told of entry %d before it asked", n.name, v.times, v.lo, v.hi, v.ranged, v.seen.Since, since)
}

// was says whether a look would have found the same when the log was applied up to an index.
func (s *shardRun) was(v *sight, at uint64) bool {
	for k, time := range v.times {
		now := uint64(0)
		if x := s.model.after(k, at); x != nil {
			now = uint64(x.time)
		}
		if now != time {
			return false
		}
	}
	if !v.ranged {
		return true
	}
	for _, k := range shardKeys {
		x := s.model.after(k, at)
		in := k.collection == 1 && x != nil && x.n%secondForm >= v.lo && x.n%secondForm <= v.hi
		if in != slices.Contains(v.keys, k) {
			return false
		}
	}
	return true
}

// runLooks steps reads in two looks over several groups, beside transactions and single writes.
func runLooks(r *Run, pool *enginePool, m mistake) {
	s := newTxnRun(r, pool, true, m)
	if s == nil {
		return
	}
	s.searches = true
	for _, g := range s.groups {
		g.propose(fsm.Command{SetIndexes: searchedBy("v")}, nil)
		g.finish()
		if step := g.m.NextBuild(); step != nil {
			g.propose(fsm.Command{BuildIndex: step}, nil)
			g.finish()
		}
	}
	faults := []int{0, 1, 3}[r.IntN(3)]
	r.Play(txnSteps, []choice{
		{120, s.net.Step},
		{60, func() { s.groups[r.IntN(txnGroups)].apply(1 + r.IntN(3)) }},
		{8, s.transaction},
		{3, s.single},
		{2, s.pair},
		{8, s.lookTwice},
		{6, s.again},
		{8, s.tick},
		{3, s.recover},
		{faults, s.changeLeader},
		{faults, s.reopen},
		{faults, s.die},
		{10, func() { s.wall = s.wall.Add(time.Duration(r.IntN(4)) * time.Millisecond) }},
	})
	s.settle()
	s.judge()
	for _, g := range s.glances {
		g.Close()
	}
}

// reopen begins a machine anew, as after a crash that has lost nothing.
func (s *txnRun) reopen() {
	g := s.groups[s.IntN(txnGroups)]
	m, err := fsm.Open(fsm.Options{Group: g.m.Group(), Engine: g.m.Engine(), CheckpointInterval: tailEntries})
	if s.Must("open", err) {
		s.Say("%s begins anew at %d", g.name, m.Applied())
		g.m = m
	}
}

// looker is a read in two looks on its way.
type looker struct {
	*txnClient
	search bool // for all documents, by the index
	keys   map[int][]docKey
	groups []int
	seen   map[int]*fsm.ReadSet
	parts  map[int][]history.Part
	same   map[int]bool // see lookFailedOnly
	tries  int
}

// lookTwice reads documents of several groups, or searches for all of them.
func (s *txnRun) lookTwice() {
	l := &looker{txnClient: s.begin(), search: s.Once(2), keys: map[int][]docKey{}, seen: map[int]*fsm.ReadSet{}, parts: map[int][]history.Part{}, same: map[int]bool{}}
	keys := s.some(4)
	if l.search {
		keys = s.keys
	}
	for _, k := range keys {
		g := s.group(k.partition)
		if l.keys[g] == nil {
			l.groups = append(l.groups, g)
		}
		l.keys[g] = append(l.keys[g], k)
	}
	l.first()
}

// first looks at the groups that were not seen.
func (l *looker) first() {
	left := 0
	for _, i := range l.groups {
		if l.seen[i] == nil {
			left++
		}
	}
	type found struct {
		seen  *fsm.ReadSet
		parts []history.Part
	}
	for _, i := range l.groups {
		if l.seen[i] != nil {
			continue
		}
		g := l.s.groups[i]
		ask(l.s, g, "look", func(answer func(found)) {
			l.read(g, l.keys[i], func(seen *fsm.ReadSet, parts []history.Part) { answer(found{seen, parts}) })
		}, func(f found) {
			l.seen[i], l.parts[i] = f.seen, f.parts
			if left--; left == 0 {
				l.second()
			}
		})
	}
}

// read reads one group's documents, one at a time: entries may be applied in between.
func (l *looker) read(g *txnGroup, keys []docKey, done func(*fsm.ReadSet, []history.Part)) {
	var f fsm.Footprint
	_, owned := g.m.Owned()
	f.Ranges = []fsm.Range{{Collection: 1, Partitions: owned, Epoch: 1}}
	look := g.m.OptimisticRead(f)
	l.s.glances = append(l.s.glances, look)
	var parts []history.Part
	add := func(k docKey) {
		p := history.Part{Input: history.Input{Key: k.id, Verb: history.Get}, Output: history.Output{Outcome: history.Missing}}
		d, err := look.Get(fsm.ReadKey{Partition: k.partition, Epoch: 1, Collection: 1, ID: k.id}, 0)
		if err == nil {
			p.Output = history.Output{Version: d.Version, Document: true, Value: valueOf(d.Body)}
		} else if codeOf(err) != api.CodeNotFound {
			l.s.Fail("a first look at %v: %w", k, err)
		}
		parts = append(parts, p)
	}
	if l.search {
		var there []docKey
		text := func(v string) doc.Raw { return doc.AppendString(nil, v) }
		_, err := search(look, text("v"), text("w"), func(e fsm.IndexEntry) bool {
			there = append(there, docKey{e.Partition, 1, e.ID()})
			return true
		})
		l.s.Must("a search", err)
		for _, k := range keys {
			if !slices.Contains(there, k) {
				parts = append(parts, history.Part{Input: history.Input{Key: k.id, Verb: history.Get}, Output: history.Output{Outcome: history.Missing}})
			}
		}
		keys = there
	}
	ended := false
	var next func()
	next = func() {
		if ended {
			return // a message that came twice
		}
		if ended = len(keys) == 0; ended {
			done(look.ReadSet(), parts)
			look.Close()
			return
		}
		add(keys[0])
		keys = keys[1:]
		l.s.net.Send(g.name, g.name, "read on", next)
	}
	next()
}

// second asks all groups whether anything has changed.
func (l *looker) second() {
	s := l.s
	left, changed := len(l.groups)-len(l.same), false
	for _, i := range l.groups {
		if l.same[i] {
			continue
		}
		g, seen := s.groups[i], l.seen[i]
		ask(s, g, "has it changed?", func(answer func(bool)) {
			prepared := func(then func()) {
				holders, err := g.m.ConflictingIntents(seen)
				if s.mistake == lookPreparedUnread {
					holders = nil
				}
				s.Must("prepared transactions", err)
				s.Met("looks at what is prepared", len(holders))
				s.settleHolders(g, holders, 0, then)
			}
			same := false
			list := func(then func()) {
				var err error
				same, err = g.m.ValidateReadSet(seen)
				s.Must("second look", err)
				then()
			}
			a, b := prepared, list
			if s.mistake == lookListFirst {
				a, b = b, a
			}
			a(func() {
				s.net.Send(g.name, g.name, "look on", func() { b(func() { answer(same) }) })
			})
		}, func(same bool) {
			if !same {
				changed = true
				delete(l.seen, i)
			} else if s.mistake == lookFailedOnly {
				l.same[i] = true
			}
			if left--; left > 0 {
				return
			}
			l.judge(changed)
		})
	}
}

func (l *looker) judge(changed bool) {
	s := l.s
	l.tries++
	switch {
	case changed && l.tries == 3:
		l.end(history.Refused, "changed meanwhile")
	case changed:
		s.Met("looks again", 1)
		// The first looks of the other groups still count, if these are asked again.
		if s.Once(2) && s.mistake != lookFailedOnly {
			clear(l.seen)
		}
		l.first()
	default:
		s.Met("reads in two looks", 1)
		l.t.Parts = nil
		for _, i := range l.groups {
			l.t.Parts = append(l.t.Parts, l.parts[i]...)
		}
		l.end(history.Done, "")
	}
}

// searched has a transaction that has read all documents depend on those that there are, and on the
// part of the index in which others would be.
func (c *txnClient) searched() {
	from, _ := index.Compared(index.GreaterOrEqual, doc.AppendString(nil, "v"))
	to, _ := index.Compared(index.LessOrEqual, doc.AppendString(nil, "w"))
	in := index.Intersect(from, to)
	for p := range placement.PartitionID(txnPartitions) {
		part := c.part(p)
		part.Reads = slices.DeleteFunc(part.Reads, func(r txn.Read) bool { return r.At == 0 })
		if int(p) < txnGroups { // one for each group
			part.Ranges = []txn.Range{{Collection: 1, Index: searched, From: string(in.From), To: string(in.To), At: c.at}}
		}
	}
	c.s.Met("transactions that search", 1)
}
