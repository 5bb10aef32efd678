package links

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// captureRest is the pause in which writes collect for one commit.
	captureRest = 20 * time.Millisecond
	// saveEvery is how often an idle capture stores its position, so that its history lease advances.
	saveEvery = 30 * time.Second
)

// coverage is a set of collection names.
type coverage struct {
	All   bool     `json:"all"`
	Names []string `json:"names"` // sorted
}

// coverageOf returns the collections of all links that merge, in either direction.
func coverageOf(links *placement.Links) (c coverage) {
	for i := range links.All {
		if link := &links.All[i]; link.Merges() {
			c.All = c.All || link.Spec.All
			for _, collection := range link.Spec.Collections {
				c.add(collection.Name)
			}
		}
	}
	return c
}

func (c *coverage) add(name string) {
	if i, found := slices.BinarySearch(c.Names, name); !found {
		c.Names = slices.Insert(c.Names, i, name)
	}
}

func (c coverage) isEmpty() bool { return !c.All && len(c.Names) == 0 }

func (c coverage) has(name string) bool {
	_, found := slices.BinarySearch(c.Names, name)
	return found || c.All && name != "" && router.InDatabase("", name)
}

func (c coverage) feedNames() feed.Names {
	if c.All {
		return nil
	}
	names := feed.Names{}
	for _, name := range c.Names {
		names[name] = true
	}
	return names
}

// through returns the timestamp up to which the states have all local writes, or 0.
func (p *progress) through() uint64 {
	if p.Scan != nil {
		return 0
	}
	return p.Captured
}

// readFeed returns the next local changes after a progress.
func (s *Service) readFeed(ctx context.Context, p *progress, req api.WatchRequest) (*feed.Page, error) {
	req.From, req.After = p.Token, p.Captured
	page, e := s.e.Feeds.ReadNames(ctx, p.Coverage.feedNames(), &req)
	return page, router.AsError(e)
}

