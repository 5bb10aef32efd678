package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router/engine/jobs"
)

// Source is the cluster that is copied. Cluster implements it.
type Source interface {
	// Cluster is the cluster's ID, and that of its last majority recovery; empty: there was none.
	Cluster(ctx context.Context) (id, recovery string, err error)
	// Number is that of the collection with this name now.
	Number(ctx context.Context, collection string) (uint32, error)
	// Indexes are those of the collection with this name now.
	Indexes(ctx context.Context, collection string) ([]client.IndexInfo, error)
	Policies(ctx context.Context, collection string) ([]api.Policy, error)
	Views(ctx context.Context) ([]client.View, error)
	Plugins(ctx context.Context) ([]client.PluginInfo, error)
	NewRequestID() api.RequestID
	// ExportAccess gives users, roles and providers, to who may administer them.
	ExportAccess(ctx context.Context) (*api.AccessState, error)
	AccessRevisions(ctx context.Context) (api.Revisions, error)
	Topology(ctx context.Context) (*client.Topology, error)
	Hold(ctx context.Context, h client.HoldRequest) (*client.Held, error)
	Changes(ctx context.Context, q client.ChangesQuery) (*client.ChangesPage, error)
	// Scan reads a collection as of a time, from a cursor on, in any order.
	Scan(ctx context.Context, collection string, t client.Timestamp, cursor []byte) iter.Seq2[Page, error]
}

// Page is a part of a scan. A scan from Cursor goes on behind it.
type Page struct {
	Documents []*client.Document
	Cursor    []byte
}

// Progress counts what is done. It may be read at any time.
type Progress struct {
	Records, Bytes atomic.Int64
}

// CreateOptions say how a backup is made.
type CreateOptions struct {
	Key  *Key
	Full bool          // all documents, though the changes would do
	Keep time.Duration // how long the cluster keeps the changes for the next copy; 0: as long as its retention
	// DefaultKeep takes Keep from the previous backup. If that was given none, Keep is the shortest
	// retention of any collection, at most an hour. That retains no additional history, except the last
	// changes of collections that are dropped meanwhile.
	DefaultKeep bool
	// AllowUnencrypted lets a backup without a Key follow an encrypted one. Otherwise that is ErrEncrypted.
	AllowUnencrypted bool
	// Progress counts documents and bytes; Say tells what somebody should know. Both
	// may be nil.
	Progress *Progress
	Say      func(format string, args ...any)
	// Yield is called after each page that was read, to throttle the backup. It may be nil.
	Yield func(context.Context)
}

// fileBytes is about how much a file has before it is packed: what a copy holds in memory,
// to be sorted. Tests make it smaller.
var fileBytes = 64 << 20

const (
	// holdTime is how long the cluster keeps what a copy reads if the copy stops coming:
	// so long it may be interrupted, and go on.
	holdTime = 15 * time.Minute
	// changesBytes is how much one request for changes asks for. Every request waits for its
	// turn at busy servers, so there should be few.
	changesBytes = 8 << 20
)

// progressState is unfinished.json: a copy on its way.
type progressState struct {
	Format int `json:"format"`
	Copy   Copy
	// Hold keeps what the copy reads; After is the time of the previous copy.
	Hold  api.RequestID
	After client.Timestamp
	// Later is the hold for the next copy, the same in every attempt to finish this one.
	Later api.RequestID
	// Next is the collection that is under way, Cursor how far it has come.
	Next   int
	Cursor []byte
	Whole  bool // its changes are done, and all documents are under way
	Copied bool // these too
	Files  int  // made so far, also those of nobody
	// Private has all of this, encrypted, if there is a key; see private.go.
	Private []byte `json:",omitempty"`
}

// creating is one run of Create.
type creating struct {
	CreateOptions
	src   Source
	store Store
	state progressState // not to be touched while a file is written
	// writing gives the outcome of the file that is being written; nil: none is.
	writing chan error
	// unsavedWrites and unsavedBytes are the progress since state was saved.
	unsavedWrites, unsavedBytes int
}

