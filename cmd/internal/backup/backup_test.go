package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/txn/hlc"
)

// world is a cluster with all that ever happened in it.
type world struct {
	t        testing.TB
	id       string
	now      uint64 // a timestamp, milliseconds in its upper part
	colls    []*worldColl
	catalog  []client.CatalogChange
	known    uint64 // later changes of the catalog are; those before it are forgotten
	settings client.Settings
	requests uint64
	holds    map[api.RequestID]uint64
	access   api.AccessState
	recovery string
	indexes  []client.IndexInfo // of every collection
	level4   bool               // it keeps the changes of dropped collections
	fail     int                // calls until the next one fails; 0: never
}

type worldColl struct {
	info     client.CollectionInfo
	dropped  uint64
	horizon  uint64
	versions []client.Document // in order of time
	bodies   []doc.Raw
}

func newWorld(t testing.TB) *world {
	return &world{t: t, id: "c1", now: uint64(time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC).UnixMilli()) << 16, holds: map[api.RequestID]uint64{}}
}

var errCut = errors.New("the connection is cut")

// tick moves the time on, and fails if it is to.
func (w *world) tick() error {
	w.now += 1 << 14
	if w.fail > 0 {
		if w.fail--; w.fail == 0 {
			return errCut
		}
	}
	return nil
}

func (w *world) ExportAccess(context.Context) (*api.AccessState, error) { return &w.access, nil }

func (w *world) AccessRevisions(context.Context) (api.Revisions, error) { return api.Revisions{}, nil }

func (w *world) Topology(context.Context) (*client.Topology, error) { return &client.Topology{}, nil }

func (w *world) live(name string) *worldColl {
	for _, c := range w.colls {
		if c.info.Name == name && c.dropped == 0 {
			return c
		}
	}
	return nil
}

func (w *world) create(name string) *worldColl {
	_ = w.tick()
	c := &worldColl{info: client.CollectionInfo{ID: uint32(len(w.colls) + 1), Name: name, CreatedAt: w.now, Options: client.CollectionOptions{Separator: "\xff/", RetentionVersions: 3, Unique: []client.Unique{{Fields: []string{"a", "b"}}}}}}
	w.colls = append(w.colls, c)
	w.catalog = append(w.catalog, client.CatalogChange{Time: w.now, What: api.CatalogCreated, Collection: c.info})
	return c
}

func (w *world) drop(name string) {
	_ = w.tick()
	c := w.live(name)
	c.dropped = w.now
	w.catalog = append(w.catalog, client.CatalogChange{Time: w.now, What: api.CatalogDropped, Collection: c.info})
}

// write writes a version; n < 0 deletes.
func (w *world) write(c *worldColl, id string, n int) {
	w.now += 1 << 14
	c.versions = append(c.versions, client.Document{ID: id, Version: 1, UpdatedAt: client.Timestamp(w.now), Deleted: n < 0})
	body, err := doc.Marshal(doc.D{"n": n})
	if err != nil {
		w.t.Fatal(err)
	}
	c.bodies = append(c.bodies, body)
}

// as is the collections' documents at a time.
func (w *world) as(t uint64) map[string]map[string]string {
	out := map[string]map[string]string{}
	for _, c := range w.colls {
		if c.info.CreatedAt > t || c.dropped != 0 && c.dropped <= t {
			continue
		}
		docs := map[string]string{}
		for i, v := range c.versions {
			if uint64(v.UpdatedAt) > t {
				break
			}
			if docs[v.ID] = string(c.bodies[i]); v.Deleted {
				delete(docs, v.ID)
			}
		}
		out[c.info.Name] = docs
	}
	return out
}

func (w *world) Cluster(context.Context) (string, string, error) { return w.id, w.recovery, w.tick() }

func (w *world) NewRequestID() api.RequestID { w.requests++; return api.RequestID{Time: w.requests} }

func (w *world) Number(_ context.Context, name string) (uint32, error) {
	if c := w.live(name); c != nil {
		return c.info.ID, w.tick()
	}
	return 0, client.ErrCollectionNotFound
}

func (w *world) Hold(_ context.Context, h client.HoldRequest) (*client.Held, error) {
	if err := w.tick(); err != nil {
		return nil, err
	}
	if h.Seconds == 0 {
		delete(w.holds, h.Hold)
		return &client.Held{}, nil
	}
	at := h.At
	if at == 0 {
		at = w.now
	}
	w.holds[h.Hold] = at
	held := &client.Held{Time: at, Settings: w.settings, CatalogFrom: w.known}
	if w.level4 {
		held.Revisions.From = 1
	}
	for _, c := range w.colls {
		if c.dropped == 0 {
			held.Collections = append(held.Collections, c.info)
		}
	}
	for _, c := range w.catalog {
		if h.Since != 0 && c.Time > max(h.Since, w.known) {
			held.Catalog = append(held.Catalog, c)
		}
	}
	return held, nil
}

// document has a body as the client's own have: by way of the messages.
func (w *world) document(c *worldColl, i int) *client.Document {
	v := c.versions[i]
	return client.NewDocument(v.ID, v.Version, v.UpdatedAt, v.Deleted, c.bodies[i])
}

