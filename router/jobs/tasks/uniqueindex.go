package tasks

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// A unique or global index on a collection that has documents is built in two steps. First every group
// makes its own index, as for any other kind (shardgroup/indexes.go). Then each group's leader
// gives the values of the documents their entries, here.
//
// Writes keep the index in full when all groups know it (placement.Index.Unheard, fsm: outdated). So
// a leader needs to look at each document once. It takes some in order of their IDs, and commits
// their entries in a transaction that demands that they are still the same.
//
//	the group knows the index ─► what was prepared before is resolved ─► documents, some at a time ─► IndexBuilt
//	                                                                       └─► another document has the value ─► IndexFailed
//
// A new leader begins anew: entries that are there already are its documents' own.

// keepIdle is how often a node looks for indexes to build.
const keepIdle = 100 * time.Millisecond

// Steps of a build.
const (
	claimDocuments = 200
	claimBytes     = 1 << 20
	claimValues    = 5000 // a document has up to index.MaxKeys more
	// claimRest is how long it rests after each step, as a multiple of the time that the step took.
	claimRest = 1
)

// BuildUnique gives the values of documents their entries in unique and global indexes, in groups that
// this node leads, until ctx ends.
func (r *Tasks) BuildUnique(ctx context.Context) {
	building := func(v *placement.View) bool {
		return slices.ContainsFunc(v.Collections, func(c placement.Collection) bool {
			return slices.ContainsFunc(c.Indexes, func(x placement.Index) bool { return x.Holds() && len(x.Building) > 0 })
		})
	}
	for {
		v, err := r.Opts.Placement.WaitFor(ctx, building)
		if err != nil {
			return
		}
		r.BuildUniqueOnce(ctx, v)
		if !router.Pause(ctx, keepIdle) {
			return
		}
	}
}

// ledHere are the groups that this node leads, among some.
func (r *Tasks) ledHere(among []placement.GroupID) (led []placement.GroupID) {
	for _, id := range among {
		if g, ok := r.Opts.Groups.Group(id); ok {
			if leader, _, known := g.Leader(); known && leader == r.Opts.Self {
				led = append(led, id)
			}
		}
	}
	return led
}

// BuildUniqueOnce is one round of BuildUnique.
func (r *Tasks) BuildUniqueOnce(ctx context.Context, v *placement.View) {
	type part struct {
		c  *placement.Collection
		x  *placement.Index
		id placement.GroupID
	}
	var parts []part
	for i := range v.Collections {
		c := &v.Collections[i]
		for j := range c.Indexes {
			if x := &c.Indexes[j]; x.Holds() && len(x.Unheard) == 0 && !c.Dropping() {
				for _, id := range r.ledHere(x.Building) {
					parts = append(parts, part{c, x, id})
				}
			}
		}
	}
	r.Parallel(len(parts), func(i int) {
		p := parts[i]
		g, _ := r.Opts.Groups.Group(p.id)
		if b, err := g.IndexProgress(p.c.ID, p.x.ID); err != nil || !b.Built || b.Epoch < p.x.Epoch {
			return // the group builds its own index first, and hears that writes take values
		}
		b := &uniqueBuild{r: r, g: g, group: p.id, c: p.c, x: p.x}
		if err := b.run(ctx); err != nil && ctx.Err() == nil {
			r.Log.Debug("an index is not built yet", "collection", p.c.Name, "index", p.x.Spec.Name, "group", p.id, "error", err)
		}
	})
}

// uniqueBuild builds a unique or global index in one group.
type uniqueBuild struct {
	r     *Tasks
	g     router.Group
	group placement.GroupID
	c     *placement.Collection
	x     *placement.Index
}

// claimed is a document whose values are to have their entries.
type claimed struct {
	id   string
	at   hlc.Timestamp
	body doc.Raw
	held []unique.Held
}

func (b *uniqueBuild) run(ctx context.Context) error {
	if err := b.settle(ctx); err != nil {
		return err
	}
	set := unique.SetOf(&placement.Collection{ID: b.c.ID, Name: b.c.Name, Indexes: []placement.Index{*b.x}})
	for after, more := "", true; more && !mutant.On(mutant.UniqueUnread); {
		begin := time.Now()
		var docs []claimed
		var last string
		var rest bool
		whole, err := b.g.Wholly(func() (err error) { docs, last, rest, err = b.next(ctx, set, after); return err })
		if err != nil {
			return err
		}
		if !whole { // a partition was about to go, and comes back as long as this index is built
			if !router.Pause(ctx, keepIdle) {
				return ctx.Err()
			}
			continue
		}
		why, err := b.claim(ctx, set, docs)
		if err != nil {
			return err
		}
		if why != "" {
			return b.tell(ctx, placement.Command{IndexFailed: &placement.IndexFailed{Collection: b.c.ID, Index: b.x.ID, Reason: why}})
		}
		if after, more = last, rest; more && !router.Pause(ctx, claimRest*time.Since(begin)) {
			return ctx.Err()
		}
	}
	return b.tell(ctx, placement.Command{IndexBuilt: &placement.IndexBuilt{Collection: b.c.ID, Index: b.x.ID, Group: b.group}})
}