// Create makes a backup, as of one timestamp, while the cluster works. It has all
// documents, or what has changed since the last copy. A copy that was interrupted is
// finished first, if the cluster still has what it was of.
func Create(ctx context.Context, src Source, s Store, o CreateOptions) (made *Copy, err error) {
	o.Progress = cmp.Or(o.Progress, new(Progress))
	if o.Say == nil {
		o.Say = func(string, ...any) {}
	}
	if o.Yield == nil {
		o.Yield = func(context.Context) {}
	}
	ctx, unlock, err := s.Lock(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(unlock(), err) }()
	all, err := List(ctx, s, o.Key)
	if err != nil {
		return nil, err
	}
	cluster, recovery, err := src.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	var last *Copy
	if len(all) > 0 {
		last = all[len(all)-1]
		if last.Cluster != cluster {
			return nil, fmt.Errorf("%s has backups of cluster %s, and this is cluster %s (choose another destination)", s, last.Cluster, cluster)
		}
		if err := o.checkEncryption(s, last); err != nil {
			return nil, err
		}
	}
	c := &creating{CreateOptions: o, src: src, store: s}
	again, err := c.resume(ctx, cluster, recovery, all, last)
	if err != nil {
		return nil, err
	}
	if !again {
		if err := c.begin(ctx, cluster, recovery, last); err != nil {
			return nil, err
		}
	}
	err = c.run(ctx)
	if again && errors.Is(err, client.ErrHistoryExpired) {
		// It was interrupted for too long.
		if err := c.discard(ctx, "its snapshot is no longer retained"); err != nil {
			return nil, err
		}
		if err := c.begin(ctx, cluster, recovery, last); err != nil {
			return nil, err
		}
		err = c.run(ctx)
	}
	if err != nil {
		return nil, err
	}
	return c.finish(ctx, last)
}

// hold keeps the history from the copy's beginning on, and that since the last copy.
func (c *creating) hold(ctx context.Context) (*client.Held, error) {
	return c.src.Hold(ctx, c.holdRequest())
}

func (c *creating) holdRequest() api.HoldRequest {
	return api.HoldRequest{
		Hold: c.state.Hold, At: uint64(cmp.Or(c.state.After, c.state.Copy.Time)),
		Seconds: uint32(holdTime / time.Second), Owner: "idb backup", Since: uint64(max(c.state.After, 1)),
	}
}