func (w *world) Changes(_ context.Context, q client.ChangesQuery) (*client.ChangesPage, error) {
	c := w.live(q.Collection)
	if q.Number != 0 {
		c = w.colls[q.Number-1]
	}
	switch {
	case c == nil:
		return nil, client.ErrCollectionNotFound
	case q.After < c.horizon:
		return nil, client.ErrHistoryExpired
	}
	from := 0
	if len(q.From) > 0 {
		from = int(q.From[0])<<8 | int(q.From[1])
	}
	page := &client.ChangesPage{From: q.From}
	for ; from < len(c.versions) && uint64(c.versions[from].UpdatedAt) <= q.To && len(page.Changes) < 3; from++ {
		if uint64(c.versions[from].UpdatedAt) > q.After {
			page.Changes = append(page.Changes, client.Change{Document: w.document(c, from), Collection: c.info.ID})
		}
	}
	page.Until = []byte{byte(from >> 8), byte(from)}
	page.More = from < len(c.versions) && uint64(c.versions[from].UpdatedAt) <= q.To
	return page, w.tick()
}

func (w *world) Indexes(context.Context, string) ([]client.IndexInfo, error) { return w.indexes, nil }

func (w *world) Policies(context.Context, string) ([]api.Policy, error) { return nil, nil }

func (w *world) Views(context.Context) ([]client.View, error) { return nil, nil }

func (w *world) Scan(_ context.Context, name string, t client.Timestamp, cursor []byte) iter.Seq2[Page, error] {
	return func(yield func(Page, error) bool) {
		c := w.live(name)
		if c == nil {
			yield(Page{}, client.ErrCollectionNotFound)
			return
		}
		if uint64(t) < c.horizon {
			yield(Page{}, client.ErrHistoryExpired)
			return
		}
		newest := map[string]int{}
		for i, v := range c.versions {
			if v.UpdatedAt <= t {
				newest[v.ID] = i
			}
		}
		ids := slices.Sorted(maps.Keys(newest))
		slices.Reverse(ids) // any order will do
		var page Page
		for _, id := range ids {
			if c.versions[newest[id]].Deleted || len(cursor) > 0 && id >= string(cursor) {
				continue
			}
			if err := w.tick(); err != nil {
				yield(Page{}, err)
				return
			}
			page.Documents, page.Cursor = append(page.Documents, w.document(c, newest[id])), []byte(id)
			if len(page.Documents) == 3 {
				if !yield(page, nil) {
					return
				}
				page = Page{}
			}
		}
		if len(page.Documents) > 0 {
			yield(page, nil)
		}
	}
}

// target is an empty cluster that is restored into.
type target struct {
	docs    map[string]map[string]string
	options map[string]client.CollectionOptions
	puts    int
	indexes []string
	access  *api.AccessState

	settings client.Settings
	audited  map[string]client.Audited
	noAudit  error // what SetAudit answers
}

func newTarget() *target {
	return &target{docs: map[string]map[string]string{}, options: map[string]client.CollectionOptions{}, audited: map[string]client.Audited{}}
}

func (x *target) SetAudit(_ context.Context, name string, a client.Audited) error {
	if len(x.docs[name]) == 0 {
		return errors.New("it comes before the documents, each of which would be recorded")
	}
	if x.noAudit == nil {
		x.audited[name] = a
	}
	return x.noAudit
}

func (x *target) Collections(context.Context) (all []client.CollectionInfo, err error) {
	for name := range x.docs {
		all = append(all, client.CollectionInfo{Name: name})
	}
	return all, nil
}

func (x *target) CreateCollection(_ context.Context, name string, o client.CollectionOptions) (client.CollectionInfo, error) {
	x.docs[name], x.options[name] = map[string]string{}, o
	return client.CollectionInfo{Name: name}, nil
}

func (x *target) Count(_ context.Context, name string) (uint64, error) {
	return uint64(len(x.docs[name])), nil
}

func (x *target) SetSettings(_ context.Context, s client.Settings) (client.Settings, error) {
	if s.OpenPorts == api.OpenPortsRefused && x.access == nil {
		return s, errors.New("there are no users, so nobody could connect any more")
	}
	if s.Limits.Roles != "" && x.access != nil {
		return s, &client.Error{Code: api.CodeBadRequest}
	}
	x.settings = s
	return s, nil
}

func (x *target) CreateIndex(_ context.Context, _ string, index client.Index) error {
	x.indexes = append(x.indexes, index.Name)
	return nil
}

func (x *target) Indexes(context.Context, string) ([]client.IndexInfo, error) { return nil, nil }

func (*target) Policies(context.Context, string) ([]api.Policy, error) { return nil, nil }

func (x *target) SetPolicy(context.Context, string, api.Policy) error { return nil }

func (x *target) CreateView(context.Context, client.View) error { return nil }

func (x *target) SetBalance(context.Context, client.Balance) error { return nil }

func (x *target) SetLeaders(ctx context.Context, _ client.Leaders) (*client.Topology, error) {
	return x.Topology(ctx)
}

