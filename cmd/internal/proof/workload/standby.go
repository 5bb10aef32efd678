package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// StandbyName is the name of the workload that needs Options.Standby.
const StandbyName = "standby"

// sharedDocuments is the number of IDs in each shared collection. They lie in several shard groups.
const sharedDocuments = 8

// sharedCollections are those that the snapshots cover. Their indexes are their numbers in a history.Change.
var sharedCollections = []string{"a", "b"}

// standbyPair has clients with even numbers write at the primary, and the others read snapshots at its standby:
//
//	a, b          shared documents that are overwritten, deleted and created again
//	receipts      one document for each transaction, so that no later write hides its loss
//	spare, moved  collections that are created, renamed and dropped; they are compared only at rest
//
// The states of the primary come from the histories of the shared documents, which settle unknown outcomes.
type standbyPair struct {
	*scratch
	sequence   atomic.Int64 // numbers the writes
	rejections atomic.Int64 // of writes, by the standby

	observed  sync.Mutex                     // guards the next two while clients run
	snapshots map[int][]history.ClusterState // by reader
	writes    map[string]history.Outcome     // by version

	// At rest.
	changes          []history.Change            // of the primary's shared documents
	primary, standby map[string]client.Timestamp // see contents; nil if Final has failed
}

func newStandby(o Options) Workload {
	// The standby retains dropped collections too, also those of a killed run.
	o.Retention = cmp.Or(o.Retention, time.Hour)
	return &standbyPair{
		scratch:   newScratch(StandbyName, o, "a", "b", "receipts"),
		snapshots: map[int][]history.ClusterState{},
		writes:    map[string]history.Outcome{},
	}
}

// versionKey identifies a version of a document by its body, which no other version has.
func versionKey(collection, id string, b body) string { return collection + "/" + id + "=" + b.Value }

// deletion stands for the body of a delete.
func deletion(at client.Timestamp) body { return body{Value: fmt.Sprint("deleted at ", uint64(at))} }

func (w *standbyPair) Setup(ctx context.Context, db *client.DB) error {
	err := w.scratch.Setup(ctx, db)
	if err != nil {
		return err
	}
	return w.o.Standby.await(ctx, db)
}

func (w *standbyPair) Client(s Session) Step {
	id := func() string { return fmt.Sprint("d", s.Rng.IntN(sharedDocuments)) }
	db, name := s.DB, "write at the primary"
	isReader := s.Number%2 == 1
	if isReader {
		db, name = w.o.Standby.db, "request at the standby"
	}
	return func(ctx context.Context) (outcome history.Outcome) {
		span := w.recorder.BeginSpan(s.Number, name)
		defer func() { span.End(outcome, "") }()
		if isReader && s.Rng.IntN(10) > 0 {
			return w.result("read the standby", w.read(ctx, s.Number))
		}
		n := w.sequence.Add(1)
		// Changes of the catalog become rarer, because a standby that misses too many copies everything again.
		isPowerOfTwo := n&(n-1) == 0
		if isPowerOfTwo && !isReader {
			return w.result("change the catalog", w.alter(ctx, db, s.Rng.IntN(3) == 0))
		}
		return w.write(ctx, db, n, s.Rng.IntN(6), id(), id())
	}
}

func (w *standbyPair) result(what string, err error) history.Outcome {
	if err == nil {
		return history.Done
	}
	return w.ended(what, err)
}

// write sends a delete (kind 0 or 1), a put (2) or a transaction.
func (w *standbyPair) write(ctx context.Context, db *client.DB, n int64, kind int, a, b string) history.Outcome {
	value := body{Value: fmt.Sprint("w", n)}
	var versions []string
	var err error
	switch kind {
	case 0, 1:
		name := w.full(sharedCollections[kind])
		var result client.Result
		result, err = db.Collection(name).Delete(ctx, a)
		if errors.Is(err, client.ErrNotFound) {
			return history.Done
		}
		if err == nil {
			versions = []string{versionKey(name, a, deletion(result.Timestamp))}
		}
	case 2:
		versions = []string{versionKey(w.full("a"), a, value)}
		_, err = db.Collection(w.full("a")).Put(ctx, a, value)
	default:
		ids := map[string]string{w.full("a"): a, w.full("b"): b, w.full("receipts"): value.Value}
		for name, id := range ids {
			versions = append(versions, versionKey(name, id, value))
		}
		err = db.Transact(ctx, func(tx *client.Tx) (err error) {
			for name, id := range ids {
				err = errors.Join(err, tx.Collection(name).Put(id, value))
			}
			return err
		})
	}

	outcome := history.Refused
	atStandby := db == w.o.Standby.db
	switch {
	case atStandby && err == nil:
		w.anomaly("writable standby", "the standby accepted %v", versions)
		return history.Done
	case atStandby && errors.Is(err, client.ErrWriteRejected):
		w.rejections.Add(1)
	default:
		outcome = w.result("write "+value.Value, err)
	}
	w.observed.Lock()
	defer w.observed.Unlock()
	for _, v := range versions {
		w.writes[v] = outcome
	}
	return outcome
}

