package cdc

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

const (
	consumerFormat = 1
	// consumerSlots is how many workers of a group can work at once. Partition p belongs to slot p mod their number.
	consumerSlots = 32
	// consumerRenewal is the longest interval between renewals of an active consumer's history lease.
	consumerRenewal = 100 * time.Second
	defaultKeep     = placement.DefaultConsumerKeep
)

var consumerRecordsOptions = api.CollectionOptions{Separator: "/", RetentionSeconds: 60}

// consumer is a consumer group or a sink, as one state of the catalog defines it.
type consumer struct {
	*placement.Consumer
	e    *engine.Engine
	spec api.ConsumerSpec
}

// consumerState is the progress of a consumer: one document of api.ConsumerRecords, which is missing at first.
//
// Invariant: every event of a slot up to its position has been processed, and positions never move back.
type consumerState struct {
	Format  int              `json:"format"`
	Slots   []consumerSlot   `json:"slots"`   // a sink has one
	Workers []consumerWorker `json:"workers"` // in the order in which they joined
	// Generation counts the assignments of a group's slots, or the commits of a sink.
	Generation uint64 `json:"generation"`
	Delivered  uint64 `json:"delivered"`
	Renewed    uint64 `json:"renewed"` // when the history lease was renewed

	InSnapshot bool   `json:"inSnapshot"`
	Scanned    []byte `json:"scanned"` // the last ID of the snapshot that was delivered
	Error      string `json:"error"`   // of a sink's last attempt
}

type consumerSlot struct {
	Position []byte `json:"position"` // a resume token
	Worker   string `json:"worker"`   // empty: the slot is free
	Since    uint64 `json:"since"`    // the generation in which the worker got it
}

type consumerWorker struct {
	Name    string `json:"name"`
	Expires uint64 `json:"expires"`
	// TimeoutMillis is 0 if a node of 0.3.0 has written the record.
	TimeoutMillis uint32 `json:"timeoutMillis,omitempty"`
}

// isAlive reports whether the worker has not timed out. An expiry that is further ahead than its timeout allows was
// set by a node with a wrong clock, and counts as passed.
func (w *consumerWorker) isAlive(now hlc.Timestamp) bool {
	timeout := cmp.Or(time.Duration(w.TimeoutMillis)*time.Millisecond, maxWorkerTimeout)
	expires := hlc.Timestamp(w.Expires)
	return now <= expires && expires <= workerExpiry(now.Add(hlc.Tolerance), timeout)
}

// workerExpiry returns the expiry of a worker that is active now. The margin lets most requests of an idle worker
// write nothing.
func workerExpiry(now hlc.Timestamp, timeout time.Duration) hlc.Timestamp {
	return now.Add(timeout + timeout/3)
}

func openConsumer(r *engine.Engine, entry *placement.Consumer) (*consumer, error) {
	c := &consumer{Consumer: entry, e: r}
	return c, api.Decode(entry.Spec, &c.spec)
}

// findConsumer consults the placement group before it reports a consumer as missing.
func findConsumer(ctx context.Context, r *engine.Engine, name string) (*consumer, error) {
	entry := r.Opts.Placement.View().Consumer(name)
	if entry == nil {
		v, e := r.CurrentView(ctx, "")
		if e != nil {
			return nil, e
		}
		if entry = v.Consumer(name); entry == nil {
			return nil, placement.ConsumerNotFound(name)
		}
	}
	return openConsumer(r, entry)
}

// prefix begins the IDs of the consumer's records, and puts them into one partition.
func (c *consumer) prefix() string { return hex.EncodeToString(c.ID.Random[:]) + "/" }

func (c *consumer) keepSeconds() uint32 { return cmp.Or(c.spec.KeepSeconds, defaultKeep) }

// collection returns the current name of the source, or its last one.
func (c *consumer) collection() string {
	source, _ := c.e.Opts.Placement.View().CollectionByID(c.Collection)
	return cmp.Or(source.Name, c.spec.Collection)
}

func (c *consumer) droppedIn(v *placement.View) bool {
	now := v.Consumer(c.Name)
	return now == nil || now.ID != c.ID
}

