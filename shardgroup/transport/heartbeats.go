package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// The bodies of a message of coalesced heartbeats (see heartbeatQueue) and its response. All integers are big-endian.
//
//	request  | version u8 = 1 | count u32 | count × (group u32, term u64) |
//	response | version u8 = 1 | count u32 | count × (flags u8, term u64, last index u64, commit u64) |
const (
	heartbeatsVersion      = 1
	heartbeatsHead         = 1 + 4
	heartbeatBytes         = 4 + 8
	heartbeatResponseBytes = 1 + 8 + 8 + 8
	maxHeartbeats          = 1 << 16

	// heartbeatWait is how long the receiver waits for the main loops of its groups, which may be writing to disk.
	heartbeatWait = 20 * time.Millisecond
)

// flagHandled is set in a heartbeat's response if the follower's raft has processed the heartbeat.
const flagHandled = 1 << 3

// heartbeatQueue coalesces the heartbeats of all groups on one connection.
//
// Raft sends heartbeats per group and follower, each on its own timer. On an idle node, the messages and the wakeups
// would be most of the cost. So the heartbeats to one node share a message:
//
//	raft of g1 ── AppendEntries ─┐               ┌─► raft of g1
//	raft of g2 ── AppendEntries ─┼─ one message ─┼─► raft of g2
//	raft of g5 ── AppendEntries ─┘               └─► raft of g5
//
// The steps are:
//
//  1. sendCoalesced queues raft's heartbeat and blocks the call.
//  2. At the next beat, sendHeartbeats sends the queue as one message. Beats are multiples of HeartbeatEvery, and are
//     the same for all peers.
//  3. The receiver passes each heartbeat to its group's main loop, as if it had arrived alone.
//  4. An accepted heartbeat may be sent once more, at the next beat, before raft gets the response. So raft calls,
//     and wakes the node, half as often. The responses of a group's followers reach raft at alternating beats
//     (quiesce.go).
//  5. If a group's main loop does not respond within heartbeatWait, the sender repeats that heartbeat alone. So a
//     busy group does not delay the others for longer.
//
// Invariant: every heartbeat originates from a pending call of the leader's raft, and is processed by the follower's
// raft. No node-level liveness signal stands in for a group, so followers detect a failed leader as they would
// without coalescing.
type heartbeatQueue struct {
	mu      sync.Mutex
	waiting []*heartbeat // guarded by mu; for the next message
	next    time.Time    // guarded by mu; the earliest time to send it
}

// heartbeat is one group's heartbeat, queued or in flight.
type heartbeat struct {
	group    placement.GroupID
	term     uint64
	response chan heartbeatResponse // of capacity 1

	// resend is called with each response before raft gets it. It returns true if it has queued the heartbeat again
	// instead. beat is the number of the beat at which the heartbeat was sent.
	resend func(a *heartbeatResponse, beat int) bool
}

// heartbeatResponse is a follower's response to a heartbeat. commit is the highest commit index that the follower has
// received since it started.
type heartbeatResponse struct {
	raftResponse
	commit uint64
	err    error // set if there was no response
}

