package advisor

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// A profile has up to sampleSize documents and as many changes, each within sampleBytes.
	sampleSize  = 200
	sampleBytes = 2 << 20

	// Microseconds at each replica: to derive the keys of a written document, and to write one entry.
	keysCost  = 1
	entryCost = 8
	// entryOverhead is the bytes of an entry beside its key, its document's ID and its included fields.
	entryOverhead = 24
)

// changePeriods are the times over which writes are sampled: the first one that has few enough of them.
var changePeriods = []time.Duration{time.Minute, 6 * time.Second}

// profile is a sample of a collection's documents and writes.
type profile struct {
	taken       time.Time
	docs, bytes float64
	replicas    float64
	sample      []api.Document
	changes     []change
	period      time.Duration // in which the changes happened
}

type change struct {
	id            string
	before, after []byte
}

// cost is what it takes to have an index.
type cost struct {
	entries float64 // written per second, at one replica
	micros  float64 // per second, at all replicas
	bytes   float64
	build   float64 // microseconds, once
}

func (a *Advisor) profile(ctx context.Context, v *placement.View, c *placement.Collection) (*profile, error) {
	size, err := a.session.Size(ctx, c.Name)
	if err != nil {
		return nil, err
	}
	p := &profile{docs: float64(size.Count), bytes: float64(size.Bytes), replicas: float64(len(v.Groups[0].Replicas))}
	keep := func(page api.Message) error {
		for _, d := range page.(*api.ScanPage).Docs {
			p.sample = append(p.sample, api.Document{ID: d.ID, Body: bytes.Clone(d.Body)})
		}
		return nil
	}
	// Partitions are by hash, so the first ones are a fairer sample than the first IDs.
	last, e := a.session.Scan(ctx, &api.ScanRequest{Collection: c.Name, Limit: sampleSize, MaxBytes: sampleBytes, AnyOrder: true}, keep)
	if e != nil {
		return nil, e
	}
	_ = keep(last)
	now := a.reads.Opts.Clock.Now()
	p.taken = now.Time()
	for _, period := range changePeriods {
		var more bool
		if more, e = a.sampleChanges(ctx, c, p, now, period); e == nil && !more {
			break
		}
	}
	if e != nil && e.Code != api.CodeHistoryExpired {
		return nil, e
	}
	return p, nil
}

// sampleChanges reads the first writes of a period, with the versions that they replaced.
func (a *Advisor) sampleChanges(ctx context.Context, c *placement.Collection, p *profile, now hlc.Timestamp, period time.Duration) (more bool, _ *api.Error) {
	from := max(now.Add(-period), hlc.Timestamp(c.CreatedAt))
	page, e := a.feeds.Changes(ctx, &api.ChangesRequest{Collection: c.Name, After: uint64(from), MaxChanges: sampleSize, MaxBytes: sampleBytes}, nil)
	if e != nil || len(page.Docs) == 0 {
		p.changes = nil
		return false, e
	}
	get := &api.GetRequest{Collection: c.Name, AtTime: uint64(from), MaxBytes: 2 * sampleBytes}
	for i := range page.Docs {
		if !slices.Contains(get.IDs, page.Docs[i].ID) {
			get.IDs = append(get.IDs, page.Docs[i].ID)
		}
	}
	bodies := map[string][]byte{}
	if reply, e := a.session.Get(ctx, get); e == nil { // otherwise the first change of each document counts as an insert
		for i := range reply.Results {
			bodies[get.IDs[i]] = reply.Results[i].Doc.Body
		}
	}
	p.changes, p.period = nil, period
	for _, d := range page.Docs {
		p.changes = append(p.changes, change{d.ID, bodies[d.ID], d.Body})
		bodies[d.ID] = d.Body
	}
	if page.More {
		p.period = max(time.Millisecond, hlc.Timestamp(page.Docs[len(page.Docs)-1].UpdatedAt).Time().Sub(from.Time()))
	}
	return page.More, nil
}

// costOf derives the entries of an index from the samples, as a replica would.
func (p *profile) costOf(spec *api.IndexSpec) (c cost) {
	versioned := *spec
	versioned.Version = index.Latest(spec)
	x, err := index.New(&versioned)
	if err != nil {
		return c
	}
	var before, after index.Keys
	for _, d := range p.sample {
		x.KeysOfVersion(&after, d.ID, d.Body, index.Times{})
		weight := p.docs / float64(len(p.sample))
		for i, key := range after.List() {
			c.bytes += weight * float64(len(key)+len(d.ID)+len(after.Payload(i))+entryOverhead)
		}
		c.build += weight * p.replicas * (scanCost + entryCost*float64(len(after.List())))
	}
	for _, w := range p.changes {
		x.KeysOfVersion(&before, w.id, w.before, index.Times{})
		x.KeysOfVersion(&after, w.id, w.after, index.Times{Updated: hlc.FromMillis(1)}) // every write changes _updatedAt
		entries := float64(changedEntries(&before, &after))
		c.entries += entries / p.period.Seconds()
		c.micros += p.replicas * (keysCost + entryCost*entries) / p.period.Seconds()
	}
	return c
}

// changedEntries counts the entries that a write adds, ends or replaces.
func changedEntries(before, after *index.Keys) int {
	n := len(before.List()) + len(after.List())
	for j, key := range after.List() {
		if i, kept := slices.BinarySearchFunc(before.List(), key, bytes.Compare); kept {
			if n--; bytes.Equal(before.Payload(i), after.Payload(j)) {
				n--
			}
		}
	}
	return n
}