// begin fixes the copy's time and what it is to have.
func (c *creating) begin(ctx context.Context, cluster, recovery string, last *Copy) error {
	st := progressState{Format: copyFormat, Hold: c.src.NewRequestID(), Later: c.src.NewRequestID()}
	if last != nil {
		st.After = last.Time
	}
	c.state = st
	now := st.Hold
	if last != nil {
		// Before anything else, for the changes since the last copy may be about to
		// expire. That hold stays at the earlier time, so the copy's own is another one.
		if _, err := c.hold(ctx); err != nil {
			return err
		}
		now = c.src.NewRequestID()
	}
	held, err := c.src.Hold(ctx, client.HoldRequest{Hold: now, Seconds: uint32(holdTime / time.Second), Owner: "idb backup", Since: uint64(max(st.After, 1))})
	if err != nil {
		return err
	}
	if last != nil { // the first one covers it
		if _, err := c.src.Hold(ctx, client.HoldRequest{Hold: now}); err != nil {
			return err
		}
	}
	t := client.Timestamp(held.Time)
	if last != nil && copyID(t) <= last.ID {
		return fmt.Errorf("the cluster's time, %s, is not after that of the last backup, %s (retry)", copyID(t), last.ID)
	}
	m := &c.state.Copy
	*m = Copy{
		Format: copyFormat, ID: copyID(t), Cluster: cluster, Recovery: recovery, Time: t, Clock: t.Time().UTC(), Began: time.Now().UTC(), Key: c.Key.Public(),
		Settings: held.Settings, CatalogFrom: client.Timestamp(held.CatalogFrom),
		RevisionsFrom: client.Timestamp(held.Revisions.From),
	}
	topology, err := c.src.Topology(ctx)
	if err != nil {
		return err
	}
	m.Operations = &Operations{Leaders: topology.Leaders, Balance: topology.Balance.Balance, Schedule: topology.Copies.Schedule, LeaderRegion: topology.LeaderRegion}
	if err := c.access(ctx); err != nil {
		return err
	}
	if last != nil {
		m.Previous, m.Revisions = last.ID, append(m.Revisions, held.Revisions.List...)
		m.Catalog = slices.DeleteFunc(slices.Clone(held.Catalog), func(x client.CatalogChange) bool { return x.Time > held.Time })
	}
	anew := last != nil && last.Key != c.Key.Public()
	if anew {
		c.Say("the last backup has a different key, so this is a full backup; point-in-time restore is not possible between the two")
	}
	if last != nil && last.Recovery != recovery {
		anew = true // it may have what the cluster has lost
		c.Say("shard groups were recovered without a quorum since the last backup, so this is a full backup; point-in-time restore is not possible between the two")
	}
	defer c.keepHistory(ctx).Stop() // the definitions of many collections take long to read
	earlier := last.byID()
	for _, info := range held.Collections {
		x := Collection{ID: info.ID, Name: info.Name, CreatedAt: client.Timestamp(info.CreatedAt), Options: OptionsOf(info.Options), Audited: info.Audited, Has: Whole}
		if name, _ := api.NameBefore(api.ChangesAfter(held.Catalog, held.Time), info.ID); name != "" {
			x.Name = name
		}
		switch {
		case last == nil, anew:
		case earlier[info.ID] != nil && earlier[info.ID].DroppedAt == 0:
			if x.Has = Changes; c.Full {
				x.Has, x.Continues = Whole, true
			}
		case earlier[info.ID] != nil, predates(last, held, &info):
			x.Why = Undropped
		default: // also if it was about to be created then: CreatedAt is when that was asked for
			x.Has = Born
		}
		if err := c.definitions(ctx, &x, info.Name); err != nil {
			return err
		}
		if api.FindPolicy(x.Policies, api.PolicyKeyVault) != nil {
			if x.Why = VaultOmitted; x.Has == Changes { // an earlier backup may have keys from before the mark
				x.Has, x.Continues = Whole, true
			}
			c.Say("%s: %s (idb vault export writes them)", x.Name, x.Why)
		}
		m.Collections = append(m.Collections, x)
	}
	if m.RevisionsFrom == 0 {
		return c.save(ctx)
	}
	if last != nil && !anew {
		m.Collections = append(m.Collections, droppedSince(last, held)...)
	} else {
		m.addReplaced(held)
	}
	views, err := c.src.Views(ctx)
	if err != nil {
		return err
	}
	for _, v := range views {
		m.Views = append(m.Views, api.View{Name: v.Name, On: v.On, Pipeline: rawOf(v.Pipeline), Collation: rawOf(v.Collation)})
	}
	// The indexes and views were read after the snapshot. Undo what has happened to them since.
	later, err := c.settleDefinitions(ctx)
	if err != nil {
		return err
	}
	for _, r := range slices.Backward(later.Revisions.List) {
		if r.Kind != api.RevisionSettings && r.Time > held.Time && !slices.ContainsFunc(held.Revisions.List, func(k api.Revision) bool { return k.Time == r.Time }) {
			m.undo(&r)
		}
	}
	if err := c.plugins(ctx); err != nil {
		return err
	}
	if len(m.Views)+len(m.Plugins) > 0 || slices.ContainsFunc(m.Collections, func(x Collection) bool {
		return len(x.Policies) > 0 || x.Options.InsertionOrder || slices.ContainsFunc(x.Indexes, func(x Index) bool { return x.Unbuilt })
	}) {
		m.Format = viewsFormat
	}
	return c.save(ctx)
}

// definitions reads the indexes and policies of a collection, by its present name.
func (c *creating) definitions(ctx context.Context, x *Collection, name string) error {
	m := &c.state.Copy
	indexes, err := c.src.Indexes(ctx, name)
	if err != nil && !errors.Is(err, client.ErrCollectionNotFound) { // run finds out too
		return err
	}
	// Below level 4 the unbuilt ones are in system.indexes.
	x.Indexes = slices.DeleteFunc(indexesOf(indexes), func(x Index) bool { return x.Unbuilt && m.RevisionsFrom == 0 })
	if m.RevisionsFrom != 0 {
		if x.Policies, err = c.src.Policies(ctx, name); err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
			return err
		}
	}
	return nil
}

