package node

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/placement"
)

const (
	// maxRecorded is how many bytes of requests and answers wait to be fetched. More are lost, for
	// clients must not wait for a recording.
	maxRecorded = 32 << 20
	// recordPage is how many bytes are fetched at a time, and the most that one request may have.
	recordPage = 4 << 20
	// recordPatience is how long a recording goes on that nobody fetches.
	recordPatience = 15 * time.Second
	// recordWait is how long a fetch waits for requests.
	recordWait = time.Second
)

// recorder keeps what clients send and get until it is fetched.
//
// Life of a recording: RecordBegin, RecordFetch … RecordFetch, RecordEnd. If its reader is gone, the
// timer ends it.
type recorder struct {
	mu     sync.Mutex
	last   uint64                    // guarded by mu; number of the newest recording
	began  time.Time                 // guarded by mu; zero: nothing is recorded
	conns  map[*wire.ConnInfo]uint64 // guarded by mu
	kept   []api.Recorded            // guarded by mu; in the order of their answers
	bytes  int                       // guarded by mu; of kept
	lost   uint64                    // guarded by mu; since the last fetch
	expiry *time.Timer               // guarded by mu
	some   chan struct{}             // guarded by mu; one signal that something is kept

	catalog uint64   // guarded by mu; the version from which vaults is
	vaults  [][]byte // guarded by mu; the names of the key vaults, encoded as strings
}

// recorded says which requests are recorded: those for documents, and those that make and drop
// collections. Logins and administration, which have secrets, are not.
func recorded(k api.Kind) bool {
	switch k {
	case api.KindWrite, api.KindGet, api.KindScan, api.KindCount, api.KindHistory, api.KindFind, api.KindAggregate,
		api.KindCommit, api.KindLock, api.KindUnlock, api.KindEvaluate, api.KindCreateCollection, api.KindDropCollection:
		return true
	}
	return false
}

// Record serves a RecordRequest.
func (n support) Record(ctx context.Context, req *api.RecordRequest) (*api.RecordPage, *api.Error) {
	r := &n.recorder
	if req.Act == api.RecordBegin {
		return n.beginRecording()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.began.IsZero() || req.Number != r.last {
		return nil, api.Refuse(api.CodeNotFound, "node %s discarded recording %d because it was not fetched for %v", n.self, req.Number, recordPatience)
	}
	switch req.Act {
	case api.RecordFetch:
		r.expiry.Reset(recordPatience)
		if len(r.kept) == 0 {
			some := r.some
			r.mu.Unlock()
			select {
			case <-some:
			case <-time.After(recordWait):
			case <-ctx.Done():
			}
			r.mu.Lock()
			if r.began.IsZero() || req.Number != r.last { // what is kept now is another recording's
				return &api.RecordPage{Number: req.Number}, nil
			}
		}
	case api.RecordEnd:
		n.clients.Record(nil, nil)
	default:
		return nil, api.Refuse(api.CodeBadRequest, "a recording is begun, fetched or ended, not %d", req.Act)
	}
	page := r.takeLocked()
	if req.Act == api.RecordEnd && !page.More {
		r.endLocked()
	}
	return page, nil
}

func (n support) beginRecording() (*api.RecordPage, *api.Error) {
	r := &n.recorder
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.began.IsZero() {
		return nil, api.Refuse(api.CodeUnavailable, "node %s is already recording for another client (wait until that ends)", n.self)
	}
	r.last++
	number := r.last
	r.began, r.conns, r.some = time.Now(), map[*wire.ConnInfo]uint64{}, make(chan struct{}, 1)
	r.expiry = time.AfterFunc(recordPatience, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.last == number && !r.began.IsZero() {
			n.clients.Record(nil, nil)
			r.endLocked()
		}
	})
	n.clients.Record(recorded, func(a *wire.Answered) {
		if !r.namesVault(n.places.View(), a.Request) {
			r.keep(number, a)
		}
	})
	return &api.RecordPage{Number: number}, nil
}

func (r *recorder) endLocked() {
	r.expiry.Stop()
	r.began, r.conns, r.kept, r.bytes, r.lost = time.Time{}, nil, nil, 0, 0
}

// namesVault reports whether a request has the name of a key vault anywhere, as in a transaction or a join.
func (r *recorder) namesVault(v *placement.View, request []byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if v.Catalog > r.catalog {
		r.catalog, r.vaults = v.Catalog, nil
		for c := range v.Collections.All() {
			if c.Policy(api.PolicyKeyVault) != nil {
				r.vaults = append(r.vaults, doc.AppendString(nil, c.Name))
			}
		}
	}
	return slices.ContainsFunc(r.vaults, func(name []byte) bool { return bytes.Contains(request, name) })
}

// keep is called by whoever has answered a request.
func (r *recorder) keep(number uint64, a *wire.Answered) {
	one := api.Recorded{Kind: uint32(a.Kind), Code: uint32(a.Code), Micros: uint64(a.Took.Microseconds()), Request: a.Request}
	size := 64 + len(a.Request)
	for _, b := range a.Answers {
		one.Answers = append(one.Answers, api.RecordedBody{Bytes: b})
		size += len(b)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last != number || r.began.IsZero() {
		return
	}
	if size > recordPage || r.bytes+size > maxRecorded {
		r.lost++
		return
	}
	if r.conns[a.Conn] == 0 {
		r.conns[a.Conn] = uint64(len(r.conns) + 1)
	}
	one.Conn, one.At = r.conns[a.Conn], uint64(max(0, a.Came.Sub(r.began)).Microseconds())
	r.kept = append(r.kept, one)
	r.bytes += size
	select {
	case r.some <- struct{}{}:
	default:
	}
}

// takeLocked takes up to a page of what is kept.
func (r *recorder) takeLocked() *api.RecordPage {
	page := &api.RecordPage{Number: r.last, Lost: r.lost}
	r.lost = 0
	size, n := 0, 0
	for ; n < len(r.kept) && (n == 0 || size < recordPage); n++ {
		size += 64 + len(r.kept[n].Request)
		for _, b := range r.kept[n].Answers {
			size += len(b.Bytes)
		}
	}
	page.Requests = r.kept[:n:n]
	r.kept = r.kept[n:]
	r.bytes -= size
	page.More = len(r.kept) > 0
	return page
}