func (x *target) Topology(context.Context) (*client.Topology, error) {
	return &client.Topology{Level: 4, Settings: x.settings}, nil
}

func (x *target) RestoreAccess(_ context.Context, all *api.AccessState) error {
	x.access = all
	return nil
}

func (x *target) AwaitIndex(context.Context, string, string) error { return nil }

func (x *target) Put(_ context.Context, name string, records []*Record, _ bool) error {
	for _, r := range records {
		id, body, err := doc.Form2.SplitMeta(r.Body)
		if _, twice := x.docs[name][r.ID]; err != nil || id != r.ID || twice {
			return fmt.Errorf("%s is written with the ID %s, twice: %v (%v)", r.ID, id, twice, err)
		}
		x.docs[name][r.ID] = string(body)
		x.puts++
	}
	return nil
}

func restoredAt(t testing.TB, s Store, o RestoreOptions) (map[string]map[string]string, error) {
	t.Helper()
	to := newTarget()
	_, err := Restore(t.Context(), s, to, o)
	if err != nil && to.puts > 0 {
		t.Errorf("%d documents were written before: %v", to.puts, err)
	}
	return to.docs, err
}

// Copies are made of a cluster that changes, some are interrupted, some come too late
// for the changes. Every moment that can be restored is as it was.
func TestEveryMoment(t *testing.T) {
	met := map[string]int{}
	large, many := fileBytes, filesAtOnce
	defer func() { fileBytes, filesAtOnce = large, many }()
	for seed := range testutil.Rounds[uint64](24, 6) {
		rng := rand.New(rand.NewPCG(seed, 3))
		if fileBytes, filesAtOnce = large, many; seed%4 == 1 {
			fileBytes, filesAtOnce = 60, 12
		}
		w, s := newWorld(t), OpenDir(t.TempDir())
		var key *Key
		if seed%3 == 0 {
			key, _ = NewKey()
		}
		w.level4 = seed%2 == 0
		w.create("users")
		moments := []uint64{}
		for range 6 {
			for range rng.IntN(40) {
				switch n := rng.IntN(60); {
				case n == 0 && w.live("more") == nil:
					w.create("more")
				case n == 1 && w.live("more") != nil:
					w.drop("more")
				default:
					c := w.live([]string{"users", "users", "more"}[rng.IntN(3)])
					if c != nil {
						w.write(c, fmt.Sprintf("d%d", rng.IntN(12)), rng.IntN(50)-10)
					}
				}
				moments = append(moments, w.now)
			}
			if c := w.live("users"); rng.IntN(5) == 0 {
				c.horizon = w.now
				met["changes expired"]++
			}
			o := CreateOptions{Key: key, Full: rng.IntN(8) == 0}
			if rng.IntN(2) == 0 {
				w.fail = 1 + rng.IntN(25)
			}
			_, err := Create(t.Context(), w, s, o)
			for ; errors.Is(err, errCut); _, err = Create(t.Context(), w, s, o) {
				met["interrupted"]++
				w.fail = 0
			}
			if w.fail = 0; err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			moments = append(moments, w.now)
		}
		if len(w.holds) > 0 {
			met["holds left"]++ // of what was interrupted: they end by themselves
		}
		all, err := List(t.Context(), s, key)
		if err != nil {
			t.Fatal(err)
		}
		rng.Shuffle(len(moments), func(i, j int) { moments[i], moments[j] = moments[j], moments[i] })
		for _, at := range moments[:min(len(moments), 40)] {
			said := ""
			got, err := restoredAt(t, s, RestoreOptions{Key: key, At: client.Timestamp(at), Say: func(f string, a ...any) { said += fmt.Sprintf(f, a...) }})
			var no *MomentError
			switch {
			case errors.As(err, &no):
				met["refused"]++
				continue
			case err != nil:
				t.Fatalf("seed %d: %v", seed, err)
			}
			want := w.as(at)
			if strings.Contains(said, "dropped") {
				if w.level4 {
					t.Fatalf("seed %d: the cluster kept the changes of dropped collections, and the restore says: %s", seed, said)
				}
				met["dropped between"]++
				delete(got, "more")
				delete(want, "more")
			}
			met["restored"]++
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("seed %d: as of %d\n%q\nand was\n%q\n%+v", seed, at, got, want, all)
			}
		}
		bad := 0
		if _, _, err := Verify(t.Context(), s, key, new(Progress), func(err error) { t.Error(err); bad++ }); err != nil || bad > 0 {
			t.Fatalf("seed %d: %v", seed, err)
		}
		before := client.Timestamp(moments[rng.IntN(len(moments))])
		newest, err := restoredAt(t, s, RestoreOptions{Key: key})
		if err != nil {
			t.Fatal(err)
		}
		gone, err := Expire(t.Context(), s, before)
		if err != nil {
			t.Fatal(err)
		}
		met["expired"] += len(gone)
		if left, err := restoredAt(t, s, RestoreOptions{Key: key}); err != nil || fmt.Sprint(left) != fmt.Sprint(newest) {
			t.Fatalf("seed %d: after expire %v", seed, err)
		}
		names, _ := s.List(t.Context(), "data")
		for _, c := range gone {
			if slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n, "data/"+c.ID+"/") }) {
				t.Errorf("files of the copy %s are left", c.ID)
			}
		}
	}
	t.Log(met)
	for _, what := range []string{"restored", "refused", "interrupted", "changes expired", "dropped between", "expired"} {
		if met[what] < testutil.Rounds(5, 1) {
			t.Errorf("%s: only %d times", what, met[what])
		}
	}
}

