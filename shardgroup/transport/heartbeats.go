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

// The heartbeats of all groups that a node leads go to another node together:
//
//	raft of g1 ── AppendEntries ─┐               ┌─► raft of g1
//	raft of g2 ── AppendEntries ─┼─ one message ─┼─► raft of g2
//	raft of g5 ── AppendEntries ─┘               └─► raft of g5
//
// Each is a heartbeat that raft has asked for, and the main loop of the
// follower's raft takes and answers it, as if it had come alone. So nothing
// stands for a group whose leader is gone, and followers notice that as ever.
// One that is accepted goes once more, with the next message, before raft gets the
// answer. So raft asks half as often, and each time wakes the node. Raft gets the
// answers of a group's followers at alternating beats (rest.go).
// A follower whose main loop does not answer soon keeps nobody waiting: its
// heartbeat goes again, alone.
//
// All integers are big-endian.
//
//	request | version u8 = 1 | count u32 | count × (group u32, term u64) |
//	answer  | version u8 = 1 | count u32 | count × (flags u8, term u64, last index u64, commit u64) |
const (
	heartbeatsVersion = 1
	heartbeatsHead    = 1 + 4
	heartbeatBytes    = 4 + 8
	heartbeatAnswered = 1 + 8 + 8 + 8
	maxHeartbeats     = 1 << 16

	// heartbeatPatience is how long a message waits for the main loops of its
	// groups, which may be writing to disk.
	heartbeatPatience = 20 * time.Millisecond
)

// flagTaken is in a heartbeat's answer if raft has answered it.
const flagTaken = 1 << 3

// heartbeats are those that wait to go over one connection.
type heartbeats struct {
	mu      sync.Mutex
	waiting []*heartbeat // guarded by mu; of the next message
	next    time.Time    // guarded by mu; when that may go
}

// heartbeat is one of a group, on its way.
type heartbeat struct {
	group  placement.GroupID
	term   uint64
	answer chan heartbeatAnswer // of capacity 1

	// again is told of an answer before it is given to raft, and says whether the
	// heartbeat goes once more first. beat numbers the moment at which it went.
	again func(a *heartbeatAnswer, beat int) bool
}

// heartbeatAnswer is what a follower's raft says to a heartbeat. Commit is up to
// where it has been told, since it started, that entries are committed.
type heartbeatAnswer struct {
	answer
	commit uint64
	err    error // there is no answer
}

// heartbeatTogether sends a heartbeat with those of other groups, and waits for its
// answer. False: it has to go alone.
func (t *RaftTransport) heartbeatTogether(id raft.ServerID, args *raft.AppendEntriesRequest) (heartbeatAnswer, bool) {
	if t.o.HeartbeatEvery <= 0 {
		return heartbeatAnswer{}, false
	}
	node, incarnation := SplitServerID(id)
	l, err := t.peers.link(node, classControl)
	if err != nil {
		return heartbeatAnswer{}, false
	}
	conn := l.ready()
	if conn == nil || incarnation != "" && conn.peer.Incarnation != incarnation || conn.peer.Messages < messagesHeartbeats {
		return heartbeatAnswer{}, false
	}
	b := &heartbeat{group: t.group, term: args.Term, answer: make(chan heartbeatAnswer, 1)}
	begun, timeout := time.Now(), t.o.RoundTrip.Extend(t.o.Timeout, 1)
	send := func() { t.peers.sendHeartbeats(conn, t.o.HeartbeatEvery, timeout) }
	place := slices.Index(t.otherVoters(), id)
	b.again = func(a *heartbeatAnswer, beat int) bool {
		if a.err != nil || a.flags&flagTaken == 0 {
			return false
		}
		t.progressed(id, args.Term, a)
		if t.ctx.Err() != nil || a.flags&flagSuccess == 0 || a.term != args.Term || time.Since(begun) > t.o.HeartbeatEvery {
			return false
		}
		if place >= 0 && (beat+place)%2 == 0 {
			return false
		}
		conn.heartbeats.add(b, send)
		return true
	}
	conn.heartbeats.add(b, send)
	// Raft has one heartbeat in flight, and its lease cannot be extended. Over a long distance it therefore gets
	// the previous answer if that is recent, and heartbeats overlap. Reads do not rely on the lease.
	var overdue <-chan time.Time
	if t.o.RoundTrip.Extend(0, 1) > t.o.HeartbeatEvery {
		overdue = time.After(t.o.HeartbeatEvery)
	}
	for {
		select {
		case a := <-b.answer:
			return a, a.err != nil || a.flags&flagTaken != 0
		case <-overdue:
			if p := t.Progress(id); p.toldTerm == args.Term && time.Since(p.toldAt) < t.o.Timeout {
				return heartbeatAnswer{answer: answer{term: args.Term, last: p.LastIndex, flags: flagSuccess}}, true
			}
		case <-t.ctx.Done():
			return heartbeatAnswer{err: errShut}, true
		}
	}
}

