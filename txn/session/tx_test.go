package session

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// offline is a backend for transactions that do no I/O. Any request panics.
type offline struct{ Backend }

func (offline) NewRequestID() api.RequestID { return api.RequestID{Time: 1} }

func (offline) Error(_ Op, status *api.Error, cause error) error {
	if status == nil {
		return cause
	}
	return errors.Join(status, cause)
}

// lostCommit is a backend whose commits get no response.
type lostCommit struct{ offline }

func (lostCommit) Status(err error) *api.Error                 { return &api.Error{Code: api.CodeOf(err)} }
func (lostCommit) CachedCollection(string) *api.CollectionInfo { return &api.CollectionInfo{ID: 1} }

func (lostCommit) Bound(ctx context.Context) (context.Context, context.CancelFunc) { return ctx, nil }

func (lostCommit) Commit(context.Context, *api.CommitRequest, bool) (api.CommitReply, error) {
	return api.CommitReply{}, &api.Error{Code: api.CodeOutcomeUnknown}
}

func write(tx *Tx, name string, item api.WriteItem, body map[string]any) (err error) {
	if item.Body, err = doc.Form2.Marshal(body); err == nil {
		_, err = tx.Write(context.Background(), name, item)
	}
	return err
}

func put(tx *Tx, name, id string, body map[string]any) error {
	return write(tx, name, api.WriteItem{Op: api.OpPut, ID: id}, body)
}

// TestTxBounds: a transaction says what is too much, and when its time is up,
// and asks nobody for it.
func TestTxBounds(t *testing.T) {
	tx := Begin(offline{}, Options{})
	big := map[string]any{"text": string(make([]byte, 1<<20))}
	var err error
	n := 0
	for ; err == nil && n < 100; n++ {
		err = put(tx, "c", fmt.Sprint("a", n), big)
	}
	if !IsTooLarge(api.CodeOf(err)) || n < 10 {
		t.Fatalf("after %d MiB: %v", n, err)
	}
	items, bytes := tx.Size()
	most := MaxBytes
	if items != n-1 || bytes > most || bytes+1<<20 < most {
		t.Errorf("after %d writes of which the last was refused: %d documents and %d of %d bytes", n, items, bytes, most)
	}
	// What was refused is not in it; something smaller still fits.
	if got := len(tx.requestLocked().Collections[0].Writes); got != n-1 {
		t.Errorf("%d writes would be sent, %d were taken", got, n-1)
	}
	if err := put(tx, "c", "b", map[string]any{}); err != nil {
		t.Errorf("a small write after one that was too large: %v", err)
	}
	many := Begin(offline{}, Options{})
	for n, err = 0, nil; err == nil && n <= MaxDocuments; n++ {
		err = write(many, "c", api.WriteItem{Op: api.OpDelete, ID: fmt.Sprint("a", n)}, nil)
	}
	if items, _ := many.Size(); !IsTooLarge(api.CodeOf(err)) || items != MaxDocuments {
		t.Errorf("%d of %d items: %v", items, MaxDocuments, err)
	}
	late := Begin(offline{}, Options{})
	late.deadline = time.Now().Add(-time.Second)
	if err := put(late, "c", "a", map[string]any{}); api.CodeOf(err) != api.CodeTxnAborted {
		t.Errorf("past its time: %v", err)
	}
	if _, err := late.Commit(context.Background()); api.CodeOf(err) != api.CodeTxnAborted {
		t.Errorf("its commit: %v", err)
	}
	// Once a commit may have arrived its time says nothing any more, and
	// nothing can be added to it.
	late = Begin(lostCommit{}, Options{})
	if err := put(late, "c", "a", nil); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := late.Commit(context.Background()); api.CodeOf(err) != api.CodeOutcomeUnknown {
			t.Errorf("a commit whose outcome is unknown is not sent again: %v", err)
		}
		late.deadline = time.Now().Add(-time.Second)
	}
	if err := put(late, "c", "a", map[string]any{}); !errors.Is(err, ErrDone) {
		t.Errorf("a write after it: %v", err)
	}
}

// TestTxRewrites: a document can be put any number of times. Other operations on one document are
// refused at once beyond what a commit takes, and the rest can be committed.
func TestTxRewrites(t *testing.T) {
	tx := Begin(offline{}, Options{})
	if err := write(tx, "c", api.WriteItem{Op: api.OpPut, ID: "a", Cond: api.CondAbsent}, map[string]any{"n": -1}); err != nil { // which has to hold
		t.Fatal(err)
	}
	for n := range 20_000 {
		if err := put(tx, "c", "a", map[string]any{"n": n}); err != nil {
			t.Fatalf("put %d: %v", n, err)
		}
	}
	writes := tx.requestLocked().Collections[0].Writes
	if len(writes) != 2 || writes[0].Cond != api.CondAbsent || string(doc.Raw(writes[1].Body).JSON()) != `{"n":19999}` {
		t.Errorf("%d writes are sent: %+v", len(writes), writes)
	}
	n, err := 0, error(nil)
	for ; err == nil && n <= txn.MaxOps; n++ {
		err = write(tx, "c", api.WriteItem{Op: api.OpUpdate, ID: "b"}, map[string]any{"$inc": map[string]any{"n": 1}})
	}
	if !IsTooLarge(api.CodeOf(err)) || n != txn.MaxOps+1 {
		t.Errorf("update %d: %v", n, err)
	}
	if items, bytes := tx.Size(); items != 2+txn.MaxOps || bytes > 100*items || len(tx.requestLocked().Collections[0].Writes) != items {
		t.Errorf("the transaction has %d items of %d bytes", items, bytes)
	}
	if err := put(tx, "c", "d", map[string]any{}); err != nil {
		t.Errorf("another document: %v", err)
	}
}

