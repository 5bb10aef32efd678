package placement

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// Propose forwards a command to the leader, and returns when this node's view has its effect. It retries until the
// context ends, which is safe because every command is idempotent or has a request ID.
//
// An error is an *api.Error: CodeUnavailable if nothing was proposed, and CodeOutcomeUnknown if the command may have
// been. A rejection by the state machine is in the Result; see Result.Err. There, CodeUnavailable means that no
// attempt has taken effect, and that a retry may succeed.
func (s *Service) Propose(ctx context.Context, c Command) (*Result, error) {
	if c.By == "" && c.CloseJournal == nil { // readers close the journal, which changes nothing to audit
		c.By, c.At = audit.Of(ctx)
	}
	if c.creates() && s.View().Level >= Level5 {
		c.Payer = payerOf(ctx)
	}
	if need := c.Requires(); need > Level1 && s.View().Level < need {
		v, err := s.Refresh(ctx)
		if err != nil {
			return nil, err
		}
		if v.Level < need {
			return reject(api.CodeBadClusterRequest, "the cluster is at level %d, and this requires level %d: %s (upgrade all nodes, then run idb cluster finalize)", v.Level.orFirst(), need, need.Features()), nil
		}
	}
	defer s.cacheFirstUser(s.View())
	data := c.Encode()
	var (
		delay     retryDelay
		uncertain bool // an earlier attempt may have been applied, or may still be
		last      error
	)
	for turn := 0; ; turn++ {
		node, local := s.target(turn)
		if node != "" || local {
			r, sent, err := s.try(ctx, node, local, &c, data)
			if err == nil {
				if c.EndMove != nil && c.EndMove.Commit {
					// Clients of the partition are waiting, and this node's replica may learn of the commit late.
					_, _ = s.Refresh(ctx)
				}
				s.catchUp(ctx, r)
				if uncertain && r.Code == api.CodeUnavailable {
					// The state machine does not store this result, so an attempt that got no response may still be
					// applied after this one.
					return nil, s.retryError(true, r.Err())
				}
				return r, nil
			}
			var rejection *api.Error
			if !uncertain && errors.As(err, &rejection) && (rejection.Code == api.CodeDiskFull || rejection.Code == api.CodeFrameTooLarge) {
				return nil, rejection // a retry would not help before the deadline
			}
			uncertain = uncertain || sent
			last = err
		}
		if !delay.wait(ctx) || s.ctx.Err() != nil {
			return nil, s.retryError(uncertain, last)
		}
	}
}

func (s *Service) retryError(uncertain bool, last error) error {
	if s.ctx.Err() != nil && !uncertain {
		return errClosed
	}
	reason := "no leader is known"
	if last != nil {
		reason = last.Error()
	}
	if uncertain {
		return &api.Error{Code: api.CodeOutcomeUnknown, Message: fmt.Sprintf(
			"the placement group did not respond in time: %s (the change may still be applied; check, then retry)", reason)}
	}
	return &api.Error{Code: api.CodeUnavailable, Message: fmt.Sprintf(
		"the placement group cannot be reached: %s (nothing was done; retry)", reason)}
}

// target returns the node for the given attempt: the leader if it is known, and otherwise each member in turn. local
// is set if that is this node.
func (s *Service) target(turn int) (node NodeID, local bool) {
	log, _ := s.member()
	if log != nil {
		if leader, _, known := log.Leader(); known && leader != "" {
			return leader, leader == s.opts.Self
		}
	} else if turn == 0 {
		s.mu.Lock()
		leader := s.leader
		s.mu.Unlock()
		if leader != "" {
			return leader, false
		}
	}
	members := s.Members()
	if len(members) == 0 {
		return "", false
	}
	node = members[turn%len(members)]
	if node == s.opts.Self { // this node knows no leader
		return "", false
	}
	return node, false
}

// attemptTimeout allows for a connection, the request, and a commit that waits for an earlier one.
func (s *Service) attemptTimeout() time.Duration {
	return s.opts.RoundTrip.Extend(s.opts.AttemptTimeout, 4)
}

// try makes one attempt. sent reports whether the command may have been proposed although err is not nil.
func (s *Service) try(
	ctx context.Context, node NodeID, local bool, c *Command, data []byte,
) (r *Result, sent bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, s.attemptTimeout())
	defer cancel()
	if local {
		log, _ := s.member()
		r, err := s.proposeInTurn(ctx, log, c, data)
		var rejection *api.Error
		return r, !errors.As(err, &rejection), err
	}
	body, err := s.opts.Peers.Call(ctx, node, api.KindPlacement, data)
	if err != nil {
		return nil, s.learnLeader(err), err
	}
	r, err = DecodeResult(body)
	if err == nil {
		s.setLeader(node)
	}
	return r, true, err
}

func proposeTo(ctx context.Context, log Log, data []byte) (*Result, error) {
	response, err := log.Propose(ctx, data)
	if err != nil {
		return nil, err
	}
	r, ok := response.(*Result)
	if !ok {
		return nil, fmt.Errorf("placement: the log answered %T", response)
	}
	return r, nil
}

