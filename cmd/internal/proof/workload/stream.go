package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// streams appends marked events to shared streams, and follows all streams in commit order. At rest every
// stream is numbered without a gap, no append is there twice or in part, and what each reader has seen is a
// prefix of the commit order.
type streams struct {
	*markers
	versions map[string]int64 // guarded by mu; by marker, the version that an acknowledged append got
	seen     map[int][]string // guarded by mu; by client, the positions that it has read
	events   []*client.StreamEvent
}

// eventsPerAppend makes a partial append visible.
const eventsPerAppend = 2

func newStreams(o Options) Workload {
	return &streams{markers: newMarkers("stream", o), versions: map[string]int64{}, seen: map[int][]string{}}
}

func (w *streams) Setup(ctx context.Context, db *client.DB) error {
	return db.CreateStreams(ctx, w.full(""))
}

func (w *streams) Client(s Session) Step {
	n, known := 0, map[string]int64{}
	return func(ctx context.Context) history.Outcome {
		if s.Rng.IntN(4) == 0 {
			return w.follow(ctx, s)
		}
		n++
		marker, stream := fmt.Sprintf("a%d-%d", s.Number, n), fmt.Sprint("s", s.Rng.IntN(w.o.Documents))
		expected := client.AnyVersion
		if s.Rng.IntN(2) == 0 {
			expected = known[stream]
		}
		version, err := w.append(ctx, s, stream, expected, marker)
		conflict, _ := errors.AsType[*client.Error](err)
		switch {
		case errors.Is(err, client.ErrVersionConflict):
			if int64(conflict.Version) <= expected {
				w.anomaly("wrong conflict", "%s has had version %d, and an append was rejected with version %d", stream, expected, conflict.Version)
			}
			known[stream] = int64(conflict.Version)
			w.note(marker, history.Refused)
			return history.Done
		case errors.Is(err, client.ErrTxConflict), errors.Is(err, client.ErrTxAborted):
			return w.note(marker, history.Refused)
		case errors.Is(err, client.ErrOutcomeExpired): // the clocks have jumped
			return w.note(marker, history.Unknown)
		case err != nil:
			return w.note(marker, w.outcome("append "+marker, err))
		case expected != client.AnyVersion && version != expected+eventsPerAppend:
			w.anomaly("wrong version", "append %s expected version %d of %s, and made version %d", marker, expected, stream, version)
		}
		known[stream] = version
		w.mu.Lock()
		w.versions[marker] = version
		w.mu.Unlock()
		return w.note(marker, history.Done)
	}
}

// append adds a marker's events: alone, twice under one request ID, or in a transaction with another stream.
func (w *streams) append(ctx context.Context, s Session, stream string, expected int64, marker string) (version int64, err error) {
	events := slices.Repeat([]client.NewEvent{{Type: marker}}, eventsPerAppend)
	switch choice := s.Rng.IntN(4); {
	case choice == 0:
		err = s.DB.Transact(ctx, func(tx *client.Tx) error {
			if version, err = tx.Append(ctx, w.full(""), stream, expected, events...); err == nil {
				_, err = tx.Append(ctx, w.full(""), fmt.Sprint("own", s.Number), client.AnyVersion, client.NewEvent{Type: "side"})
			}
			return err
		})
		return version, err
	case choice == 1 && expected == client.AnyVersion:
		req := &api.SessionWriteRequest{Collection: w.full(""), RequestID: s.DB.NewRequestID(), Append: &api.StreamAppend{
			Stream: stream, AnyVersion: true, Events: slices.Repeat([]api.NewEvent{{Type: marker}}, eventsPerAppend),
		}}
		return sendTwice(ctx, s, req)
	}
	done, err := s.DB.Streams(w.full("")).Append(ctx, stream, expected, events...)
	return done.Version, err
}

// sendTwice returns the second response to a request. A patient client retries, for example if a node restarts.
func sendTwice(ctx context.Context, s Session, req *api.SessionWriteRequest) (version int64, err error) {
	var reply api.SessionWriteReply
	for responses := 0; responses < 2; {
		switch {
		case resend(ctx, s, api.KindSessionWrite, req, &reply) == nil:
			responses++
		case s.Patient && ctx.Err() == nil:
			time.Sleep(50 * time.Millisecond)
		default:
			return 0, &client.Error{Code: api.CodeOutcomeUnknown}
		}
	}
	return int64(reply.Version), nil
}

// follow reads all streams from where the client stopped, through any connection.
func (w *streams) follow(ctx context.Context, s Session) history.Outcome {
	w.mu.Lock()
	seen := w.seen[s.Number]
	w.mu.Unlock()
	q, out := client.EventQuery{PageSize: 1 + s.Rng.IntN(200)}, history.Done
	if len(seen) > 0 {
		q.After = seen[len(seen)-1]
	}
	for e, err := range s.other().Streams(w.full("")).Read(ctx, q) {
		if err != nil {
			out = w.outcome("read events", err)
			break
		}
		seen = append(seen, e.Position)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seen[s.Number] = seen
	return out
}

func (w *streams) Final(ctx context.Context, db *client.DB) error {
	w.events = nil
	for e, err := range db.Streams(w.full("")).Read(ctx, client.EventQuery{}) {
		if err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
		w.events = append(w.events, e)
	}
	return nil
}

func (w *streams) Judge() []history.Verdict {
	last, count, ends := map[string]int64{}, map[string]int64{}, map[string]int64{}
	var positions []string
	for i, e := range w.events {
		if e.Version != last[e.Stream]+1 {
			w.anomaly("gap or duplicate", "in commit order, version %d of %s follows version %d", e.Version, e.Stream, last[e.Stream])
		}
		if i > 0 && e.Time < w.events[i-1].Time {
			w.anomaly("out of order", "version %d of %s follows an event that was committed later", e.Version, e.Stream)
		}
		last[e.Stream], ends[e.Type], positions = e.Version, e.Version, append(positions, e.Position)
		count[e.Type]++
	}
	for marker := range w.outcomes {
		w.applied[marker] = count[marker] / eventsPerAppend
		if count[marker]%eventsPerAppend != 0 {
			w.anomaly("partial append", "append %s has %d events", marker, count[marker])
		}
		if version, ok := w.versions[marker]; ok && count[marker] == eventsPerAppend && version != ends[marker] {
			w.anomaly("wrong version", "append %s reported version %d, and ends at version %d", marker, version, ends[marker])
		}
	}
	for reader, seen := range w.seen {
		if len(seen) > len(positions) || !slices.Equal(seen, positions[:len(seen)]) {
			w.anomaly("skipped event", "the %d events that client %d has read are not the first in commit order", len(seen), reader)
		}
	}
	return w.markers.Judge()
}
