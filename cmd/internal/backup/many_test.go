package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// progressCounter counts the writes of the progress file.
type progressCounter struct {
	Store
	saves int
}

func (s *progressCounter) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if name == unfinished {
		s.saves++
	}
	return s.Store.Put(ctx, name, write)
}

// The progress file is not written for each collection, and a backup resumes from wherever it was written last.
func TestManyCollections(t *testing.T) {
	w, s := newWorld(t), &progressCounter{Store: OpenDir(t.TempDir())}
	for i := range 100 {
		w.write(w.create(fmt.Sprint("tenant", i)), "ada", i)
	}
	if _, err := Create(t.Context(), w, &full{s, 40}, CreateOptions{}); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil || s.saves > 21 {
		t.Fatalf("the progress was saved %d times: %v", s.saves, err)
	}
	if got, err := restoredAt(t, s, RestoreOptions{}); err != nil || !reflect.DeepEqual(got, w.as(w.now)) {
		t.Errorf("restored %v, %v", got, err)
	}
}

// slowTarget takes a second of virtual time to build an index, which then fails.
type slowTarget struct {
	*target
	mu       sync.Mutex
	rejected string // a collection that cannot be created
}

func (x *slowTarget) CreateCollection(ctx context.Context, name string, o client.CollectionOptions) (client.CollectionInfo, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if name == x.rejected {
		return client.CollectionInfo{}, errCut
	}
	return x.target.CreateCollection(ctx, name, o)
}

func (x *slowTarget) Put(ctx context.Context, name string, records []*Record, keepVersions bool) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.target.Put(ctx, name, records, keepVersions)
}

func (*slowTarget) CreateIndex(context.Context, string, client.Index) error { return nil }

func (*slowTarget) AwaitIndex(context.Context, string, string) error {
	time.Sleep(time.Second)
	return &client.Error{Code: api.CodeWriteRejected}
}

func TestSmallCollectionsAreRestoredTogether(t *testing.T) {
	const n = 200
	w, s := newWorld(t), OpenDir(t.TempDir())
	w.indexes = []client.IndexInfo{{Index: client.Index{Name: "a", Fields: []string{"a"}}}}
	for i := range n {
		w.write(w.create(fmt.Sprintf("tenant%03d", i)), "ada", i)
	}
	if _, err := Create(t.Context(), w, s, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		var messages []string
		say := func(format string, args ...any) {
			if text := fmt.Sprintf(format, args...); strings.HasPrefix(text, "tenant") {
				messages = append(messages, text)
			}
		}
		to, began := &slowTarget{target: newTarget()}, time.Now()
		out, err := Restore(t.Context(), s, to, RestoreOptions{Say: say})
		if err != nil || out.Collections != n || out.Documents != n || !reflect.DeepEqual(to.docs, w.as(w.now)) {
			t.Fatalf("restored %+v, %v", out, err)
		}
		if rounds := time.Since(began) / time.Second; rounds > n/10 {
			t.Errorf("the restore waited %d times for indexes", rounds)
		}
		for _, list := range [][]string{messages, out.FailedIndexes} {
			if len(list) != n || !slices.IsSorted(list) {
				t.Errorf("reported %v", list)
			}
		}

		to = &slowTarget{target: newTarget(), rejected: "tenant070"}
		out, err = Restore(t.Context(), s, to, RestoreOptions{})
		if !errors.Is(err, errCut) || !strings.HasPrefix(err.Error(), "tenant070: ") {
			t.Fatal(err)
		}
		if out.Collections != len(to.docs) || int(out.Documents) != to.puts || to.docs["tenant199"] != nil {
			t.Errorf("after an error, %d collections exist, and %d are reported", len(to.docs), out.Collections)
		}
	})
}
