package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/fsm"
)

// This file has the cluster copy itself by a schedule. At the end any moment that the copies
// span is restored, and compared with what the cluster says of that moment.

// vault is where copies lie. All machines reach it.
type vault struct {
	mu     sync.Mutex
	rng    *rand.Rand        // guarded by mu
	files  map[string][]byte // guarded by mu
	calm   bool              // guarded by mu; no request fails any more
	holder <-chan struct{}   // guarded by mu; the process that has the lock ends with it; nil: nobody has
}

func newVault(rng *rand.Rand) *vault { return &vault{rng: rng, files: map[string][]byte{}} }

// open is the vault as one process sees it, until over is closed: then it is dead.
func (v *vault) open(over <-chan struct{}) backup.Store { return &door{v, over} }

type door struct {
	v    *vault
	over <-chan struct{}
}

var errNoVault = errors.New("the destination does not answer")

// pass is a request's way: it takes a while, and fails now and then. It returns with the
// vault locked unless it fails.
func (d *door) pass(ctx context.Context) error {
	d.v.mu.Lock()
	takes, lost := time.Duration(1+d.v.rng.IntN(20))*time.Millisecond, d.over != nil && d.v.rng.IntN(25) == 0 && !d.v.calm
	d.v.mu.Unlock()
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		return ctx.Err()
	}
	d.v.mu.Lock()
	if lost || d.dead() {
		d.v.mu.Unlock()
		return errNoVault
	}
	return nil
}

func (d *door) dead() bool { return ended(d.over) }

func ended(over <-chan struct{}) bool {
	select {
	case <-over:
		return true
	default:
		return false
	}
}

// Put implements backup.Store.
func (d *door) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	var b bytes.Buffer
	if err := write(&b); err != nil {
		return err
	}
	if err := d.pass(ctx); err != nil {
		return err
	}
	defer d.v.mu.Unlock()
	d.v.files[name] = b.Bytes()
	return nil
}

// Open implements backup.Store.
func (d *door) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := d.pass(ctx); err != nil {
		return nil, err
	}
	defer d.v.mu.Unlock()
	b, ok := d.v.files[name]
	if !ok {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}

// List implements backup.Store.
func (d *door) List(ctx context.Context, folder string) (names []string, err error) {
	if err := d.pass(ctx); err != nil {
		return nil, err
	}
	defer d.v.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(d.v.files)) {
		if strings.HasPrefix(name, folder+"/") {
			names = append(names, name)
		}
	}
	return names, nil
}

// Remove implements backup.Store.
func (d *door) Remove(ctx context.Context, names ...string) error {
	if err := d.pass(ctx); err != nil {
		return err
	}
	defer d.v.mu.Unlock()
	for _, name := range names {
		delete(d.v.files, name)
	}
	return nil
}

// Lock implements backup.Store. A process that dies leaves nothing locked.
func (d *door) Lock(ctx context.Context) (context.Context, func() error, error) {
	if err := d.pass(ctx); err != nil {
		return nil, nil, err
	}
	defer d.v.mu.Unlock()
	if d.v.holder != nil && !ended(d.v.holder) {
		return nil, nil, backup.ErrInUse
	}
	held := make(chan struct{})
	d.v.holder = held
	release := sync.OnceFunc(func() { close(held) })
	go func() { // ends with the lock, or with the process, which the bubble sees end
		select {
		case <-d.over:
			release()
		case <-held:
		}
	}()
	return ctx, func() error { release(); return nil }, nil
}

func (d *door) String() string { return vaultName }

const vaultName = "/copies"

// scheduleCopies has the operator ask for copies until somebody has heard it.
func scheduleCopies(x *stage, e *Event, _, _ []*Node) error {
	every, err := e.duration("every", 2*time.Second)
	x.bg.Go(func() {
		x.schedule(client.CopySchedule{Destination: vaultName, EverySeconds: uint64(every / time.Second)})
	})
	return err
}

