package placement

import (
	"iter"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// The entries that a global index has for one value are in one partition. If they are too many, the value is
// spread over four times as many buckets, each in a partition of its own. A document's ID decides its bucket.
//
// An entry is in exactly one bucket at every timestamp, and the new buckets include the old ones. So a query that
// reads all buckets is right in every phase. Each phase is a fenced change, and the next one begins when the
// transactions that prepared before the fence have ended.

// SpreadPhase is how far a value's last spread has come.
type SpreadPhase uint8

const (
	// SpreadAnnounced: queries read the new buckets. Writes add to the old bucket, and delete from both.
	SpreadAnnounced SpreadPhase = iota + 1
	// SpreadMoving: writes add to the new bucket. A job moves the stored entries.
	SpreadMoving
	// SpreadDone: writes use only the new bucket.
	SpreadDone
)

const (
	kindSpread = 149

	// SpreadFactor is how many buckets replace one.
	SpreadFactor = 4
	// MaxBuckets bounds the buckets of a value, all of which a query reads.
	MaxBuckets = 64
	// maxSpreads bounds Index.Spreads, which a transaction's search carries in a byte.
	maxSpreads = 255
)

// SpreadValue is a value of a global index that has several buckets.
type SpreadValue struct {
	Prefix  string // of the IDs of its entries
	Buckets uint8
	Phase   SpreadPhase
}

// SpreadOf returns the buckets of any value.
func (x *Index) SpreadOf(prefix string) SpreadValue {
	for _, v := range x.Spread {
		if v.Prefix == prefix {
			return v
		}
	}
	return SpreadValue{Prefix: prefix, Buckets: 1, Phase: SpreadDone}
}

// Spreading returns the value that is being spread. An index has at most one, which is the last of its list.
func (x *Index) Spreading() (v SpreadValue, ok bool) {
	if len(x.Spread) == 0 || !x.hasBuckets() {
		return v, false
	}
	v = x.Spread[len(x.Spread)-1]
	return v, v.Phase != SpreadDone
}

// CanSpread reports whether the spread of a value may begin.
func (x *Index) CanSpread() bool {
	_, isBusy := x.Spreading()
	return x.hasBuckets() && !isBusy && x.Spreads < maxSpreads
}

func (x *Index) hasBuckets() bool {
	return x.Spec.Global && x.GlobalAt != 0 && !x.Dropped && x.Failed == "" && len(x.Building) == 0
}

// Next returns the value in its next phase.
func (v SpreadValue) Next() SpreadValue {
	if v.Phase == SpreadDone {
		return SpreadValue{Prefix: v.Prefix, Buckets: v.Buckets * SpreadFactor, Phase: SpreadAnnounced}
	}
	v.Phase++
	return v
}

// WithBuckets lists the collections with a global index whose values can be spread.
func (s Collections) WithBuckets() iter.Seq[*Collection] { return s.list(listBuckets, 0) }

// Spreading lists the collections in which a value is being spread.
func (s Collections) Spreading() iter.Seq[*Collection] { return s.list(listSpreading, 0) }

// Spread begins the next phase of a value, if that is still in the phase From.
type Spread struct {
	Collection CollectionID
	Index      IndexID
	GlobalAt   uint64
	From       SpreadValue
}

func (c *Spread) apply(s *State) *Result {
	have, all, at := s.numberedIndex(c.Collection, c.Index)
	if at < 0 || have.Dropping() {
		return &Result{}
	}
	x := &all[at]
	if !x.hasBuckets() || x.GlobalAt != c.GlobalAt || x.SpreadOf(c.From.Prefix) != c.From {
		return &Result{}
	}
	if have.Renaming != nil {
		return reject(api.CodeUnavailable, "%s: the collection is being renamed (retry)", have.Name)
	}
	if c.From.Phase == SpreadDone {
		if !x.CanSpread() || c.From.Buckets >= MaxBuckets {
			return &Result{}
		}
		x.Spreads++
	}
	others := slices.DeleteFunc(slices.Clone(x.Spread), func(v SpreadValue) bool { return v == c.From })
	x.Spread = append(others, c.From.Next())
	return s.replaceIndex(&have, at, x)
}

func (c *Spread) fields(f *codec) {
	number(f, &c.Collection)
	number(f, &c.Index)
	number(f, &c.GlobalAt)
	f.spreadValue(&c.From)
}

func (*Spread) traits() traits {
	return traits{kind: kindSpread, version: indexesVersion, level: Level5}
}

func (f *codec) spreadValue(v *SpreadValue) {
	f.text(&v.Prefix)
	number(f, &v.Buckets)
	number(f, &v.Phase)
}

// A section of a state:
//
//	| 149 | for each index of each collection: Spreads, Spread |
const spreadSection = 149

func (f *codec) spreadValues(all []*Collection) {
	isPresent := func(c *Collection) bool {
		return slices.ContainsFunc(c.Indexes, func(x Index) bool { return x.Spreads > 0 || len(x.Spread) > 0 })
	}
	if !f.section(spreadSection, slices.ContainsFunc(all, isPresent)) {
		return
	}
	for _, c := range all {
		for i := range c.Indexes {
			number(f, &c.Indexes[i].Spreads)
			each(f, &c.Indexes[i].Spread, f.spreadValue)
		}
	}
}
