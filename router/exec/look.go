package exec

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn/hlc"
)

// A small query is answered in two looks, without a consistent snapshot:
//
//	first looks, at replicas here | second looks, at the leaders
//
// If no leader knows of a change to what was read, the answer is the state at every moment
// between the two (docs/cuts.md). Nothing is written to a log, and no writer waits. Else the
// query looks once more, at the leaders, and then takes a consistent snapshot like any other.

const (
	// lookDocs and lookBytes bound what each group reads, and what is answered.
	lookDocs  = 1000
	lookBytes = 1 << 20
	// looks is how often a query looks before it takes a consistent snapshot.
	looks = 2
	// smallTime is how long they may take together: a node that does not answer is for others to
	// wait for.
	smallTime = 500 * time.Millisecond
)

// glimpse is one group's part of a small query.
type glimpse struct {
	part
	// found is nil if the group was looked at together with others: the first of them has what all have found.
	found *groupFound
	seen  *fsm.Seen
	at    router.Group // the replica here that was looked at; nil: it is elsewhere
	same  bool         // the leader has said that nothing has changed
}

// smallFind answers a query in two looks. nil: it is not small, or what it reads changes too
// often, or something is wrong with it: then it is for the others to answer.
func (r *Executor) smallFind(ctx context.Context, req *api.FindRequest, start time.Time) *api.FindPage {
	if req.Level != api.LevelStrict || req.Want >= api.WantGroups || req.MaxCost != 0 {
		return nil
	}
	if !req.Narrow && (!req.NoCursor || req.Want > api.WantDistinct || req.AtTime != 0) || req.Upsert || len(req.Cursor) > 0 || len(req.Own) > 0 || req.Skip != 0 || req.After != "" ||
		req.Limit > lookDocs || req.MaxDocs != 0 && req.Limit > uint64(req.MaxDocs) {
		return nil
	}
	end := start.Add(r.Opts.RoundTrip.Extend(smallTime, 6))
	if last, ok := inTimeEnd(ctx); ok && last.Before(end) {
		end = last
	}
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	f := &finding{want: req}
	f.r, f.start = r, start
	f.req = &api.ScanRequest{Collection: req.Collection, Prefix: req.Prefix}
	if f.checkParts() != nil || f.parse(query.Options{Now: r.Opts.Clock.Now().Time(), Collation: req.Collation, Let: req.Let, Foreign: req.Foreign}) != nil {
		return nil
	}
	var e *api.Error
	if f.view, f.coll, e = r.readableAt(ctx, req.Collection, req.AtTime); e != nil {
		return nil
	}
	if f.indexes, e = f.allowed(); e != nil {
		return nil
	}
	if !req.Narrow {
		if page := f.findByValue(ctx); page != nil {
			r.answered(req, f, page, nil)
			return page
		}
	}
	f.groups = f.holders()
	onePartition := len(f.groups) == 1 && len(f.groups[0].partitions) == 1
	if len(f.ids) > lookDocs || f.ids == nil && len(f.indexes.numbers) == 0 && !onePartition {
		return nil
	}
	parts := make([]glimpse, len(f.groups))
	for i := range parts {
		parts[i].part = f.groups[i]
	}
	if req.Narrow {
		page := f.narrow(ctx, parts)
		if page != nil {
			r.answered(req, f, page, nil)
		}
		return page
	}
	for try := range looks {
		if !f.lookOnce(ctx, parts, try > 0) {
			return nil
		}
		page := f.smallPage(ctx, parts)
		if page == nil {
			return nil
		}
		if f.unchanged(ctx, parts) {
			r.answered(req, f, page, nil)
			return page
		}
	}
	return nil
}

// lookOnce makes the first looks: at replicas here or, if leaders is set, at the leaders. False:
// the query is not small, or fails.
func (f *finding) lookOnce(ctx context.Context, parts []glimpse, leaders bool) bool {
	q := f.smallAsk()
	here := make([]*glimpse, 0, len(parts))
	var elsewhere map[placement.NodeID][]int
	for i := range parts {
		p := &parts[i]
		if p.same && mutant.On(mutant.LookFailedOnly) {
			continue
		}
		*p = glimpse{part: p.part}
		node := f.r.Opts.Self
		if group, ok := f.r.Opts.Groups.Group(p.group); ok && !leaders {
			p.at = group
		} else {
			p.at, node = f.r.Locate(f.view, p.group, 0)
		}
		switch {
		case p.at != nil:
			here = append(here, p)
		case node == "":
			return false
		case elsewhere == nil:
			elsewhere = map[placement.NodeID][]int{node: {i}}
		default:
			elsewhere[node] = append(elsewhere[node], i)
		}
	}
	if len(elsewhere) > 0 && !f.lookElsewhere(ctx, parts, q, elsewhere) {
		return false
	}
	if mutant.On(mutant.LookFailedOnly) { // each keeps what it has found
		return !slices.ContainsFunc(here, func(p *glimpse) bool { return !f.glance(ctx, []*glimpse{p}, q) })
	}
	return len(here) == 0 || f.glance(ctx, here, q)
}

