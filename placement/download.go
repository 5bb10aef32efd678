package placement

import (
	"context"
	"fmt"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
)

// From Level5 on, a state may exceed a frame. A node that needs the whole of a large one gets an offer, and then
// requests its parts in order. All three messages are
//
//	| version u8 | kindPart | checksum, size, offset uvarint | data |
//
// and only a part has data. The checksum identifies the state, so parts of two states are never combined.

// partBytes is the size of a part, and of the largest state that is sent at once.
const partBytes = 1 << 20

type statePart struct {
	checksum, size uint64 // of the whole encoded state
	offset         uint64
	data           []byte
}

func (p *statePart) fields(f *codec) {
	number(f, &p.checksum, &p.size, &p.offset)
	f.bytes(&p.data)
	f.require(p.size <= maxCacheBytes && p.offset < p.size, "a part outside of its state")
}

func (p statePart) encode() []byte { return encodeRecord(kindPart, p.fields) }

func decodePart(b []byte) (p statePart, err error) {
	err = decodeRecord(b, kindPart, p.fields)
	return p, err
}

// encodedState caches the encoding of the last state sent, because watchers on many nodes request the same one.
type encodedState struct {
	mu    sync.Mutex
	view  *View     // guarded by mu
	bytes []byte    // guarded by mu
	offer statePart // guarded by mu; zero: the state is sent at once
}

// response returns the state v, or an offer, for a node whose state is at the log index have. An offer stays valid
// while m has the entries that follow it, so that changes do not restart downloads. m is nil on a node that is not a
// member.
func (c *encodedState) response(v *View, m *Machine, have uint64) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	isUseful := c.offer.size > 0 && c.view.Applied > have
	if isUseful && m != nil && m.entriesAfter(c.view.Applied, c.view.Catalog) != nil {
		return c.offer.encode()
	}
	if c.view != v {
		c.view = v
		c.bytes = encodeState(v.State)
		c.offer = statePart{}
		if v.Level >= Level5 && len(c.bytes) > partBytes {
			c.offer = statePart{checksum: xxhash.Sum64(c.bytes), size: uint64(len(c.bytes))}
		}
	}
	if c.offer.size > 0 {
		return c.offer.encode()
	}
	return c.bytes
}

// part serves the request for a part.
func (c *encodedState) part(request []byte) ([]byte, error) {
	p, err := decodePart(request)
	if err != nil {
		return nil, api.Refuse(api.CodeBadRequest, "request for a part of the catalog: %v", err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if p.checksum != c.offer.checksum || p.size != c.offer.size {
		return nil, api.Refuse(api.CodeUnavailable, "the catalog has changed too much during its download (retry)")
	}
	p.data = c.bytes[p.offset:min(p.size, p.offset+partBytes)]
	return p.encode(), nil
}

// download fetches and publishes the state that a node has offered in place of have. ctx bounds only the wait for
// another download. Each part has its own timeout, because the whole may take longer than any caller waits.
func (s *Service) download(ctx context.Context, node NodeID, have *View, offer []byte) error {
	want, err := decodePart(offer)
	if err != nil {
		return err
	}
	select {
	case s.downloading <- struct{}{}:
		defer func() { <-s.downloading }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.View() != have {
		return ctx.Err() // log entries may be enough now
	}
	encoded := make([]byte, 0, want.size)
	for want.offset < want.size {
		data, err := s.fetchPart(node, want)
		if err != nil {
			return err
		}
		encoded = append(encoded, data...)
		want.offset += uint64(len(data))
	}
	if xxhash.Sum64(encoded) != want.checksum {
		return fmt.Errorf("%w: checksum of the state from %s", ErrDamaged, node)
	}
	state, err := decodeState(encoded)
	if err != nil {
		return err
	}
	s.publish(NewView(state))
	return nil
}

func (s *Service) fetchPart(node NodeID, want statePart) ([]byte, error) {
	ctx, cancel := context.WithTimeout(s.ctx, s.opts.PollTimeout+s.attemptTimeout())
	defer cancel()
	body, err := s.opts.Peers.Call(ctx, node, api.KindPlacementWait, want.encode())
	if err != nil {
		return nil, err
	}
	p, err := decodePart(body)
	if err == nil && len(p.data) == 0 {
		return nil, fmt.Errorf("%w: an empty part of the state from %s", ErrDamaged, node)
	}
	return p.data, err
}
