package replay

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/txn/hlc"
)

// translator writes recorded requests for another cluster. That one gives collections other numbers
// and documents other timestamps, and has seen none of the request IDs. So the translator learns from
// each pair of answers which timestamp and which cursor there stands for which one here.
type translator struct {
	now   func() uint64 // the cluster's clock
	began uint64        // when the recording did, by the clock there

	mu      sync.Mutex
	latest  uint64                          // guarded by mu; the largest timestamp in the answers here
	ids     map[api.RequestID]api.RequestID // guarded by mu
	times   map[uint64]uint64               // guarded by mu
	cursors map[string][]byte               // guarded by mu
	numbers map[string]uint32               // guarded by mu; of collections, by name
}

func newTranslator(now func() uint64, began time.Time) *translator {
	return &translator{now: now, began: uint64(hlc.FromMillis(began.UnixMilli())), ids: map[api.RequestID]api.RequestID{}, times: map[uint64]uint64{}, cursors: map[string][]byte{}, numbers: map[string]uint32{}}
}

// id is the same for all attempts under one recorded ID, so a retry is a retry again.
func (t *translator) id(old api.RequestID) api.RequestID {
	if old == (api.RequestID{}) {
		return old
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	id, ok := t.ids[old]
	if !ok {
		id.Time = t.now()
		_, _ = rand.Read(id.Random[:]) // never fails
		t.ids[old] = id
	}
	return id
}

func (t *translator) time(old uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now, ok := t.times[old]; ok {
		return now
	}
	return old // of a document that was there before
}

// moment is time for a snapshot. That of a transaction is in no answer: its client has
// chosen the present.
func (t *translator) moment(old uint64) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now, ok := t.times[old]; ok {
		return now
	}
	if old == 0 || old < t.began {
		return old
	}
	now := max(uint64(hlc.EndOf(hlc.Timestamp(t.now()).Time())), t.latest)
	t.times[old] = now
	return now
}

func (t *translator) cursor(old []byte) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now, ok := t.cursors[string(old)]; ok {
		return now
	}
	return old
}

// number asks what number a collection has.
func (t *translator) number(ctx context.Context, c *wire.Conn, name string, old uint32) uint32 {
	t.mu.Lock()
	n, ok := t.numbers[name]
	t.mu.Unlock()
	if ok || name == "" || old == 0 {
		return n
	}
	var info api.CollectionInfo
	if c.Do(ctx, api.KindCollection, &api.CollectionRequest{Name: name}, &info) != nil {
		return old // the request itself hears why
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.numbers[name] = info.ID
	return info.ID
}

func (t *translator) forget(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.numbers, name)
}

// messagesOf returns an empty request of a kind, and an empty frame of its answer. Without a request, the kind is
// not played. Without a frame, only the answer's code is compared.
func messagesOf(k api.Kind) (request, frame api.Message) {
	switch k {
	case api.KindWrite:
		return new(api.WriteRequest), new(api.WriteReply)
	case api.KindGet:
		return new(api.GetRequest), new(api.GetReply)
	case api.KindScan:
		return new(api.ScanRequest), new(api.ScanPage)
	case api.KindCount:
		return new(api.CountRequest), new(api.CountReply)
	case api.KindHistory:
		return new(api.HistoryRequest), new(api.HistoryReply)
	case api.KindFind:
		return new(api.FindRequest), new(api.FindPage)
	case api.KindAggregate:
		return new(api.AggregateRequest), new(api.AggregatePage)
	case api.KindCommit:
		return new(api.CommitRequest), new(api.CommitReply)
	case api.KindLock:
		return new(api.LockRequest), new(api.LockReply)
	case api.KindUnlock:
		return new(api.UnlockRequest), nil
	case api.KindEvaluate:
		return new(api.EvaluateRequest), new(api.EvaluateReply)
	case api.KindCreateCollection:
		return new(api.CreateCollectionRequest), nil
	case api.KindDropCollection:
		return new(api.DropCollectionRequest), nil
	}
	return nil, nil
}

// request is a recorded request as the other cluster understands it.
func (t *translator) request(ctx context.Context, c *wire.Conn, m api.Message) {
	switch q := m.(type) {
	case *api.WriteRequest:
		q.Epoch, q.Direct, q.Number = 0, false, t.number(ctx, c, q.Collection, q.Number)
		for i := range q.Items {
			q.Items[i].RequestID = t.id(q.Items[i].RequestID)
		}
	case *api.GetRequest:
		q.Epoch, q.Direct, q.AtTime = 0, false, t.moment(q.AtTime)
	case *api.ScanRequest:
		q.Cursor, q.AtTime = t.cursor(q.Cursor), t.moment(q.AtTime)
	case *api.HistoryRequest:
		q.Epoch, q.Direct = 0, false
	case *api.FindRequest:
		q.Cursor, q.AtTime, q.Seen = t.cursor(q.Cursor), t.moment(q.AtTime), 0
	case *api.AggregateRequest:
		if q.AtTime = t.moment(q.AtTime); q.Job != "" { // a new name for each replay, as for request IDs
			sum := sha256.Sum256([]byte(q.Job))
			id := t.id(api.RequestID{Random: [16]byte(sum[:16])})
			q.Job = hex.EncodeToString(id.Random[:])
		}
	case *api.CommitRequest:
		q.ID, q.Born = t.id(q.ID), 0
		t.parts(ctx, c, q.Collections)
	case *api.LockRequest:
		q.ID, q.Born, q.Direct = t.id(q.ID), 0, false
	case *api.UnlockRequest:
		q.ID, q.Direct = t.id(q.ID), false
		t.parts(ctx, c, q.Collections)
	case *api.CreateCollectionRequest:
		q.RequestID = t.id(q.RequestID)
		t.forget(q.Name)
	case *api.DropCollectionRequest:
		q.RequestID = t.id(q.RequestID)
		t.forget(q.Name)
	}
}

func (t *translator) parts(ctx context.Context, c *wire.Conn, all []api.TxnCollection) {
	for i := range all {
		p := &all[i]
		p.Number = t.number(ctx, c, p.Name, p.Number)
		for j := range p.Reads {
			p.Reads[j].At = t.time(p.Reads[j].At)
		}
		for j := range p.Ranges {
			p.Ranges[j].At = t.moment(p.Ranges[j].At)
		}
		for j := range p.Searches {
			p.Searches[j].At = t.moment(p.Searches[j].At)
		}
	}
}

// pair notes that a timestamp there is this one here.
func (t *translator) pair(old, now uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.latest = max(t.latest, now)
	if old != 0 && now != 0 && old != now {
		t.times[old] = now
	}
}

func (t *translator) pairCursor(old, now []byte) {
	if len(old) == 0 || len(now) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cursors[string(old)] = now
}

// learn notes what two answers to one request tell.
func (t *translator) learn(old, now *reply) {
	t.pair(old.time, now.time)
	t.pairCursor(old.cursor, now.cursor)
	if len(old.items) != len(now.items) {
		return
	}
	for i := range old.items {
		if old.items[i].id == now.items[i].id {
			t.pair(old.items[i].time, now.items[i].time)
		}
	}
}
