package pipeline

import (
	"bytes"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/doc"
)

// facet is one of the pipelines that a $facet runs over the same documents.
type facet struct {
	name string
	*Pipeline
}

const (
	// maxFacets is how many bytes the one document of a $facet may have. Later stages must shrink it for a client.
	maxFacets = 100 << 20
	// maxFound is how many bytes one document may find in another collection.
	maxFound = 100 << 20
)

func readFacet(p *parser, spec doc.Raw) (stage, error) {
	if spec.Kind() != doc.KindMap || spec.Len() == 0 {
		return nil, bad(40169, "expected a document with a pipeline in each field, not %s", show(spec))
	}
	var all []facet
	for it := spec.Iter(); it.Next(); {
		name := string(it.Key())
		if name == "" {
			return nil, bad(15998, "the name of a pipeline is empty")
		}
		path, err := fieldPath(name)
		if err != nil {
			return nil, err
		}
		if len(path) > 1 {
			return nil, bad(16412, "the name %q cannot have a dot", name)
		}
		if it.Value().Kind() != doc.KindArray {
			return nil, bad(40170, "%s is a pipeline, not %s", name, show(it.Value()))
		}
		one, err := parse(it.Value(), p.env, "", p, inFacet)
		if err != nil {
			return nil, err
		}
		all = append(all, facet{name, one})
	}
	return func(env *Env, from Source) Source {
		input := &spool{Source: from, memory: stageMemory{env: env}}
		return &once{input, func(ctx context.Context) (doc.Raw, error) { return runFacets(ctx, env, all, input) }}
	}, nil
}

// runFacets returns the document with the results of all pipelines.
func runFacets(ctx context.Context, env *Env, all []facet, input *spool) (doc.Raw, error) {
	if err := input.fill(ctx); err != nil {
		return nil, err
	}
	memory := stageMemory{env: env} // of out, until the next stage's boundary counts it
	defer memory.free()
	out := doc.AppendMapHead(nil, len(all))
	if env.Trace != nil {
		env.Trace.apart = true
	}
	for i, one := range all {
		t := env.Trace.step(i, one.name)
		results, err := gather(ctx, env, t.watch(one.over(t, t.step(0, "").watch(input.open()))), len(out), maxFacets)
		if err != nil {
			return nil, err
		}
		if err := memory.reserve(len(out) + len(results)); err != nil {
			return nil, err
		}
		out = slices.Concat(out, doc.AppendString(nil, one.name), results)
	}
	input.Close()
	return out, nil
}

// gather makes an array of all documents, and closes the source. Together with others it may have most
// bytes, of which these have some already.
func gather(ctx context.Context, env *Env, from Source, some, most int) (doc.Raw, error) {
	defer from.Close()
	memory := stageMemory{env: env}
	defer memory.free()
	const head = 5 // bytes that an array's head has at most
	n, all := 0, make([]byte, head)
	for {
		d, err := from.Next(ctx)
		if err != nil {
			return nil, err
		}
		if d == nil {
			h := doc.AppendArrayHead(nil, n)
			all = all[head-len(h):]
			copy(all, h)
			return all, nil
		}
		size := len(all) + len(d)
		if some+size-head > most {
			return nil, failed(10334, "the documents that are gathered in one array have more than %d MiB (filter them, or add a $limit)", most>>20)
		}
		if size > cap(all) {
			size = min(2*size, most+head)
			if err := memory.reserve(size); err != nil {
				return nil, err
			}
			all = append(make([]byte, 0, size), all...)
		}
		n, all = n+1, append(all, d...)
	}
}

// spool keeps documents to be read several times, in memory or in a file.
type spool struct {
	Source // the input, which fill reads
	memory stageMemory
	docs   []doc.Raw
	size   int
	file   *file // has the documents behind docs; nil: there are none
}

func (s *spool) fill(ctx context.Context) error {
	for {
		d, err := s.Source.Next(ctx)
		if err != nil {
			return err
		}
		if d == nil {
			s.Source.Close()
			return nil
		}
		if s.file == nil && s.memory.fits(s.size+len(d)+24) {
			s.size += len(d) + 24
			s.docs = append(s.docs, bytes.Clone(d))
			continue
		}
		if s.file == nil {
			if s.file, err = s.memory.newFile(); err != nil {
				return err
			}
		}
		if err := s.file.add(nil, d); err != nil {
			return err
		}
	}
}

// open reads all documents from the first one on.
func (s *spool) open() Source { return &spooled{of: s} }

func (s *spool) Close() {
	s.Source.Close()
	s.memory.free()
	if s.file != nil {
		s.file.close()
	}
	s.docs, s.file = nil, nil
}

type spooled struct {
	of   *spool
	at   int
	rest *records
}

func (s *spooled) Next(context.Context) (doc.Raw, error) {
	if s.at < len(s.of.docs) {
		s.at++
		return s.of.docs[s.at-1], nil
	}
	if s.of.file == nil {
		return nil, nil
	}
	if s.rest == nil {
		var err error
		if s.rest, err = s.of.file.records(); err != nil {
			return nil, err
		}
	}
	if ok, err := s.rest.next(); !ok {
		return nil, err
	}
	return s.rest.doc, nil
}

func (s *spooled) Held(bool) int { return 0 }
func (s *spooled) Close()        {}
