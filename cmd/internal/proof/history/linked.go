package history

import (
	"fmt"
	"maps"
	"slices"
	"sync"
)

// IncrementsPerCounter is how many increments one counter of a Linked history takes.
// Increment i adds 4^i, so the sum shows how often each was applied.
const IncrementsPerCounter = 30

// Linked is the history of clients that write in several linked clusters. It knows
// nothing of how the clusters merge writes: a client reports what its write replaced.
// The zero value works, and is safe for concurrent use.
type Linked struct {
	mu         sync.Mutex
	writes     []LinkedWrite
	increments map[string]map[int]Outcome // by counter and number
}

// LinkedWrite is a write that was conditional on the version that its client had read.
type LinkedWrite struct {
	Key      string
	Value    string   // unique in the history; empty for a delete
	Replaced []string // the values that it overwrote or deleted
	Outcome  Outcome  // Done, Unknown, or anything else if it had no effect
}

// Wrote records a write.
func (h *Linked) Wrote(w LinkedWrite) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writes = append(h.writes, w)
}

// Incremented records the outcome of a counter's increment number i.
func (h *Linked) Incremented(key string, i int, outcome Outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.increments == nil {
		h.increments = map[string]map[int]Outcome{}
	}
	if h.increments[key] == nil {
		h.increments[key] = map[int]Outcome{}
	}
	h.increments[key][i] = outcome
}

// JudgeCounters checks the final values of the counters.
func (h *Linked) JudgeCounters(final map[string]int64) Verdict {
	h.mu.Lock()
	defer h.mu.Unlock()
	var f found
	acknowledged := 0
	for _, key := range slices.Sorted(maps.Keys(h.increments)) {
		for i := range IncrementsPerCounter + 2 {
			outcome, sent := h.increments[key][i]
			least, most := uint64(0), uint64(0)
			if sent && outcome == Done {
				least, most = 1, 1
				acknowledged++
			} else if sent && outcome == Unknown {
				most = 1
			}
			if times := uint64(final[key]) >> (2 * i) & 3; times < least {
				f.addf("lost increment", "%s is %#x, without the acknowledged increment 4^%d", key, final[key], i)
			} else if times > most {
				f.addf("repeated increment", "%s is %#x, which includes 4^%d %d times instead of at most %d", key, final[key], i, times, most)
			}
		}
	}
	judged := fmt.Sprintf("%d acknowledged increments of %d counters", acknowledged, len(h.increments))
	return Verdict{Checker: "exactly once", Judged: judged, Anomalies: f.ends()}
}

// JudgeWrites checks the values that the final documents have, and those that lost a conflict.
func (h *Linked) JudgeWrites(final, losers map[string]bool) Verdict {
	h.mu.Lock()
	defer h.mu.Unlock()
	var f found
	possible, replaced := map[string]bool{}, map[string]bool{}
	for _, w := range h.writes {
		if w.Outcome != Done && w.Outcome != Unknown {
			continue
		}
		possible[w.Value] = true
		for _, value := range w.Replaced {
			replaced[value] = true
			if w.Value == "" && w.Outcome == Done && final[value] {
				f.addf("resurrected document", "%s was deleted with the value %s, and has it again", w.Key, value)
			}
		}
	}
	acknowledged := 0
	for _, w := range h.writes {
		if w.Outcome != Done || w.Value == "" {
			continue
		}
		acknowledged++
		if !final[w.Value] && !replaced[w.Value] && !losers[w.Value] {
			f.addf("lost write", "%s: %s was acknowledged, and is neither in the result, nor overwritten, nor in a conflict", w.Key, w.Value)
		}
	}
	for _, value := range slices.Sorted(maps.Keys(final)) {
		if !possible[value] {
			f.addf("rejected write applied", "%s is in the result", value)
		}
	}
	judged := fmt.Sprintf("%d acknowledged writes, %d values in conflicts", acknowledged, len(losers))
	return Verdict{Checker: "no write disappears", Judged: judged, Anomalies: f.ends()}
}
