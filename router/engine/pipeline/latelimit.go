package pipeline

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/query"
)

// A late limit is a $limit that the store cannot apply, because stages such as $lookup, $unwind or $match precede it.
// Few documents usually satisfy it. So the pipeline first requests a few, and the others only if it needs them.

// maxLateLimit bounds the sum of a late limit and the skips before it, so that the first request is a small query.
const maxLateLimit = 700

// spareFactor is how many more documents than the limit the first request has, for those that stages drop.
const spareFactor = 3

// streaming are the stages that return a result without reading all their input.
var streaming = []string{
	"$match", "$project", "$addFields", "$set", "$unset", "$replaceRoot", "$replaceWith", "$redact",
	"$lookup", "$graphLookup", "$unionWith", "$unwind", "$skip",
}

// planLateLimit sets lateLimit, if the pipeline has one.
func (p *Pipeline) planLateLimit(steps []doc.Raw) {
	isPlain := p.start == nil && p.ask.Rank == nil && p.pushed < pushLimit && !p.Writes()
	// The second request skips what the first has returned, so both must find the same documents.
	isRepeatable := p.env.IsRepeatable != nil && p.env.IsRepeatable(p.collection) && !query.MayBeRandom(p.ask.Filter)
	if !isPlain || !isRepeatable {
		return
	}
	var wanted int64
	for _, step := range steps[len(p.pushedNames):] {
		name := stageName(step)
		if name == "$skip" || name == "$limit" {
			n, _ := wholeOf(stageSpec(step))
			wanted += min(n, maxLateLimit+1)
		}
		if name == "$limit" && wanted <= maxLateLimit {
			p.lateLimit = wanted
		}
		if !slices.Contains(streaming, name) {
			break
		}
	}
	if p.lateLimit > 0 && !mutant.On(mutant.LateLimitApart) {
		p.env.Rereads()
	}
}

// firstBatches returns the sizes of a join's first batches, which the first request can fill.
func (p *Pipeline) firstBatches() []int {
	n := int(p.lateLimit)
	if n == 0 || n >= batch {
		return nil
	}
	return []int{n, min(spareFactor*n, batch)}
}

// headFirst returns the store's documents for a pipeline with a late limit.
func (p *Pipeline) headFirst(ask Ask, trace *Trace) Source {
	find := func(ask Ask) Source {
		if ask.Sort != nil {
			return p.inOrder(ask, trace)
		}
		return p.env.Store.Find(p.collection, ask)
	}
	head, rest := ask, ask
	head.Limit = p.lateLimit + min(spareFactor*p.lateLimit, batch)
	rest.Skip += head.Limit
	return &continued{Source: find(head), left: head.Limit, rest: func() Source { return find(rest) }}
}

// continued opens a second source when the first one has reached its limit.
type continued struct {
	Source
	left int64         // until that limit
	rest func() Source // nil: it is open, or not needed
}

func (c *continued) Next(ctx context.Context) (doc.Raw, error) {
	if c.left == 0 && c.rest != nil {
		c.Source.Close()
		c.Source, c.rest = c.rest(), nil
	}
	d, err := c.Source.Next(ctx)
	if d != nil {
		c.left--
	}
	return d, err
}

func (c *continued) Close() {
	c.rest = nil
	c.Source.Close()
}
