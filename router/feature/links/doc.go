// Package links replicates collections asynchronously between clusters.
//
// Each linked document has a merge state (package fsm/merge) in api.LinkStates. One job per cluster
// maintains the states, and every node serves their changes to other clusters:
//
//	local writes ─► capture ─► states ─► serve ═══ network ═══► pull ─► join ─► states and documents
//
// Joining is commutative, associative and idempotent, and a join that changes nothing writes nothing. So
// repeated pages, rings and meshes need no further protocol.
//
// A link is a pull at its target, and both clusters have it in their catalogs (placement/links.go). Each linked
// document has a merge state (fsm/merge/doc.go) in system.links.states. Clusters exchange states, not operations, so
// a repeated or reordered page is harmless, and an echo ends where a join changes nothing. Writes of users do no
// extra work.
//
// One job per cluster writes the states. Each of its commits validates and rewrites one progress record, so a
// replaced runner commits nothing.
//
//   - Capture (capture.go) reads the feed, and records local writes. A state knows up to which timestamp it has its
//     document's writes, so the capture skips those of links. A new link, lost history, a drop and a rename are
//     handled alike: a scan records the differences between documents and states (rescan.go).
//   - Serving (serve.go) runs on any node. It sends a snapshot of the states and then their feed, under a history
//     lease for each target. Of a document outside the filter it sends a hash and the version vector. The target
//     removes its copy if that is strictly older, so two clusters never both remove a document.
//   - Applying (apply.go) commits many whole transactions at once, and validates the documents that it has read. If
//     one has an uncaptured write, the next attempt locks the documents and lets the capture catch up. It divides
//     a backlog only between the source's commits of states, each of which ends a prefix of the source's writes. After
//     a rejection it halves the batch, down to the transaction that it then parks (park.go). A retry joins the parked
//     transactions that share a document, because a later one may correct an earlier one. Deletes from before the
//     link are parked too (unlinked.go). A joined state that outgrows its record is compacted to one version.
//   - Definitions (definitions.go), with the audit setting, follow as differences from those last applied, so the
//     target's own stay. New unique indexes and references wait until the link has caught up.
//
// A tombstone is removed when every target has passed it and every source has sent it (tombstones.go). An absent or
// dropped peer delays that without limit; it loses only its history lease, and then gets a new snapshot. So a missing
// state never has to be interpreted as a delete. The states outlive their links, because a counter would otherwise
// count its earlier increments again.
//
// A copy that was dropped while it had no outgoing link has no tombstones: the scan forgets its states
// (copyDroppedAt), and the next link's snapshot copies the documents again.
//
// Read-only collections (Collection.Replica) are derived from the links, fenced like a policy, and enforced by a
// hook. A link's commit runs no reference action in them (commit.ActionLimits), because the capture would take its
// results for local writes. Nor does it check the source's references between them (isEnforcedBySource). The promotion
// of a merging standby only lifts that, and its link keeps pulling.
//
// Merge functions (merges.go) run at one cluster, as a job that follows the conflict records. It commits the result
// as a local write, together with the record's removal. The ancestor is the newest earlier merge state that all sides
// had seen.
//
// # Exact standbys
//
// An exact link has no states and no capture. Its source reads the changes of the collections themselves, by number,
// under a history lease. Its target commits them with the origin hook.Standby, which no hook or reference sees.
//
//   - A page ends at the next change of the catalog (standbyserve.go). A request names the digest of the catalog that
//     the target has. If the catalog of its position has another, it gets that instead (standbycatalog.go).
//   - The target compares the two catalogs, and corrects its own by placement.Mirror (standbydefinitions.go).
//     Meanwhile the placement group rejects all other changes of definitions, except those of the standby's own indexes.
//   - A record maps each number of the source to a local collection. A collection without one is copied as of the
//     position, under a temporary name, and one rename publishes all such copies (standbycopy.go). That one path
//     serves the first copy, a reseed, lost history, $out, an undrop and a transaction that is too large to apply.
//   - The stored position follows a whole commit. A transaction of the target has one or more of the source's.
//   - The timestamp of an index is that of its request, so the target may build a unique one too early. It repeats
//     the build, or copies the collection again if the index rejects a change.
//
// A promotion (promotion.go) has two steps. The job stops and stores what it has of the source, and its own time; only
// then the cluster accepts writes. A returning primary that has no later change takes its collections for copies as of
// that time. Otherwise it keeps the changes aside (aside.go), and copies everything.
package links