// droppedSince returns the collections that were dropped since the last backup. The cluster has
// their last changes if a history lease covered the drop.
func droppedSince(last *Copy, held *client.Held) (all []Collection) {
	for _, change := range held.Catalog {
		if change.What != api.CatalogDropped {
			continue
		}
		info := &change.Collection
		if slices.ContainsFunc(held.Collections, func(live client.CollectionInfo) bool { return live.ID == info.ID }) {
			continue // it was undropped
		}
		all = slices.DeleteFunc(all, func(earlier Collection) bool { return earlier.ID == info.ID })
		x := Collection{ID: info.ID, Name: info.Name, CreatedAt: client.Timestamp(info.CreatedAt), DroppedAt: client.Timestamp(change.Time), Options: OptionsOf(info.Options), Audited: info.Audited, Has: Lost}
		switch was := last.collection(info.ID); {
		case was != nil && was.DroppedAt == 0:
			x.Has, x.Indexes, x.Policies = Changes, was.Indexes, was.Policies
		case was == nil && !predates(last, held, info) && (x.CreatedAt > last.Time || last.RevisionsFrom != 0): // older backups do not list what they left out
			x.Has = Born
		}
		all = append(all, x)
	}
	return all
}

// access adds users, roles and providers to an encrypted backup.
func (c *creating) access(ctx context.Context) error {
	m := &c.state.Copy
	all, err := c.src.ExportAccess(ctx)
	switch {
	case denied(err):
		m.NoAccess = "its user had no permission to read them (the role admin has)"
	case err != nil:
		return err
	case c.Key == nil && !all.None():
		m.NoAccess = "it is not encrypted (idb backup key creates a key)"
	}
	if m.NoAccess != "" {
		c.Say("users and roles are not in the backup because %s", m.NoAccess)
	}
	if m.NoAccess != "" || c.Key == nil {
		return nil
	}
	if !all.None() {
		m.Access = all
	}
	if m.RevisionsFrom == 0 || c.state.After == 0 {
		return nil
	}
	history, err := c.src.AccessRevisions(ctx)
	m.RevisionsFrom = max(m.RevisionsFrom, client.Timestamp(history.From))
	for _, r := range history.List {
		if r.Time > uint64(c.state.After) {
			m.Access, m.Revisions = all, append(m.Revisions, r)
		}
	}
	return err
}

func (c *creating) save(ctx context.Context) error {
	c.unsavedWrites, c.unsavedBytes = 0, 0
	b, err := c.state.encode(c.Key)
	if err != nil {
		return err
	}
	return writeAll(ctx, c.store, unfinished, b)
}

// resume takes up a copy that was interrupted. One that cannot go on is removed.
func (c *creating) resume(ctx context.Context, cluster, recovery string, all []*Copy, last *Copy) (bool, error) {
	b, err := readAll(ctx, c.store, unfinished)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err == nil && !bytes.HasPrefix(b, []byte(sealPrefix)) {
		err = ErrForeign
	}
	if err == nil {
		err = decodeState(b, c.Key, &c.state)
	}
	if errors.Is(err, ErrNewer) || err != nil && !errors.Is(err, ErrDamaged) {
		return false, &FileError{c.store.String(), unfinished, err}
	}
	m := &c.state.Copy
	if err := c.checkEncryption(c.store, m); err != nil {
		return false, err
	}
	why := ""
	switch previous := m.Previous; {
	case err != nil:
		why = "its progress file is damaged"
	case slices.ContainsFunc(all, func(finished *Copy) bool { return finished.ID == m.ID }):
		return false, c.store.Remove(ctx, unfinished)
	case last == nil && previous != "" || last != nil && previous != last.ID:
		why = "other backups were created or deleted since"
	case m.Cluster != cluster:
		why = "it belongs to another cluster"
	case m.Key != c.Key.Public():
		why = "it has a different key"
	case m.Recovery != recovery:
		why = "shard groups were recovered without a quorum since"
	case c.Full && !m.All():
		why = "a full backup was requested"
	case time.Since(m.Began) > 24*time.Hour:
		why = "it is too old"
	default:
		if _, err := c.hold(ctx); err != nil {
			return false, err
		}
		c.Say("resuming the interrupted backup of %s", m.Clock.Format(time.RFC3339))
		return true, nil
	}
	return false, c.discard(ctx, why)
}