// sendCoalesced sends a heartbeat together with those of other groups, and waits for the response. It returns false
// if the caller must send the heartbeat alone.
func (t *RaftTransport) sendCoalesced(id raft.ServerID, args *raft.AppendEntriesRequest) (heartbeatResponse, bool) {
	if t.o.HeartbeatEvery <= 0 {
		return heartbeatResponse{}, false
	}
	node, incarnation := SplitServerID(id)
	l, err := t.peers.link(node, classControl)
	if err != nil {
		return heartbeatResponse{}, false
	}
	conn := l.ready()
	if conn == nil || incarnation != "" && conn.peer.Incarnation != incarnation || conn.peer.Messages < messagesHeartbeats {
		return heartbeatResponse{}, false
	}
	b := &heartbeat{group: t.group, term: args.Term, response: make(chan heartbeatResponse, 1)}
	begun, timeout := time.Now(), t.o.RoundTrip.Extend(t.o.Timeout, 1)
	send := func() { t.peers.sendHeartbeats(conn, t.o.HeartbeatEvery, timeout) }
	position := slices.Index(t.otherVoters(), id)
	b.resend = func(a *heartbeatResponse, beat int) bool {
		if a.err != nil || a.flags&flagHandled == 0 {
			return false
		}
		t.progressed(id, args.Term, a)
		if t.ctx.Err() != nil || a.flags&flagSuccess == 0 || a.term != args.Term || time.Since(begun) > t.o.HeartbeatEvery {
			return false
		}
		if position >= 0 && (beat+position)%2 == 0 {
			return false
		}
		conn.heartbeats.add(b, send)
		return true
	}
	conn.heartbeats.add(b, send)
	// Raft keeps one heartbeat in flight, and its leader lease cannot be extended. On a high-latency link it
	// therefore gets the previous response if that is recent, and heartbeats overlap. Reads do not rely on the lease.
	var overdue <-chan time.Time
	if t.o.RoundTrip.Extend(0, 1) > t.o.HeartbeatEvery {
		overdue = time.After(t.o.HeartbeatEvery)
	}
	for {
		select {
		case a := <-b.response:
			return a, a.err != nil || a.flags&flagHandled != 0
		case <-overdue:
			if p := t.Progress(id); p.heartbeatTerm == args.Term && time.Since(p.heartbeatAt) < t.o.Timeout {
				return heartbeatResponse{
					raftResponse: raftResponse{term: args.Term, last: p.LastIndex, flags: flagSuccess},
				}, true
			}
		case <-t.ctx.Done():
			return heartbeatResponse{err: errShut}, true
		}
	}
}

// add queues a heartbeat for the next message. The first one schedules the send.
func (h *heartbeatQueue) add(b *heartbeat, send func()) {
	h.mu.Lock()
	h.waiting = append(h.waiting, b)
	first, wait := len(h.waiting) == 1, time.Until(h.next)
	h.mu.Unlock()
	if first {
		time.AfterFunc(max(wait, 0), send)
	}
}

// sendHeartbeats sends a connection's queued heartbeats. It does not wait for the response.
func (p *Peers) sendHeartbeats(conn *peerConn, every, timeout time.Duration) {
	h := &conn.heartbeats
	h.mu.Lock()
	sent, now := h.waiting, time.Now()
	h.waiting, h.next = nil, p.nextBeat(now, every)
	h.mu.Unlock()
	var ended atomic.Bool
	end := func(body []byte, err error) {
		if !ended.CompareAndSwap(false, true) {
			return
		}
		if err == nil && p.isIsolated() {
			err = errIsolated
		}
		var responses []heartbeatResponse
		if err == nil {
			responses, err = decodeHeartbeatResponses(body, len(sent))
		}
		for i, b := range sent {
			a := heartbeatResponse{err: err}
			if err == nil {
				a = responses[i]
			}
			if !b.resend(&a, int(now.Sub(p.made)/every)) {
				b.response <- a
			}
		}
	}
	late := time.AfterFunc(timeout, func() { end(nil, context.DeadlineExceeded) })
	if _, ok := conn.Ask(api.KindRaftHeartbeats, 0, encodeHeartbeats(sent), func(body []byte, err error) {
		late.Stop()
		end(body, err)
	}); !ok {
		late.Stop()
		end(nil, errors.New("transport: the connection has failed"))
	}
}

// nextBeat returns the time of the next beat, at most every after now. Beats are the same for all peers, so that
// their messages wake this node only once.
func (p *Peers) nextBeat(now time.Time, every time.Duration) time.Time {
	return now.Add(every - now.Sub(p.made)%every)
}

func encodeHeartbeats(bs []*heartbeat) []byte {
	b := make([]byte, 0, heartbeatsHead+len(bs)*heartbeatBytes)
	b = append(b, heartbeatsVersion)
	b = binary.BigEndian.AppendUint32(b, uint32(len(bs)))
	for _, h := range bs {
		b = binary.BigEndian.AppendUint32(b, uint32(h.group))
		b = binary.BigEndian.AppendUint64(b, h.term)
	}
	return b
}

func decodeHeartbeats(b []byte) ([]heartbeat, error) {
	n, b, err := heartbeatCount(b, heartbeatBytes)
	if err != nil {
		return nil, err
	}
	bs := make([]heartbeat, n)
	for i := range bs {
		bs[i].group = placement.GroupID(binary.BigEndian.Uint32(b))
		bs[i].term = binary.BigEndian.Uint64(b[4:])
		b = b[heartbeatBytes:]
	}
	return bs, nil
}