// smallAsk is what a small query asks of one group.
func (f *finding) smallAsk() *groupFind {
	// One document more than an answer may have shows that the query is not small.
	q := &groupFind{want: f.want.Want, docs: lookDocs, most: cmp.Or(int(f.want.Limit), lookDocs+1), allowed: f.indexes, terms: &f.terms}
	q.at, q.maxBytes = f.from.time, lookBytes
	return q
}

// glance looks at replicas here, all together.
func (f *finding) glance(ctx context.Context, here []*glimpse, q *groupFind) bool {
	first := here[0]
	q.Group, q.in, q.keys = first.group, f.in(first.part), first.keys
	var err error
	if len(here) == 1 {
		first.found, first.seen, err = glanceHere(ctx, first.at, q)
		return err == nil && !first.found.by.scan
	}
	looks := make([]*fsm.Glance, 0, len(here))
	defer func() {
		for _, g := range looks {
			g.Close()
		}
	}()
	q.keys = nil
	for _, p := range here {
		g, err := beginGlance(ctx, p.at, q.at, footprintOf(p.keys, f.in(p.part)))
		if err != nil {
			return false
		}
		looks, q.keys = append(looks, g), append(q.keys, p.keys...)
	}
	slices.SortFunc(q.keys, func(a, b fsm.ReadKey) int { return strings.Compare(a.ID, b.ID) })
	if q.groups, q.docs = len(here), lookDocs*len(here); f.want.Limit != 0 {
		q.share = (q.most-1)/len(here) + 1
	}
	if first.found, err = q.find(ctx, fsm.Join(looks, f.view.Owners), &f.terms); err != nil {
		return false
	}
	for i, p := range here {
		p.seen = looks[i].Seen()
	}
	return !first.found.by.scan
}

// open says whether a group may have documents that come before the last one that is wanted.
func (p *glimpse) open(all *gathered) bool {
	f := p.found
	if f.more && !all.byID && !f.by.ordered { // whatever was not looked at may be the first
		return true
	}
	dropped := !f.byID && !f.by.ordered && f.count > uint64(len(f.found))
	if !f.more && !f.by.cut && !dropped {
		return false
	}
	if !all.full() || len(f.found) == 0 {
		return true
	}
	last := slices.MaxFunc(f.found, func(a, b found) int { return a.compare(b.place) }).place
	return last.compare(all.last().place) < 0
}

// gather merges what the groups have found.
func (f *finding) gather(parts []glimpse) *gathered {
	most := cmp.Or(int(f.want.Limit), math.MaxInt)
	if len(parts) > 0 && parts[0].at != nil && !slices.ContainsFunc(parts[1:], func(p glimpse) bool { return p.found != nil }) {
		all := &parts[0].found.gathered // one look here has found everything
		all.most, all.room = most, math.MaxInt
		return all
	}
	all := &gathered{most: most, room: math.MaxInt, byID: f.terms.sort == nil}
	for i := range parts {
		if parts[i].found != nil {
			_ = all.merge(parts[i].found) // only groups of documents can fail
		}
	}
	return all
}

// beginGlance begins a first look at a replica here: at what it has applied or, if at is not 0, at a timestamp.
func beginGlance(ctx context.Context, g router.Group, at hlc.Timestamp, of fsm.Footprint) (*fsm.Glance, error) {
	if at == 0 {
		return g.Glance(of), nil
	}
	s, err := g.Snapshot(ctx, at, of)
	if err != nil {
		return nil, err
	}
	return fsm.Watch(s), nil
}

// glanceHere makes a first look at one replica here.
func glanceHere(ctx context.Context, g router.Group, q *groupFind) (*groupFound, *fsm.Seen, error) {
	var look *fsm.Glance
	found, err := findIn(ctx, q, func(of fsm.Footprint) (_ fsm.Snapshot, err error) {
		look, err = beginGlance(ctx, g, q.at, of)
		return look, err
	})
	if err != nil {
		return nil, nil, err
	}
	return found, look.Seen(), nil
}