// A copy with one flipped bit, one byte less or a file less is refused, with the
// file's name, and nothing is written.
func TestDamagedCopy(t *testing.T) {
	w, dir := newWorld(t), t.TempDir()
	s := OpenDir(dir)
	c := w.create("users")
	for i := range 50 {
		w.write(c, fmt.Sprint("d", i), i)
	}
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	w.write(c, "d1", 7)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	names, err := s.List(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	rng, damages := rand.New(rand.NewPCG(1, 1)), 0
	for _, name := range names {
		if name == "LOCK" {
			continue
		}
		path := filepath.Join(dir, name)
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		check := func(what string, b []byte) {
			t.Helper()
			damages++
			if err := os.WriteFile(path, b, 0o600); err != nil {
				t.Fatal(err)
			}
			_, err := restoredAt(t, s, RestoreOptions{})
			var file *FileError
			if !errors.As(err, &file) || file.Name != name || !errors.Is(err, ErrDamaged) {
				t.Errorf("%s with %s: %v", name, what, err)
			}
		}
		for range 40 {
			b, bit := bytes.Clone(whole), rng.IntN(8*len(whole))
			b[bit/8] ^= 1 << (bit % 8)
			check(fmt.Sprintf("bit %d flipped", bit), b)
		}
		check("half of it", whole[:len(whole)/2])
		if strings.HasPrefix(name, "data/") {
			if err := os.Remove(path); err != nil {
				t.Fatal(err)
			}
			if _, err := restoredAt(t, s, RestoreOptions{}); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), name) {
				t.Errorf("without %s: %v", name, err)
			}
		}
		if err := os.WriteFile(path, whole, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := restoredAt(t, s, RestoreOptions{}); err != nil || damages < 100 {
		t.Errorf("%d damages; when all is back: %v", damages, err)
	}
}

// The moment that a restore names is the same one again when there are more copies.
func TestRestoreNamesItsMoment(t *testing.T) {
	w, s, moment := newWorld(t), OpenDir(t.TempDir()), ""
	users := w.create("users")
	w.write(users, "ada", 1)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	want, err := restoredAt(t, s, RestoreOptions{Say: func(f string, a ...any) { moment = fmt.Sprintf(f, a...) }})
	if err != nil {
		t.Fatal(err)
	}
	w.write(users, "ada", -1)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	at, err := time.Parse("restoring as of "+time.RFC3339Nano, moment)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := restoredAt(t, s, RestoreOptions{At: hlc.EndOf(at), Again: true}); err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s was %q, and is %q, %v", at, want, got, err)
	}
}

// The cluster has forgotten when a collection was dropped. What was made under its name since has
// only its own documents, and a moment at which either may have been there is refused.
func TestForgottenDrop(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	w.write(w.create("users"), "ada", 1)
	orders := w.create("orders")
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		w.write(orders, "o1", i)
	}
	early := client.Timestamp(w.now)
	w.drop("users")
	w.write(w.create("users"), "bob", 1)
	late := client.Timestamp(w.now)
	w.known = w.now
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if got, err := restoredAt(t, s, RestoreOptions{At: late}); err != nil || fmt.Sprint(got) != fmt.Sprint(w.as(uint64(late))) {
		t.Errorf("after the drop: %q, %v", got, err)
	}
	var no *MomentError
	if got, err := restoredAt(t, s, RestoreOptions{At: early}); !errors.As(err, &no) {
		t.Errorf("before the drop: %q, %v", got, err)
	}
	if got, err := restoredAt(t, s, RestoreOptions{At: early, Collections: []string{"orders"}}); err != nil || len(got["orders"]) != 1 {
		t.Errorf("the other collection: %q, %v", got, err)
	}
}

// After a majority recovery the last copy may have what the cluster has lost.
func TestCopyAfterRecovery(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	c := w.create("users")
	w.write(c, "a", 1)
	w.write(c, "b", 2)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	c.versions, c.bodies, w.recovery = c.versions[:1], c.bodies[:1], "r1"
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if docs, err := restoredAt(t, s, RestoreOptions{}); err != nil || len(docs["users"]) != 1 {
		t.Errorf("restored are %v, %v; the cluster had lost b", docs, err)
	}
}