// add puts a heartbeat into the next message. The first one has that sent.
func (h *heartbeats) add(b *heartbeat, send func()) {
	h.mu.Lock()
	h.waiting = append(h.waiting, b)
	first, wait := len(h.waiting) == 1, time.Until(h.next)
	h.mu.Unlock()
	if first {
		time.AfterFunc(max(wait, 0), send)
	}
}

// sendHeartbeats sends those that wait for a connection. It does not wait.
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
		if err == nil && p.isCut() {
			err = errCut
		}
		var answers []heartbeatAnswer
		if err == nil {
			answers, err = decodeHeartbeatAnswers(body, len(sent))
		}
		for i, b := range sent {
			a := heartbeatAnswer{err: err}
			if err == nil {
				a = answers[i]
			}
			if !b.again(&a, int(now.Sub(p.made)/every)) {
				b.answer <- a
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

// nextBeat is when the next message may go, at most every after now. The messages to all nodes
// go at the same moments, so that they wake this node once.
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

func encodeHeartbeatAnswers(as []heartbeatAnswer) []byte {
	b := make([]byte, 0, heartbeatsHead+len(as)*heartbeatAnswered)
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

func decodeHeartbeatAnswers(b []byte, want int) ([]heartbeatAnswer, error) {
	n, b, err := heartbeatCount(b, heartbeatAnswered)
	if err != nil {
		return nil, err
	}
	if n != want {
		return nil, bodyError("%d heartbeats are answered, %d were sent", n, want)
	}
	as := make([]heartbeatAnswer, n)
	for i := range as {
		as[i].flags = b[0]
		as[i].term = binary.BigEndian.Uint64(b[1:])
		as[i].last = binary.BigEndian.Uint64(b[9:])
		as[i].commit = binary.BigEndian.Uint64(b[17:])
		b = b[heartbeatAnswered:]
	}
	return as, nil
}

// heartbeatCount reads the head of a message whose elements have size bytes.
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

// serveHeartbeats gives another node's heartbeats to the groups that run here.
func (p *Peers) serveHeartbeats(ctx context.Context, from *peerInfo, body []byte) ([]byte, error) {
	bs, err := decodeHeartbeats(body)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, heartbeatPatience)
	defer cancel()
	type given struct {
		t      *RaftTransport // nil: it runs no replica here
		rpc    raft.RPC
		answer <-chan raft.RPCResponse // nil: raft has not taken it
	}
	gs := make([]given, len(bs))
	p.mu.RLock()
	for i := range bs {
		gs[i].t = p.groups[bs[i].group]
	}
	p.mu.RUnlock()
	// Those whose main loop is busy come last, so that the others need not wait.
	for i := range gs {
		if g := &gs[i]; g.t != nil {
			g.rpc, g.answer = g.t.offer(raft.RPC{Command: &raft.AppendEntriesRequest{RPCHeader: header(g.t.idOf(from)), Term: bs[i].term}})
		}
	}
	for i := range gs {
		if g := &gs[i]; g.t != nil && g.answer == nil {
			g.answer, _ = g.t.hand(ctx, g.rpc)
		}
	}
	as := make([]heartbeatAnswer, len(bs))
	for i := range gs {
		g := &gs[i]
		if g.answer == nil {
			continue
		}
		resp, err := g.t.answered(ctx, g.answer)
		r, ok := resp.(*raft.AppendEntriesResponse)
		if err != nil || !ok {
			continue
		}
		as[i] = heartbeatAnswer{answer: g.t.appended(r), commit: g.t.told.Load()}
		as[i].flags |= flagTaken
	}
	return encodeHeartbeatAnswers(as), nil
}

// knows says whether a follower knows everything that a message without entries
// would tell it: where the log ends, and up to where it is committed. Raft sends
// such messages for as long as a group is idle. The message is left out only while
// heartbeats of the same term are answered: else its answer would be news.
//
// A follower that has started again has its log, and has to be told what is
// committed. It says so with its next heartbeat.
func (p *Progress) knows(args *raft.AppendEntriesRequest, timeout time.Duration) bool {
	return p.matchedTerm == args.Term && p.matched == args.PrevLogEntry &&
		p.toldTerm == args.Term && (p.told >= args.LeaderCommitIndex || mutant.On(mutant.CommitUntold)) &&
		(time.Since(p.toldAt) < timeout || mutant.On(mutant.SilenceIsConsent))
}
