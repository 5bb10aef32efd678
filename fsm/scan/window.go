package scan

import (
	"context"
	"math"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
)

// A scan in ID order merges all partitions, which costs several seeks in each and a copy of every document.
// A long scan reads windows instead. A window is a range of IDs. Its documents are examined partition by
// partition, and only the matches are put in order.
//
// A window counts only if it is complete. One that fails, or has far more documents or takes far longer than
// expected, is discarded. The merge then continues at its start, and reports any error in its turn.

const (
	// windowPartitions is up to how many partitions the merge is cheap.
	windowPartitions = 16
	// firstWindow bounds the documents of a request's first window, which measures how many match and how fast.
	firstWindow = 4096
	// windowMargin enlarges a window, because a further one costs a seek in each partition.
	windowMargin = 1.2
)

// usesWindows reports whether the request may examine documents that follow its result.
func (x *execution) usesWindows() bool {
	q := x.q
	if x.cached {
		return false
	}
	counted := q.Optimistic || q.Access.Explain || q.Access.Budget > 0 || x.limit > 0
	short := x.out.First < len(q.In.Partitions) && x.filter.All()
	return len(q.In.Partitions) > windowPartitions && !q.aggregates() && q.Rank == nil && q.Until.ID == "" && !counted && !short
}

// scanWindows examines a prefix of some IDs, and returns the rest. stop is set if the request has reached a limit.
func (x *execution) scanWindows(ctx context.Context, ids idRange, reverse bool) (rest idRange, stop bool, err error) {
	if !x.usesWindows() {
		return ids, false, nil
	}
	out := x.out
	for !ids.empty() {
		if out.Full() || x.q.Sort == nil && x.ran.Docs >= x.maxExamined() {
			return ids, true, nil
		}
		if x.ran.Docs > 0 && x.timeIsUp() {
			return ids, x.q.Sort == nil || len(out.Matches) > 0, nil // a sort resumes only after a match
		}
		size, bytes := x.nextWindow()
		window := ids
		next, expected, err := x.storage.IDAfter(0, ids.start(reverse), reverse, size, bytes)
		if err != nil {
			return ids, false, err
		}
		if next != "" && expected < len(x.q.In.Partitions) && expected < size && x.filter.All() {
			return ids, false, nil // few large documents fill the response, and the sample is too coarse for them
		}
		rest = idRange{}
		if ids.has(next) {
			window, rest = ids.split(next, reverse)
		}
		complete, err := x.scanWindow(ctx, window, size)
		if !complete || err != nil {
			return ids, false, err
		}
		ids = rest
	}
	return ids, out.Truncated, nil
}

// nextWindow returns how many documents, or bytes of them, are likely to take the request to one of its limits.
func (x *execution) nextWindow() (docs, bytes int) {
	out, examined := x.out, float64(x.ran.Docs)
	least := len(x.q.In.Partitions)
	if examined == 0 {
		return max(int(windowMargin*float64(min(out.First, firstWindow))), least), int(windowMargin * float64(x.responseBytes()))
	}
	used := max(float64(len(out.Matches))/float64(out.First), float64(out.Size)/float64(x.responseBytes()))
	used = max(used, float64(time.Since(x.start))/float64(TimeSlice), examined/(MaxFirst+examined))
	if x.q.Sort == nil {
		used = max(used, examined/float64(x.maxExamined()))
	}
	return max(int(windowMargin*(examined/used-examined)), least), math.MaxInt
}

// scanWindow adds the matches among some IDs to the result, unless it gives up. About size documents are expected.
func (x *execution) scanWindow(ctx context.Context, ids idRange, size int) (complete bool, err error) {
	out, began := x.out, time.Now()
	found := Accumulator{First: out.First - len(out.Matches), MaxBytes: x.responseBytes() - out.Size}
	chain := x.chain
	x.chain = operators(x.q, &found)
	examined, last := 0, out.After
	complete = true
	err = x.storage.Unordered(0, ids.after, ids.before, func(d *api.Document) bool {
		examined++
		last = max(last, d.ID)
		complete = x.omits(d.ID) || x.push(ctx, d)
		if examined%64 == 0 {
			share := float64(examined) / float64(size)
			slow := float64(time.Since(began)) > float64(TimeSlice)*(0.1+min(share, 1))
			complete = complete && share < 8 && !slow && ctx.Err() == nil
		}
		return complete
	})
	x.chain, x.err = chain, nil
	if err != nil || !complete && !mutant.On(mutant.WindowIncomplete) {
		x.extraDocs += uint64(examined)
		return false, err
	}
	x.ran.Docs += uint64(examined)
	out.Examined += uint64(examined)
	out.MaxBytes = x.responseBytes()
	out.Count += uint64(len(found.Matches))
	out.addAll(found.Matches)
	out.fitResponse()
	out.Truncated = out.Truncated || found.Count > uint64(len(found.Matches))
	if x.q.Sort != nil {
		return true, nil
	}
	out.After = last
	if out.Truncated {
		out.After = out.Last().ID
	}
	return true, nil
}