func (x *stage) schedule(s client.CopySchedule) {
	ctx, cancel := context.WithTimeout(context.Background(), memberPatience)
	defer cancel()
	for {
		one, stop := context.WithTimeout(ctx, patience)
		_, err := x.db.ScheduleCopies(one, s)
		stop()
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			x.c.stuck(fmt.Errorf("the schedule of copies was not taken within %v: %w", memberPatience, err))
			return
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// copiedWithin is how long after everything was healed a copy must be there.
const copiedWithin = 30 * time.Second

// checkCopies waits for a copy of the cluster at rest, and compares a few moments.
func (x *stage) checkCopies(ctx context.Context) []error {
	x.c.copies.mu.Lock()
	x.c.copies.calm = true
	x.c.copies.mu.Unlock()
	if len(x.recoveries) > 0 { // the schedule may be among what was lost
		x.schedule(client.CopySchedule{Destination: vaultName, EverySeconds: 2})
	}
	begun := time.Now()
	var last *api.CopiesInfo
	for last == nil || last.LastAt <= uint64(begun.UnixMilli()) {
		t, err := x.db.Topology(ctx)
		if err != nil {
			return []error{err}
		}
		last = &t.Copies
		if time.Since(begun) > copiedWithin {
			return []error{fmt.Errorf("no copy was made within %v after everything was healed: %+v", copiedWithin, last)}
		}
		time.Sleep(100 * time.Millisecond)
	}
	x.schedule(client.CopySchedule{})
	store := x.c.copies.open(nil)
	all, err := backup.List(ctx, store, nil)
	if err != nil || len(all) == 0 {
		return []error{fmt.Errorf("%d copies: %w", len(all), err)}
	}
	for _, r := range x.recoveries { // copies from before may have what the cluster has lost
		// Not by their timestamps, which wrong clocks drive ahead.
		all = slices.DeleteFunc(all, func(c *backup.Copy) bool { return !c.Began.After(r.over) })
	}
	var wrong []error
	var gaps [][2]client.Timestamp // in which an undropped collection, or one with an erased ID, cannot be restored
	for i, c := range all {
		for _, k := range c.Collections {
			expected := k.Why == backup.Undropped || k.Why != "" && hasErasures(k.Name)
			if expected && i > 0 {
				gaps = append(gaps, [2]client.Timestamp{all[i-1].Time, c.Time})
			} else if k.Why != "" && !expected {
				wrong = append(wrong, fmt.Errorf("copy %s: %s: %s", c.ID, k.Name, k.Why))
			}
		}
	}
	first, until := all[0].Time, all[len(all)-1].Time
	moments := []client.Timestamp{first, until}
	for range 3 {
		moments = append(moments, first+client.Timestamp(x.rng.Uint64N(uint64(until-first)+1)))
	}
	for _, at := range moments {
		if i := slices.IndexFunc(gaps, func(gap [2]client.Timestamp) bool { return gap[0] < at && at < gap[1] }); i >= 0 {
			at = gaps[i][1]
		}
		missing := append(droppedAround(all, at), droppedDuring(all, at)...)
		if err := x.compareCopy(ctx, store, at, missing, beingDropped(all, at)); err != nil {
			wrong = append(wrong, fmt.Errorf("the copies as of %v: %w", at, err))
		}
	}
	x.c.note("%d copies were made, and %d moments of them compared", len(all), len(moments))
	return wrong
}

// droppedAround returns the names, as of a moment, of the collections that are dropped in the backups before and
// after it, and existed in between: they were undropped, or the earlier backup lasted until their drop. No backup
// has their documents of that moment.
func droppedAround(all []*backup.Copy, at client.Timestamp) (names []string) {
	i := slices.IndexFunc(all, func(c *backup.Copy) bool { return c.Time >= at })
	if i < 1 {
		return nil
	}
	previous, next := all[i-1], all[i]
	for _, k := range next.Dropped {
		wasLive := slices.ContainsFunc(previous.Collections, func(was backup.Collection) bool { return was.ID == k.ID })
		undropped := slices.ContainsFunc(next.Catalog, func(c api.CatalogChange) bool {
			return c.Collection.ID == k.ID && c.What == api.CatalogCreated && c.From != ""
		})
		interrupted := slices.ContainsFunc(previous.Dropped, func(was backup.Collection) bool {
			return was.ID == k.ID && was.DroppedAt == previous.Time+1
		})
		if k.Has == backup.Lost && k.DroppedAt > at && (undropped || interrupted) && !wasLive {
			name, _ := api.NameBefore(api.ChangesAfter(next.Catalog, uint64(at)), k.ID)
			names = append(names, name)
		}
	}
	return names
}

// droppedDuring returns the collections that the backup of exactly one moment left out, because they were dropped
// before it had read them. After an undrop, the cluster has them at that moment.
func droppedDuring(all []*backup.Copy, at client.Timestamp) (names []string) {
	for _, c := range all {
		for _, k := range c.Dropped {
			if c.Time == at && k.Has == backup.Lost && k.DroppedAt == at+1 && !backup.LeftOut(k.Name) {
				names = append(names, k.Name)
			}
		}
	}
	return names
}

// beingDropped returns the collections whose drop had begun at a moment, and had not ended in every group. A backup
// may count them as dropped, while a read of that moment finds them after an undrop.
func beingDropped(all []*backup.Copy, at client.Timestamp) (names []string) {
	changed := map[uint32]bool{}
	for _, c := range all {
		for _, change := range api.ChangesAfter(c.Catalog, uint64(at)) {
			if change.What == api.CatalogGone && !changed[change.Collection.ID] {
				names = append(names, change.Collection.Name)
			}
			changed[change.Collection.ID] = true
		}
	}
	return names
}

// hasErasures reports whether a collection is that of the workload "erase". Its backups keep versions that
// the cluster has erased.
func hasErasures(collection string) bool { return strings.HasSuffix(collection, "-erase") }

// letGo ends what holds history: for the next copy, or for a reader that did not come back.
func (x *stage) letGo(ctx context.Context) (wrong []error) {
	for _, rs := range x.c.replicas() {
		for _, l := range rs[0].group.Machine().Leases() {
			if l.ID.Collection == 0 && l.Ended == fsm.LeaseLive {
				_, err := x.db.Hold(ctx, client.HoldRequest{Hold: api.RequestID{Random: l.ID.Reader}})
				wrong = append(wrong, err)
			}
		}
	}
	return slices.DeleteFunc(wrong, func(err error) bool { return err == nil })
}

// compareCopy restores a moment and compares it, document by document, with a scan as of then. The restore
// must report the missing collections as incomplete. It has those that were being dropped whole, or not at all.
func (x *stage) compareCopy(
	ctx context.Context, store backup.Store, at client.Timestamp, missing, dropping []string,
) error {
	to := &restored{documents: map[string]map[string][]byte{}}
	done, err := backup.Restore(ctx, store, to, backup.RestoreOptions{At: at})
	if err != nil {
		return err
	}
	list, err := x.db.Collections(ctx)
	if err != nil {
		return err
	}
	for _, info := range list {
		if client.Timestamp(info.CreatedAt) > at {
			continue // another one may have had its name
		}
		if slices.Contains(missing, info.Name) {
			if !slices.Contains(done.Incomplete, info.Name) {
				return fmt.Errorf("no backup has %s, and the restore does not report that", info.Name)
			}
			continue
		}
		if backup.LeftOut(info.Name) { // it comes back only by its name
			var none *backup.MomentError
			if _, err := backup.Restore(ctx, store, to, backup.RestoreOptions{At: at, Collections: []string{info.Name}}); err != nil && !errors.As(err, &none) {
				return err
			}
		}
		have, created := to.documents[info.Name] // missing if it was about to be created then
		if !created && slices.Contains(dropping, info.Name) {
			continue
		}
		want := 0
		for d, err := range x.db.Collection(info.Name).Scan(ctx, client.AtTimestamp(at)) {
			if errors.Is(err, client.ErrHistoryExpired) || errors.Is(err, client.ErrCollectionDropped) {
				want = len(have)
				break // the cluster has forgotten what the copy has
			}
			if err != nil {
				return err
			}
			var then doc.Raw
			if err := d.Decode(&then); err != nil {
				return err
			}
			want++
			if b, ok := have[d.ID]; !ok || !bytes.Equal(b, then) {
				return fmt.Errorf("%s/%s is %v, and the cluster had %v then", info.Name, d.ID, doc.Raw(b), then)
			}
		}
		if want != len(have) && !hasErasures(info.Name) {
			return fmt.Errorf("%s has %d documents, and the cluster had %d then", info.Name, len(have), want)
		}
	}
	return nil
}

// restored is a backup.Target in memory.
type restored struct {
	mu        sync.Mutex
	documents map[string]map[string][]byte // guarded by mu; by collection and ID
}

// Collections implements backup.Target: there are none yet.
func (r *restored) Collections(context.Context) ([]client.CollectionInfo, error) { return nil, nil }

// CreateCollection implements backup.Target.
func (r *restored) CreateCollection(_ context.Context, name string, _ client.CollectionOptions) (client.CollectionInfo, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.documents[name] = map[string][]byte{}
	return client.CollectionInfo{Name: name}, nil
}

// Count implements backup.Target.
func (r *restored) Count(context.Context, string) (uint64, error) { return 0, nil }

// SetSettings implements backup.Target.
func (r *restored) SetSettings(_ context.Context, s client.Settings) (client.Settings, error) {
	return s, nil
}

// SetLeaders implements backup.Target.
func (r *restored) SetLeaders(ctx context.Context, _ client.Leaders) (*client.Topology, error) {
	return r.Topology(ctx)
}

// SetBalance implements backup.Target.
func (r *restored) SetBalance(context.Context, client.Balance) error { return nil }

// Topology implements backup.Target.
func (r *restored) Topology(context.Context) (*client.Topology, error) {
	return &client.Topology{}, nil
}

// Indexes implements backup.Target.
func (r *restored) Indexes(context.Context, string) ([]client.IndexInfo, error) { return nil, nil }

// Policies implements backup.Target.
func (r *restored) Policies(context.Context, string) ([]api.Policy, error) { return nil, nil }

// SetPolicy implements backup.Target.
func (r *restored) SetPolicy(context.Context, string, api.Policy) error { return nil }

// PluginRequest implements backup.Target.
func (r *restored) PluginRequest(context.Context, api.PluginsRequest) (*api.PluginsReply, error) {
	return &api.PluginsReply{}, nil
}

// CreateView implements backup.Target.
func (r *restored) CreateView(context.Context, client.View) error { return nil }

// CreateIndex implements backup.Target.
func (r *restored) CreateIndex(context.Context, string, client.Index) error { return nil }

// AwaitIndex implements backup.Target.
func (r *restored) AwaitIndex(context.Context, string, string) error { return nil }

// RestoreAccess implements backup.Target.
func (r *restored) RestoreAccess(context.Context, *api.AccessState) error { return nil }

// SetAudit implements backup.Target.
func (r *restored) SetAudit(context.Context, string, client.Audited) error { return nil }

// Put implements backup.Target.
func (r *restored) Put(_ context.Context, collection string, records []*backup.Record, _ bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range records {
		r.documents[collection][d.ID] = bytes.Clone(d.Body)
	}
	return nil
}
