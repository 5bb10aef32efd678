package placement

import (
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Level is a cluster level: the replicated version that determines the effect of a log entry.
//
// During a rolling upgrade, replicas of one group run different builds, and a new build replays entries that an old
// one has applied. All must reach the same state. So the effect of an entry depends only on the entry, the state
// before it, and the level in force at that position of the log. The level rises in these steps:
//  1. Each node registers the highest level that its build supports (Node.Level).
//  2. An operator runs idb cluster finalize, which proposes Raise. The step from Level1 to Level2 is automatic.
//  3. The placement group accepts Raise if every node that is not lost supports the new level.
//  4. The leader of each shard group proposes the level to its own log (Steps.Raise).
//
// Invariants:
//   - The level rises by one at a time and never falls. Entries before a Raise keep their effect forever.
//   - Service.Propose rejects a command below the level that it requires (Command.Requires).
//   - A node that does not support the cluster's level cannot join.
//   - Every change to the behavior of Apply, even a small fix, belongs to a new level. Only a level that has not been
//     released may still change.
type Level uint32

const (
	// Level1 is the level of data directories of format 7.
	Level1 Level = 1
	// Level2: a document's version never restarts, reads can retain history, and groups store time markers, from
	// which leaders compute the age of data. Documents have the second form, and IDs may have other types than
	// string.
	Level2 Level = 2
	// Level3: partitions move between shard groups, and shard groups are added and removed. A change stream delivers
	// a commit that a shard group resolves after the collection was dropped. A step of an index build ends when it
	// has written many entries. The catalog has a size limit. Below Level3 no move is proposed, because the builds of
	// a mixed cluster may execute it differently.
	Level3 Level = 3
	// Level4: the catalog accepts index definitions and settings that older builds cannot apply.
	// New indexes have version 2 (package fsm/index).
	// The catalog keeps its history, and a restored document keeps its version and creation time.
	// Every shard group retains a dropped collection for the history leases that exist at the drop.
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
	// A job's checkpoint can be stored outside the job's main record.
	// Access policies have version 2, and a name keeps its protection (protection.go).
	// An erasure ends older transactions (erasure.go). Several drops can be one change (dropall.go).
	// A transaction's scan has one participant in each shard group (txn.Range.Group), and may have a filter.
	// Users and roles have what MongoDB's need (mongoaccess.go).
	// The placement group's audit records also expire if their maximum age is above 64 hours (audit.go).
	// Top-level field names can begin with $, a unique index takes larger arrays, and a time series sorts the fields
	// of its metaField (timeseries.go).
	Level5 Level = 5

	// LatestLevel is the newest level that this build reads.
	LatestLevel = Level5
)

// Features describes what a level enables, for messages to users.
func (l Level) Features() string {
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

// orFirst returns Level1 for zero, because records of older builds have no level.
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

// Form returns the newest document form that entries may contain.
func (l Level) Form() doc.Form {
	if l >= Level2 {
		return doc.Form2
	}
	return doc.Form1
}

// Raise raises the cluster level by one. Every registered node that is not lost must support the new level, because
// its replicas would halt otherwise.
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

// upgradesAutomatically reports whether the level should rise without an operator. That is so only at Level1, once
// every registered node supports the next level. Data directories of the first release have an older format, so no
// downgrade is lost. All later levels wait for idb cluster finalize.
func (s *State) upgradesAutomatically() bool {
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

// lowestLevel returns the highest level that all of the nodes support.
func lowestLevel(nodes []Node) Level {
	lowest := LatestLevel
	for i := range nodes {
		lowest = min(lowest, nodes[i].Level)
	}
	return lowest
}

func (s *State) raise(to Level) *Result {
	if to <= s.Level.orFirst() {
		return &Result{} // already raised
	}
	if to > s.Level.orFirst()+1 {
		return reject(api.CodeBadRequest, "the cluster level is %d and rises by one at a time, not to %d", s.Level.orFirst(), to)
	}
	for i := range s.Nodes {
		if n := &s.Nodes[i]; n.Level.orFirst() < to && !s.Lost(n.ID) {
			return reject(api.CodeBadRequest, "node %s reads cluster levels up to %d, not %d (start it with a newer idb)", n.ID, n.Level.orFirst(), to)
		}
	}
	if s.Level.orFirst() < Level2 && s.NextCollection > 0 {
		s.Journal.From = journalNotStarted
	}
	s.Level = to
	s.Catalog++
	return &Result{}
}
