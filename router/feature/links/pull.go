package links

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

const (
	// minWait is the wait of the pull after one with changes. It doubles up to maxWait.
	minWait = 100 * time.Millisecond
	// callTimeout bounds a connection attempt, and a pull beyond its wait. It doubles after each
	// timeout, because a page may take longer on a slow network.
	callTimeout, maxCallTimeout = 10 * time.Second, 160 * time.Second
	minRetry, maxRetry          = 100 * time.Millisecond, 2 * time.Second
)

// puller runs one link at its target.
type puller struct {
	*runner
	link   *placement.Link
	prefix string
	conn   Conn // nil: not connected
	stored pullProgress

	wait, timeout time.Duration
	retrying      bool   // the changes that it applies are the parked ones
	opened        uint64 // see openedRecord
	follower
}

func newPuller(r *runner, link *placement.Link) *puller {
	return &puller{runner: r, link: link, prefix: linkPrefix(link), timeout: callTimeout}
}

// run pulls until this cluster fails to store the progress.
func (p *puller) run(ctx context.Context) error {
	defer p.disconnect()
	if err := p.store(ctx, func(*pullProgress) {}); err != nil {
		return err
	}
	if err := p.loadOpened(ctx); err != nil {
		return err
	}
	step := p.step
	if p.link.Spec.Exact {
		step = (&standby{puller: p}).step
	}
	for pause := minRetry; ctx.Err() == nil; {
		err := step(ctx)
		if err == nil || ctx.Err() != nil {
			p.task.Succeeded("link " + p.link.Name)
			p.reportOversize()
			pause = minRetry
			continue
		}
		p.task.Failed("link " + p.link.Name)
		p.disconnect()
		// This commit also fails if an earlier one with an unknown outcome has succeeded.
		if message := audit.Clean(err.Error(), 500); message != p.stored.Error || router.CodeOf(err).Unknown() || router.IsConflict(router.CodeOf(err)) {
			if err := p.store(ctx, func(s *pullProgress) { s.Error, s.Code = message, router.CodeOf(err) }); err != nil {
				return err
			}
		}
		router.Pause(ctx, pause)
		pause = min(2*pause, maxRetry)
	}
	return ctx.Err()
}

// reportOversize makes the documents that the source cannot send a problem of the node.
func (p *puller) reportOversize() {
	part := "the replication of large documents by link " + p.link.Name
	if p.stored.Oversize {
		p.task.Failed(part)
	} else {
		p.task.Succeeded(part)
	}
}

func (p *puller) disconnect() {
	if p.conn != nil {
		p.conn.Close()
		p.conn = nil
	}
}

// update changes the link's progress in a batch.
func (p *puller) update(b *batch, change func(*pullProgress)) {
	s := b.progress.Pulls[p.prefix]
	change(&s)
	b.progress.Pulls[p.prefix] = s
}

func (p *puller) commit(ctx context.Context, b *batch) error {
	if err := b.commit(ctx); err != nil {
		return err
	}
	p.stored = b.progress.Pulls[p.prefix]
	return nil
}

// store commits a change of the link's progress.
func (p *puller) store(ctx context.Context, change func(*pullProgress)) error {
	return p.turn.Do(ctx, func() error {
		b := p.newBatch()
		p.update(b, change)
		return p.commit(ctx, b)
	})
}

