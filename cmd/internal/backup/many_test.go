package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"testing"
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
