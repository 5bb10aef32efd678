package placement

import (
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Level is a cluster level: it says what an entry of a replicated log means.
// Apply's effect depends on the entry, the state before it, and the level that
// is in force there. A log entry raises the level; the entries before it keep
// their effect for ever. So a replica that replays its log with a newer build
// agrees with those that applied it with an older one.
//
// Every change to what Apply does comes under the next level, however small a
// mend it is. A level that no release had may still change.
type Level uint32

const (
	// Level1 is what entries mean in data directories of format 7.
	Level1 Level = 1
	// Level2: versions of a document never begin again, reads can retain history,
	// and groups keep moments, by which leaders tell what is old. Documents have
	// the second form, and IDs may stand for other values than strings.
	Level2 Level = 2
	// Level3: partitions move between shard groups, and shard groups come and go.
	// A feed gets a commit that a shard group hears of after the collection was dropped.
	// A step of an index's build ends when it has written many entries.
	// The catalog has a limit in bytes.
	// Below Level3 nobody asks for a move, since builds that run side by side may carry it
	// out differently.
	Level3 Level = 3
	// Level4: the catalog accepts index definitions and settings that older builds cannot apply.
	// New indexes have version 2 (package fsm/index).
	// The catalog keeps its history, and a restored document keeps its version and creation time.
	// Every shard group keeps a dropped collection for the holds that exist at the drop.
	// A history lease on all collections does not delay a move for history that is already gone.
	// A document's version records how it was written (txn.Provenance).
	// Descriptors have versions, index definitions and changeable options, and the catalog has views.
	// Collections can be renamed, and dropped ones are retained.
	// Collections can have insertion order, for which a transaction reserves timestamps (txn.Order).
	// An ID may have 1,024 bytes or be doc.EmptyID, and a transaction may be larger (txn.Limits).
	Level4 Level = 4
	// Level5: users have quotas, and the catalog has a reserve (quotas.go). A history lease can name its user.
	// A geospatial index rejects a document with too many positions.
	// The number of shard groups can be automatic (grow.go), and reads between nodes carry votes.
	// A job's checkpoint can be outside its home record. Access policies have version 2, and a name keeps its
	// protection (protection.go). An erasure ends older transactions (erasure.go). Several drops can be one change (dropall.go).
	// A transaction's scan has one participant in each shard group (txn.Range.Group), and may have a filter.
	// Users and roles have what MongoDB's need (mongoaccess.go).
	// Top-level field names can begin with $, a unique index takes larger arrays, and a time series sorts the fields
	// of its metaField (timeseries.go).
	Level5 Level = 5

	// LatestLevel is the newest level that this build reads.
	LatestLevel = Level5
)

// Brings is what a cluster can do from this level on, for people.
func (l Level) Brings() string {
	switch l {
	case Level2:
		return "queries, indexes, typed IDs, copies and feeds"
	case Level3:
		return "partitions that move, more or fewer shard groups"
	case Level4:
		return "more forms of indexes and new settings"
	case Level5:
		return "quotas of users, and an automatic number of shard groups"
	}
	return "what only newer builds know"
}

// orFirst reads a level that a record of an older build does not have.
func (l Level) orFirst() Level { return max(l, Level1) }

// oldMaxIDBytes bounds an ID below Level4.
const oldMaxIDBytes = 512

// MaxIDBytes bounds the IDs that entries may name.
func (l Level) MaxIDBytes() int {
	if l >= Level4 {
		return api.MaxIDBytes
	}
	return oldMaxIDBytes
}

// maxNodes bounds the members of a cluster, with the nodes that wait to join.
func (l Level) maxNodes() int {
	if l >= Level5 {
		return MaxNodes
	}
	return oldMaxNodes
}

// Form is the form of documents that entries may bring.
func (l Level) Form() doc.Form {
	if l >= Level2 {
		return doc.Form2
	}
	return doc.Form1
}

// Raise raises the cluster level by one. Every registered node must read the
// level, except one that is lost: one that does not would halt.
type Raise struct{ To Level }

func (*Raise) traits() traits { return traits{kind: kindRaise, level: Level1} }

func (c *Raise) apply(s *State) *Result { return s.raise(c.To) }

func (c *Raise) describe(s *State) (action, collection, detail string) {
	return fromLevel3(s, "raise the cluster level", fmt.Sprint(c.To))
}

func (c *Raise) fields(f *codec) {
	number(f, &c.To)
	if f.decoding && c.To > LatestLevel {
		f.in.Stop(fmt.Errorf("%w: cluster level %d, this one reads up to %d", ErrNewer, c.To, LatestLevel))
	}
}

// raisesItself says whether the level is to rise without being asked: from that of the
// first release, when every registered node reads the next one. Data directories of that
// release are of an older format, so there is no way back that it could bar. All
// later levels wait for an operator (idb cluster finalize).
func (s *State) raisesItself() bool {
	if s.Level.orFirst() > Level1 {
		return false
	}
	for i := range s.Nodes {
		if s.Nodes[i].Level.orFirst() <= s.Level.orFirst() && !s.Lost(s.Nodes[i].ID) {
			return false
		}
	}
	return len(s.Nodes) > 0
}

// lowestLevel is the newest level that all of these nodes read.
func lowestLevel(nodes []Node) Level {
	lowest := LatestLevel
	for i := range nodes {
		lowest = min(lowest, nodes[i].Level)
	}
	return lowest
}

func (s *State) raise(to Level) *Result {
	if to <= s.Level.orFirst() {
		return &Result{} // raised before
	}
	if to > s.Level.orFirst()+1 {
		return refuse(api.CodeBadRequest, "the cluster level is %d and rises by one at a time, not to %d", s.Level.orFirst(), to)
	}
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Level.orFirst() < to && !s.Lost(n.ID) {
			return refuse(api.CodeBadRequest, "node %s reads cluster levels up to %d, not %d (start it with a newer idb)", n.ID, n.Level.orFirst(), to)
		}
	}
	if s.Level.orFirst() < Level2 && s.NextCollection > 0 {
		s.Journal.From = journalUnbegun
	}
	s.Level = to
	s.Catalog++
	return &Result{}
}
