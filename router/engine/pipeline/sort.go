package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/exec"
)

// sorting is a $sort, and how many documents the stages behind it want; 0: all.
type sorting struct {
	skip int64
	most int64
}

func readSort(p *parser, spec doc.Raw) (stage, error) {
	by, err := query.ParseSort(spec, p.env.Query)
	if err != nil {
		return nil, err
	}
	if by.Empty() {
		return nil, bad(15976, "a sort needs at least one field")
	}
	if !p.inRankOrder && p.push(pushSort) { // ties would lose their rank order
		p.ask.Sort = spec
		return nil, nil
	}
	s := &sorting{}
	p.sort = s
	return func(env *Env, from Source) Source { return sortedBy(env, from, by, s.most) }, nil
}

func sortedBy(env *Env, from Source, by *query.Sort, most int64) Source {
	return &sorted{from: from, sorter: sorter{memory: stageMemory{env: env}, most: most}, key: func(_ context.Context, d doc.Raw) ([]byte, error) {
		return by.AppendKey(nil, d, doc.Meta{})
	}}
}

// storeSorted are the documents of a query in an order: all, or more than a page. The store sorts the
// first ones, maybe by an index. For each page of the others it would look at the whole collection
// again, so they are sorted here. With a limit, the store does all if it can: by an index it reads no
// more than that.
type storeSorted struct {
	Source // of the first ones, then of the others
	p      *Pipeline
	ask    Ask
	trace  *Trace
	given  int64 // of the first ones
	others bool

	skipsStore bool // there are no first ones
}

func (p *Pipeline) inOrder(ask Ask, trace *Trace) Source {
	if p.env.SortsHere || query.MayBeRandom(ask.Filter) { // two reads of such a filter would find different documents
		return &storeSorted{Source: List(nil), p: p, ask: ask, trace: trace, skipsStore: true}
	}
	first := ask
	first.Limit = cmp.Or(first.Limit, pageSize)
	return &storeSorted{Source: p.env.Store.Find(p.collection, first), p: p, ask: ask, trace: trace}
}

func (s *storeSorted) Next(ctx context.Context) (doc.Raw, error) {
	first := ctx
	if !s.others && s.given == 0 {
		first = exec.SortsItself(ctx)
	}
	d, err := s.Source.Next(first)
	switch {
	case s.others:
		return d, err
	case d != nil:
		s.given++
		return d, nil
	case s.skipsStore:
	case err == nil && (s.given < pageSize || s.ask.Limit > 0), err != nil && !TooLarge(err):
		return nil, err
	}
	s.Close()
	by, err := s.parseSort()
	if err != nil {
		return nil, err
	}
	s.trace.chose("the node that was asked sorted all but the first documents")
	env, all := *s.p.env, s.ask
	env.Trace, all.Sort, all.Skip, all.Limit = s.trace, nil, 0, 0
	all.FirstOfEach = false // then some of the first documents come again, after the first of their value
	if all.Fields != nil {
		n := needs{names: slices.Clone(all.Fields)}
		if n.keys(s.ask.Sort); n.all {
			n.names = nil
		}
		all.Fields = n.names
	}
	most := int64(0)
	if s.ask.Limit > 0 {
		most = min(s.ask.Skip, 1<<40) + min(s.ask.Limit, 1<<40)
	}
	s.Source = &skipping{sortedBy(&env, env.Store.Find(s.p.collection, all), by, most), s.ask.Skip + s.given}
	s.others = true
	return s.Source.Next(ctx)
}

func (s *storeSorted) parseSort() (*query.Sort, error) {
	options := s.p.env.Query.Shared()
	by, err := query.ParseFindSort(s.ask.Sort, options)
	if err != nil || !s.ask.Sort.Equal(s.p.env.Order) {
		return by, err
	}
	filter, err := query.ParseFilter(s.ask.Filter, options.WithText())
	if err != nil {
		return nil, err
	}
	return by.Within(filter), nil
}

// sorted gathers all documents to put them in the order of keys.
type sorted struct {
	from   Source
	key    func(context.Context, doc.Raw) ([]byte, error)
	sorter sorter
	ready  bool
}

func sortedByKey(env *Env, from Source, key func(context.Context, doc.Raw) ([]byte, error)) *sorted {
	return &sorted{from: from, key: key, sorter: sorter{memory: stageMemory{env: env}}}
}

func (s *sorted) Next(ctx context.Context) (doc.Raw, error) {
	x, err := s.item(ctx)
	return x.doc, err
}

// item gives the next document with its key; no document: there is none.
func (s *sorted) item(ctx context.Context) (item, error) {
	for !s.ready {
		d, err := s.from.Next(ctx)
		if err != nil {
			return item{}, err
		}
		if d == nil {
			s.from.Close()
			if err := s.sorter.sort(); err != nil {
				return item{}, err
			}
			s.ready = true
			break
		}
		key, err := s.key(ctx, d)
		if err == nil && s.sorter.admits(key) {
			err = s.sorter.add(key, bytes.Clone(d))
		}
		if err != nil {
			return item{}, err
		}
	}
	x, ok, err := s.sorter.next()
	if !ok {
		s.Close()
		return item{}, err
	}
	return x, nil
}

func (s *sorted) Held(lean bool) int { return s.from.Held(lean) + s.sorter.held(lean) }

// queued gives results that are ready, and can spill them while a cursor is idle.
func queued(env *Env, docs []doc.Raw) *sorted {
	s := &sorted{from: List(nil), ready: true, sorter: sorter{memory: stageMemory{env: env}, sorted: true, items: make([]item, len(docs))}}
	for i, d := range docs {
		s.sorter.items[i].doc = d
		s.sorter.size += len(d) + 64
	}
	return s
}

func (s *sorted) Close() {
	s.from.Close()
	s.sorter.close()
	s.ready = true
}