// alter creates the spare collection by a write, and then drops or renames it.
func (w *standbyPair) alter(ctx context.Context, db *client.DB, drop bool) error {
	_, err := db.Collection(w.full("spare")).Put(ctx, "d", body{Value: "spare"})
	if err == nil && drop {
		err = db.DropCollection(ctx, w.full("spare"))
	} else if err == nil {
		_, err = db.ReplaceCollection(ctx, w.full("spare"), w.full("moved"))
	}
	if errors.Is(err, client.ErrCollectionNotFound) || errors.Is(err, client.ErrConflict) {
		return nil // another client changes the same names
	}
	return err
}

// read records a snapshot of the standby's shared collections.
func (w *standbyPair) read(ctx context.Context, reader int) error {
	var documents []history.Change
	err := w.o.Standby.db.Transact(ctx, func(tx *client.Tx) error {
		documents = nil
		for i, name := range sharedCollections {
			for d, err := range tx.Collection(w.full(name)).Scan(ctx) {
				if err != nil {
					return err
				}
				documents = append(documents, changeOf(i, d))
			}
		}
		return nil
	}, client.ReadOnly())
	if err != nil {
		return err
	}
	states := replayShared(documents)
	w.observed.Lock()
	defer w.observed.Unlock()
	w.snapshots[reader] = append(w.snapshots[reader], states[len(states)-1])
	return nil
}

func changeOf(collection int, d *client.Document) history.Change {
	return history.Change{Collection: uint32(collection), Document: api.Document{
		ID: d.ID, CreatedAt: uint64(d.CreatedAt), UpdatedAt: uint64(d.UpdatedAt), Deleted: d.Deleted, Body: d.Body(),
	}}
}

// replayShared sorts the changes, and returns the states of the shared collections from the empty one on.
func replayShared(changes []history.Change) []history.ClusterState {
	var catalog []api.CatalogChange
	for i, name := range sharedCollections {
		created := api.CollectionInfo{ID: uint32(i), Name: name}
		more := i < len(sharedCollections)-1
		catalog = append(catalog, api.CatalogChange{What: api.CatalogCreated, Collection: created, More: more})
	}
	slices.SortFunc(changes, func(a, b history.Change) int { return cmp.Compare(a.UpdatedAt, b.UpdatedAt) })
	return history.Replay(changes, catalog)
}

// Final reads both clusters once the standby has caught up, and then the primary's history.
func (w *standbyPair) Final(ctx context.Context, db *client.DB) error {
	const put = 2 // however short the round was, the standby gets one write
	w.write(ctx, w.o.Standby.db, w.sequence.Add(1), put, "d0", "")

	// A write of unknown outcome may still take effect, so the primary must be the same before and after.
	var before, standby map[string]client.Timestamp
	after, err := w.contents(ctx, db)
	for err == nil && !maps.Equal(before, after) {
		before = after
		err = w.o.Standby.await(ctx, db)
		if err == nil {
			standby, err = w.contents(ctx, w.o.Standby.db)
		}
		if err == nil {
			after, err = w.contents(ctx, db)
		}
	}
	if err == nil {
		err = w.read(ctx, finalReader)
	}
	if err != nil {
		return err
	}
	for i, name := range sharedCollections {
		for n := range sharedDocuments {
			for d, err := range db.Collection(w.full(name)).History(ctx, fmt.Sprint("d", n)) {
				if err == nil {
					w.changes = append(w.changes, changeOf(i, d))
				} else if !errors.Is(err, client.ErrNotFound) {
					return err
				}
			}
		}
	}
	w.primary, w.standby = after, standby
	return nil
}