// capture records the local writes in the states, until an error occurs.
func (r *runner) capture(ctx context.Context) error {
	for {
		var more bool
		var p progress
		err := r.turn.Do(ctx, func() (err error) {
			more, err = r.captureStep(ctx)
			p = r.progress
			return err
		})
		if err != nil {
			return err
		}
		if !more && router.Pause(ctx, captureRest) {
			idle, cancel := context.WithTimeout(ctx, saveEvery)
			r.e.Feeds.AwaitNames(idle, p.Coverage.feedNames(), hlc.Timestamp(p.Captured))
			cancel()
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// captureThrough records the local writes up to a timestamp.
func (r *runner) captureThrough(ctx context.Context, at uint64) error {
	for r.progress.through() < at {
		if _, err := r.captureStep(ctx); err != nil {
			return err
		}
	}
	return nil
}

// cover changes the coverage to that of the current links. It schedules a scan of the new collections.
func (r *runner) cover(ctx context.Context) error {
	if r.progress.Version == r.links.Version {
		return nil
	}
	if coverageOf(r.links).isEmpty() { // the capture rests, as it does without any link
		b := r.newBatch()
		b.progress.Version = r.links.Version
		return b.commit(ctx)
	}
	at, err := r.snapshot(ctx)
	if err != nil {
		return err
	}
	old, wanted := r.progress.Coverage, coverageOf(r.links)
	added := coverage{All: wanted.All && !old.All, Names: slices.DeleteFunc(slices.Clone(wanted.Names), old.has)}
	switch {
	case old.isEmpty():
	case added.isEmpty(): // if the history is lost, the deletes that a scan finds must precede a new link
		_, err = r.captureStep(ctx)
	default:
		err = r.captureThrough(ctx, at)
	}
	if err != nil {
		return err
	}
	b := r.newBatch()
	b.progress.Version, b.progress.Coverage = r.links.Version, wanted
	if old.isEmpty() {
		b.progress.Captured, b.progress.Token = at, nil
	}
	if !added.isEmpty() {
		b.progress.Scan = &rescan{Coverage: added, Existing: true}
	}
	return b.commit(ctx)
}

// captureStep records one page of the feed or of a scan. more says that others may follow at once.
func (r *runner) captureStep(ctx context.Context) (more bool, err error) {
	b := r.newBatch()
	if b.progress.Scan != nil {
		more, err = true, b.scanStep(ctx)
	} else {
		more, err = b.feedStep(ctx)
	}
	if code := router.CodeOf(err); code != api.CodeHistoryExpired && code != api.CodeBadCursor {
		return more, err
	}
	// Without the history, the differences between the documents and their states are the writes.
	b = r.newBatch()
	if b.progress.Captured, err = r.snapshot(ctx); err != nil {
		return false, err
	}
	existing := b.progress.Scan != nil && b.progress.Scan.Existing
	b.progress.Token, b.progress.Scan = nil, &rescan{Coverage: b.progress.Coverage, Existing: existing}
	if err := b.commit(ctx); err != nil {
		return false, err
	}
	return true, r.renewLease(ctx, api.HoldRequest{Seconds: captureLeaseSeconds})
}

func (b *batch) feedStep(ctx context.Context) (more bool, err error) {
	r := b.r
	page, err := r.readFeed(ctx, &b.progress, api.WatchRequest{MaxEvents: batchDocs, MaxBytes: batchBytes})
	if err != nil {
		return false, err
	}
	var replaced coverage
	var keys []string
	v := r.view()
	events := slices.DeleteFunc(slices.Clone(page.Events), func(event api.FeedEvent) bool {
		// The feed has no changes of documents for a drop, a rename or an undrop.
		if event.What == api.CatalogGone || event.What != 0 && event.From != "" {
			for _, name := range []string{event.Collection, event.From} {
				if b.progress.Coverage.has(name) {
					replaced.add(name)
				}
			}
		}
		c, _ := v.CollectionByID(placement.CollectionID(event.Number))
		return event.What != 0 || whyNotReplicated(b.r.e.CopyRules(), &c) != ""
	})
	for i := range events {
		keys = append(keys, stateKey(events[i].Collection, events[i].Doc.ID))
	}
	if err := b.load(ctx, keys); err != nil {
		return false, err
	}
	// An intermediate commit keeps the position. If the page is read again, its recorded writes are skipped.
	g := b.newGroup()
	for i := range events {
		event := &events[i]
		write := merge.Write{Dot: merge.Dot{Time: event.Time}}
		if !event.Doc.Deleted {
			write.Body = event.Doc.Body
		}
		b.record(keys[i], event.Collection, event.Doc.ID, write, event.Time, g)
		if i+1 < len(events) && (len(b.changed) >= maxDocs || b.bytes >= maxBytes) {
			if err := b.commit(ctx); err != nil {
				return false, err
			}
			g = b.newGroup()
		} else if i+1 < len(events) && events[i+1].Time != event.Time {
			g = b.newGroup()
		}
	}
	b.progress.Captured, b.progress.Token = page.Time, page.Until
	if !replaced.isEmpty() {
		b.progress.Scan = &rescan{Coverage: replaced}
	}
	if len(page.Events) == 0 && hlc.Timestamp(page.Time) < hlc.Timestamp(r.captured.Load()).Add(saveEvery/2) {
		r.progress = b.progress
		return page.More, nil
	}
	return page.More || !replaced.isEmpty(), b.commit(ctx)
}

// record adds a local write to a document's state, unless that has the writes up to a timestamp. So it skips
// the writes that links have made.
func (b *batch) record(key, collection, id string, write merge.Write, at uint64, g *group) {
	r, e := b.r, b.entries[key]
	if at <= e.accounted {
		return
	}
	write.Cluster, write.Name = r.cluster, r.links.Name
	write.Expired = write.Body == nil && r.hasExpired(collection, id, e.state.Body(), at)
	state, changed := e.state.Record(r.rulesOf(collection), write)
	if !changed && !e.Oversize {
		return
	}
	b.change(key, g)
	e.Collection, e.ID, e.At = collection, []byte(id), at
	oversize := changed && !b.setState(e, state)
	if oversize && !e.Oversize {
		b.progress.Oversize++
	} else if !oversize && e.Oversize {
		b.progress.Oversize--
	}
	e.Oversize = oversize
}

// hasExpired reports whether a TTL index would delete a document at a timestamp. The feed does not say what has.
func (r *runner) hasExpired(collection, id string, body doc.Raw, at uint64) bool {
	v := r.view()
	c, exists := v.Collection(collection)
	if !exists || body == nil || v.Level < placement.Level5 || mutant.On(mutant.LinkExpiryWins) {
		return false
	}
	return slices.ContainsFunc(c.Indexes, func(x placement.Index) bool {
		if !x.Spec.Expires {
			return false
		}
		keys, err := index.New(&x.Spec)
		lifetime := time.Duration(x.Spec.ExpireAfter) * time.Second
		return err == nil && keys.Expired(id, body, hlc.Timestamp(at).Time().Add(-lifetime))
	})
}

// rulesOf returns the merge rules of a collection. All links that state any have the same.
func (r *runner) rulesOf(collection string) merge.Rules {
	if r.rules == nil {
		r.rules = map[string]merge.Rules{}
		for i := range r.links.All {
			for _, c := range r.links.All[i].Spec.Collections {
				if r.links.All[i].Exists() && len(c.Rules) > 0 {
					r.rules[c.Name], _ = merge.ParseRules(c.Rules) // validated with the link
				}
			}
		}
	}
	return r.rules[collection]
}

// capturedThrough returns a timestamp up to which the stored states have all local writes, or 0. Unlike the
// stored progress, it advances while nothing is written.
func (s *Service) capturedThrough(ctx context.Context) (uint64, error) {
	p, _, err := s.loadProgress(ctx)
	if err != nil || p.through() == 0 {
		return 0, err
	}
	page, err := s.readFeed(ctx, &p, api.WatchRequest{MaxEvents: 1, NoBody: true})
	if router.CodeOf(err) == api.CodeHistoryExpired || err == nil && len(page.Events) > 0 {
		return p.Captured, nil
	} else if err != nil {
		return 0, err
	}
	return page.Time, nil
}

// AwaitCapture waits until the states have every acknowledged write.
func (s *Service) AwaitCapture(ctx context.Context) error {
	at, err := s.snapshot(ctx)
	if err != nil {
		return err
	}
	return await(ctx, func() (bool, error) {
		if coverageOf(&s.view().Links).isEmpty() {
			return true, nil
		}
		through, err := s.capturedThrough(ctx)
		return through >= at, err
	})
}

// await repeats a check of the job's progress until it is true.
func await(ctx context.Context, check func() (bool, error)) error {
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		done, err := check()
		if ctx.Err() == nil && (done || err != nil) {
			return err
		}
		if !router.Pause(ctx, pause) {
			return api.Refuse(api.CodeOutcomeUnknown, "the job of the links has not processed the request yet (see idb job list, and repeat the request)")
		}
	}
}
