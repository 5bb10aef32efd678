package merge

import (
	"bytes"
	"slices"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
)

// beforeLink is an entry of clocks that is no cluster. It stands for the creation of
// all copies of a document that clusters had before they were linked. So a delete
// also applies to the copies that have not arrived yet.
const beforeLink = "\x00existing"

// expiry is another such entry. In a delete, it has the delete's own timestamp if the document had expired.
const expiry = "\x00expiry"

// State is the replicated state of a document. It is immutable, and shares memory
// with the bodies and encodings from which it was made. The zero value is the state
// of a document that was never written.
type State struct {
	versions []*version // mutually concurrent, in the order of their encodings

	// The result of merging the versions.
	root      *node
	conflicts []Conflict
}

// version is the document as one write left it.
type version struct {
	dot     Dot
	clock   Clock  // the writes that it has seen, and itself
	root    *node  // nil for a delete
	encoded []byte // of the fields above
}

func newVersion(dot Dot, clock Clock, root *node) *version {
	v := &version{dot: dot, clock: clock, root: root}
	v.encoded = v.encode()
	return v
}

// supersedes is a strict partial order. Different versions have equal clocks only
// if a cluster reuses a timestamp; even then all clusters keep the same one.
func (v *version) supersedes(o *version) bool {
	if !v.clock.Includes(o.clock) {
		return false
	}
	return !o.clock.Includes(v.clock) || bytes.Compare(v.encoded, o.encoded) < 0
}

func (v *version) isExpiry() bool { return v.root == nil && v.clock[expiry] == v.dot.Time }

func (v *version) equal(o *version) bool { return bytes.Equal(v.encoded, o.encoded) }

// newState merges those of the versions that none of the others supersedes.
func newState(versions ...*version) State {
	var s State
	for _, v := range versions {
		superseded := slices.ContainsFunc(versions, func(o *version) bool { return o.supersedes(v) })
		if !superseded && !slices.ContainsFunc(s.versions, v.equal) {
			s.versions = append(s.versions, v)
		}
	}
	slices.SortFunc(s.versions, func(a, b *version) int { return bytes.Compare(a.encoded, b.encoded) })

	var roots []candidate
	for _, v := range s.versions {
		if !v.isExpiry() { // it yields to every concurrent write
			roots = append(roots, candidate{v, v.root})
		}
	}
	var m merger
	s.root = m.merge(nil, roots)
	s.conflicts = m.conflicts
	return s
}

// IsZero reports whether the document was never written.
func (s State) IsZero() bool { return len(s.versions) == 0 }

// Body returns the document, or nil if it is deleted. A merged document can be
// larger than any of its versions.
func (s State) Body() doc.Raw {
	if s.root == nil {
		return nil
	}
	return s.root.value
}

// Clock returns the writes that the state accounts for.
func (s State) Clock() Clock {
	clock := s.fullClock()
	delete(clock, beforeLink)
	delete(clock, expiry)
	return clock
}

// Common returns the writes that every version of the state has seen.
func (s State) Common() Clock {
	common := s.Clock()
	for cluster := range common {
		for _, v := range s.versions {
			common[cluster] = min(common[cluster], v.clock[cluster])
		}
	}
	return common
}

func (s State) fullClock() Clock {
	clock := Clock{}
	for _, v := range s.versions {
		clock = clock.Join(v.clock)
	}
	return clock
}

// Write is a local write to a document.
type Write struct {
	Dot
	Name string  // the cluster's name; the rule prefer matches it or Dot.Cluster
	Body doc.Raw // the new body; nil for a delete
	// Existing says that the cluster had this body before the link. It applies to
	// the zero State only.
	Existing bool
	// Expired says that a delete is that of an expired document.
	Expired bool
}

// Record returns the state after a local write that replaced s.Body(), and whether
// that differs from s. It does not if the body is the same or the write is known.
func (s State) Record(rules Rules, w Write) (State, bool) {
	clock := s.fullClock()
	if clock.Covers(w.Dot) || s.Body().Equal(w.Body) {
		return s, false
	}
	clock[w.Cluster] = w.Time
	if len(w.Body) == 0 {
		if w.Expired {
			clock[expiry] = w.Time
		}
		return newState(newVersion(w.Dot, clock, nil)), true
	}
	r := recorder{write: w, dots: Clock{w.Cluster: w.Time}, existing: w.Existing && s.IsZero()}
	root := r.record(rules, s.root, "", w.Body)
	if r.existing {
		clock[beforeLink] = 1
		root.created = clock
	}
	return newState(newVersion(w.Dot, clock, root)), true
}

// Join returns the state that accounts for the writes of both, and whether that
// differs from s.
func (s State) Join(o State) (State, bool) {
	joined := newState(slices.Concat(s.versions, o.versions)...)
	return joined, !slices.EqualFunc(s.versions, joined.versions, (*version).equal) || mutant.On(mutant.LinkEcho)
}

// Compact returns a state of one version that has the same document, and supersedes all versions of s. The values
// that have lost leave the state, as in a write. Clusters that compact equal states get equal results.
func (s State) Compact() State {
	if len(s.versions) < 2 {
		return s
	}
	dots := Clock{}
	for _, v := range s.versions {
		if !v.isExpiry() {
			dots[v.dot.Cluster] = v.dot.Time
		}
	}
	if len(dots) == 0 {
		return s
	}
	return newState(newVersion(dots.latest(), s.fullClock(), s.root))
}

// Deletion returns the write of a state that consists of one delete, which is no expiry.
func (s State) Deletion() (Dot, bool) {
	if len(s.versions) != 1 || s.root != nil || s.versions[0].isExpiry() {
		return Dot{}, false
	}
	return s.versions[0].dot, true
}

// Collectable reports whether the state is a tombstone that may be removed. Stable
// covers the writes that every cluster has applied. The caller must also have
// applied everything that those clusters wrote before they did.
func (s State) Collectable(stable Clock) bool {
	return s.root == nil && (stable.Includes(s.Clock()) || mutant.On(mutant.LinkTombstoneEarly))
}