// discard removes a copy that was interrupted and cannot go on.
func (c *creating) discard(ctx context.Context, why string) error {
	c.Say("discarding an interrupted backup: %s", why)
	id := c.state.Copy.ID
	if err := removeOrphans(ctx, c.store, func(of string) bool { return of == id }); err != nil {
		return err
	}
	// A listing does not show the file that was being written.
	if err := c.forgetUnsaved(ctx); err != nil {
		return err
	}
	return c.store.Remove(ctx, unfinished)
}

// forgetUnsaved deletes the files that an interrupted backup may have begun after it saved its progress.
func (c *creating) forgetUnsaved(ctx context.Context) error {
	files := make([]File, c.maxUnsavedWrites()+1)
	for i := range files {
		files[i].Name = dataName(c.state.Copy.ID, c.state.Files+1+i)
	}
	return c.forget(ctx, files)
}

// keepHistory renews the hold until the result is stopped.
func (c *creating) keepHistory(ctx context.Context) *jobs.Lease {
	hold := func(ctx context.Context, req api.HoldRequest) error { _, err := c.src.Hold(ctx, req); return err }
	return jobs.KeepHistory(ctx, hold, c.holdRequest(), 0)
}

// run backs up the collections that are left.
func (c *creating) run(ctx context.Context) error {
	defer c.keepHistory(ctx).Stop()
	for m := &c.state.Copy; c.state.Next < len(m.Collections); c.state.Next++ {
		x := &m.Collections[c.state.Next]
		var err error
		if x.Has != Lost && x.Why != VaultOmitted {
			err = c.collection(ctx, x)
		}
		if errors.Is(err, client.ErrCollectionNotFound) {
			err = c.abandon(ctx, x)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", x.Name, err)
		}
		c.state.Cursor, c.state.Whole, c.state.Copied = nil, false, false
	}
	return nil
}

// collection backs up one collection. ErrCollectionNotFound: it was dropped, and is not complete.
func (c *creating) collection(ctx context.Context, x *Collection) error {
	if (x.Has != Whole || x.Continues) && !c.state.Whole {
		err := errors.Join(c.changes(ctx, x), c.wait())
		if errors.Is(err, client.ErrHistoryExpired) {
			if x.DroppedAt != 0 {
				return client.ErrCollectionNotFound
			}
			if err = c.forget(ctx, x.all()); err != nil {
				return err
			}
			x.Has, x.Files, x.Continues, x.Between = Whole, nil, false, nil
			x.Why = "some changes since the previous backup are past the retention"
			c.Say("%s: %s, so it is backed up in full; point-in-time restore is not possible in between", x.Name, x.Why)
		}
		if err != nil {
			return err
		}
		c.state.Cursor = nil
	}
	if x.Has != Whole && c.byNumber() {
		return nil
	}
	if x.Has == Whole && !c.state.Copied {
		c.state.Whole = true
		if err := errors.Join(c.whole(ctx, x), c.wait()); err != nil {
			return err
		}
	}
	// The name may have become another collection's meanwhile.
	now, err := c.src.Number(ctx, x.Name)
	if err == nil && now != x.ID {
		err = client.ErrCollectionNotFound
	}
	if errors.Is(err, client.ErrCollectionNotFound) && c.byNumber() {
		if renamed, unknown := c.renamedAway(ctx, x); renamed || unknown != nil {
			return unknown
		}
	}
	return err
}

// byNumber reports whether every node reads changes by the collection's ID, also after a drop.
func (c *creating) byNumber() bool { return c.state.Copy.RevisionsFrom != 0 }