func (b *uniqueBuild) tell(ctx context.Context, c placement.Command) error {
	result, err := b.r.Opts.Placement.Propose(ctx, c)
	if err == nil {
		err = result.Err()
	}
	return err
}

// settle waits until what was about to write when the group heard of the index has ended: it
// may not know the index.
func (b *uniqueBuild) settle(ctx context.Context) error {
	var first []txn.Open
	for begun := false; ; begun = true {
		f, err := b.g.Look(ctx, []placement.CollectionID{b.c.ID})
		if err != nil {
			return err
		}
		if !begun {
			first = f.Undecided
		}
		if !slices.ContainsFunc(f.Undecided, func(o txn.Open) bool { return slices.Contains(first, o) }) {
			return nil
		}
		if !router.Pause(ctx, keepIdle) {
			return ctx.Err()
		}
	}
}

// next reads documents behind one, with what they hold. rest says that there are others.
func (b *uniqueBuild) next(ctx context.Context, set *unique.Set, after string) (docs []claimed, last string, rest bool, err error) {
	s, err := b.g.Snapshot(ctx, 0, fsm.Footprint{Ranges: []fsm.Range{{Collection: b.c.ID}}})
	if err != nil {
		return nil, "", false, err
	}
	defer s.Close()
	looked, size, values := 0, 0, 0
	last = after
	err = s.Iterate(0, after, false, func(d api.Document) bool {
		if rest = looked >= claimDocuments || size >= claimBytes || values >= claimValues; rest {
			return false
		}
		looked++
		size += len(d.Body)
		last = d.ID
		if held := set.Values(d.ID, d.Body); len(held) > 0 {
			docs = append(docs, claimed{d.ID, hlc.Timestamp(d.UpdatedAt), bytes.Clone(d.Body), held})
			size += 64 * len(held)
			values += len(held)
		}
		return true
	})
	return docs, last, rest, err
}

var errBusyDocuments = errors.New("others write the documents all the time")

// claim gives the values of documents their entries. why says that the index cannot be.
func (b *uniqueBuild) claim(ctx context.Context, set *unique.Set, docs []claimed) (why string, err error) {
	var p router.Backoff
	for all := docs; len(all) > 0; {
		docs := all[:fitting(all)]
		holder := map[unique.Held]*claimed{}
		v := b.r.Opts.Placement.View()
		t := b.r.commits.NewTransaction(router.PartitionOf(v, b.c, docs[0].id), v.Epoch, 0)
		var twice *claimed
		var value unique.Held
		for i := range docs {
			d := &docs[i]
			if no := set.Check(d.id, d.body); no != "" {
				return router.ShowID(d.id) + ": " + no, nil
			}
			part := t.Part(router.PartitionOf(v, b.c, d.id))
			part.Reads = append(part.Reads, txn.Read{Collection: b.c.ID, ID: d.id, At: d.at})
			for _, h := range d.held {
				if holder[h] != nil {
					twice, value = d, h
					continue
				}
				holder[h] = d
				t.AddEntry(v, b.c, h, txn.Op{Op: set.Take(&h), Body: unique.Body(d.id)})
			}
		}
		other := ""
		if twice != nil {
			other = holder[value].id
		} else {
			a, e := t.Run(ctx)
			switch {
			case e != nil && e.Code != api.CodeTxnConflict:
				return "", e
			case e == nil && a.State == txn.Committed:
				all = all[len(docs):]
				continue
			case e == nil && a.Conflict != nil && a.Conflict.Code == api.CodeDuplicateValue:
				value = unique.Held{In: a.Conflict.Collection, Entry: a.Conflict.ID}
				twice, other = holder[value], a.Conflict.Detail
			}
		}
		if twice != nil && t.Verify(ctx) == nil { // they are as they were read
			return fmt.Sprintf("%s is held by %s and by %s", set.Text(value.Constraint, twice.body), router.ShowID(other), router.ShowID(twice.id)), nil
		}
		if !p.Wait(ctx, b.r.Opts.Patience) {
			return "", cmp.Or(ctx.Err(), errBusyDocuments) // the build begins anew
		}
		if all, err = b.again(ctx, set, all); err != nil {
			return "", err
		}
	}
	return "", nil
}

// fitting is how many documents go into one transaction with all of their values. Those that were read
// anew may have many more than next saw.
func fitting(docs []claimed) int {
	values := 0
	for i := range docs {
		if values >= claimValues {
			return i
		}
		values += len(docs[i].held)
	}
	return len(docs)
}

// again reads the documents anew: others have written some.
func (b *uniqueBuild) again(ctx context.Context, set *unique.Set, docs []claimed) (now []claimed, err error) {
	v := b.r.Opts.Placement.View()
	var f fsm.Footprint
	for i := range docs {
		f.Documents = append(f.Documents, fsm.ReadKey{Partition: router.PartitionOf(v, b.c, docs[i].id), Epoch: v.Epoch, Collection: b.c.ID, ID: docs[i].id})
	}
	s, err := b.g.Snapshot(ctx, 0, f)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	for _, k := range f.Documents {
		d, err := s.Get(k, 0)
		if scan.IsAbsent(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if held := set.Values(d.ID, d.Body); len(held) > 0 {
			now = append(now, claimed{d.ID, hlc.Timestamp(d.UpdatedAt), bytes.Clone(d.Body), held})
		}
	}
	return now, nil
}
