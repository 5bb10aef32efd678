package links

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// standbyRest is the pause of a standby that has caught up. Each pull costs its primary a log entry in every group.
const standbyRest = 100 * time.Millisecond

// errRestarts says that the stored position has moved, and the next step continues there.
var errRestarts = errors.New("the standby continues at its stored position")

// standby runs an exact link at its target.
type standby struct {
	*puller
	copies map[uint32]placement.CollectionID // the collection for each number of the source; nil: not loaded
	passed uint64                            // a timestamp that every shard group has reached

	digest    []byte    // of the source's catalog that this cluster has; nil: unknown
	rebuildAt time.Time // when to repeat the builds of indexes that have failed; zero: there are none

	token   []byte        // continues partial
	partial *sourceCommit // of which a part has arrived
}

// sourceCommit has the changes of one timestamp. Above the size of a transaction, it has only their collections.
type sourceCommit struct {
	time  uint64
	docs  map[uint32][]api.Document
	bytes int
}

func (c *sourceCommit) add(number uint32, d api.Document) {
	c.docs[number] = append(c.docs[number], d)
	if c.bytes += len(d.ID) + len(d.Body); c.bytes > txn.MaxBytes {
		for number := range c.docs {
			c.docs[number] = nil
		}
	}
}

// step applies one reply of the source.
func (f *standby) step(ctx context.Context) (err error) {
	switch {
	case f.link.State == placement.LinkPromoting && f.stored.PromotedAt == 0:
		err = f.preparePromotion(ctx)
	case f.link.State != placement.LinkActive:
		<-ctx.Done() // a change of the state restarts the job
	case f.isAskedToRetry():
		err = f.store(ctx, func(s *pullProgress) {
			s.Retries, s.Position, s.Resyncing = f.link.Retries, api.PullPosition{}, s.Applied != 0
		})
	case f.stored.Generation == 0 || f.stored.PromotedAt != 0:
		err = f.join(ctx)
	case f.stored.Position.Time == 0:
		err = f.begin(ctx)
	default:
		err = f.follow(ctx)
	}
	if err == nil {
		return nil
	}
	f.digest, f.token, f.partial, f.wait = nil, nil, nil, 0
	if errors.Is(err, errRestarts) {
		return nil
	}
	return err
}

// pull sends a request at the stored position. If that history has expired at the source, the copy begins again.
func (f *standby) pull(ctx context.Context, req *api.PullRequest) (*api.PullReply, error) {
	req.Position.Time = f.stored.Position.Time
	reply, err := f.call(ctx, req)
	if err != nil || !reply.Resync {
		return reply, err
	}
	err = f.store(ctx, func(s *pullProgress) {
		s.Position, s.Resyncs, s.Resyncing = api.PullPosition{}, s.Resyncs+1, s.Applied != 0
	})
	if err == nil {
		err = errRestarts
	}
	return nil, err
}

// begin starts a copy of all collections.
func (f *standby) begin(ctx context.Context) error {
	reply, err := f.pull(ctx, &api.PullRequest{Action: api.PullBegin})
	if err != nil {
		return err
	}
	return f.restartAt(ctx, reply.Position.Time, func(*pullProgress) {})
}

// restartAt forgets which collections are copies of the source's.
func (f *standby) restartAt(ctx context.Context, at uint64, change func(*pullProgress)) error {
	obsolete := f.copiesPrefix()
	err := f.store(ctx, func(s *pullProgress) {
		s.Position, s.Generation, s.Adopts = api.PullPosition{Time: at}, s.Generation+1, false
		s.Contact, s.Error, s.Code = f.now(), "", api.CodeOK
		change(s)
	})
	if err != nil {
		return err
	}
	f.copies, f.digest = nil, nil
	return f.deleteRecords(ctx, obsolete)
}