// learnLeader records the leader hint of a rejection. It reports whether the failed request may have been proposed
// nevertheless.
func (s *Service) learnLeader(err error) (sent bool) {
	var rejection *api.Error
	var lost *api.ConnError
	switch {
	case errors.As(err, &lost):
		s.setLeader("")
		return lost.Sent
	case errors.As(err, &rejection):
		s.setLeader(NodeID(rejection.Leader))
		return !rejection.Code.Retryable()
	}
	s.setLeader("")
	return false // there was no connection
}

func (s *Service) setLeader(n NodeID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leader = n
}

// catchUp waits until this node's view has the state of a result, or the context ends. After a short wait it
// refreshes from the leader, because the member that it polls may be partitioned away or may have left the group.
func (s *Service) catchUp(ctx context.Context, r *Result) {
	if _, m := s.member(); m != nil {
		s.publish(m.View())
	}
	for ctx.Err() == nil && s.ctx.Err() == nil {
		soon, cancel := context.WithTimeout(ctx, s.opts.AttemptTimeout/10)
		_, err := s.WaitFor(soon, func(v *View) bool { return v.Epoch >= r.Epoch && v.Catalog >= r.Catalog })
		cancel()
		if err == nil {
			return
		}
		_, _ = s.Refresh(ctx) // the loop retries after an error
	}
}

// Refresh returns a view with everything that the placement group had committed before the call. Concurrent callers
// share one request.
func (s *Service) Refresh(ctx context.Context) (*View, error) {
	if err := s.refresh.do(ctx, s.ctx, &s.bg, s.refreshOnce); err != nil {
		return s.View(), err
	}
	return s.View(), nil
}

// refreshOnce reads from the leader, and retries for three attempt timeouts.
func (s *Service) refreshOnce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*s.attemptTimeout())
	defer cancel()
	var delay retryDelay
	var last error
	for turn := 0; ; turn++ {
		node, local := s.target(turn)
		if node != "" || local {
			err := s.refreshFrom(ctx, node, local)
			if err == nil {
				return nil
			}
			last = err
		}
		if !delay.wait(ctx) {
			return s.retryError(false, last)
		}
	}
}

func (s *Service) refreshFrom(ctx context.Context, node NodeID, local bool) error {
	ctx, cancel := context.WithTimeout(ctx, s.attemptTimeout())
	defer cancel()
	if local {
		log, m := s.member()
		if err := log.ReadIndex(ctx); err != nil {
			return err
		}
		s.publish(m.View())
		return nil
	}
	v, err := s.requestState(ctx, node, watchRequest{linearizable: true})
	if err != nil {
		s.learnLeader(err)
		return err
	}
	s.setLeader(node)
	if v != nil {
		s.publish(v)
	}
	return nil
}

// refreshGate runs one refresh at a time. A caller shares only a refresh that begins after its call, because one that
// is in flight may have read too early.
type refreshGate struct {
	mu      sync.Mutex
	running *refreshRun
	next    *refreshRun // will start when running ends
	closed  bool
}

type refreshRun struct {
	done chan struct{}
	err  error
}

func (g *refreshGate) do(ctx, serviceCtx context.Context, bg *sync.WaitGroup, f func(context.Context) error) error {
	g.mu.Lock()
	run := g.next
	if run == nil {
		if g.closed {
			g.mu.Unlock()
			return errClosed
		}
		run = &refreshRun{done: make(chan struct{})}
		g.next = run
		if g.running == nil {
			bg.Add(1)
			go g.loop(serviceCtx, bg, f)
		}
	}
	g.mu.Unlock()
	select {
	case <-run.done:
		return run.err
	case <-ctx.Done():
		return &api.Error{Code: api.CodeTimeout, Message: "the request's time ended while the catalog was being read (retry)"}
	}
}

// close rejects new refreshes, so that the service can wait for the last one.
func (g *refreshGate) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
}

// loop runs refreshes until no caller waits for one.
func (g *refreshGate) loop(serviceCtx context.Context, bg *sync.WaitGroup, f func(context.Context) error) {
	defer bg.Done()
	for {
		g.mu.Lock()
		g.running, g.next = g.next, nil
		run := g.running
		g.mu.Unlock()
		if run == nil {
			return
		}
		run.err = f(serviceCtx)
		close(run.done)
	}
}

// watchRequest requests a state that is newer than the log index have. The member holds the request for up to wait. A
// linearizable request goes to the leader, which first confirms its leadership.
type watchRequest struct {
	have         uint64
	wait         time.Duration
	linearizable bool
	// catalog is the catalog version at have if the watcher accepts log entries (replay.go), and otherwise zero.
	catalog uint64
}

// maxWait bounds how long a member holds a watchRequest.
const maxWait = time.Minute

func (q *watchRequest) fields(f *codec) {
	wait := uint64(q.wait.Milliseconds())
	number(f, &q.have, &wait)
	set(f, &q.wait, time.Duration(min(wait, uint64(maxWait.Milliseconds())))*time.Millisecond)
	f.bool(&q.linearizable)
	if f.more(q.catalog != 0) {
		number(f, &q.catalog)
	}
}