// step applies one reply of the source.
func (p *puller) step(ctx context.Context) error {
	if p.isAskedToRetry() {
		if err := p.retryParked(ctx); err != nil {
			return err
		}
	}
	if p.link.State == placement.LinkPaused {
		<-ctx.Done() // resuming restarts the job
		return nil
	}
	reply, err := p.call(ctx, &api.PullRequest{Position: p.stored.Position})
	if err != nil {
		return err
	}
	received := time.Now()
	transactions, count, err := p.decodeBatch(reply.Batch)
	if err != nil {
		return err
	}
	if reply.Resync {
		p.e.Log.Warn("link was away for too long, and resynchronizes", "link", p.link.Name)
	}
	if p.wait = min(max(2*p.wait, minWait), maxWait); count > 0 || reply.Catalog > p.catalog {
		p.wait = minWait
	}
	if reply.Catalog > p.catalog {
		if err := p.receiveDefinitions(ctx, reply); err != nil {
			return err
		}
	}
	through := reply.Through
	if p.awaitsConstraints() {
		through, p.wait = 0, minWait
	}
	inSnapshot := len(reply.Position.Token) == 0
	err = p.apply(ctx, transactions, func(b *batch) {
		p.update(b, func(s *pullProgress) {
			if reply.Resync {
				s.Resyncs, s.Resyncing = s.Resyncs+1, true
			}
			s.Position, s.Contact, s.Error, s.Code = reply.Position, p.now(), "", api.CodeOK
			s.Applied, s.Resyncing = max(s.Applied, through), s.Resyncing && inSnapshot
			s.LagMillis, s.Received = reply.LagMillis+uint64(time.Since(received).Milliseconds()), s.Received+uint64(count)
			s.Oversize, s.Warnings = reply.Oversize, p.warnings()
		})
	})
	if err != nil {
		return err
	}
	p.unsettled = p.unsettled || inSnapshot
	if !p.unsettled || inSnapshot || reply.Through == 0 || reply.LagMillis > settledLagMillis {
		return nil
	}
	if err := p.followDefinitions(ctx, true); err != nil {
		return err
	}
	return p.retryParked(ctx)
}

// call completes a request, and sends it to the source.
func (p *puller) call(ctx context.Context, req *api.PullRequest) (*api.PullReply, error) {
	ctx, cancel := context.WithTimeout(ctx, p.timeout+p.wait)
	defer cancel()
	var err error
	if p.conn == nil {
		if p.conn, err = p.dial(ctx, &p.link.Spec.Source); err != nil {
			p.conn = nil
			return nil, err
		}
	}
	req.Protocol, req.Cluster, req.Source, req.Link = api.LinkProtocol, p.cluster, p.link.Cluster, p.link.Name
	req.Catalog, req.WaitMillis = p.catalog, uint32(p.wait.Milliseconds())
	reply, began := new(api.PullReply), time.Now()
	if err = p.conn.Call(ctx, api.KindPull, req, reply); errors.Is(ctx.Err(), context.DeadlineExceeded) {
		p.timeout = min(2*p.timeout, maxCallTimeout)
	} else if time.Since(began) < callTimeout {
		p.timeout = callTimeout
	}
	if err != nil {
		p.wait = 0
	}
	return reply, err
}

// change is a decoded api.PullChange.
type change struct {
	api.PullChange
	state merge.State
	left  merge.Clock // of a document outside the filter
}

// transaction is a set of changes that are applied or parked together.
type transaction struct {
	changes []change
	parkFor string // why it was rejected
}

var errDamaged = api.Refuse(api.CodeLinkConnection, "the source has sent a damaged batch, or one of a newer version")

func (p *puller) decodeBatch(compressed []byte) (all []transaction, count int, err error) {
	var batch api.PullBatch
	if err := decodeCompressed(compressed, &batch); err != nil {
		return nil, 0, err
	}
	for i, c := range batch.Changes {
		decoded, err := decodeChange(c)
		if _, covered := p.link.Settings(c.Collection); err != nil || !covered {
			return nil, 0, errDamaged
		}
		if i == 0 || c.Transaction != batch.Changes[i-1].Transaction {
			all = append(all, transaction{})
		}
		last := &all[len(all)-1]
		last.changes = append(last.changes, decoded)
	}
	return all, len(batch.Changes), nil
}

func decodeChange(c api.PullChange) (decoded change, err error) {
	decoded.PullChange = c
	if c.Document != "" {
		decoded.Key = stateKey(c.Collection, c.Document)
		decoded.state, err = merge.Decode(c.State)
		return decoded, err
	}
	if prefix := collectionPrefix(c.Collection); len(c.Key) != len(stateKey("", "")) || c.Key[:len(prefix)] != prefix {
		return decoded, errDamaged
	}
	return decoded, json.Unmarshal(c.State, &decoded.left)
}