// ownedBy reports whether a user has created the consumer.
func (c *consumer) ownedBy(scope auth.Scope) bool { return c.User != "" && c.User == scope.User() }

// state decodes the consumer's record, which may be nil.
func (c *consumer) state(record *api.Document) (*consumerState, error) {
	st := &consumerState{Format: consumerFormat}
	if record == nil {
		v := c.e.Opts.Placement.View()
		slots := min(consumerSlots, int(v.Partitions()))
		if c.IsSink() {
			slots, st.InSnapshot = 1, c.spec.Sink.Snapshot
		}
		st.Slots = slices.Repeat([]consumerSlot{{Position: feed.TokenAfter(v, hlc.Timestamp(c.Start))}}, slots)
		return st, nil
	}
	err := doc.Raw(record.Body).Decode(st)
	switch {
	case st.Format > consumerFormat:
		return nil, api.Refuse(api.CodeUnsupported, "consumer %s: its record has format %d (upgrade this node)", c.Name, st.Format)
	case err != nil || len(st.Slots) == 0 || len(st.Slots) > consumerSlots:
		return nil, api.Refuse(api.CodeInternal, "consumer %s: its record in %s is damaged (drop the consumer, and create it again)", c.Name, api.ConsumerRecords)
	}
	return st, nil
}

func (st *consumerState) encode() []byte {
	b, _ := doc.Form2.Marshal(st) // its strings are valid UTF-8, and its numbers below 2^63
	return b
}

// oldest returns the earliest position of the slots in a set, which has one bit for each.
func (st *consumerState) oldest(slots uint64) (position []byte) {
	for i := range st.Slots {
		if p := st.Slots[i].Position; slots&(1<<i) != 0 && (position == nil || bytes.Compare(p, position) < 0) {
			position = p
		}
	}
	return position
}

const allSlots = 1<<consumerSlots - 1

// isPending reports whether an event belongs to one of some slots, and has not been committed.
func (st *consumerState) isPending(event *api.FeedEvent, slots uint64) bool {
	i := int(event.Partition) % len(st.Slots)
	return slots&(1<<i) != 0 && bytes.Compare(event.Place, st.Slots[i].Position) > 0
}

// transact changes the state atomically, and writes it only if it has changed. change may run several times.
func (c *consumer) transact(ctx context.Context, change func(*consumerState) error) (st *consumerState, err error) {
	id := c.prefix() + "state"
	err = c.e.NewSession(nil).Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		record, err := tx.Get(ctx, api.ConsumerRecords, id)
		if err != nil {
			return err
		}
		if st, err = c.state(record); err != nil {
			return err
		}
		before := st.encode()
		if err := change(st); err != nil {
			return err
		}
		if after := st.encode(); !bytes.Equal(before, after) {
			_, err = tx.Write(ctx, api.ConsumerRecords, api.WriteItem{Op: api.OpPut, ID: id, Body: after})
		}
		return err
	})
	if router.IsConflict(router.CodeOf(err)) { // until the deadline
		err = api.Refuse(api.CodeUnavailable, "consumer %s: its position is contended (retry)", c.Name)
	}
	return st, err
}

func (c *consumer) load(ctx context.Context) (*consumerState, error) {
	return c.transact(ctx, func(*consumerState) error { return nil })
}

// update is transact for an active consumer, whose history lease follows its position.
func (c *consumer) update(ctx context.Context, change func(*consumerState) error) (*consumerState, error) {
	st, err := c.transact(ctx, change)
	if err == nil && c.renewalDue(st) {
		_ = c.retain(ctx, st) // the next update tries again, and a read reports lost history
	}
	return st, err
}

// renewal is how often an active consumer renews its history lease.
func (c *consumer) renewal() time.Duration {
	return min(time.Duration(c.keepSeconds())*time.Second/4, consumerRenewal)
}

// renewalDue is also true if the last renewal is in the future, because a node with a wrong clock has made it.
func (c *consumer) renewalDue(st *consumerState) bool {
	now, renewed := c.e.Opts.Clock.Now(), hlc.Timestamp(st.Renewed)
	return now >= renewed.Add(c.renewal()) || renewed > now.Add(hlc.Tolerance)
}

