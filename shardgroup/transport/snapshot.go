package transport

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// chunkTimeout is how long one chunk of a snapshot may take. A receiver that needs longer for a megabyte is
// considered failed.
const chunkTimeout = 30 * time.Second

// idleStream is how long an inbound snapshot may go without a chunk before it can be replaced. It is checked only
// when another transfer begins.
const idleStream = 2 * chunkTimeout

// Sized is a snapshot whose size is expensive to compute. The transport calls Size only after it has reached the
// follower.
type Sized interface{ Size() (int64, error) }

// InstallSnapshot sends a snapshot. It uses data's WriteTo method if there is one, and takes the size from data if it
// is Sized. The follower's raft learns of the snapshot only when all of it has arrived.
func (t *RaftTransport) InstallSnapshot(id raft.ServerID, _ raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if args.LastLogTerm > args.Term {
		return errDeposed
	}
	w := &chunkWriter{t: t, id: id, stream: rand.Uint64()}
	defer w.close()
	if err := w.dial(); err != nil {
		return err
	}
	if s, ok := data.(Sized); ok {
		if err := w.probe(); err != nil {
			return err
		}
		size, err := s.Size()
		if err != nil {
			return fmt.Errorf("transport: snapshot of %s: %w", t.group, err)
		}
		args.Size = size
	}
	if err := w.send(stepBegin, appendMeta(nil, args), chunkTimeout); err != nil {
		return err
	}
	if err := w.copy(data); err != nil {
		w.abort()
		return err
	}
	if w.sent != args.Size {
		w.abort()
		return fmt.Errorf("transport: snapshot of %s has %d bytes, %d were announced", t.group, w.sent, args.Size)
	}
	if err := w.send(stepEnd, binary.BigEndian.AppendUint64(nil, uint64(w.sent)), t.o.InstallTimeout); err != nil {
		return err
	}
	a, err := decodeRaftResponse(w.response)
	if err != nil {
		return err
	}
	*resp = raft.InstallSnapshotResponse{RPCHeader: header(id), Term: a.term, Success: a.flags&flagSuccess != 0}
	return nil
}

// chunkWriter splits a snapshot into chunks and sends them over a dedicated connection.
type chunkWriter struct {
	t      *RaftTransport
	id     raft.ServerID
	stream uint64
	conn   *peerConn

	sent     int64  // acknowledged by the receiver, or in buf
	buf      []byte // the chunk being filled
	response []byte // to the last chunk
}

func (w *chunkWriter) dial() (err error) {
	ctx, cancel := context.WithTimeout(w.t.ctx, w.t.peers.o.DialTimeout)
	defer cancel()
	node, incarnation := SplitServerID(w.id)
	w.conn, err = w.t.peers.dial(ctx, node, incarnation)
	return err
}

func (w *chunkWriter) copy(data io.Reader) error {
	if _, err := io.Copy(w, data); err != nil {
		return err
	}
	return w.flush()
}

// Write buffers bytes and sends every full chunk.
func (w *chunkWriter) Write(p []byte) (int, error) {
	total := len(p)
	for len(p) > 0 {
		if w.buf == nil {
			w.buf = make([]byte, 0, chunkBytes)
		}
		n := min(len(p), chunkBytes-len(w.buf))
		w.buf = append(w.buf, p[:n]...)
		w.sent += int64(n)
		p = p[n:]
		if len(w.buf) == chunkBytes {
			if err := w.flush(); err != nil {
				return 0, err
			}
		}
	}
	return total, nil
}

func (w *chunkWriter) flush() error {
	if len(w.buf) == 0 {
		return nil
	}
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(w.buf)), uint64(w.sent-int64(len(w.buf))))
	b = append(b, w.buf...)
	w.buf = w.buf[:0]
	return w.send(stepData, b, chunkTimeout)
}

func (w *chunkWriter) send(step byte, rest []byte, timeout time.Duration) error {
	if w.t.ctx.Err() != nil {
		return errShut
	}
	ctx, cancel := context.WithTimeout(w.t.ctx, timeout)
	defer cancel()
	b := appendGroup(make([]byte, 0, 5+chunkHeader+len(rest)), w.t.group)
	b = binary.BigEndian.AppendUint64(append(b, step), w.stream)
	b = append(b, rest...)
	response, err := w.conn.Call(ctx, api.KindRaftSnapshot, b)
	w.response = response
	return err
}

// probe checks whether the follower would accept a snapshot now. It aborts a transfer that never began. Every build
// responds to that with BadRequest, if it runs the group.
func (w *chunkWriter) probe() error {
	err := w.send(stepAbort, nil, chunkTimeout)
	if api.CodeOf(err) == api.CodeBadRequest {
		return nil
	}
	return err
}

// abort tells the receiver that the transfer has ended. Otherwise the receiver would notice only later.
func (w *chunkWriter) abort() {
	if w.conn != nil {
		_ = w.send(stepAbort, nil, time.Second)
	}
}

func (w *chunkWriter) close() {
	if w.conn != nil {
		_ = w.conn.Close()
	}
}

// streamKey identifies an inbound snapshot.
type streamKey struct {
	from   placement.NodeID
	stream uint64
}

// stream is an inbound snapshot.
type stream struct {
	meta raft.InstallSnapshotRequest // constant
	last atomic.Int64                // arrival of the last chunk, in Unix nanoseconds

	mu      sync.Mutex
	staging Staging // guarded by mu; nil: ended
	got     int64   // guarded by mu
}

// end releases the staging. Only the first call has an effect.
func (s *stream) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endLocked()
}

