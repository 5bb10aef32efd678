package exec

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/shardgroup"
)

// An optimistic read sends one request to each node, for all groups that it leads:
//
//	KindGlance:    version u8 = 1 | n, scan.Request … → version | (scan.Result, fsm.ReadSet) …
//	KindUnchanged: version u8 = 1 | n, (group, fsm.ReadSet) … | from level 5 on, n votes → version | unchanged u8 …
//
// A node that does not lead one of the groups rejects the request.

// maxPeerGroups bounds the groups of one request.
const maxPeerGroups = 1 << 12

// readRemote reads at the leaders on other nodes.
func (f *findExecution) readRemote(ctx context.Context, template *scan.Request, byNode map[placement.NodeID][]*shardCursor) error {
	nodes := slices.Sorted(maps.Keys(byNode))
	responses, errs := make([][]byte, len(nodes)), make([]error, len(nodes))
	f.r.Parallel(len(nodes), func(n int) {
		body := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(len(byNode[nodes[n]])))
		for _, c := range byNode[nodes[n]] {
			q := f.request(template, c)
			body = field.AppendBytes(body, q.AppendPeer(nil))
		}
		responses[n], errs[n] = f.r.Call(ctx, nodes[n], api.KindGlance, body, 0)
	})
	err := errors.Join(errs...)
	for n := 0; n < len(nodes) && err == nil; n++ {
		d := router.ReadPeer(responses[n])
		err = f.optimistic.addEncoded(&d.Reader, byNode[nodes[n]])
		err = errors.Join(err, d.End())
	}
	return err
}

// addEncoded adds a peerRead for each cursor to the read set.
func (o *optimisticRead) addEncoded(d *field.Reader, cursors []*shardCursor) (err error) {
	for _, c := range cursors {
		res := &scan.Result{}
		err = errors.Join(err, res.DecodePeer(d.Bytes(len(d.B))))
		seen := fsm.DecodeReadSet(d)
		o.add(c, res, &seen)
	}
	return err
}

// serveOptimistic serves KindGlance.
func (r *Executor) serveOptimistic(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	out := []byte{router.PeerVersion}
	for range d.Count(2, maxPeerGroups) {
		read, err := r.readForPeer(ctx, d.Bytes(len(d.B)))
		if err != nil {
			return nil, err
		}
		out = read.append(out)
	}
	if bad := router.Malformed(d.End(), "query"); bad != nil {
		return nil, bad
	}
	return out, nil
}

// peerRead is what a leader has read for a gateway.
type peerRead struct {
	group  placement.GroupID
	leader router.Group
	result *scan.Result
	seen   *fsm.ReadSet
}

func (p *peerRead) append(dst []byte) []byte {
	return p.seen.Append(field.AppendBytes(dst, p.result.AppendPeer(nil)))
}

// readForPeer runs an encoded scan.Request.
func (r *Executor) readForPeer(ctx context.Context, request []byte) (peerRead, error) {
	var q scan.Request
	if err := q.DecodePeer(request); err != nil {
		return peerRead{}, router.Malformed(err, "query")
	}
	g, e := r.LocalLeader(q.Group)
	if e != nil {
		return peerRead{}, e
	}
	res, seen, err := readTracked(query.WithResolver(ctx, r.Plugins), g, &q)
	if errors.Is(err, fsm.ErrReadTooLarge) {
		return peerRead{}, api.Refuse(api.CodeQueryTooLarge, "%v", err)
	}
	if err != nil {
		return peerRead{}, r.ToReadError(err, router.Subject{})
	}
	r.countFind(ctx, &q, res)
	return peerRead{q.Group, g, res, seen}, nil
}

// validateRemote validates at the leaders on other nodes.
func (f *findExecution) validateRemote(ctx context.Context, by map[placement.NodeID][]*groupRead) {
	nodes := slices.Sorted(maps.Keys(by))
	f.r.Parallel(len(nodes), func(n int) {
		of := by[nodes[n]]
		body := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(len(of)))
		for _, p := range of {
			body = p.seen.Append(binary.AppendUvarint(body, uint64(p.group)))
		}
		for i := 0; i < len(of) && f.view.Level >= placement.Level5; i++ {
			body = appendVote(body, f.r.voteIn(f.view, of[i].group))
		}
		response, err := f.r.Call(ctx, nodes[n], api.KindUnchanged, body, 0)
		if err != nil || len(response) != 1+len(of) || response[0] != router.PeerVersion {
			return
		}
		for i, p := range of {
			p.valid = response[1+i] == 1
		}
	})
}

// serveUnchanged serves KindUnchanged.
func (r *Executor) serveUnchanged(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	n := d.Count(5, maxPeerGroups)
	groups, seen := make([]router.Group, n), make([]fsm.ReadSet, n)
	ids := make([]placement.GroupID, n)
	for i := range groups {
		ids[i] = placement.GroupID(d.Uvarint32())
		if seen[i] = fsm.DecodeReadSet(&d.Reader); d.Err() != nil {
			break
		}
		var e *api.Error
		if groups[i], e = r.LocalLeader(ids[i]); e != nil {
			return nil, e
		}
	}
	var batch shardgroup.ConfirmationBatch
	if len(d.B) > 0 {
		for _, id := range ids {
			batch.AddVote(id, readVote(&d.Reader))
		}
	}
	if bad := router.Malformed(d.End(), "validation request"); bad != nil {
		return nil, bad
	}
	unchanged, err := r.validateForPeer(ctx, groups, seen, &batch)
	if err != nil {
		return nil, err
	}
	return append([]byte{router.PeerVersion}, unchanged...), nil
}

// validateForPeer returns a byte for each read, which is 1 if its rows are unchanged.
func (r *Executor) validateForPeer(ctx context.Context, groups []router.Group, seen []fsm.ReadSet, batch *shardgroup.ConfirmationBatch) ([]byte, error) {
	waits := make([]func(context.Context) (bool, error), len(groups))
	for i, g := range groups {
		waits[i] = g.BeginReadSetValidation(&seen[i], batch)
	}
	batch.Send()
	out := make([]byte, 0, len(groups))
	for _, wait := range waits {
		unchanged, err := wait(ctx)
		if err != nil {
			return nil, r.ToReadError(err, router.Subject{})
		}
		out = append(out, router.BoolByte(unchanged))
	}
	return out, nil
}
