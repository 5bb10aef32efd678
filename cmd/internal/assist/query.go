package assist

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// Page collects results up to a number and a size.
type Page struct {
	MaxResults int
	MaxBytes   int // of the results as JSON

	Results []doc.Raw
	// Truncated names the limit that excluded further results; empty if there are no more.
	Truncated string
	// Oversized is the first result, if it exceeds MaxBytes by itself. Results is empty then.
	Oversized doc.Raw

	bytes int
}

// Add adds a result, which it retains. It returns false if a limit excludes the result.
func (p *Page) Add(result doc.Raw) bool {
	size := len(doc.Form2.AppendJSON(nil, result))
	switch {
	case p.Truncated != "":
	case len(p.Results) >= p.MaxResults:
		p.Truncated = fmt.Sprintf("the limit of %d results", p.MaxResults)
	case p.bytes+size > p.MaxBytes:
		p.Truncated = fmt.Sprintf("the limit of %d bytes", p.MaxBytes)
		if len(p.Results) == 0 {
			p.Oversized = result
		}
	default:
		p.Results, p.bytes = append(p.Results, result), p.bytes+size
	}
	return p.Truncated == ""
}

// Validate parses a pipeline with the engine's parser, and rejects one that writes. It reads nothing, so its
// errors cannot contain stored values.
func Validate(collection string, stages doc.Raw) error {
	env := &pipeline.Env{
		Query:      query.Options{Now: time.Now()},
		Collection: func(_, name string) (string, error) { return name, nil },
	}
	p, err := pipeline.Parse(stages, env, collection)
	switch {
	case err != nil:
		return api.Refuse(api.CodeBadQuery, "%v", err)
	case p.Writes():
		return api.Refuse(api.CodeBadQuery, "the pipeline must be read-only, so $out and $merge are not allowed")
	}
	return nil
}

// Run validates a pipeline, runs it read-only, and fills the page. It takes the options of Aggregate.
func Run(ctx context.Context, c *client.Collection, stages doc.Raw, page *Page, opts ...client.ReadOption) error {
	if err := Validate(c.Name(), stages); err != nil {
		return err
	}
	var limited []any
	for it := stages.Iter(); it.Next(); {
		limited = append(limited, it.Value())
	}
	limited = append(limited, client.D{"$limit": page.MaxResults + 1}) // one more shows that the page is truncated
	for result, err := range c.Aggregate(ctx, limited, append(opts, client.NoWrites())...) {
		if err != nil || !page.Add(result) {
			return err
		}
	}
	return nil
}

// estimate returns the planner's estimate of the server time of a pipeline's first reads. It is not known
// if an access policy withholds it.
func estimate(ctx context.Context, c *client.Collection, stages doc.Raw, maxResults int) (cost time.Duration, known bool, err error) {
	var planned []client.StageRun
	if err := Run(ctx, c, stages, &Page{MaxResults: maxResults}, client.StagesTo(&planned), client.PlanOnly()); err != nil {
		return 0, false, err
	}
	known = true
	for _, stage := range planned {
		for _, use := range stage.Uses {
			cost += time.Duration(use.Cost) * time.Microsecond
			known = known && use.How != exec.PlanWithheld
		}
	}
	return cost, known, nil
}

// runWithin is Run with a cost limit on each read. An access policy forbids such a limit, because reaching it
// would reveal hidden documents. Then only the context limits the pipeline.
func runWithin(ctx context.Context, c *client.Collection, stages doc.Raw, page *Page, maxCost time.Duration) error {
	err := Run(ctx, c, stages, page, client.MaxCost(maxCost))
	if CodeOf(err) == api.CodeNotAllowed && strings.Contains(err.Error(), "withholds costs") {
		return Run(ctx, c, stages, page)
	}
	return err
}

// CodeOf returns the code of an error of this package or of the client.
func CodeOf(err error) api.Code {
	if e, ok := errors.AsType[*client.Error](err); ok {
		return e.Code
	}
	return api.CodeOf(err)
}