func (q watchRequest) encode() []byte { return encodeRecord(kindWait, q.fields) }

func decodeWatchRequest(b []byte) (q watchRequest, err error) {
	err = decodeRecord(b, kindWait, q.fields)
	return q, err
}

// requestState sends a watchRequest to a member. It returns nil if the member has nothing newer.
func (s *Service) requestState(ctx context.Context, node NodeID, q watchRequest) (*View, error) {
	have := s.View()
	if q.have = have.Applied; have.Level >= Level4 {
		q.catalog = have.Catalog
	}
	body, err := s.opts.Peers.Call(ctx, node, api.KindPlacementWait, q.encode())
	if err != nil {
		return nil, err
	}
	if len(body) == 0 {
		return nil, nil
	}
	if kindOf(body) == kindPart {
		if err := s.download(ctx, node, have, body); err != nil {
			return nil, err
		}
		q.wait = 0
		return s.requestState(ctx, node, q) // the downloaded state may be older than the request
	}
	state, err := s.replayer.update(have.State, body)
	if err != nil {
		return nil, err
	}
	return NewView(state), nil
}

// HandlePlacement serves KindPlacement: a command from another node.
func (s *Service) HandlePlacement(ctx context.Context, from NodeID, body []byte) ([]byte, error) {
	c, err := DecodeCommand(body)
	if err != nil {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: fmt.Sprintf("placement command from %s: %v", from, err)}
	}
	log, err := s.leading()
	if err != nil {
		return nil, err
	}
	r, err := s.proposeInTurn(ctx, log, &c, body)
	if rejection, ok := errors.AsType[*api.Error](err); ok {
		return nil, rejection
	}
	if err != nil {
		return nil, &api.Error{Code: api.CodeOutcomeUnknown, Message: fmt.Sprintf("placement command at %s: %v", s.opts.Self, err)}
	}
	return r.Encode(), nil
}

// HandleWait serves KindPlacementWait: a watchRequest from another node, or a request for a part of a download.
func (s *Service) HandleWait(ctx context.Context, from NodeID, body []byte) ([]byte, error) {
	if kindOf(body) == kindPart {
		return s.encoded.part(body)
	}
	q, err := decodeWatchRequest(body)
	if err != nil {
		return nil, &api.Error{Code: api.CodeBadRequest, Message: fmt.Sprintf("placement question from %s: %v", from, err)}
	}
	if q.linearizable {
		log, err := s.leading()
		if err != nil {
			return nil, err
		}
		if err := log.ReadIndex(ctx); err != nil {
			return nil, &api.Error{Code: api.CodeUnavailable, Message: fmt.Sprintf("placement leader %s: %v", s.opts.Self, err)}
		}
	}
	m, ended := s.serving()
	if m == nil {
		// This node is not a member, but its view may name members that the sender does not know.
		if v := s.View(); !q.linearizable && v.Applied > q.have {
			return s.encoded.response(v, nil, q.have), nil
		}
		return nil, s.notLeader()
	}
	if q.wait > 0 {
		ctx, cancel := context.WithTimeout(ctx, q.wait)
		defer cancel()
		for {
			changed := m.Changed()
			if m.View().Applied > q.have {
				break
			}
			select {
			case <-changed:
				continue
			case <-ended: // this node has left the group
				return nil, s.notLeader()
			case <-ctx.Done():
			case <-s.ctx.Done():
				return nil, errClosed
			}
			break
		}
	}
	v := m.View()
	if v.Applied <= q.have {
		return nil, nil
	}
	if entries := m.entriesAfter(q.have, q.catalog); entries != nil && q.catalog != 0 {
		return encodeRecord(kindEntries, func(f *codec) { f.entries(&entries) }), nil
	}
	return s.encoded.response(v, m, q.have), nil
}

// leading returns the log if this node is the leader, and otherwise an error with a leader hint.
func (s *Service) leading() (Log, error) {
	log, _ := s.member()
	if log != nil {
		if leader, _, known := log.Leader(); known && leader == s.opts.Self {
			return log, nil
		}
	}
	return nil, s.notLeader()
}

func (s *Service) notLeader() *api.Error {
	e := &api.Error{Code: api.CodeNotLeader, Message: fmt.Sprintf("node %s does not lead the placement group", s.opts.Self)}
	if log, _ := s.member(); log != nil {
		if leader, _, known := log.Leader(); known && leader != s.opts.Self {
			e.Leader = string(leader)
		}
	}
	return e
}

// Audit reads the placement group's audit log on the leader. Other nodes return an error with a leader hint.
func (s *Service) Audit(ctx context.Context, from uint64, maxBytes int) (*api.AuditPage, error) {
	log, err := s.leading()
	if err == nil {
		err = log.ReadIndex(ctx)
	}
	if err != nil {
		return nil, err
	}
	_, m := s.member()
	if m == nil {
		return nil, s.notLeader()
	}
	return m.Audit(from, maxBytes), nil
}