func (s *stream) endLocked() {
	if s.staging != nil {
		s.staging.Release()
		s.staging = nil
	}
}

// serveChunk handles one chunk of a snapshot.
func (t *RaftTransport) serveChunk(ctx context.Context, from *peerInfo, body []byte) ([]byte, error) {
	if len(body) < chunkHeader {
		return nil, bodyError("snapshot piece of %d bytes is too short", len(body))
	}
	step := body[0]
	key := streamKey{from: from.Node, stream: binary.BigEndian.Uint64(body[1:])}
	body = body[chunkHeader:]
	if step == stepBegin {
		return nil, t.beginStream(key, from, body)
	}
	t.mu.Lock()
	s := t.streams[key]
	if step != stepData {
		delete(t.streams, key)
	}
	t.mu.Unlock()
	if s == nil {
		if step == stepAbort { // it may be a probe
			if err := t.ready(); err != nil {
				return nil, err
			}
		}
		return nil, bodyError("no snapshot is being received under this number")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.staging == nil {
		return nil, bodyError("the snapshot was given up")
	}
	switch step {
	case stepData:
		if err := s.takeLocked(body); err != nil {
			t.drop(key, s)
			s.endLocked()
			return nil, err
		}
		return nil, nil
	case stepEnd:
		defer s.endLocked()
		return t.finishStream(ctx, s, body)
	case stepAbort:
		s.endLocked()
		return nil, nil
	default:
		s.endLocked()
		return nil, bodyError("snapshot piece has unknown step %d", step)
	}
}

// ready returns an error if this replica cannot accept a snapshot now.
func (t *RaftTransport) ready() error {
	if why := t.rejectErr.Load(); why != nil {
		return *why
	}
	return t.o.Receiver.Ready()
}

func (t *RaftTransport) beginStream(key streamKey, from *peerInfo, body []byte) error {
	if err := t.ready(); err != nil {
		return err
	}
	s := &stream{}
	s.last.Store(time.Now().UnixNano())
	if err := decodeMeta(body, &s.meta); err != nil {
		return err
	}
	s.meta.RPCHeader = header(t.idOf(from))
	s.meta.Leader = s.meta.Addr

	// Only one transfer runs at a time. A second one is from another leader, or the first one's sender gave up
	// without an abort.
	t.mu.Lock()
	var old []*stream
	for k, o := range t.streams {
		idle := time.Since(time.Unix(0, o.last.Load()))
		if s.meta.Term <= o.meta.Term && k.from != key.from && idle < idleStream {
			t.mu.Unlock()
			return fmt.Errorf("transport: a snapshot of %s is being received from %s already", t.group, k.from)
		}
		delete(t.streams, k)
		old = append(old, o)
	}
	t.mu.Unlock()
	for _, o := range old {
		o.end()
	}
	staging, err := t.o.Receiver.ReceiveSnapshot(&s.meta)
	if err != nil {
		return err
	}
	s.staging = staging
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.streams == nil {
		s.end()
		return errShut
	}
	t.streams[key] = s
	return nil
}

func (t *RaftTransport) drop(key streamKey, s *stream) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.streams[key] == s {
		delete(t.streams, key)
	}
}

func (s *stream) takeLocked(body []byte) error {
	if len(body) < 8 {
		return bodyError("snapshot piece has no offset")
	}
	if at := binary.BigEndian.Uint64(body); at != uint64(s.got) {
		return bodyError("snapshot piece is for offset %d, %d is next", at, s.got)
	}
	body = body[8:]
	if int64(len(body)) > s.meta.Size-s.got {
		return bodyError("snapshot is longer than the %d bytes announced", s.meta.Size)
	}
	if _, err := s.staging.Write(body); err != nil {
		return err
	}
	s.got += int64(len(body))
	s.last.Store(time.Now().UnixNano())
	return nil
}

// finishStream passes the complete snapshot to raft.
func (t *RaftTransport) finishStream(ctx context.Context, s *stream, body []byte) ([]byte, error) {
	if len(body) != 8 || binary.BigEndian.Uint64(body) != uint64(s.got) || s.got != s.meta.Size {
		return nil, bodyError("snapshot ends after %d bytes, %d were announced", s.got, s.meta.Size)
	}
	r, err := s.staging.Finish()
	if err != nil {
		return nil, err
	}
	meta := s.meta
	v, err := t.toRaft(ctx, raft.RPC{Command: &meta, Reader: r})
	if err != nil {
		return nil, err
	}
	resp, ok := v.(*raft.InstallSnapshotResponse)
	if !ok {
		return nil, fmt.Errorf("transport: raft answered %T", v)
	}
	return appendRaftResponse(nil, granted(resp.Term, resp.Success)), nil
}

// memoryReceiver receives small snapshots into memory.
type memoryReceiver struct{}

// MaxMemorySnapshot bounds what is received into memory.
const MaxMemorySnapshot = 256 << 20

func (memoryReceiver) Ready() error { return nil }

func (memoryReceiver) ReceiveSnapshot(meta *raft.InstallSnapshotRequest) (Staging, error) {
	if meta.Size > MaxMemorySnapshot {
		return nil, fmt.Errorf("transport: snapshot of %d bytes is too large for this group, at most %d are taken", meta.Size, MaxMemorySnapshot)
	}
	return &memoryStaging{}, nil
}

type memoryStaging struct{ bytes.Buffer }

func (s *memoryStaging) Finish() (io.Reader, error) { return &s.Buffer, nil }

func (s *memoryStaging) Release() {}