func encodeHeartbeatResponses(as []heartbeatResponse) []byte {
	b := make([]byte, 0, heartbeatsHead+len(as)*heartbeatResponseBytes)
	b = append(b, heartbeatsVersion)
	b = binary.BigEndian.AppendUint32(b, uint32(len(as)))
	for i := range as {
		b = append(b, as[i].flags)
		b = binary.BigEndian.AppendUint64(b, as[i].term)
		b = binary.BigEndian.AppendUint64(b, as[i].last)
		b = binary.BigEndian.AppendUint64(b, as[i].commit)
	}
	return b
}

func decodeHeartbeatResponses(b []byte, want int) ([]heartbeatResponse, error) {
	n, b, err := heartbeatCount(b, heartbeatResponseBytes)
	if err != nil {
		return nil, err
	}
	if n != want {
		return nil, bodyError("%d heartbeats are answered, %d were sent", n, want)
	}
	as := make([]heartbeatResponse, n)
	for i := range as {
		as[i].flags = b[0]
		as[i].term = binary.BigEndian.Uint64(b[1:])
		as[i].last = binary.BigEndian.Uint64(b[9:])
		as[i].commit = binary.BigEndian.Uint64(b[17:])
		b = b[heartbeatResponseBytes:]
	}
	return as, nil
}

// heartbeatCount decodes the header of a message whose elements have the given size.
func heartbeatCount(b []byte, size int) (n int, rest []byte, err error) {
	if len(b) < heartbeatsHead || b[0] != heartbeatsVersion {
		return 0, nil, bodyError("heartbeats have another version, or are cut off")
	}
	count := binary.BigEndian.Uint32(b[1:])
	b = b[heartbeatsHead:]
	if count > maxHeartbeats || int(count)*size != len(b) {
		return 0, nil, bodyError("%d heartbeats are claimed in %d bytes", count, len(b))
	}
	return int(count), b, nil
}

// serveHeartbeats passes another node's heartbeats to the local groups.
func (p *Peers) serveHeartbeats(ctx context.Context, from *peerInfo, body []byte) ([]byte, error) {
	bs, err := decodeHeartbeats(body)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, heartbeatWait)
	defer cancel()
	type given struct {
		t        *RaftTransport // nil: the group has no replica here
		rpc      raft.RPC
		response <-chan raft.RPCResponse // nil: raft has not accepted the heartbeat
	}
	gs := make([]given, len(bs))
	p.mu.RLock()
	for i := range bs {
		gs[i].t = p.groups[bs[i].group]
	}
	p.mu.RUnlock()
	// Submit to the idle main loops first, so that the busy ones do not delay them.
	for i := range gs {
		if g := &gs[i]; g.t != nil {
			g.rpc, g.response = g.t.trySubmit(raft.RPC{Command: &raft.AppendEntriesRequest{RPCHeader: header(g.t.idOf(from)), Term: bs[i].term}})
		}
	}
	for i := range gs {
		if g := &gs[i]; g.t != nil && g.response == nil {
			g.response, _ = g.t.submit(ctx, g.rpc)
		}
	}
	as := make([]heartbeatResponse, len(bs))
	for i := range gs {
		g := &gs[i]
		if g.response == nil {
			continue
		}
		resp, err := g.t.awaitResponse(ctx, g.response)
		r, ok := resp.(*raft.AppendEntriesResponse)
		if err != nil || !ok {
			continue
		}
		as[i] = heartbeatResponse{raftResponse: g.t.fromAppendEntriesResponse(r), commit: g.t.knownCommit.Load()}
		as[i].flags |= flagHandled
	}
	return encodeHeartbeatResponses(as), nil
}

// isUpToDate reports whether a follower already knows everything in an AppendEntries without entries: the last index
// and the commit index. Raft keeps sending such messages while a group is idle. They are elided only while the
// follower accepts heartbeats of the same term, because otherwise its response could matter.
//
// A follower that has restarted still has its log, but has lost the commit index. Its next heartbeat response shows
// that.
func (p *Progress) isUpToDate(args *raft.AppendEntriesRequest, timeout time.Duration) bool {
	return p.matchedTerm == args.Term && p.matched == args.PrevLogEntry &&
		p.heartbeatTerm == args.Term && (p.knownCommit >= args.LeaderCommitIndex || mutant.On(mutant.CommitUntold)) &&
		(time.Since(p.heartbeatAt) < timeout || mutant.On(mutant.SilenceIsConsent))
}
