package exec

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
)

// A gateway that lacks replicas would contact each leader twice: to read, and to validate. Instead it sends a log
// index that it knew to be applied before the find began, and the leader validates from there as soon as it has read.
// If all reads pass, their rows were current when the find began. Otherwise the usual validation follows.
//
//	KindValidatedRead: version u8 = 1 | n, (scan.Request, log index uvarint, vote) …
//	                 → version | (scan.Result, fsm.ReadSet) … | (term uvarint, unchanged u8) …

// logPosition is a log index that a leader has applied. It counts only for that leader and term, because a
// recovery can shorten the log.
type logPosition struct {
	leader      placement.NodeID
	term, index uint64
	learned     time.Time
}

// knownPositions has two positions of each group. Under load, the latest one is often younger than a find.
type knownPositions struct {
	mu sync.Mutex
	of map[placement.GroupID][2]logPosition // guarded by mu; the latest first
}

// earlierPosition is how long the second position stays.
const earlierPosition = 50 * time.Millisecond

// before returns a position that was known before a time, or the zero value.
func (k *knownPositions) before(g placement.GroupID, t time.Time) logPosition {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range k.of[g] {
		if p.learned.Before(t) || mutant.On(mutant.PositionLearnedLate) {
			return p
		}
	}
	return logPosition{}
}

func (k *knownPositions) learn(g placement.GroupID, p logPosition) {
	p.learned = time.Now()
	k.mu.Lock()
	defer k.mu.Unlock()
	known := k.of[g]
	if p.learned.Sub(known[1].learned) > earlierPosition {
		known[1] = known[0]
	}
	known[0] = p
	k.of[g] = known
}

// suitsOneRound reports whether a validated find may need a group of which this node has no replica.
func (f *findExecution) suitsOneRound() bool {
	return f.view.Level >= placement.Level5 && slices.ContainsFunc(f.groups, func(p part) bool {
		_, isLocal := f.r.Opts.Groups.Group(p.group)
		return !isLocal
	})
}

// readInOneRound reads and validates at the leaders.
func (f *findExecution) readInOneRound(ctx context.Context, template *scan.Request, open []*shardCursor) error {
	o := f.optimistic
	if o.began.IsZero() {
		o.began = time.Now()
	}
	byNode := map[placement.NodeID][]*shardCursor{}
	known := make(map[placement.GroupID]logPosition, len(open))
	for _, c := range open {
		_, node := f.r.Locate(f.view, c.group, 0)
		if node == "" {
			return errTooLarge
		}
		byNode[node] = append(byNode[node], c)
		known[c.group] = f.r.positions.before(c.group, o.began)
	}
	nodes := slices.Sorted(maps.Keys(byNode))
	responses, errs := make([][]byte, len(nodes)), make([]error, len(nodes))
	f.r.Parallel(len(nodes), func(n int) {
		cursors := byNode[nodes[n]]
		body := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(len(cursors)))
		for _, c := range cursors {
			q := f.request(template, c)
			body = field.AppendBytes(body, q.AppendPeer(nil))
			body = binary.AppendUvarint(body, known[c.group].index)
			body = appendVote(body, f.r.voteIn(f.view, c.group))
		}
		if nodes[n] == f.r.Opts.Self {
			responses[n], errs[n] = f.r.serveValidatedRead(ctx, body)
		} else {
			responses[n], errs[n] = f.r.Call(ctx, nodes[n], api.KindValidatedRead, body, 0)
		}
	})
	for n, node := range nodes {
		if errs[n] != nil || f.addValidated(responses[n], node, byNode[node], known) != nil {
			return errTooLarge
		}
	}
	return nil
}

// addValidated adds the response of a node to the read set.
func (f *findExecution) addValidated(response []byte, node placement.NodeID, cursors []*shardCursor, known map[placement.GroupID]logPosition) error {
	o, d := f.optimistic, router.ReadPeer(response)
	first := len(o.reads)
	err := o.addEncoded(&d.Reader, cursors)
	for i := first; i < len(o.reads) && err == nil; i++ {
		read, sent := &o.reads[i], known[o.reads[i].group]
		term, isUnchanged := d.Uvarint(), d.U8() == 1
		read.settled = isUnchanged && sent.leader == node && sent.term == term
		f.r.positions.learn(read.group, logPosition{leader: node, term: term, index: read.seen.Since})
	}
	return errors.Join(err, d.End())
}

// serveValidatedRead serves KindValidatedRead.
func (r *Executor) serveValidatedRead(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	out := []byte{router.PeerVersion}
	n := d.Count(5, maxPeerGroups)
	groups, seen := make([]router.Group, n), make([]fsm.ReadSet, n)
	var batch shardgroup.ConfirmationBatch
	for i := range n {
		read, err := r.readForPeer(ctx, d.Bytes(len(d.B)))
		if err != nil {
			return nil, err
		}
		out = read.append(out)
		groups[i], seen[i] = read.leader, *read.seen
		if since := d.Uvarint(); !mutant.On(mutant.PositionIgnored) {
			seen[i].Since = min(seen[i].Since, since)
		}
		batch.AddVote(read.group, readVote(&d.Reader))
	}
	if bad := router.Malformed(d.End(), "query"); bad != nil {
		return nil, bad
	}
	unchanged, err := r.validateForPeer(ctx, groups, seen, &batch)
	if err != nil {
		return nil, err
	}
	for i, g := range groups {
		_, term, _ := g.Leader()
		out = append(binary.AppendUvarint(out, term), unchanged[i])
	}
	return out, nil
}
