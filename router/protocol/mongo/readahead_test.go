package mongo

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// numbered is a source of large documents, which ends with an error or blocks until its context ends.
type numbered struct {
	pipeline.Source
	given, total int
	err          error
	blocks       bool
}

func (s *numbered) Next(ctx context.Context) (doc.Raw, error) {
	switch {
	case s.given < s.total:
		s.given++
		d := doc.AppendInt(doc.AppendString(doc.AppendMapHead(nil, 2), "n"), int64(s.given))
		return doc.AppendString(doc.AppendString(d, "pad"), strings.Repeat("x", 700<<10)), nil
	case s.blocks:
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return nil, s.err
}

// A cursor reads its next batch between two commands. The client gets the same documents, and then the same error.
func TestCursorReadsAhead(t *testing.T) {
	for _, want := range []error{nil, errors.New("broken")} {
		cs, from := newCursors(10, 256<<20, time.Hour), &numbered{Source: pipeline.List(nil), total: 50, err: want}
		c := &cursor{from: from}
		id, err := cs.keep(c)
		got := 0
		for err == nil && !c.ended {
			cs.await(t.Context(), id, "")
			if _, err := cs.take(id); err != nil || got > 0 && from.given < min(got+20, from.total) {
				t.Fatalf("%d documents were read after %d were returned: %v", from.given, got, err)
			}
			r := &reply{}
			r.begin()
			if err = c.batch(t.Context(), r, "batch", -1); err != nil {
				break
			}
			r.end()
			raw, _ := bson.Read(r.b)
			batch, _ := doc.Field(raw, "batch")
			for it := batch.Iter(); it.Next(); {
				got++
				if n, _ := doc.Field(it.Value(), "n"); !n.Equal(doc.AppendInt(nil, int64(got))) || len(r.b) > maxBatchBytes+100 {
					t.Fatalf("document %d is %s, in a batch of %d bytes", got, n.JSON(), len(r.b))
				}
			}
			if !c.ended {
				err = cs.backAndRead(t.Context(), new(router.Router), c)
			}
		}
		if cs.close(); !errors.Is(err, want) || want == nil && got != from.total || cs.bytes != 0 {
			t.Errorf("%d documents and %v, want %v; %d bytes are still counted", got, err, want, cs.bytes)
		}
	}
}

// Reading ahead ends with the cursor, the server or the waiting command, and does not begin without memory.
func TestReadAheadEnds(t *testing.T) {
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for name, end := range map[string]func(*cursors, int64){
		"kill":    func(cs *cursors, id int64) { cs.kill(id, "") },
		"close":   func(cs *cursors, _ int64) { cs.close() },
		"getMore": func(cs *cursors, id int64) { cs.await(gone, id, "") },
		"memory":  nil,
	} {
		cs, c := newCursors(10, 256<<20, time.Hour), &cursor{from: &numbered{Source: pipeline.List(nil), blocks: true}}
		if end == nil {
			cs.room = 64 << 20
		}
		id, _ := cs.keep(c)
		if _, err := cs.take(id); err != nil || cs.backAndRead(t.Context(), new(router.Router), c) != nil {
			t.Fatal(name, err)
		}
		if end != nil {
			end(cs, id)
		}
		cs.readers.Wait()
		if cs.close(); cs.bytes != 0 || (c.failed != nil) != (end != nil) {
			t.Errorf("%s: %v, and %d bytes are still counted", name, c.failed, cs.bytes)
		}
	}
}
