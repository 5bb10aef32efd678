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
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// Both looks of small queries at leaders on other nodes: one request for each node.
//
//	KindGlance:    version u8 = 1 | number of groups, a groupFind … → version | a groupFound, a Seen …
//	KindUnchanged: version u8 = 1 | number of groups, (group, a Seen) … → version | nothing has changed u8 …
//
// A node that does not lead one of the groups refuses.

// maxLookGroups bounds the groups of one request.
const maxLookGroups = 1 << 12

// lookElsewhere makes first looks at the leaders on other nodes.
func (f *finding) lookElsewhere(ctx context.Context, parts []glimpse, q *groupFind, by map[placement.NodeID][]int) bool {
	t := &f.terms
	q.filter = t.filter.Append(nil)
	if t.sort != nil {
		q.sort = t.sort.Append(nil)
	}
	if t.fields != nil {
		q.fields = t.fields.Append(nil)
	}
	if t.values != nil {
		q.values = t.values.Append(nil)
	}
	if t.update != nil {
		q.update = t.update.Append(nil)
	}
	nodes := slices.Sorted(maps.Keys(by))
	errs := make([]error, len(nodes))
	f.r.Parallel(len(nodes), func(n int) {
		of := by[nodes[n]]
		body := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(len(of)))
		for _, i := range of {
			one := *q
			one.Group, one.in, one.keys = parts[i].group, f.in(parts[i].part), parts[i].keys
			body = field.AppendBytes(body, one.encode())
		}
		answer, err := f.r.Call(ctx, nodes[n], api.KindGlance, body, 0)
		d := router.ReadPeer(answer)
		for _, i := range of {
			if err != nil {
				break
			}
			parts[i].found, err = decodeGroupFound(d.Bytes(len(d.B)), q.want)
			seen := fsm.ReadSeen(&d.Reader)
			parts[i].seen = &seen
		}
		if err == nil {
			err = d.End()
		}
		errs[n] = err
	})
	return !slices.ContainsFunc(errs, func(err error) bool { return err != nil })
}

// serveGlance serves KindGlance.
func (r *Executor) serveGlance(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	out := []byte{router.PeerVersion}
	for range d.Count(2, maxLookGroups) {
		q, bad := decodeGroupFind(d.Bytes(len(d.B)))
		if bad != nil {
			return nil, bad
		}
		g, e := r.LocalLeader(q.Group)
		if e != nil {
			return nil, e
		}
		found, seen, err := glanceHere(ctx, g, q)
		if errors.Is(err, fsm.ErrGlance) {
			return nil, api.Refuse(api.CodeQueryTooLarge, "%v", err)
		}
		if err != nil {
			return nil, r.ToReadError(err, router.Subject{})
		}
		out = seen.Append(field.AppendBytes(out, found.encode()))
	}
	if bad := router.Malformed(d.End(), "query"); bad != nil {
		return nil, bad
	}
	return out, nil
}

// unchangedElsewhere makes second looks at the leaders on other nodes.
func (f *finding) unchangedElsewhere(ctx context.Context, by map[placement.NodeID][]*glimpse) {
	nodes := slices.Sorted(maps.Keys(by))
	f.r.Parallel(len(nodes), func(n int) {
		of := by[nodes[n]]
		body := binary.AppendUvarint([]byte{router.PeerVersion}, uint64(len(of)))
		for _, p := range of {
			body = p.seen.Append(binary.AppendUvarint(body, uint64(p.group)))
		}
		answer, err := f.r.Call(ctx, nodes[n], api.KindUnchanged, body, 0)
		if err != nil || len(answer) != 1+len(of) || answer[0] != router.PeerVersion {
			return
		}
		for i, p := range of {
			p.same = answer[1+i] == 1
		}
	})
}

// serveUnchanged serves KindUnchanged.
func (r *Executor) serveUnchanged(ctx context.Context, body []byte) ([]byte, error) {
	d := router.ReadPeer(body)
	n := d.Count(5, maxLookGroups)
	groups, seen := make([]router.Group, n), make([]fsm.Seen, n)
	for i := range groups {
		id := placement.GroupID(d.Uvarint32())
		if seen[i] = fsm.ReadSeen(&d.Reader); d.Err() != nil {
			break
		}
		var e *api.Error
		if groups[i], e = r.LocalLeader(id); e != nil {
			return nil, e
		}
	}
	if bad := router.Malformed(d.End(), "second look"); bad != nil {
		return nil, bad
	}
	waits := make([]func(context.Context) (bool, error), n)
	for i, g := range groups {
		waits[i] = g.BeginUnchanged(&seen[i])
	}
	out := append(make([]byte, 0, 1+n), router.PeerVersion)
	for _, wait := range waits {
		same, err := wait(ctx)
		switch {
		case err != nil:
			return nil, r.ToReadError(err, router.Subject{})
		case same:
			out = append(out, 1)
		default:
			out = append(out, 0)
		}
	}
	return out, nil
}
