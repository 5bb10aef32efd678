package feed

import (
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn"
)

const (
	// sortBytes bounds the events that a subscription sorts at once. It reads a larger commit several times.
	sortBytes = 32 << 20
	// fetchGrace is how long a subscription waits for a page beyond the time that it was given.
	fetchGrace = 5 * time.Second
)

// Page is the response to a watch request, with the provenance of each event.
type Page struct {
	api.WatchPage
	Provenance []txn.Provenance
}

// Change is an event of a subscription. Its Place resumes a subscription, but not a native feed.
type Change struct {
	api.FeedEvent
	txn.Provenance
}

func (c *Change) size() int { return len(c.Place) + len(c.Doc.Body) + len(c.Was.Body) + len(c.Paths) }

// Subscription delivers the changes of a feed, those of one transaction in the order of its statements.
// It runs no goroutine and is not safe for concurrent use.
type Subscription struct {
	fetch   func(context.Context, *api.WatchRequest) (*Page, *api.Error)
	req     api.WatchRequest
	budget  int      // sortBytes
	token   []byte   // after the last change that was delivered
	pending []Change // sorted, and after token
	bytes   int      // of pending
	until   []byte   // the token after pending
}

// Subscribe reads the first page. fetch serves a watch request, and checks permissions each time.
func Subscribe(ctx context.Context, req api.WatchRequest, fetch func(context.Context, *api.WatchRequest) (*Page, *api.Error)) (*Subscription, *api.Error) {
	s := &Subscription{fetch: fetch, req: req, token: req.From, budget: sortBytes}
	_, e := s.fill(ctx, 0)
	return s, e
}

// Next returns the next change, or nil if none arrives in time. A transient failure counts as no change.
func (s *Subscription) Next(ctx context.Context, wait time.Duration) (*Change, error) {
	end := time.Now().Add(wait)
	for more := true; len(s.pending) == 0; {
		left := max(time.Until(end), 0)
		if !more && left < time.Millisecond {
			return nil, nil
		}
		bounded, cancel := context.WithTimeout(ctx, left+fetchGrace)
		var e *api.Error
		more, e = s.fill(bounded, left)
		late := bounded.Err() != nil
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case e != nil && (late || e.Code.Retryable() && e.Code != api.CodeNotInitialised):
			return nil, nil
		case e != nil:
			return nil, e
		}
	}
	c := s.pending[0]
	s.pending[0], s.pending, s.token = Change{}, s.pending[1:], c.Place
	if s.bytes -= c.size(); len(s.pending) == 0 {
		s.token = s.until
	}
	return &c, nil
}

// Token resumes a subscription after the changes that Next has returned.
func (s *Subscription) Token() []byte { return s.token }

// Rewind drops the buffered changes, and continues after a token that Token has returned.
func (s *Subscription) Rewind(token []byte) { s.token, s.pending, s.bytes = token, nil, 0 }

// Buffered returns the bytes of the changes that Next returns without reading.
func (s *Subscription) Buffered() int { return s.bytes }

// fill reads up to the end of a commit and sorts the changes. more says that others may follow at once.
func (s *Subscription) fill(ctx context.Context, wait time.Duration) (more bool, e *api.Error) {
	var found []Change
	var omitted []byte // the first change that did not fit
	req := s.req
	req.From, req.WaitMillis = commitStart(s.token), uint32(wait.Milliseconds())
	for whole := false; !whole; req.WaitMillis = 0 {
		page, e := s.fetch(ctx, &req)
		if e != nil {
			return false, e
		}
		for i := range page.Events {
			c := Change{page.Events[i], page.Provenance[i]}
			c.Place = statementToken(c.Place, &c.Provenance)
			if compareTokens(c.Place, s.token) > 0 && (omitted == nil || compareTokens(c.Place, omitted) < 0) {
				found = append(found, c)
			}
		}
		slices.SortFunc(found, func(a, b Change) int { return compareTokens(a.Place, b.Place) })
		for i, size := 0, 0; i < len(found); i++ {
			if size += found[i].size(); i > 0 && size > s.budget {
				omitted = found[i].Place
				found = slices.Delete(found, i, len(found))
			}
		}
		if len(s.token) == 0 {
			s.token = page.From
		}
		req.From, req.Held, s.req.Held = page.Until, page.Held, page.Held
		more, whole = page.More, endsCommit(page.Until)
	}
	if s.pending, s.until = found, req.From; omitted != nil {
		s.until = found[len(found)-1].Place
	}
	for i := range found {
		s.bytes += found[i].size()
	}
	if len(found) == 0 && compareTokens(s.until, s.token) > 0 {
		s.token = s.until
	}
	return more, nil
}
