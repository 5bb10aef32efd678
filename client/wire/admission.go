package wire

import (
	"time"

	"github.com/impossibledb/idb/client/api"
)

// admissionQueue limits how many requests of one client run at once, by the size of their responses.
//
// The problem: a large response can take a megabyte of memory and a millisecond of CPU before its first byte is sent.
// A thousand of them at once would starve other clients, while four are enough to saturate a link. Small responses
// cost little, and need only the connection's limit.
//
// The steps:
//  1. Estimate the response's size from earlier responses of the same kind on this connection. For kinds that read
//     documents the first estimate is high, so a new connection runs eight of them at a time.
//  2. Start the request if its estimate fits admissionBudget. Otherwise queue it.
//  3. Release the charge when the response is queued, or after two rounds without one. A slow request is waiting for
//     a leader or for changes, not building a response, and must not block the queue.
//
// Invariants: requests are admitted in order of arrival, and the budget never blocks the first minConcurrency
// requests of a kind.
//
// It is guarded by session.mu.
type admissionQueue struct {
	waiting   []*inFlight // not started, in order of arrival
	estimates [api.KindCancel]int64
	running   [api.KindCancel]int
	charged   int64 // sum of the estimates of running requests
	round     uint32
}

const (
	admissionBudget = 4 << 20   // estimated bytes of responses being built
	readEstimate    = 512 << 10 // first estimate of a kind that reads documents
	defaultEstimate = 1 << 10   // first estimate of any other kind
	minConcurrency  = 4         // requests of one kind, whatever their estimate
	admissionRound  = 5 * time.Millisecond
)

// admissionClass returns the kind whose estimate applies to k.
func admissionClass(k api.Kind) api.Kind {
	if k == api.KindFind {
		return api.KindScan
	}
	return k
}

// admit reports whether r may start now, and otherwise queues it. Nothing starts while the client has unread
// responses, because a queued request uses less memory than its response.
func (p *admissionQueue) admit(r *inFlight, unread bool) bool {
	if unread || len(p.waiting) > 0 || !p.fits(admissionClass(r.request.Kind)) {
		p.waiting = append(p.waiting, r)
		return false
	}
	p.began(r)
	return true
}

// next dequeues and returns a request that may start now, or nil.
func (p *admissionQueue) next() *inFlight {
	if len(p.waiting) == 0 || !p.fits(admissionClass(p.waiting[0].request.Kind)) {
		return nil
	}
	r := p.waiting[0]
	p.waiting[0] = nil
	p.waiting = p.waiting[1:]
	p.began(r)
	return r
}

func (p *admissionQueue) fits(k api.Kind) bool {
	return k >= api.KindCancel || p.running[k] < minConcurrency || p.charged+p.estimate(k) <= admissionBudget
}

func (p *admissionQueue) estimate(k api.Kind) int64 {
	if p.estimates[k] != 0 {
		return p.estimates[k]
	}
	switch k {
	case api.KindGet, api.KindScan, api.KindHistory:
		return readEstimate
	}
	return defaultEstimate
}

// began charges a request. Requests of other nodes, and kinds from api.KindCancel on, are exempt.
func (p *admissionQueue) began(r *inFlight) {
	k := admissionClass(r.request.Kind)
	if k >= api.KindCancel || r.session.info.Peer {
		return
	}
	r.round = p.round
	p.charge(r)
}

func (p *admissionQueue) charge(r *inFlight) {
	k := admissionClass(r.request.Kind)
	r.charge = p.estimate(k)
	p.charged += r.charge
	p.running[k]++
}

// responseReady records that r's response, or a part of it, waits for the client. That holds memory, so r is charged
// again if it has aged, and does not age any more.
func (p *admissionQueue) responseReady(r *inFlight) {
	if admissionClass(r.request.Kind) >= api.KindCancel || r.session.info.Peer {
		return
	}
	r.responseReady = true
	if r.charge == 0 {
		p.charge(r)
	}
}

// ended releases r's charge, and updates the estimate with the size of its response.
func (p *admissionQueue) ended(r *inFlight) {
	k := admissionClass(r.request.Kind)
	if k >= api.KindCancel || r.session.info.Peer {
		return
	}
	p.uncharge(r)
	estimate := p.estimate(k)
	p.estimates[k] = max(1, estimate+(int64(r.largest)-estimate)/8)
}

func (p *admissionQueue) uncharge(r *inFlight) {
	if r.charge == 0 {
		return
	}
	p.charged -= r.charge
	p.running[admissionClass(r.request.Kind)]--
	r.charge = 0
}

// age begins a new round. It releases the charges of requests that started before the previous round and have no
// response yet.
func (p *admissionQueue) age(open map[uint64]*inFlight) {
	p.round++
	for _, r := range open {
		if !r.responseReady && p.round-r.round > 1 {
			p.uncharge(r)
		}
	}
}