// A cluster that refuses open ports can be restored into a new one, which has no users yet.
func TestRestoreOpenPorts(t *testing.T) {
	w, s, said := newWorld(t), OpenDir(t.TempDir()), ""
	w.settings = client.Settings{RetentionSeconds: 7200, OpenPorts: api.OpenPortsRefused, AuditSeconds: 5}
	w.write(w.create("users"), "ada", 1)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	to := newTarget()
	_, err := Restore(t.Context(), s, to, RestoreOptions{Say: func(f string, a ...any) { said += fmt.Sprintf(f, a...) }})
	if want := (client.Settings{RetentionSeconds: 7200, AuditSeconds: 5}); err != nil || to.settings != want || len(to.docs["users"]) != 1 || !strings.Contains(said, "--open-ports refuse") {
		t.Errorf("%v: %+v, %v; it said %q", err, to.settings, to.docs, said)
	}
}

// What nodes have noted for themselves is no hindrance: MongoDB's drivers leave records in every cluster.
func TestRestoreBesideNotes(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	w.write(w.create("users"), "ada", 1)
	w.write(w.create(api.SessionRecords), "old", 1)
	w.settings.RetentionSeconds = 7200
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	to := newTarget()
	to.docs[api.SessionRecords] = map[string]string{"new": ""}
	if _, err := Restore(t.Context(), s, to, RestoreOptions{}); err != nil || len(to.docs["users"]) != 1 || len(to.docs[api.SessionRecords]) != 1 || to.settings != w.settings {
		t.Errorf("%v: %v", err, to.docs)
	}
}

// What was audited is audited again, if whoever restores it may say so.
func TestRestoreAudit(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	w.write(w.create("users"), "ada", 1)
	salaries := w.create("salaries")
	salaries.info.Audited = api.AuditReads | api.AuditWrites
	w.write(salaries, "ada", 1)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, refused := range []error{nil, &client.Error{Code: api.CodeNotAllowed}} {
		to, said := newTarget(), ""
		to.noAudit = refused
		_, err := Restore(t.Context(), s, to, RestoreOptions{Say: func(f string, a ...any) { said += fmt.Sprintf(f, a...) }})
		if err != nil || (refused == nil) != (to.audited["salaries"] == salaries.info.Audited) || (refused != nil) != strings.Contains(said, "idb audit on salaries") || to.audited["users"] != 0 {
			t.Errorf("%v, audited are %v; it said %q", err, to.audited, said)
		}
	}
}

// A restore that is ended while it reads has not restored everything, and says so.
func TestRestoreEnded(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	w.write(w.create("users"), "ada", 1)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	ctx, end := context.WithCancel(t.Context())
	done, err := Restore(ctx, s, &ending{newTarget(), end}, RestoreOptions{})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("%+v, %v", done, err)
	}
}

// ending is a target whose restore is ended as soon as it has made a collection.
type ending struct {
	*target
	end func()
}

func (x *ending) CreateCollection(ctx context.Context, name string, o client.CollectionOptions) (client.CollectionInfo, error) {
	defer x.end()
	return x.target.CreateCollection(ctx, name, o)
}