// TestCoordinatorFirst: the first document written comes first in the request, whatever
// was read or written elsewhere, because it determines the coordinator partition.
func TestCoordinatorFirst(t *testing.T) {
	tx := Begin(offline{}, Options{})
	tx.collectionLocked("read").reads.add("r", nil)
	for _, w := range [][2]string{{"second", "x"}, {"third", "y"}, {"second", "a"}} {
		if err := put(tx, w[0], w[1], map[string]any{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := write(tx, "second", api.WriteItem{Op: api.OpDelete, ID: "x"}, nil); err != nil {
		t.Fatal(err)
	}
	req := tx.requestLocked()
	if len(req.Collections) != 3 || req.Collections[0].Name != "second" || req.Collections[0].Writes[0].ID != "x" {
		t.Fatalf("%+v", req.Collections)
	}
	if w := req.Collections[0].Writes; len(w) != 3 || w[1].ID != "x" || w[2].ID != "a" {
		t.Errorf("operations of one document are not together: %+v", w)
	}
	if r := req.Collections[1]; r.Name != "read" || len(r.Reads) != 1 || r.Reads[0] != (api.TxnRead{ID: "r"}) {
		t.Errorf("%+v", r)
	}
}

// TestWriteOrderAndPaths: the commit request has what change events need, also of puts that were merged.
func TestWriteOrderAndPaths(t *testing.T) {
	tx := Begin(offline{}, Options{Label: "l"})
	for _, w := range [][3]string{
		{"c", "updated", "a\x00"}, {"d", "replaced", ""}, {"c", "updated", "ba\x00"}, {"c", "updated", "a\x00"},
		{"d", "replaced", "a\x00"}, {"c", "pipeline", api.UnknownPaths}, {"c", "pipeline", "a\x00"},
	} {
		if err := write(tx, w[0], api.WriteItem{Op: api.OpPut, ID: w[1], Paths: w[2]}, nil); err != nil {
			t.Fatal(err)
		}
	}
	req := tx.requestLocked()
	got := string(req.Label)
	for _, c := range req.Collections {
		for _, w := range c.Writes {
			got += fmt.Sprintf("; %s %d %q", w.ID, w.Order, w.Paths)
		}
	}
	if want := `l; updated 3 "a\x00ba\x00"; pipeline 6 "\x00"; replaced 4 ""`; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// replacedUnseen is a backend whose collection was replaced, and whose catalog cannot be reached.
type replacedUnseen struct{ lostCommit }

func (replacedUnseen) Commit(context.Context, *api.CommitRequest, bool) (api.CommitReply, error) {
	return api.CommitReply{}, &api.Error{Code: api.CodeCollectionNotFound}
}

func (replacedUnseen) Collection(context.Context, string) (api.CollectionInfo, error) {
	return api.CollectionInfo{}, &api.Error{Code: api.CodeUnavailable}
}

// A commit whose collection is gone conflicts, also if its name cannot be looked up just then.
func TestDroppedWhileCatalogIsUnavailable(t *testing.T) {
	tx := Begin(replacedUnseen{}, Options{})
	if err := put(tx, "c", "a", nil); err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Commit(t.Context()); api.CodeOf(err) != api.CodeTxnConflict {
		t.Errorf("the commit gives the code %d", api.CodeOf(err))
	}
}

// laggingCluster has a document from the timestamp 1<<40 on, which is after its clock. It rejects the first commits.
type laggingCluster struct {
	lostCommit
	rejections []api.Code
	contention Contention
}

func (b *laggingCluster) Clock() Clock            { return b }
func (b *laggingCluster) Contention() *Contention { return &b.contention }
func (*laggingCluster) Now() hlc.Timestamp        { return 1 }
func (*laggingCluster) Observe(uint64)            {}
func (*laggingCluster) Correct(hlc.Timestamp)     {}

func (*laggingCluster) Get(_ context.Context, _ string, ids []string, at hlc.Timestamp) ([]*api.Document, error) {
	if at < 1<<40 {
		return []*api.Document{nil}, nil
	}
	return []*api.Document{{ID: ids[0], Version: 1, Body: doc.EmptyMap()}}, nil
}

func (b *laggingCluster) Commit(context.Context, *api.CommitRequest, bool) (api.CommitReply, error) {
	if len(b.rejections) == 0 {
		return api.CommitReply{Time: 1 << 40}, nil
	}
	code := b.rejections[0]
	b.rejections = b.rejections[1:]
	return api.CommitReply{}, &api.Error{Code: code}
}

func TestErrorFromUnvalidatedReadsIsNotReturned(t *testing.T) {
	for _, tc := range []struct {
		rejections []api.Code
		want       api.Code
	}{
		{[]api.Code{api.CodeTxnConflict}, api.CodeOK},
		{[]api.Code{api.CodeTxnAborted}, api.CodeOK},
		{[]api.Code{api.CodeUnavailable}, api.CodeOK},
		{[]api.Code{api.CodeTimeout, api.CodeTimeout}, api.CodeTimeout},
	} {
		err := Transact(t.Context(), &laggingCluster{rejections: tc.rejections}, Options{}, func(tx *Tx) error {
			found, err := tx.GetMany(t.Context(), "c", []string{"a"})
			if err == nil && found[0] == nil {
				return &api.Error{Code: api.CodeNotFound}
			}
			return err
		})
		if api.CodeOf(err) != tc.want || (err == nil) != (tc.want == api.CodeOK) {
			t.Errorf("after %v: %v", tc.rejections, err)
		}
	}
}
