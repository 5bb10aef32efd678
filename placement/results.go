package placement

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// MaxStoredResults bounds the resultTable. A lower value rejects retries as expired sooner. Each result adds about a
// hundred bytes to every snapshot.
const MaxStoredResults = 16_384

// resultTable stores the results of requests by request ID, so that a retry gets the same result and has no effect.
//
// Invariant: list is ordered by ID. An ID whose result was ever stored is in list, or its time is below horizon.
type resultTable struct {
	list    []storedResult
	horizon uint64
}

// storedResult is a request and its result. kind and name detect an ID that is reused for another request.
type storedResult struct {
	id         api.RequestID
	kind       byte
	name       string
	code       api.Code
	message    string
	collection api.CollectionInfo
}

func compareRequests(a, b api.RequestID) int {
	if c := cmp.Compare(a.Time, b.Time); c != 0 {
		return c
	}
	return bytes.Compare(a.Random[:], b.Random[:])
}

func (a *resultTable) search(id api.RequestID) (int, bool) {
	return slices.BinarySearchFunc(a.list, id, func(x storedResult, id api.RequestID) int { return compareRequests(x.id, id) })
}

// find returns the result of an earlier attempt, or a rejection if the ID is missing, expired or reused. It returns
// nil for a new request.
func (a *resultTable) find(id api.RequestID, kind byte, name string) *Result {
	if id == (api.RequestID{}) {
		return reject(api.CodeBadRequest, "the request has no request ID")
	}
	i, found := a.search(id)
	switch {
	case !found && id.Time < a.horizon:
		return reject(api.CodeOutcomeExpired, "this request ID is older than what the cluster remembers, nothing was done now (look at the catalog to see what was done then)")
	case !found || mutant.On(mutant.CatalogRetryRuns):
		return nil
	}
	x := &a.list[i]
	if x.kind != kind || x.name != name {
		return reject(api.CodeBadRequest, "this request ID was used for another request to the catalog (make a fresh one for each)")
	}
	return &Result{Code: x.code, Message: x.message, Collection: x.collection}
}

// store adds a result, and evicts the oldest ones if there are too many.
func (a *resultTable) store(id api.RequestID, kind byte, name string, r *Result) {
	i, found := a.search(id)
	if found {
		return
	}
	a.list = slices.Insert(a.list, i, storedResult{
		id: id, kind: kind, name: name, code: r.Code, message: r.Message, collection: r.Collection,
	})
	for len(a.list) > MaxStoredResults {
		a.horizon = max(a.horizon, a.list[0].id.Time+1)
		a.list[0] = storedResult{}
		a.list = a.list[1:]
	}
}

func (f *codec) results(a *resultTable) {
	number(f, &a.horizon)
	each(f, &a.list, func(x *storedResult) {
		f.request(&x.id)
		f.byte(&x.kind)
		f.text(&x.name)
		number(f, &x.code)
		f.text(&x.message)
		f.collection(&x.collection)
	})
	f.require(len(a.list) <= MaxStoredResults, "too many answers")
	for i := 1; i < len(a.list); i++ {
		f.require(compareRequests(a.list[i-1].id, a.list[i].id) < 0, "answers out of order")
	}
}

// request visits a request ID: its time and 16 random bytes.
func (f *codec) request(id *api.RequestID) {
	number(f, &id.Time)
	for i := range id.Random {
		f.byte(&id.Random[i])
	}
}

func (f *codec) collection(c *api.CollectionInfo) {
	number(f, &c.ID)
	f.text(&c.Name)
	f.options(&c.Options)
	number(f, &c.CreatedAt)
	f.bool(&c.Dropping)
}