func TestRefusals(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	if _, err := restoredAt(t, s, RestoreOptions{}); !errors.Is(err, ErrNone) {
		t.Errorf("from nothing: %v", err)
	}
	w.write(w.create("users"), "a", 1)
	key, _ := NewKey()
	if _, err := Create(t.Context(), w, s, CreateOptions{Key: key}); err != nil {
		t.Fatal(err)
	}
	again, err := ParseKey(strings.NewReader("\ufeff# a comment\r\n" + key.String() + "\r\n")) // as some editors save it
	if err != nil {
		t.Fatal(err)
	}
	if _, err := restoredAt(t, s, RestoreOptions{Key: again}); err != nil {
		t.Errorf("with the key from its file: %v", err)
	}
	other, _ := NewKey()
	var wrong *WrongKeyError
	for _, k := range []*Key{nil, other} {
		if _, err := restoredAt(t, s, RestoreOptions{Key: k}); !errors.As(err, &wrong) {
			t.Errorf("with another key: %v", err)
		}
	}
	if _, err := ParseKey(strings.NewReader("secret")); !errors.Is(err, ErrKey) {
		t.Errorf("a file that is no key: %v", err)
	}
	var no *MomentError
	if _, err := restoredAt(t, s, RestoreOptions{Key: key, Collections: []string{"nobody"}}); !errors.As(err, &no) {
		t.Errorf("a collection that was not there: %v", err)
	}
	to := newTarget()
	to.docs["users"] = map[string]string{"x": ""}
	var occupied *OccupiedError
	if _, err := Restore(t.Context(), s, to, RestoreOptions{Key: key}); !errors.As(err, &occupied) {
		t.Errorf("over documents: %v", err)
	}
	if _, err := Restore(t.Context(), s, to, RestoreOptions{Key: key, Collections: []string{"users"}, Into: "beside"}); err != nil || len(to.docs["beside"]) != 1 {
		t.Errorf("beside them: %v, %v", err, to.docs)
	}
	_, unlock, err := s.Lock(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Create(t.Context(), w, s, CreateOptions{}); !errors.Is(err, ErrInUse) {
		t.Errorf("while another is at work: %v", err)
	}
	if err := unlock(); err != nil {
		t.Fatal(err)
	}
}

// A folder that cannot be locked is not one where another process is at work: whoever waits for that one
// would wait for ever.
func TestLockRefused(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "LOCK"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, _, err := OpenDir(dir).Lock(t.Context()); err == nil || errors.Is(err, ErrInUse) {
		t.Errorf("the lock cannot be written: %v", err)
	}
}

// TestMergeOfLargeDocuments: a merge has the documents of few files in memory, however many are open.
func TestMergeOfLargeDocuments(t *testing.T) {
	s := OpenDir(t.TempDir())
	large := make(doc.Raw, 8<<20)
	const files = 40
	var in []File
	for i := range files {
		f, err := writeFile(t.Context(), s, fmt.Sprint("f", i), nil, func(w *recordWriter) error {
			return errors.Join(w.write(&Record{ID: fmt.Sprintf("a%02d", i), Time: 1, Body: large}), w.write(&Record{ID: "z", Time: uint64(i + 1), Body: large[:i+1]}))
		})
		if err != nil {
			t.Fatal(err)
		}
		in = append(in, f)
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	m, done, err := mergeAll(t.Context(), s, in, nil, files/2)
	if err != nil {
		t.Fatal(err)
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if held := int64(after.HeapAlloc) - int64(before.HeapAlloc); held > files*int64(len(large))/4 {
		t.Errorf("%d open files hold %d MiB", files, held>>20)
	}
	for i := range files + 1 {
		r, err := m.at(files / 2)
		if err != nil || i < files && (r.ID != fmt.Sprintf("a%02d", i) || len(r.Body) != len(large)) || i == files && (r.ID != "z" || len(r.Body) != files/2) {
			t.Fatalf("record %d: %+.40v, %v", i, r, err)
		}
	}
	if _, err := m.at(files / 2); !errors.Is(err, io.EOF) {
		t.Errorf("behind the last one: %v", err)
	}
	if err := done(); err != nil {
		t.Error(err)
	}
}

// narrow is a store that has few files open at once.
type narrow struct {
	Store
	free atomic.Int32
}

type narrowFile struct {
	io.ReadCloser
	close func()
}

func (f *narrowFile) Close() error {
	f.close()
	return f.ReadCloser.Close()
}

func (s *narrow) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	if s.free.Add(-1) < 0 {
		s.free.Add(1)
		return nil, errBusy
	}
	f, err := s.Store.Open(ctx, name)
	return &narrowFile{f, sync.OnceFunc(func() { s.free.Add(1) })}, err
}

// A server that limits requests has few files open for a merge, which then takes them in turns.
func TestMergeFromBusyServer(t *testing.T) {
	s := &narrow{Store: OpenDir(t.TempDir())}
	const files, most = 50, 9
	s.free.Store(most)
	var in []File
	for i := range files {
		f, err := writeFile(t.Context(), s, fmt.Sprint("f", i), nil, func(w *recordWriter) error {
			return w.write(&Record{ID: fmt.Sprintf("a%02d", i), Time: 1, Body: doc.Raw{0x80}})
		})
		if err != nil {
			t.Fatal(err)
		}
		in = append(in, f)
	}
	m, done, err := mergeAll(t.Context(), s, in, nil, 1)
	if err != nil {
		t.Fatal(err)
	}
	for i := range files {
		if r, err := m.at(1); err != nil || r.ID != fmt.Sprintf("a%02d", i) {
			t.Fatalf("record %d: %+v, %v", i, r, err)
		}
	}
	if err := done(); err != nil || s.free.Load() != most {
		t.Errorf("%v, and %d files can be open", err, s.free.Load())
	}
	s.free.Store(0)
	if _, _, err := mergeAll(t.Context(), s, in, nil, 1); !errors.Is(err, errBusy) {
		t.Errorf("a server that opens nothing: %v", err)
	}
}

func FuzzReadRecords(f *testing.F) {
	var b bytes.Buffer
	w, _ := newRecordWriter(&b)
	_ = w.write(&Record{ID: "a", Time: 7, Body: doc.Raw{0x80}})
	_ = w.write(&Record{ID: "a", Time: 8, Deleted: true})
	_ = w.end()
	f.Add(b.Bytes())
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := newRecordReader(bytes.NewReader(b))
		if err != nil {
			return
		}
		var again bytes.Buffer
		w, _ := newRecordWriter(&again)
		var x *Record
		for x, err = r.next(); err == nil; x, err = r.next() {
			_ = w.write(x)
		}
		_ = w.end()
		if errors.Is(err, io.EOF) && !bytes.Equal(again.Bytes(), b) {
			t.Errorf("%x came back as %x", b, again.Bytes())
		}
	})
}