// retain moves the history lease to the oldest position of a stored state.
func (c *consumer) retain(ctx context.Context, st *consumerState) error {
	at, e := feed.TokenTime(c.e.Opts.Placement.View(), st.oldest(allSlots))
	if e != nil {
		return e
	}
	lease := fsm.Lease{ID: c.leaseID(), At: at, Seconds: c.keepSeconds(), Quota: engine.LeaseQuota, Owner: "consumer " + c.Name}
	if e := c.e.Feeds.LeaseAll(ctx, c.e.Opts.Placement.View(), fsm.Command{Lease: &lease}); e != nil {
		return e
	}
	if c.droppedIn(c.e.Opts.Placement.View()) {
		return c.release(ctx) // the renewal may have followed the drop
	}
	st.Renewed = uint64(c.e.Opts.Clock.Now())
	_, err := c.transact(ctx, func(stored *consumerState) error {
		stored.Renewed = st.Renewed
		return nil
	})
	return err
}

func (c *consumer) leaseID() fsm.LeaseID {
	return fsm.LeaseID{Reader: c.ID.Random, Collection: c.Collection}
}

// release ends the history lease of a dropped consumer, and deletes its records.
func (c *consumer) release(ctx context.Context) error {
	records := session.FilterWrite{Query: api.FindRequest{Collection: api.ConsumerRecords, Prefix: c.prefix()}, Delete: true, Batched: true}
	_, err := session.WriteWhere(ctx, c.e.NewSession(nil).Backend(), &records)
	if e := c.e.Feeds.LeaseAll(ctx, c.e.Opts.Placement.View(), fsm.Command{EndLease: &fsm.EndLease{ID: c.leaseID(), Why: fsm.LeaseDone}}); e != nil {
		return errors.Join(e, err)
	}
	return err
}

// source returns the collection, and its api.ConsumerInfo.CollectionState.
func (c *consumer) source() (source placement.Collection, state string) {
	source, exists := c.e.Opts.Placement.View().CollectionByID(c.Collection)
	switch {
	case !exists || len(source.Pending) > 0:
		return source, api.SourcePurged
	case source.DroppedAt != 0 && source.Renaming == nil:
		return source, api.SourceDropped
	}
	return source, ""
}

// read returns the next changes that a session may read. Of the request it takes the start, the limits and
// NoBody. It fails after the last change of a dropped collection.
func (c *consumer) read(ctx context.Context, s *engine.Session, req api.WatchRequest) (*feed.Page, error) {
	source, state := c.source()
	if state == api.SourcePurged {
		return nil, api.Refuse(api.CodeCollectionNotFound, "consumer %s: collection %s was purged, with any undelivered changes (drop the consumer)", c.Name, c.collection())
	}
	dropped := state == api.SourceDropped
	if dropped {
		req.WaitMillis = 0
	}
	req.Collection, req.Filter, req.Before = source.Name, c.spec.Filter, c.spec.Before
	page, e := s.WatchByID(ctx, &req, c.Collection)
	switch {
	case ctx.Err() != nil: // the feed then returns empty pages without waiting
		return nil, ctx.Err()
	case e != nil && e.Code == api.CodeHistoryExpired:
		advice := "drop the consumer"
		if !dropped {
			advice += ", and create it again"
		}
		const text = "consumer %s: the changes of %s after its position are no longer retained (%s)"
		return nil, api.Refuse(e.Code, text, c.Name, source.Name, advice)
	case e != nil:
		return nil, e
	case dropped && len(page.Events) == 0 && !page.More:
		return nil, c.droppedError(source.Name)
	}
	return page, nil
}

// droppedError says what to do after the last change of a dropped collection. A standby cannot undrop one.
func (c *consumer) droppedError(collection string) *api.Error {
	const recreate = "create the consumer again with an earlier start"
	v := c.e.Opts.Placement.View()
	advice := "undrop it, or drop the consumer"
	if v.Links.Standby {
		advice = "drop the consumer; if this standby has copied the collection again, " + recreate
	} else if _, isTaken := v.Collection(collection); isTaken {
		advice += "; to read the new collection of that name, " + recreate
	}
	return api.Refuse(api.CodeCollectionNotFound, "consumer %s: collection %s was dropped (%s)", c.Name, collection, advice)
}
