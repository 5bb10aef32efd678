package placement

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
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

	// LatestLevel is the newest level that this build reads.
	LatestLevel = Level4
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
	}
	return "what only newer builds know"
}

// Requires says from which level on a command may be proposed. What the log has is
// applied at every level.
func (c *Command) Requires() Level {
	switch {
	case c.ReferencesChecked != nil, c.SetConsumer != nil, c.SetLinks != nil, c.SetPlugin != nil:
		return Level4
	case c.SetPolicy != nil, c.SubmitJob != nil, c.SetAccess.isOfKey():
		return Level4
	case c.SetLeaders != nil && c.SetLeaders.Region != "":
		return Level4
	case c.Provision != nil, c.SetAccess.hasSignOn(), c.SetAccess.editsRoles():
		return Level4
	case c.SetSettings != nil && (c.SetSettings.Settings.Limits != (api.UserLimits{}) || c.SetSettings.Settings.AuditAll != 0),
		c.SetSettings != nil && c.SetSettings.Settings.Order != 0, c.CreateCollection != nil && usesOrder(c.CreateCollection.Options):
		return Level4
	case c.StartMoves != nil, c.SetGroups != nil,
		c.SetBalance != nil, c.Rebalance != nil, c.Judge != nil, // older builds cannot read these
		c.SetLeaders != nil && c.SetLeaders.Leaders == api.LeadersAuto:
		return Level3
	case c.Rename != nil, c.Clone != nil, c.Undrop != nil, c.Purge != nil, c.DropCollection != nil && c.DropCollection.Retain:
		return Level4
	case c.CreateIndex != nil && (c.CreateIndex.Spec.Version >= index.Version2 || c.CreateIndex.Definition != nil || c.CreateIndex.Replace),
		c.SetOptions != nil, c.SetView != nil, c.Fold != nil:
		return Level4
	}
	return Level1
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