func FuzzReadManifest(f *testing.F) {
	b, err := encodeSealed(&Copy{Format: 1, ID: "x", Collections: []Collection{{Name: "c", Has: Whole, Files: []File{{Name: "f"}}}}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add([]byte(`{"sha256":"","copy":null}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var c Copy
		_ = decodeSealed(b, &c) // must not panic
	})
}

// Users are only in encrypted copies, and not in what anybody may read of these.
func TestUsersAreSecret(t *testing.T) {
	key, _ := NewKey()
	for _, k := range []*Key{nil, key} {
		w, s, said := newWorld(t), OpenDir(t.TempDir()), ""
		w.access = api.AccessState{Users: []api.User{{Name: "ann@example"}}, Credentials: []api.Credentials{{StoredKey: []byte("secret")}}}
		w.write(w.create("users"), "a", 1)
		made, err := Create(t.Context(), w, s, CreateOptions{Key: k, Say: func(f string, a ...any) { said += fmt.Sprintf(f, a...) }})
		if err != nil {
			t.Fatal(err)
		}
		text, err := readAll(t.Context(), s, copyName(made.ID))
		if err != nil || bytes.Contains(text, []byte("ann@example")) || strings.Contains(said, "not encrypted") != (k == nil) {
			t.Errorf("the manifest is %s (%v); it said %q", text, err, said)
		}
		for _, without := range []bool{false, true} {
			to := newTarget()
			if _, err := Restore(t.Context(), s, to, RestoreOptions{Key: k, NoUsers: without}); err != nil {
				t.Fatal(err)
			}
			if (to.access != nil) != (k != nil && !without) || to.access != nil && fmt.Sprint(*to.access) != fmt.Sprint(w.access) {
				t.Errorf("restored (left out: %v): %+v", without, to.access)
			}
		}
	}
}

// A cluster does not finish the first copy of another one.
func TestInterruptedCopyOfAnother(t *testing.T) {
	s := OpenDir(t.TempDir())
	lost, w := newWorld(t), newWorld(t)
	lost.write(lost.create("users"), "ada", 1)
	if _, err := Create(t.Context(), lost, &full{s, 0}, CreateOptions{}); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	w.id = "c2"
	w.write(w.create("orders"), "o1", 1)
	made, err := Create(t.Context(), w, s, CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := restoredAt(t, s, RestoreOptions{}); err != nil || made.Cluster != "c2" || fmt.Sprint(got) != fmt.Sprint(w.as(w.now)) {
		t.Errorf("the copy is of %s and has %q, %v", made.Cluster, got, err)
	}
}

// An interrupted copy whose moment the cluster has forgotten is no hindrance: another begins.
func TestInterruptedCopyTooLate(t *testing.T) {
	w, s, said := newWorld(t), OpenDir(t.TempDir()), ""
	users := w.create("users")
	w.write(users, "ada", 1)
	o := CreateOptions{Say: func(f string, a ...any) { said += fmt.Sprintf(f, a...) }}
	if _, err := Create(t.Context(), w, &full{s, 0}, o); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	w.write(users, "ada", 2)
	users.horizon = w.now
	if _, err := Create(t.Context(), w, s, o); err != nil {
		t.Fatalf("%v; it said %q", err, said)
	}
	if got, err := restoredAt(t, s, RestoreOptions{}); err != nil || fmt.Sprint(got) != fmt.Sprint(w.as(w.now)) {
		t.Errorf("the copy has %q, %v; it said %q", got, err, said)
	}
}

// A copy of all documents goes on, also with a collection that is younger than the last copy.
func TestInterruptedFullCopy(t *testing.T) {
	w, s, said := newWorld(t), OpenDir(t.TempDir()), ""
	w.write(w.create("users"), "ada", 1)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	w.write(w.create("orders"), "o1", 1)
	o := CreateOptions{Full: true, Say: func(f string, a ...any) { said += fmt.Sprintf(f, a...) }}
	if _, err := Create(t.Context(), w, &full{s, 1}, o); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	if _, err := Create(t.Context(), w, s, o); err != nil || !strings.Contains(said, "resuming the interrupted backup") {
		t.Errorf("%v; it said %q", err, said)
	}
}

// full is a store that has no room for one file of documents.
type full struct {
	Store
	at int // how many more it takes
}

func (f *full) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if strings.HasPrefix(name, "data/") {
		if f.at--; f.at == -1 {
			return errCut
		}
	}
	return f.Store.Put(ctx, name, write)
}

// A copy whose manifest is refused again and again holds the history for the next copy once.
func TestManifestRefused(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	w.write(w.create("users"), "ada", 1)
	for range 3 {
		if _, err := Create(t.Context(), w, unlisted{s}, CreateOptions{Keep: time.Hour}); !errors.Is(err, errCut) {
			t.Fatal(err)
		}
	}
	made, err := Create(t.Context(), w, s, CreateOptions{Keep: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	if _, held := w.holds[*made.Hold]; !held || len(w.holds) != 1 {
		t.Errorf("held are %v, for the next copy %v", w.holds, made.Hold)
	}
}

// unlisted is a store that takes no manifests.
type unlisted struct{ Store }

func (u unlisted) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if strings.HasPrefix(name, copies) {
		return errCut
	}
	return u.Store.Put(ctx, name, write)
}

// A copy goes on where it was when a file could not be written, and lacks nothing.
func TestFileRefused(t *testing.T) {
	large := fileBytes
	defer func() { fileBytes = large }()
	fileBytes = 60
	for at := range 4 {
		w, s := newWorld(t), OpenDir(t.TempDir())
		c := w.create("users")
		for i := range 30 {
			w.write(c, fmt.Sprint("d", i), i)
		}
		if _, err := Create(t.Context(), w, &full{s, at}, CreateOptions{}); !errors.Is(err, errCut) {
			t.Fatalf("file %d is refused: %v", at, err)
		}
		if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		if docs, err := restoredAt(t, s, RestoreOptions{}); err != nil || len(docs["users"]) != 30 {
			t.Errorf("after file %d was refused, the copy has %d documents of 30, %v", at, len(docs["users"]), err)
		}
	}
}

// What a folder's name is durable after does not depend on how a person writes its path.
func TestDirIsDurable(t *testing.T) {
	for _, ending := range []string{"", "/", "/./"} {
		top := t.TempDir()
		s, synced := OpenDir(top+"/new/copies"+ending), map[string]bool{}
		s.sync = func(folder string) error {
			synced[folder] = true
			return nil
		}
		for name, folders := range map[string][]string{
			"data/x/1": {"", "/new", "/new/copies", "/new/copies/data", "/new/copies/data/x"},
			"y":        {"/new/copies"},
		} {
			clear(synced)
			if err := errors.Join(os.RemoveAll(top+"/new"), writeAll(t.Context(), s, name, nil)); err != nil {
				t.Fatal(err)
			}
			for _, folder := range folders {
				if !synced[top+folder] {
					t.Errorf("%s: the names in %s are not durable", s, top+folder)
				}
			}
		}
	}
}

// stuck removes manifests, and no data.
type stuck struct{ Store }

func (s stuck) Remove(ctx context.Context, names ...string) error {
	return errors.Join(s.Store.Remove(ctx, names[:1]...), errCut)
}

// What an Expire that was interrupted has left goes with the next one.
func TestExpireInterrupted(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	users := w.create("users")
	var all []*Copy
	for range 3 {
		w.write(users, "ada", 1)
		c, err := Create(t.Context(), w, s, CreateOptions{Full: true})
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
	}
	if err := writeAll(t.Context(), s, "data/99990101T000000.000Z/000001", nil); err != nil { // of a copy that is not finished
		t.Fatal(err)
	}
	if _, err := Expire(t.Context(), stuck{s}, all[2].Time); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	if _, err := Expire(t.Context(), s, all[2].Time); err != nil {
		t.Fatal(err)
	}
	names, err := s.List(t.Context(), "data")
	if err != nil || len(names) < 2 || !strings.HasPrefix(names[0], "data/"+all[2].ID+"/") || !strings.HasPrefix(names[len(names)-1], "data/9") {
		t.Errorf("left are %v, %v", names, err)
	}
}

// busy is a target that does not answer the first writes.
type busy struct {
	*target
	silent atomic.Int32
}

func (x *busy) Put(ctx context.Context, name string, records []*Record, _ bool) error {
	switch x.silent.Add(-1) {
	case 1:
		return client.ErrUnavailable
	case 0:
		return fmt.Errorf("%s: %w", name, client.ErrOutcomeUnknown)
	}
	return x.target.Put(ctx, name, records, true)
}

// A restore of hours does not end with a write that servers did not answer in time.
func TestRestoreIntoBusyCluster(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	w.write(w.create("users"), "ada", 1)
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	to := &busy{target: newTarget()}
	to.silent.Store(2)
	if done, err := Restore(t.Context(), s, to, RestoreOptions{}); err != nil || len(to.docs["users"]) != 1 {
		t.Errorf("%+v, %v: %v", done, err, to.docs)
	}
}

// An Expire that was interrupted leaves no copy without those that it continues.
func TestExpireInterruptedInChain(t *testing.T) {
	w, s := newWorld(t), OpenDir(t.TempDir())
	users := w.create("users")
	var last *Copy
	for i := range 3 {
		w.write(users, "ada", i)
		var err error
		if last, err = Create(t.Context(), w, s, CreateOptions{Full: i == 2}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Expire(t.Context(), stuck{s}, last.Time); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	if all, _, err := Verify(t.Context(), s, nil, new(Progress), func(err error) { t.Error(err) }); err != nil || len(all) != 2 {
		t.Errorf("%d copies, %v", len(all), err)
	}
}

// What a process was writing when it was killed goes with the copy that it belongs to.
func TestHalfFileGoes(t *testing.T) {
	s := OpenDir(t.TempDir())
	lost, w := newWorld(t), newWorld(t)
	lost.write(lost.create("users"), "ada", 1)
	if _, err := Create(t.Context(), lost, &full{s, 0}, CreateOptions{}); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	var state progressState
	b, err := readAll(t.Context(), s, unfinished)
	if err == nil {
		err = decodeState(b, nil, &state)
	}
	folder := s.file("data/" + state.Copy.ID)
	if err := errors.Join(err, os.MkdirAll(folder, 0o700), os.WriteFile(filepath.Join(folder, "000001"+partEnding), []byte("half"), 0o600)); err != nil {
		t.Fatal(err)
	}
	w.id = "c2"
	w.now += 1 << 30 // another copy has another folder
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(folder); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is there still: %v", folder, err)
	}
}