// smallPage puts together what the groups have found; nil: they have not found all of it.
func (f *finding) smallPage(ctx context.Context, parts []glimpse) *api.FindPage {
	all := f.gather(parts)
	f.cost, f.uses = api.Cost{Groups: uint32(len(parts))}, nil
	for i := range parts {
		found := parts[i].found
		if found == nil {
			continue
		}
		if f.want.Limit == 0 && (found.more || found.by.cut) || f.want.Limit != 0 && parts[i].open(all) {
			return nil
		}
		f.cost.Keys += found.keys
		f.cost.Docs += found.looked
		f.cost.Bytes += found.bytes
		f.use(uint32(parts[i].group), found)
	}
	if all.size > lookBytes || len(all.found) > lookDocs || f.want.MaxDocs != 0 && len(all.found) > int(f.want.MaxDocs) {
		return nil
	}
	if f.want.Explain && !f.explainEach(ctx, parts, all) {
		return nil
	}
	page := &api.FindPage{Shown: f.terms.fields != nil, Uses: f.uses, Named: f.named != nil, IDs: f.named}
	switch f.want.Want {
	case api.WantCount:
		page.Count = all.count
	case api.WantDistinct:
		page.Values = all.list()
	default:
		found := all.sorted()
		page.Docs = make([]api.Document, len(found))
		for i := range found {
			page.Docs[i] = found[i].doc
		}
	}
	f.cost.WaitMicros = router.Micros(f.start)
	page.Cost = f.cost
	return page
}

// explainEach tells the figures of each group where several were looked at together. Each of them
// repeats its part alone, up to the last document of the answer. False: one of them fails.
func (f *finding) explainEach(ctx context.Context, parts []glimpse, all *gathered) bool {
	if !slices.ContainsFunc(parts, func(p glimpse) bool { return p.found == nil }) {
		return true
	}
	f.uses = nil
	for _, p := range parts {
		if p.at != nil {
			q := f.smallAsk()
			if all.full() {
				q.until = place{all.last().key, all.last().id + "\x00"}
			}
			if !f.glance(ctx, []*glimpse{&p}, q) {
				return false
			}
		}
		f.use(uint32(p.group), p.found)
	}
	return true
}

// narrow answers a transaction's query, in one look at the leaders: the commit asks whether what it
// depends on has changed.
func (f *finding) narrow(ctx context.Context, parts []glimpse) *api.FindPage {
	now := f.r.Opts.Clock.Now()
	f.from.time = hlc.Timestamp(f.want.AtTime)
	if f.from.time == 0 {
		f.from.time = max(now, hlc.Timestamp(f.want.NotBefore))
	}
	if f.from.time > now.Add(maxAhead) || !f.lookOnce(ctx, parts, true) {
		return nil
	}
	page := f.smallPage(ctx, parts)
	if page == nil {
		return nil
	}
	page.Time, page.Narrow, page.Named, page.IDs = uint64(f.from.time), true, true, nil
	for i := range parts {
		ids, searches, ok := parts[i].seen.Dependence()
		if !ok {
			return nil
		}
		page.IDs = append(page.IDs, ids...)
		for _, s := range searches {
			page.Searches = append(page.Searches, api.TxnSearch{
				Index: uint32(s.Index), Traits: s.Traits, Partition: uint32(parts[i].partitions[0]), From: []byte(s.From), To: []byte(s.To), At: page.Time,
			})
		}
	}
	slices.Sort(page.IDs)
	page.IDs = slices.Compact(page.IDs)
	if len(page.Searches)+len(page.IDs) > api.MaxItems/2 { // a transaction has no room for more
		return nil
	}
	return page
}

// unchanged makes the second looks.
func (f *finding) unchanged(ctx context.Context, parts []glimpse) bool {
	type waiting struct {
		p    *glimpse
		wait func(context.Context) (bool, error)
	}
	here := make([]waiting, 0, len(parts))
	elsewhere := map[placement.NodeID][]*glimpse{}
	for i := range parts {
		p := &parts[i]
		if p.same {
			continue // see mutant.LookFailedOnly
		}
		switch leader, node := f.r.Locate(f.view, p.group, 0); {
		case leader != nil:
			here = append(here, waiting{p, leader.BeginUnchanged(p.seen)})
		case node == "":
			return false
		default:
			elsewhere[node] = append(elsewhere[node], p)
		}
	}
	if len(elsewhere) > 0 {
		f.unchangedElsewhere(ctx, elsewhere)
	}
	for _, w := range here {
		same, err := w.wait(ctx)
		w.p.same = same && err == nil
	}
	return !slices.ContainsFunc(parts, func(p glimpse) bool { return !p.same })
}