// abandon settles a collection that was dropped before the backup had all that it wanted of it.
func (c *creating) abandon(ctx context.Context, x *Collection) error {
	if x.Continues && c.state.Whole && c.byNumber() { // its changes are complete, and enough
		scanned := x.Files
		x.Has, x.Files, x.Continues, x.Between = Changes, x.Between, false, nil
		return c.forget(ctx, scanned)
	}
	if api.FindPolicy(x.Policies, api.PolicyMaterialized) != nil { // a rebuild purges the previous result
		files := x.all()
		x.Files, x.Between = nil, nil
		c.Say("%s: the materialized view was rebuilt or dropped, so the backup has its definition, and a restore computes it again", x.Name)
		return c.forget(ctx, files)
	}
	if x.DroppedAt == 0 {
		x.DroppedAt = c.state.Copy.Time + 1
		c.Say("%s was dropped during the backup, and is left out", x.Name)
	} else {
		c.Say("%s was dropped, and the cluster did not keep its last changes (--keep covers the time until the next backup)", x.Name)
	}
	files := x.all()
	x.Has, x.Files, x.Continues, x.Between = Lost, nil, false, nil
	return c.forget(ctx, files)
}

// forget deletes files that the backup does not need after all.
func (c *creating) forget(ctx context.Context, files []File) error {
	return c.store.Remove(ctx, namesOf(c.state.Copy.ID, files)...)
}

// add begins to write a file of a collection, while the caller reads on. all says that the
// scan has come to its end.
func (c *creating) add(ctx context.Context, x *Collection, records []Record, cursor []byte, all bool) error {
	if err := c.wait(); err != nil {
		return err
	}
	done := make(chan error, 1)
	c.writing = done
	go func() { done <- c.write(ctx, x, records, cursor, all) }()
	return nil
}

// wait returns when no file is being written.
func (c *creating) wait() error {
	if c.writing == nil {
		return nil
	}
	err := <-c.writing
	c.writing = nil
	return err
}

// write writes a file, sorted, and notes how far the copy is. It lets go of each record that
// is written, so that the next ones have its memory.
func (c *creating) write(ctx context.Context, x *Collection, records []Record, cursor []byte, all bool) error {
	if mutant.On(mutant.CopyNotedEarly) {
		c.state.Cursor, c.state.Copied = cursor, all
		if err := c.save(ctx); err != nil {
			return err
		}
	}
	if len(records) > 0 {
		slices.SortFunc(records, func(a, b Record) int { return a.compare(&b) })
		c.state.Files++
		f, err := writeFile(ctx, c.store, dataName(c.state.Copy.ID, c.state.Files), c.Key, func(w *recordWriter) error {
			for i := range records {
				if err := w.write(&records[i]); err != nil {
					return err
				}
				c.unsavedBytes += len(records[i].ID) + len(records[i].Body)
				records[i] = Record{}
			}
			return nil
		})
		if err != nil {
			return err
		}
		if x.Continues && !c.state.Whole {
			x.Between = append(x.Between, f)
		} else {
			x.Files = append(x.Files, f)
		}
		c.Progress.Bytes.Add(f.Bytes)
	}
	c.state.Cursor, c.state.Copied = cursor, all
	if c.unsavedWrites < c.maxUnsavedWrites() && c.unsavedBytes < fileBytes {
		c.unsavedWrites++
		return nil
	}
	return c.save(ctx)
}

// maxUnsavedWrites is how many small files a resumed backup may have to write again. The progress file describes
// all collections, so saving it after each one would take quadratic time.
func (c *creating) maxUnsavedWrites() int { return len(c.state.Copy.Collections) / 20 }

func (c *creating) record(x *Collection, d *client.Document) (Record, error) {
	r := Record{ID: d.ID, Time: uint64(d.UpdatedAt), Deleted: d.Deleted}
	if !d.Deleted {
		var whole doc.Raw
		if err := d.Decode(&whole); err != nil {
			return r, err
		}
		if r.Body = whole; x.Options.InsertionOrder {
			r.Position = uint64(d.CreatedAt)
		}
	}
	c.Progress.Records.Add(1)
	return r, nil
}