func (f *standby) follow(ctx context.Context) error {
	if !f.rebuildAt.IsZero() && time.Now().After(f.rebuildAt) {
		f.digest = nil
	}
	reply, err := f.pull(ctx, &api.PullRequest{Action: api.PullFollow, Position: api.PullPosition{Token: f.token}, Digest: f.digest})
	if err != nil {
		return err
	}
	if f.wait = min(max(2*f.wait, minWait), maxWait); len(reply.Batch) > 0 || reply.Catalog != f.catalog {
		f.wait = minWait
	}
	f.catalog = reply.Catalog
	if len(reply.StandbyCatalog) > 0 {
		f.wait = 0
		return f.followCatalog(ctx, reply)
	}
	if err := f.receive(ctx, reply); err != nil {
		return err
	}
	if reply.More {
		f.wait = 0
	} else if len(reply.Batch) > 0 {
		router.Pause(ctx, standbyRest)
	}
	return nil
}

// receive applies the commits that a page of changes completes.
func (f *standby) receive(ctx context.Context, reply *api.PullReply) error {
	received := time.Now()
	var batch api.StandbyBatch
	if err := decodeCompressed(reply.Batch, &batch); err != nil || len(batch.Docs) != len(batch.Collections) {
		return errDamaged
	}
	var commits []*sourceCommit
	if f.partial != nil {
		commits = append(commits, f.partial)
	}
	for i, d := range batch.Docs {
		if n := len(commits); n == 0 || commits[n-1].time != d.UpdatedAt {
			commits = append(commits, &sourceCommit{time: d.UpdatedAt, docs: map[uint32][]api.Document{}})
		}
		commits[len(commits)-1].add(batch.Collections[i], d)
	}
	f.token, f.partial = reply.Position.Token, nil
	if n := len(commits); n > 0 && commits[n-1].time > reply.Position.Time && !mutant.On(mutant.StandbyPartialCommit) {
		commits, f.partial = commits[:n-1], commits[n-1]
	}
	return f.apply(ctx, commits, func(s *pullProgress) {
		s.Position.Time, s.Has = reply.Position.Time, max(s.Has, reply.Through)
		s.Applied = s.Has
		s.Backlog = reply.More
		s.Resyncing, s.Warnings = false, cleanWarnings(slices.Clone(f.omitted))
		s.LagMillis = reply.LagMillis + uint64(time.Since(received).Milliseconds())
	})
}

// apply writes some commits of the source, each wholly, in as few transactions as possible. finish adds to the last.
// One that no transaction can hold is not applied: its collections are copied as of its timestamp.
func (f *standby) apply(ctx context.Context, commits []*sourceCommit, finish func(*pullProgress)) error {
	err := f.write(ctx, commits, finish)
	switch n := len(commits); {
	case n == 0 || !isRejection(err):
		return err
	case n == 1:
		f.e.Log.Warn("a standby copies collections, because it cannot apply a transaction", "link", f.link.Name, "cause", err)
		return f.copyAgain(ctx, commits[0])
	}
	first, rest := commits[:len(commits)/2], commits[len(commits)/2:]
	err = f.apply(ctx, first, func(s *pullProgress) {
		s.Position.Time, s.Has = rest[0].time-1, rest[0].time-1
	})
	if err != nil {
		return err
	}
	return f.apply(ctx, rest, finish)
}

func (f *standby) copyAgain(ctx context.Context, c *sourceCommit) error {
	numbers := slices.Collect(maps.Keys(c.docs))
	if err := f.forget(ctx, numbers, func(s *pullProgress) { s.Position.Time, s.Resyncing = c.time, true }); err != nil {
		return err
	}
	return errRestarts
}

// write stores the last version that some commits have of each document.
func (f *standby) write(ctx context.Context, commits []*sourceCommit, finish func(*pullProgress)) error {
	last, changes := map[placement.CollectionID]map[string]*api.Document{}, 0
	for _, c := range commits {
		if c.bytes > txn.MaxBytes {
			return api.Refuse(api.CodeFrameTooLarge, "the documents of a transaction have more than %d bytes", txn.MaxBytes)
		}
		for number, docs := range c.docs {
			id := f.copies[number]
			if last[id] == nil {
				last[id] = map[string]*api.Document{}
			}
			for i := range docs {
				last[id][docs[i].ID] = &docs[i]
			}
			changes += len(docs)
		}
	}
	return f.commitDocuments(ctx, last, func(b *batch) {
		f.update(b, func(s *pullProgress) {
			s.Received, s.Changes = s.Received+uint64(changes), s.Changes+uint64(changes)
			finish(s)
		})
	})
}

