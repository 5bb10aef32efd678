package pipeline

import (
	"bytes"
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/exec"
)

// Limits of the results that wait for their validation.
const (
	optimisticResults = 1000
	optimisticBytes   = 4 << 20
)

// errNotSmall ends an optimistic run of a pipeline.
var errNotSmall = errors.New("pipeline: too large for an optimistic read")

// OpenOptimistic is Open for a pipeline that reads several times through s, strictly and without a timestamp,
// and writes nothing. It first runs to its end without a snapshot, and validates all reads together. After a
// conflict it reads at the leaders. If that fails too, or the pipeline is not small, it starts over at a snapshot.
func (p *Pipeline) OpenOptimistic(s *Snapshot) Source {
	return &optimistic{Source: List(nil), p: p, snapshot: s}
}

type optimistic struct {
	Source
	p        *Pipeline // nil once Source has the results
	snapshot *Snapshot
}

func (o *optimistic) Next(ctx context.Context) (doc.Raw, error) {
	if o.p != nil {
		from, err := o.open(ctx)
		if err != nil {
			return nil, err
		}
		o.Source, o.p = from, nil
	}
	return o.Source.Next(ctx)
}

func (o *optimistic) open(ctx context.Context) (Source, error) {
	defer func() { o.snapshot.reads, o.snapshot.existing = nil, nil }()
	for _, atLeaders := range []bool{false, true} {
		reads := &exec.ReadSet{AtLeaders: atLeaders}
		o.snapshot.reads = reads
		results, err := o.run(ctx)
		if _, ok := errors.AsType[*api.Error](err); ok || ctx.Err() != nil && err != nil {
			return nil, err
		}
		if err != nil || reads.Failed() { // the error of a stage may come from inconsistent reads
			break
		}
		if reads.Validate(ctx) {
			return queued(o.p.env, results), nil
		}
	}
	return o.p.Open(), nil
}

func (o *optimistic) run(ctx context.Context) (results []doc.Raw, err error) {
	from := o.p.Open()
	defer from.Close()
	for size := 0; ; {
		d, err := from.Next(ctx)
		if d == nil || err != nil {
			return results, err
		}
		if size += len(d); size > optimisticBytes || len(results) == optimisticResults {
			return nil, errNotSmall
		}
		results = append(results, bytes.Clone(d))
	}
}

func (o *optimistic) Close() {
	o.p = nil
	o.Source.Close()
}

// readOptimistic sends a request whose validation is left to the snapshot's read set.
func (s *Snapshot) readOptimistic(ctx context.Context, req *api.FindRequest) (*api.FindPage, error) {
	if s.reads.Failed() {
		return nil, errNotSmall
	}
	before := s.reads.Len()
	req.NoCursor = true
	page, err := s.Reader.Find(s.reads.With(ctx), req)
	if IgnoreMissing(err, false) != nil {
		return nil, err
	}
	if err != nil || s.reads.Len() != before+1 {
		s.reads.Fail()
		return nil, errNotSmall
	}
	return page, nil
}
