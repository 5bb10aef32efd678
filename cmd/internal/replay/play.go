package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router"
)

// Options of Play.
type Options struct {
	// Connect opens a connection to the cluster, logged in.
	Connect func(context.Context) (*wire.Conn, error)
	// Now is the cluster's clock.
	Now func() uint64
	// Speed is how fast requests come, 1 as they were recorded. Zero: as fast as the answers do.
	Speed float64
	// Keep is given every request as it was sent, with its answer; nil: nobody wants them. It is
	// called by one goroutine at a time.
	Keep func(*api.Recorded) error
	// Differ is told of answers that differ; nil: it is not. One goroutine at a time.
	Differ func(Difference)
}

// Difference is an answer that is not the recorded one.
type Difference struct {
	Number     int    `json:"request"` // counted from 1, in the order in which they came
	Kind       string `json:"kind"`
	Collection string `json:"collection,omitempty"`
	What       string `json:"what"`
}

// patience is how long a request may take, and four times what it took when it was recorded. It is
// repeated while the cluster cannot serve it.
const patience = 30 * time.Second

// player plays a recording.
//
// A request is sent when all requests have been answered that were answered before it came when it
// was recorded. So whatever a client had seen has happened again, and requests that ran side by side
// do so again.
type player struct {
	o    Options
	rec  *Recording
	t    *translator
	conn map[uint64]*wire.Conn // by the recorded connection; of the loop in play

	began time.Time
	ends  []int // requests in the order of their answers

	mu       sync.Mutex
	progress sync.Cond // with mu; signalled when passed has grown, or failed is set
	done     []bool    // guarded by mu; by request
	passed   int       // guarded by mu; of ends, all of these are done
	failed   error     // guarded by mu
	report   *Report   // guarded by mu
}

// Play sends the requests of a recording to another cluster and compares the answers.
func Play(ctx context.Context, rec *Recording, o Options) (*Report, error) {
	p := &player{
		o: o, rec: rec, t: newTranslator(o.Now, rec.Head.Began), conn: map[uint64]*wire.Conn{},
		began: time.Now(), ends: make([]int, len(rec.Requests)), done: make([]bool, len(rec.Requests)), report: newReport(),
	}
	p.progress.L = &p.mu
	for i := range p.ends {
		p.ends[i] = i
	}
	end := func(i int) uint64 { return rec.Requests[i].At + rec.Requests[i].Micros }
	slices.SortStableFunc(p.ends, func(a, b int) int { return cmp.Compare(end(a), end(b)) })
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wake := context.AfterFunc(ctx, func() { p.fail(ctx.Err()) })
	defer wake()
	var sent sync.WaitGroup
	defer func() {
		for _, c := range p.conn {
			_ = c.Close()
		}
	}()
	defer sent.Wait()
	defer cancel() // after a failure nobody waits for the rest
	before := 0    // requests that were answered when this one came
	for i := range rec.Requests {
		r := &rec.Requests[i]
		for before < len(p.ends) && end(p.ends[before]) <= r.At && p.ends[before] < i {
			before++
		}
		if err := p.await(ctx, r, before); err != nil {
			return p.report, err
		}
		c := p.conn[r.Conn]
		if c == nil || c.Err() != nil {
			var err error
			if c, err = o.Connect(ctx); err != nil {
				p.fail(err)
				return p.report, err
			}
			p.conn[r.Conn] = c
		}
		sent.Go(func() {
			err := p.play(ctx, c, i)
			p.mu.Lock()
			defer p.mu.Unlock()
			p.done[i] = true
			for p.passed < len(p.ends) && p.done[p.ends[p.passed]] {
				p.passed++
			}
			p.failed = cmp.Or(p.failed, err)
			p.progress.Signal()
		})
	}
	sent.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report.Seconds = time.Since(p.began).Seconds()
	return p.report, p.failed
}

func (p *player) fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed = cmp.Or(p.failed, err)
	p.progress.Signal()
}

// await waits until a request may be sent.
func (p *player) await(ctx context.Context, r *api.Recorded, before int) error {
	if p.o.Speed > 0 {
		due := time.Duration(float64(r.At)/p.o.Speed) * time.Microsecond
		if wait := due - time.Since(p.began); wait > 0 {
			router.Pause(ctx, wait)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.passed < before && p.failed == nil {
		p.progress.Wait()
	}
	return p.failed
}

// play sends one request. An error ends the whole.
func (p *player) play(ctx context.Context, c *wire.Conn, i int) error {
	r := &p.rec.Requests[i]
	kind := api.Kind(r.Kind)
	m, _ := messagesOf(kind)
	if m == nil || api.Code(r.Code).Retryable() {
		p.leaveOut() // it did nothing, and its client has sent it again
		return nil
	}
	frames := make([][]byte, len(r.Answers))
	for j := range frames {
		frames[j] = r.Answers[j].Bytes
	}
	err := api.Decode(r.Request, m)
	var old *reply
	if err == nil {
		old, err = replyOf(kind, m, api.Code(r.Code), frames)
	}
	if err != nil {
		return fmt.Errorf("request %d of the recording: %w", i+1, err)
	}
	p.t.request(ctx, c, m)
	body := api.Append(nil, m)
	came := time.Since(p.began)
	recorded := time.Duration(r.Micros) * time.Microsecond
	got, code, err := send(ctx, c, kind, body, patience+4*recorded)
	took := time.Since(p.began) - came
	if err != nil {
		return fmt.Errorf("request %d, %s: %w", i+1, kind, err)
	}
	now, err := replyOf(kind, m, code, got)
	if err != nil {
		return fmt.Errorf("the answer to request %d, %s: %w", i+1, kind, err)
	}
	p.t.learn(old, now)
	p.mu.Lock()
	defer p.mu.Unlock()
	what := difference(old, now)
	p.report.add(kind.String(), r.Micros, uint64(took.Microseconds()), what != "")
	if what != "" && p.o.Differ != nil {
		collection := api.CollectionOf(kind, body)
		if lock, ok := m.(*api.LockRequest); ok {
			collection = lock.Collection
		}
		p.o.Differ(Difference{i + 1, kind.String(), collection, what})
	}
	if p.o.Keep == nil {
		return nil
	}
	kept := api.Recorded{Conn: r.Conn, Kind: r.Kind, Code: uint32(code), At: uint64(came.Microseconds()), Micros: uint64(took.Microseconds()), Request: body}
	for _, b := range got {
		kept.Answers = append(kept.Answers, api.RecordedBody{Bytes: b})
	}
	return p.o.Keep(&kept)
}

func (p *player) leaveOut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report.LeftOut++
}

// send sends a request until it is answered. It is repeated under the same request IDs, as clients do.
func send(ctx context.Context, c *wire.Conn, kind api.Kind, body []byte, limit time.Duration) (frames [][]byte, code api.Code, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		frames = frames[:0]
		err = c.Stream(ctx, kind, body, func(part []byte) error {
			frames = append(frames, part)
			return nil
		})
		refusal, ok := errors.AsType[*api.Error](err)
		if !ok {
			return frames, api.CodeOK, err
		}
		if !refusal.Code.Retryable() && !refusal.Code.Unknown() || ctx.Err() != nil {
			return nil, refusal.Code, nil
		}
		if !router.Pause(ctx, 20*time.Millisecond) {
			return nil, refusal.Code, nil
		}
	}
}
