package engine

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/insight"
)

// observed returns the number of a collection, unless the session's requests do not count for insights: those
// of another node were counted at their gateway.
func (s *Session) observed(collection string) (placement.CollectionID, bool) {
	if s.caller == nil || s.unobserved {
		return 0, false
	}
	c, ok := s.e.Opts.Placement.View().Collection(collection)
	if !ok {
		return 0, false
	}
	return c.ID, true
}

// observeUse notes the collections whose documents a request reads or writes.
func (s *Session) observeUse(req api.Message) {
	use := func(collection string) {
		if c, ok := s.observed(collection); ok {
			s.e.Observer.Used(c)
		}
	}
	switch q := req.(type) {
	case *api.GetRequest:
		use(q.Collection)
	case *api.FindRequest:
		use(q.Collection)
	case *api.WriteRequest:
		use(q.Collection)
	case *api.HistoryRequest:
		use(q.Collection)
	case *api.WatchRequest:
		use(q.Collection)
	case *api.LockRequest:
		use(q.Collection)
	case *api.ScanRequest:
		if !q.AnyOrder || q.AtTime == 0 { // otherwise it is a backup
			use(q.Collection)
		}
	case *api.CommitRequest:
		for i := range q.Collections {
			use(q.Collections[i].Name)
		}
	}
}

// ObserveGet notes that a client has read one document by its ID. Get does so itself, Document does not.
func (s *Session) ObserveGet(collection, id string) {
	if c, ok := s.observed(collection); ok {
		s.e.Observer.Used(c)
		s.e.Observer.Get(c, id)
	}
}

// observeFind notes a client's find and the page that it returns.
func (s *Session) observeFind(req *api.FindRequest, page *api.FindPage) {
	c, ok := s.observed(req.Collection)
	if !ok || len(req.Cursor) > 0 || req.Explain || req.Want == api.WantChanged {
		return
	}
	s.e.Observer.Query(c, req.Filter, req.Sort, req.Skip)
	if len(page.Docs) < 2 {
		return
	}
	if t := s.e.Observer.NewTrace(c); t != nil {
		for _, d := range page.Docs {
			if !t.Add(d.ID, d.Body) {
				break
			}
		}
		t.Start()
	}
}

// resultObserver traces the results of a cursor. It begins with the second, so point queries cost nothing.
type resultObserver struct {
	observer   *insight.Observer // nil: the query is not observed
	collection placement.CollectionID
	results    int
	trace      *insight.Trace
}

// observeQuery notes a client's query. Of a pipeline, the stages before the first that changes documents count.
func (s *Session) observeQuery(q *Query) resultObserver {
	c, ok := s.observed(q.Collection)
	if !ok || q.Explain {
		return resultObserver{}
	}
	filter, sort, skip := doc.Raw(q.Filter), doc.Raw(q.Sort), q.Skip
	for it := q.Pipeline.Iter(); it.Next(); {
		if v, ok := doc.Field(it.Value(), "$match"); ok {
			filter = v
		} else if v, ok := doc.Field(it.Value(), "$sort"); ok {
			sort = v
		} else {
			v, _ := doc.Field(it.Value(), "$skip")
			n, _ := v.Int()
			skip += uint64(max(n, 0))
			break
		}
	}
	s.e.Observer.Query(c, filter, sort, skip)
	return resultObserver{observer: &s.e.Observer, collection: c}
}

// add takes the next result, or nil at the end.
func (o *resultObserver) add(d doc.Raw) {
	if o.results++; o.results == 2 && d != nil && o.observer != nil {
		o.trace = o.observer.NewTrace(o.collection)
	}
	if o.trace != nil && (d == nil || !o.trace.Add("", d)) {
		o.trace.Start()
		o.trace = nil
	}
}
