package pipeline

import (
	"context"
	"errors"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/scan"
)

// lateReader returns a page of one document just as the context ends.
type lateReader struct {
	Reader
	cancel context.CancelFunc
}

func (r lateReader) Find(context.Context, *api.FindRequest) (*api.FindPage, error) {
	r.cancel()
	return &api.FindPage{Count: 1}, nil
}

func TestRepeatedRequestAtTheDeadline(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	parts := &partialGroups{snapshot: &Snapshot{Reader: lateReader{cancel: cancel}}, sink: &scan.Sink{Taken: 2}}
	if _, err := parts.Next(ctx); !errors.Is(err, errSinkSpoiled) {
		t.Errorf("a document was grouped twice, and the error is %v", err)
	}
}