// whole copies all documents: one scan fills one file after the other.
func (c *creating) whole(ctx context.Context, x *Collection) error {
	next, stop := iter.Pull2(c.src.Scan(ctx, x.Name, c.state.Copy.Time, c.state.Cursor))
	defer stop()
	cursor := c.state.Cursor
	for all := false; !all; {
		var records []Record
		for size := 0; size < fileBytes; {
			page, err, more := next()
			if err != nil {
				return err
			}
			if all = !more; all {
				break
			}
			for _, d := range page.Documents {
				r, err := c.record(x, d)
				if err != nil {
					return err
				}
				size += len(r.ID) + len(r.Body)
				records = append(records, r)
			}
			cursor = page.Cursor
			c.Yield(ctx)
		}
		if err := c.add(ctx, x, records, cursor, all); err != nil {
			return err
		}
	}
	return nil
}

// changes copies what has changed since the previous copy, in the order of commits.
func (c *creating) changes(ctx context.Context, x *Collection) error {
	q := client.ChangesQuery{Collection: x.Name, From: c.state.Cursor, After: uint64(c.state.After), To: uint64(c.state.Copy.Time), MaxBytes: changesBytes}
	if c.byNumber() {
		q.Number = x.ID
	}
	for more := true; more; {
		var records []Record
		for size := 0; more && size < fileBytes; {
			page, err := c.src.Changes(ctx, q)
			if err != nil {
				return err
			}
			if !slices.Equal(page.From, q.From) {
				return fmt.Errorf("the cluster skipped changes: requested those after %x, received those after %x", q.From, page.From)
			}
			c.Yield(ctx)
			for _, change := range page.Changes {
				if change.Collection != x.ID {
					return client.ErrCollectionNotFound // the name is another collection's by now
				}
				r, err := c.record(x, change.Document)
				if err != nil {
					return err
				}
				size += len(r.ID) + len(r.Body)
				records = append(records, r)
			}
			q.From, more = page.Until, page.More
		}
		if len(records) == 0 {
			return nil
		}
		if err := c.add(ctx, x, records, q.From, false); err != nil {
			return err
		}
	}
	return nil
}

// finish writes the manifest, and leaves the hold to the next copy or ends it.
func (c *creating) finish(ctx context.Context, last *Copy) (*Copy, error) {
	m := &c.state.Copy
	m.Ended = time.Now().UTC()
	for _, x := range m.Collections {
		if x.DroppedAt != 0 {
			m.Dropped = append(m.Dropped, x)
		}
	}
	m.Collections = slices.DeleteFunc(m.Collections, func(x Collection) bool { return x.DroppedAt != 0 })
	if c.DefaultKeep && last != nil { // an extra backup must not shorten what the regular ones need
		c.Keep = time.Duration(last.KeepSeconds) * time.Second
	}
	m.KeepSeconds = uint32(c.Keep / time.Second)
	if c.DefaultKeep && c.Keep == 0 && c.byNumber() {
		seconds := min(m.Settings.RetentionSeconds, 3600)
		for _, x := range m.Collections {
			seconds = min(seconds, cmp.Or(x.Options.Retention, seconds))
		}
		c.Keep = time.Duration(seconds) * time.Second
	}
	if c.state.Later == (api.RequestID{}) { // an earlier version began the copy
		c.state.Later = c.src.NewRequestID()
	}
	if m.Hold = nil; c.Keep > 0 {
		if _, err := c.src.Hold(ctx, client.HoldRequest{Hold: c.state.Later, At: uint64(m.Time), Seconds: uint32(c.Keep / time.Second), Owner: "the next idb backup"}); err != nil {
			return nil, err
		}
		m.Hold = &c.state.Later
	}
	b, err := m.encode(c.Key)
	if err == nil {
		err = writeAll(ctx, c.store, copyName(m.ID), b)
	}
	if err == nil {
		err = c.store.Remove(ctx, unfinished)
	}
	if err != nil {
		return nil, err
	}
	// The copy is made. What is not let go of here ends by itself.
	_, _ = c.src.Hold(ctx, client.HoldRequest{Hold: c.state.Hold})
	if last != nil && last.Hold != nil {
		_, _ = c.src.Hold(ctx, client.HoldRequest{Hold: *last.Hold})
	}
	return m, nil
}
