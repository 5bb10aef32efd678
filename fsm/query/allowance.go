package query

import (
	"runtime"
	"slices"
	"sync"
	"weak"

	"github.com/impossibledb/idb/fsm/headroom"
)

// Limits of parsed queries, in bytes. A parsed query can be a hundred times as large as its text.
const (
	maxParsed    = 320 << 20 // of one request
	maxAllParsed = 768 << 20 // of the process
	// ownParsed is not charged to the process, so that a small query runs whatever others hold.
	ownParsed = 256 << 10
	// ownStored is how much a definition may have before the process's limit can reject it.
	ownStored = 64 << 20
)

// Sizes of the parts of a parsed query, in bytes.
const (
	nodeBytes  = 384
	valueBytes = 24 // of a list, without its collation key
	// collationGrowth is about how many bytes a collation key has for each byte of its string.
	collationGrowth = 5
)

// allowance is the memory of the parsed queries of one request. They keep it reachable, through their Options.
type allowance struct {
	constants int // bytes of folded constants that may still be computed
	members   int // values that may still enter the lookup tables of $in
	linear    int // bytes of programs that Go's engine may still compile

	stored  bool // see Options.Stored
	bytes   int  // requested by the parsers so far
	charged int  // to parsedQueries

	comparesText bool // see Options.ComparesText
}

// Shared returns options whose parsers have one allowance between them. It is for a request with many parts,
// such as a pipeline, which one goroutine parses.
func (o Options) Shared() Options {
	o.allowance = newAllowance(o.Stored)
	return o
}

// ParsedBytes estimates the memory of what has been parsed with options that Shared has returned.
func (o Options) ParsedBytes() int { return o.allowance.bytes }

func newAllowance(stored bool) *allowance {
	return &allowance{constants: 4 << 20, members: 500_000, linear: 8 << 20, stored: stored}
}

// charge accounts for bytes that are about to be allocated.
func (a *allowance) charge(at *queryPath, bytes int) error {
	a.bytes += bytes
	if a.bytes <= ownParsed+a.charged {
		return nil
	}
	if a.bytes > maxParsed {
		return at.bad(codeMemory, "the parsed query takes more than %d MiB (use fewer or smaller patterns, geometries and conditions)", maxParsed>>20)
	}
	more := a.bytes - a.charged + a.bytes/16 // so that the charges are few
	if !parsedQueries.charge(a, more, a.stored && a.bytes <= ownStored) {
		return at.failed(codeMemory, "other queries use the node's memory for large parsed queries (try again later)")
	}
	a.charged += more
	return nil
}

// parsedPool bounds the memory of all parsed queries.
//
// A parsed query has no Close: cursors, caches and live queries share it. Its memory is in use until the garbage
// collector has found it unreachable, and the charge lasts just as long.
type parsedPool struct {
	mu      sync.Mutex
	free    int            // guarded by mu; negative if it is overdrawn
	charges []parsedCharge // guarded by mu
}

type parsedCharge struct {
	owner weak.Pointer[allowance]
	bytes int
}

var parsedQueries = parsedPool{free: maxAllParsed}

// charge reports whether the bytes fit. With overdraw they always do.
func (p *parsedPool) charge(owner *allowance, bytes int, overdraw bool) bool {
	if !overdraw && !headroom.Has(int64(bytes)) {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if bytes > p.free {
		p.sweepLocked()
	}
	if bytes > p.free && !overdraw {
		runtime.GC()
		p.sweepLocked()
		if bytes > p.free {
			return false
		}
	}
	p.free -= bytes
	p.charges = append(p.charges, parsedCharge{weak.Make(owner), bytes})
	return true
}

// sweepLocked ends the charges of the queries that have been collected.
func (p *parsedPool) sweepLocked() {
	p.charges = slices.DeleteFunc(p.charges, func(c parsedCharge) bool {
		collected := c.owner.Value() == nil
		if collected {
			p.free += c.bytes
		}
		return collected
	})
}