// contents returns the names of the workload's collections, and the versions of their documents with the times of
// their creation.
func (w *standbyPair) contents(ctx context.Context, db *client.DB) (map[string]client.Timestamp, error) {
	list, err := db.Collections(ctx)
	if err != nil {
		return nil, err
	}
	all := map[string]client.Timestamp{}
	for _, c := range list {
		if !w.owns(c.Name) {
			continue
		}
		all[c.Name] = 0
		for d, err := range db.Collection(c.Name).Scan(ctx) {
			var b body
			if err == nil {
				b, err = decode(d)
			}
			if err != nil {
				return nil, err
			}
			all[versionKey(c.Name, d.ID, b)] = d.CreatedAt
		}
	}
	return all, nil
}

func (w *standbyPair) Judge() []history.Verdict {
	answers := w.answers()
	answers.Judged += fmt.Sprintf(", %d writes rejected by the standby", w.rejections.Load())
	if w.primary == nil {
		return []history.Verdict{answers}
	}
	return []history.Verdict{answers, w.judgeSnapshots(), w.judgeConvergence(), w.judgeWrites()}
}

func (w *standbyPair) judgeSnapshots() history.Verdict {
	v := history.Verdict{Checker: "prefixes"}
	states, count := replayShared(w.changes), 0
	for _, reader := range slices.Sorted(maps.Keys(w.snapshots)) {
		found := history.JudgePrefixes(fmt.Sprint("the standby of client ", reader), w.snapshots[reader], states)
		v.Anomalies = append(v.Anomalies, found.Anomalies...)
		count += len(w.snapshots[reader])
	}
	v.Judged = fmt.Sprintf("%d snapshots of the standby among %d states of the primary", count, len(states))
	return v
}

func (w *standbyPair) judgeConvergence() history.Verdict {
	v := history.Verdict{Checker: "convergence", Judged: fmt.Sprintf("%d documents and collections", len(w.primary))}
	if !maps.Equal(w.primary, w.standby) {
		missing := slices.Sorted(maps.Keys(without(w.primary, w.standby)))
		extra := slices.Sorted(maps.Keys(without(w.standby, w.primary)))
		text := fmt.Sprintf("the standby lacks %s, and only it has %s", someOf(missing), someOf(extra))
		v.Anomalies = append(v.Anomalies, history.Anomaly{Name: "diverged", Text: text})
	}
	return v
}

// judgeWrites looks for each version at the standby. One of a shared document may have been overwritten, so the
// primary's history counts too.
func (w *standbyPair) judgeWrites() history.Verdict {
	stored := maps.Clone(w.standby)
	for _, c := range w.changes {
		b := deletion(client.Timestamp(c.UpdatedAt))
		if !c.Deleted {
			_ = client.Raw(c.Body).Decode(&b) // a damaged version is reported as lost
		}
		stored[versionKey(w.full(sharedCollections[c.Collection]), c.ID, b)] = 0
	}
	counts, wrong := map[history.Outcome]int{}, map[string][]string{}
	for written, outcome := range w.writes {
		counts[outcome]++
		_, found := stored[written]
		if outcome == history.Done && !found {
			wrong["lost write"] = append(wrong["lost write"], written)
		} else if outcome == history.Refused && found {
			wrong["refused write took effect"] = append(wrong["refused write took effect"], written)
		}
	}
	v := history.Verdict{Checker: "writes"}
	v.Judged = fmt.Sprintf("%d acknowledged and %d rejected versions", counts[history.Done], counts[history.Refused])
	for _, name := range slices.Sorted(maps.Keys(wrong)) {
		v.Anomalies = append(v.Anomalies, history.Anomaly{Name: name, Text: someOf(wrong[name])})
	}
	return v
}

// someOf returns the number of versions, and the first few.
func someOf(versions []string) string {
	slices.Sort(versions)
	return fmt.Sprintf("%d %v", len(versions), versions[:min(len(versions), 10)])
}

func (w *standbyPair) Cleanup(ctx context.Context, db *client.DB) error {
	return w.o.Standby.Remove(ctx, db, w.owns)
}