// commitDocuments stores versions of the source together with the link's records.
func (f *standby) commitDocuments(ctx context.Context, all map[placement.CollectionID]map[string]*api.Document, finish func(*batch)) error {
	return f.turn.Do(ctx, func() error {
		b := f.newBatch()
		b.origin = hook.Standby
		for _, id := range slices.Sorted(maps.Keys(all)) {
			part, err := f.writesOf(ctx, id, all[id])
			if err != nil {
				return err
			}
			b.documents = append(b.documents, part)
		}
		f.update(b, func(s *pullProgress) { s.Contact, s.Error, s.Code = f.now(), "", api.CodeOK })
		finish(b)
		return f.commit(ctx, b)
	})
}

// writesOf keeps the versions and creation times of documents, and with those their insertion order.
func (f *standby) writesOf(ctx context.Context, id placement.CollectionID, docs map[string]*api.Document) (api.TxnCollection, error) {
	c, exists := f.view().CollectionByID(id)
	if !exists || c.Dropping() {
		return api.TxnCollection{}, api.Refuse(api.CodeUnavailable, "the copy of a collection is missing")
	}
	part := api.TxnCollection{Name: c.Name, Number: uint32(id)}
	var needed []string // a delete needs a document, and the entries of unique values follow from the stored version
	hasUnique, newest := unique.SetOf(&c) != nil, uint64(0)
	for _, key := range slices.Sorted(maps.Keys(docs)) {
		d := docs[key]
		if hasUnique || isDelete(d) {
			needed = append(needed, key)
		}
		if !isDelete(d) {
			put := api.WriteItem{Op: api.OpPut, ID: key, Body: d.Body, RestoreVersion: d.Version, RestoreCreatedAt: d.CreatedAt}
			part.Writes, newest = append(part.Writes, put), max(newest, d.CreatedAt)
		}
	}
	if newest > f.passed && !mutant.On(mutant.StandbyClockBehind) { // no group stores a document as created after its clock
		passed, err := f.passTime(ctx, newest)
		if err != nil {
			return part, err
		}
		f.passed = passed
	}
	for ids := range slices.Chunk(needed, batchDocs) {
		stored, err := f.db.Get(ctx, c.Name, ids, 0)
		if err != nil {
			return part, err
		}
		for i, d := range stored {
			read := api.TxnRead{ID: ids[i]}
			if d != nil {
				read.At = d.UpdatedAt
			}
			if d != nil && isDelete(docs[read.ID]) {
				part.Writes = append(part.Writes, writeOf(read.ID, nil))
			}
			if hasUnique {
				part.Reads = append(part.Reads, read)
			}
		}
	}
	return part, nil
}

// isDelete includes a version whose body was erased.
func isDelete(d *api.Document) bool { return d.Deleted || len(d.Body) == 0 }

// passTime makes all later writes follow a timestamp of another cluster, whose clock may be ahead. It returns a
// timestamp that follows every acknowledged write.
func (s *Service) passTime(ctx context.Context, at uint64) (uint64, error) {
	s.e.Opts.Clock.Observe(hlc.Timestamp(at))
	return s.snapshot(ctx) // every shard group closes this node's time
}

// arrived keeps the tails of a standby behind the documents that are still to come. The positions of a transaction
// precede its timestamp, by one for each insert.
func (s *Service) arrived(ctx context.Context) (hlc.Timestamp, error) {
	link := s.view().Links.Primary()
	if link == nil {
		return hlc.Max, nil
	}
	p, _, err := s.loadProgress(ctx)
	return hlc.Timestamp(max(p.Pulls[linkPrefix(link)].Has, txn.MaxItems) - txn.MaxItems), err
}
