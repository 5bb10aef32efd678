package workload

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// markers judges writes that each add a marker of their own to a document. At rest no marker may be there
// twice, an acknowledged one must be there, and one whose error permitted a retry must not.
type markers struct {
	*scratch
	outcomes map[string]history.Outcome // by marker; guarded by mu
	applied  map[string]int64           // by marker, at rest
}

func newMarkers(name string, o Options) *markers {
	return &markers{scratch: newScratch(name, o, ""), outcomes: map[string]history.Outcome{}, applied: map[string]int64{}}
}

// markersPerDocument keeps the documents small.
const markersPerDocument = 50

// note records the outcome of a marker's write, and returns it.
func (w *markers) note(marker string, out history.Outcome) history.Outcome {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outcomes[marker] = out
	return out
}

func (w *markers) Final(ctx context.Context, db *client.DB) error {
	clear(w.applied)
	for d, err := range db.Collection(w.full("")).Scan(ctx) {
		var b struct {
			Markers map[string]int64 `idb:"markers"`
		}
		if err == nil {
			err = d.Decode(&b)
		}
		if err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
		for marker, n := range b.Markers {
			w.applied[marker] += n
		}
	}
	return nil
}

func (w *markers) Judge() []history.Verdict {
	for _, marker := range slices.Sorted(maps.Keys(w.outcomes)) {
		switch n, out := w.applied[marker], w.outcomes[marker]; {
		case n > 1:
			w.anomaly("applied twice", "write %s was applied %d times", marker, n)
		case n == 0 && out == history.Done:
			w.anomaly("lost write", "write %s was acknowledged, and is missing", marker)
		case n == 1 && out == history.Refused:
			w.anomaly("refused write took effect", "the error of write %s permitted a retry, and the write was applied", marker)
		}
	}
	return w.checked(len(w.outcomes), "writes")
}
