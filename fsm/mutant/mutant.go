// Package mutant injects deliberate defects, for mutation testing.
//
// Mutants show what the test suite detects. Each Name is one plausible defect, written as a line in the product's own
// code:
//
//	if mutant.On(mutant.VersionUnchecked) { ... }
//
// Without the build tag mutants, On is the constant false and the line is compiled away. With it, the variable
// IDB_TEST_MUTANT names the one defect that is active in this process:
//
//	go build -tags mutants -o bin/idb-mutants ./cmd/idb
//	IDB_TEST_MUTANT=read-unconfirmed bin/idb-mutants dev
//
// cmd/internal/proof/mutants has the table of which test detects which mutant, and `make mutants` verifies it. A new
// mutant needs a Name here, a line in the product, and a row in that table.
package mutant

import (
	"math/rand/v2"
	"time"
)

// Name identifies a mutant.
type Name string

// Defects of the engine's transactions and sessions.
const (
	EngineRetriesUnderNewID Name = "engine-retries-under-new-id" // a commit with an unknown outcome is sent again under another ID
	EngineForgetsDoubt      Name = "engine-forgets-doubt"        // the rejection of a retry hides that an earlier attempt may have been applied
	SessionOutcomeAssumed   Name = "session-outcome-assumed"     // a node that does not hold a transaction reports it as aborted
	SessionKeepsFailedWrite Name = "session-keeps-failed-write"  // a transaction stays open with a part of a failed write
	SessionWriteRepeated    Name = "session-write-repeated"      // the retry of a write by filter ignores its session record
	IdempotencyKeyIgnored   Name = "idempotency-key-ignored"     // the retry of an HTTP request ignores the record of its key
	SessionOfAnyUser        Name = "session-of-any-user"         // a transaction serves the next user of its connection
	ReleasedValueHeld       Name = "released-value-held"         // a unique value that the transaction has released still counts as a duplicate
)

// Defects of reads under an access policy.
const (
	FilterSeesHidden Name = "filter-sees-hidden" // a user's filter is evaluated before the hidden fields are removed
	ScoresSeeHidden  Name = "scores-see-hidden"  // search scores use the statistics of hidden documents
)

// Defects of insertion order.
const (
	PositionByLocalClock Name = "position-by-local-clock" // an insert ignores the clocks of the other groups
	TailWithoutSnapshot  Name = "tail-without-snapshot"   // a tailable cursor resumes from the clock, not its snapshot
	TailAtClosed         Name = "tail-at-closed"          // a tailable cursor stops inside a transaction's positions
)

// Defects of live queries.
const (
	LiveIgnoresPreImage Name = "live-ignores-pre-image" // a document that no longer has a query's value stays in its result
	LiveWindowUnbounded Name = "live-window-unbounded"  // a document enters a truncated result although others come before it
)

// Defects of references between collections.
const (
	ReferenceTargetUnread Name = "reference-target-unread" // a commit does not require that the target of a new value exists
	ReferrersUnprotected  Name = "referrers-unprotected"   // the commit of a delete does not validate its search for referencing documents
	AttemptsMixed         Name = "attempts-mixed"          // two attempts of a commit prepare different parts under one ID
)

// Defects of clients and gateways.
const (
	RetryUnderNewID  Name = "retry-under-new-id"  // a write is sent again under another request ID
	UnknownIsRefused Name = "unknown-is-refused"  // an unknown outcome is reported as a definite failure
	CursorSkips      Name = "cursor-skips"        // a page's cursor is one document too far
	ScanTimesDiffer  Name = "scan-times-differ"   // a scan reads each group at a different timestamp
	FindTimesDiffer  Name = "find-times-differ"   // a query reads each group at a different timestamp
	FindEndsEarly    Name = "find-ends-early"     // a query loses a group's later batches
	RefusalForgotten Name = "refusal-not-decided" // a node reports a definite failure for a write that may be applied
	LockTrusted      Name = "lock-trusted"        // a locked document is assumed to be unchanged
	QueryUnbound     Name = "query-unbound"       // a commit does not depend on what the transaction's queries have read
	OwnReadUnbound   Name = "own-read-unbound"    // after a write, a transaction does not depend on the index ranges that it reads
	OwnUnseen        Name = "own-unseen"          // a transaction's query does not see what the transaction has written
	OwnIndexStale    Name = "own-index-stale"     // the index of a transaction's own writes misses a later write
	PagesSeeWrites   Name = "pages-see-writes"    // a later page of a transaction's query sees the writes since the first
	ReadBeforeRename Name = "read-before-rename"  // a query keeps a timestamp from before a rename that others have seen
)

// Defects of leaders.
const (
	AckBeforeCommit     Name = "ack-before-commit"    // a write is acknowledged when it is proposed
	NoBarrier           Name = "no-barrier"           // a new leader serves before it has applied older entries
	ReadUnconfirmed     Name = "read-unconfirmed"     // a read skips the leadership confirmation
	LearnersConfirm     Name = "learners-confirm"     // learners count toward a leadership confirmation
	OldAnswersConfirm   Name = "old-answers-confirm"  // a read joins a confirmation that began before it
	PromiseForgotten    Name = "promise-forgotten"    // a new leader ignores the timestamp ceiling
	PromiseUnkept       Name = "promise-unkept"       // a leader assigns timestamps below its closed timestamp
	PromiseTooEarly     Name = "promise-too-early"    // closing a timestamp does not wait for the writes below it
	PromiseBesideLost   Name = "promise-beside-lost"  // a timestamp is closed although an entry's outcome is unknown
	PrepareUnawaited    Name = "prepare-unawaited"    // closing a timestamp does not wait for an intent in flight
	DurabilityUnawaited Name = "durability-unawaited" // a follower's ack counts before the leader's disk has the entry
	VoidApplied         Name = "void-applied"         // an entry that was built in another term is applied
	FormUnasked         Name = "form-unasked"         // documents and IDs of the second form ignore the cluster level
	OfferedAgain        Name = "offered-again"        // leadership is offered again to an unresponsive member
	PreparedResolved    Name = "prepared-resolved"    // a stale read may be above a prepared transaction
	ResolvedAhead       Name = "resolved-ahead"       // a stale read does not wait until its replica has the entries
	ComesUnseen         Name = "comes-unseen"         // a read misses a partition's arrival after its intent check
	MovedHalfSeen       Name = "moved-half-seen"      // a group's clock and counts are read during a handover
	ClockOfFormerOwner  Name = "former-owner-clock"   // a read takes its timestamp from a group that has lost the partition
	ComesResolved       Name = "comes-resolved"       // an arrived partition inherits the others' resolved timestamp
	ResolvedElsewhere   Name = "resolved-elsewhere"   // a read continues after another leader resolved its intents
)

// Defects of membership changes and recovery.
const (
	MajorityRebuilt Name = "majority-rebuilt" // a majority of a group's replicas may restart empty at once
	SettledLate     Name = "settled-late"     // a report about a replica counts for its successor too
	StrangerRefused Name = "stranger-refused" // a lagging follower votes for no node that has joined since
	EmptyVotes      Name = "empty-votes"      // a rebuilt replica votes before it has its predecessor's entries
	PromotedEarly   Name = "promoted-early"   // a replica votes before it has caught up
	OldViewTrusted  Name = "old-view-trusted" // a node discards a replica based on a stale view
	FormerStays     Name = "former-stays"     // a new replica joins while its predecessor still votes
	LostVotes       Name = "lost-votes"       // a permanently lost replica counts as a voter
	LostWelcome     Name = "lost-welcome"     // a node that was declared lost rejoins
	LesserKept      Name = "lesser-kept"      // a recovery continues from a replica that is behind another
	CopyNotedEarly  Name = "copy-noted-early" // a backup records its progress before the file is stored
	OthersKept      Name = "others-kept"      // a recovery keeps replicas whose logs may have diverged
	PartReassigned  Name = "part-reassigned"  // after a recovery a partition goes to a group that has only a part of it

	PlanOutdated     Name = "plan-outdated"     // a plan for another epoch is applied
	AnotherAdmitted  Name = "another-admitted"  // a node is admitted in place of the one that the operator saw
	DrainedChosen    Name = "drained-chosen"    // a drained node gets replicas
	LeftEarly        Name = "left-early"        // a replica leaves before its replacements are voters
	LoneLeft         Name = "lone-left"         // the only voter of a group leaves before another one votes
	JoinedEarly      Name = "joined-early"      // a learner counts as joined
	BuiltBeside      Name = "built-beside"      // a replica is rebuilt while its predecessor is still a member
	DiscardedEarly   Name = "discarded-early"   // a node discards a replica that is still a member
	DismissedEarly   Name = "dismissed-early"   // a node leaves the cluster while it has replicas
	LeaversUnasked   Name = "leavers-unasked"   // only the new placement members are polled, which may be empty
	MembersMistaken  Name = "members-mistaken"  // a leader changes a configuration other than the one it has read
	MajorityLeft     Name = "majority-left"     // a voter is removed although too few of the others respond
	PredecessorWhole Name = "predecessor-whole" // a node's old replica is mistaken for the one that it is to build
	WholeForgotten   Name = "whole-forgotten"   // a promoted replica does not persist that it may vote
	StateReadLast    Name = "state-read-last"   // a leader compares a newer state of the cluster with an older configuration
	VoteForgotten    Name = "vote-forgotten"    // a rebuilt replica may vote twice in a term
	ClearedUnmarked  Name = "cleared-unmarked"  // a discard writes no marker, so a restart finds a partial replica
)

// Defects of consistent snapshots.
const (
	CutUnfenced      Name = "cut-unfenced"       // a write fence delays no write
	CutUnbroken      Name = "cut-unbroken"       // a timestamp is closed although the fence or the leadership was lost
	CutAskedOnce     Name = "cut-asked-once"     // statuses are not queried again after a commit was found
	CutRaisesNothing Name = "cut-raises-nothing" // a status query does not raise the coordinator partition's clock
)

// Defects of optimistic reads, caches and jobs.
const (
	LookNotedLate        Name = "look-noted-late"        // an optimistic read takes the applied index after reading
	LookStagedUnread     Name = "look-staged-unread"     // what a coordinator partition has prepared does not count
	LookRangesUnseen     Name = "look-ranges-unseen"     // validation checks only the documents found, not the ranges
	ScanPartlyValidated  Name = "scan-partly-validated"  // an optimistic scan is validated in its first partition only
	CountersUnvalidated  Name = "counters-unvalidated"   // an optimistic count is not validated
	IDsStale             Name = "ids-stale"              // Apply does not add new documents to the cached IDs
	IDsAddedLate         Name = "ids-added-late"         // a reader caches IDs without those that were inserted while it read
	HighestOutlivesMove  Name = "highest-outlives-move"  // an insert overlooks the documents of a partition that has arrived
	IDsOutliveMove       Name = "ids-outlive-move"       // cached IDs lack the documents of a partition that has arrived
	LeftPartitionSkipped Name = "left-partition-skipped" // a scan takes a partition that has just left for an empty one
	SkipScanStale        Name = "skip-scan-stale"        // a cached skip scan is used although its range has changed
	DistinctSkipsNull    Name = "distinct-skips-null"    // after a document without the field, distinct skips those with null
	WindowIncomplete     Name = "window-incomplete"      // a scan keeps the matches of a window that it has given up
	ErasureUnlisted      Name = "erasure-unlisted"       // the list of written rows validates a range although an erasure has moved a tombstone
	MergeSplitsKey       Name = "merge-splits-key"       // a merge of index ranges interrupts a read among the entries of one key
	LateLimitApart       Name = "late-limit-apart"       // the two requests before a late limit read at different instants
	SampleApart          Name = "sample-apart"           // a $sample reads its partitions at different instants
	SinkRepeats          Name = "sink-repeats"           // a $group keeps the documents of a request that was repeated
	FirstUnmatched       Name = "first-unmatched"        // a scan for the first match of each value skips a value after any entry
	PlanOtherOrder       Name = "plan-other-order"       // an index with another collation serves comparisons of strings
	VoteOfLaterTerm      Name = "vote-of-later-term"     // a follower's vote counts although it knows a later term
	VoteOfMinority       Name = "vote-of-minority"       // a follower's vote counts although it makes no majority with the leader's
	LookEntriesUnlisted  Name = "look-entries-unlisted"  // index entries that were written do not count
	LookTraitsUnread     Name = "look-traits-unread"     // a search for scalars misses the first array written since
	GapStale             Name = "gap-stale"              // an index scan skips deleted entries without checking for new ones among them
	GapAddedLate         Name = "gap-added-late"         // a reader adds a gap without the rows that were written into it since the reader was opened
	SearchListEndless    Name = "search-list-endless"    // a search is validated by the list of written rows, however far back that reaches
	LookListEndless      Name = "look-list-endless"      // a truncated list of written rows counts as complete
	KeyRemembered        Name = "key-remembered"         // a cached index key stays when documents gain or lose it
	EmptyWalkUnseen      Name = "empty-walk-unseen"      // a query does not depend on an index of which it needs no key
	JointTraitsOfFirst   Name = "joint-traits-of-first"  // a read of several groups plans by the traits of the first
	JointUnmerged        Name = "joint-unmerged"         // a read of several groups does not merge their index entries
	ColumnsForwardOnly   Name = "columns-forward-only"   // a read uses a newer column unchanged
	ColumnsChangesCut    Name = "columns-changes-cut"    // only the first of many changes are applied to columns
	JobReadsAnew         Name = "job-reads-anew"         // the next attempt of a job reads at another timestamp
	JobUnguarded         Name = "job-unguarded"          // an attempt of a job writes although another has taken over
	VisitUnfenced        Name = "visit-unfenced"         // a batch of a submitted job commits without validating its checkpoint
	CheckpointLeftBehind Name = "checkpoint-left-behind" // a moved checkpoint stays, so an earlier runner continues
	NameUnprotected      Name = "name-unprotected"       // a name loses its access policy with its collection
	LookupUnvalidated    Name = "lookup-unvalidated"     // a read keeps the values of a policy's lookup that have changed during it
	LookupUnread         Name = "lookup-unread"          // a commit does not depend on the lookups of a policy
	LookupNotFollowed    Name = "lookup-not-followed"    // a live query keeps the first values of a policy's lookup
	ErasureUnfenced      Name = "erasure-unfenced"       // a transaction commits although an erasure has removed what it has scanned
	ErasureStaysBuffered Name = "erasure-stays-buffered" // the shared buffers of feeds outlast an erasure
	ResidentStale        Name = "resident-stale"         // the codes in memory do not learn which entries were written
	MergeMissesRewrite   Name = "merge-misses-rewrite"   // an entry that was merged into the codes is not listed again
	MergeForgetsPast     Name = "merge-forgets-past"     // a read from before a merge sees the merged codes
	ResidentTimeless     Name = "resident-timeless"      // the codes in memory serve a read from before they were built
	RevertUnordered      Name = "revert-unordered"       // a revert ignores the references and unique values between documents
	RevertMovesToEnd     Name = "revert-moves-to-end"    // a revert gives a reinserted document a new creation timestamp
	MigrationRepeatsKept Name = "migration-repeats-kept" // an update changes the documents again that its undo has kept
	DerivesOnlyLast      Name = "derives-only-last"      // a transaction's later update does not see the other shape of an earlier one
	BranchReadsLatest    Name = "branch-reads-latest"    // a branch copies current versions, not those of its timestamp
	ColumnOfPart         Name = "column-of-part"         // a read that ends inside a partition leaves a column
	ImageOfPart          Name = "image-of-part"          // a read of some partitions leaves an image
	ImageForwardOnly     Name = "image-forward-only"     // a read uses a newer image unchanged
	ImageOutlivesMove    Name = "image-outlives-move"    // an image stays when a partition arrives
	ColumnOfSome         Name = "column-of-some"         // a sparse or partial index makes columns
	LookFailedOnly       Name = "look-failed-only"       // only the groups that failed validation are read again
)

// Migrations.
const (
	MigrationUnreceipted Name = "migration-unreceipted" // a job that is submitted again ignores its receipt

	MigrationTrustsFormerJob Name = "migration-trusts-former-job" // restored records wait for the job that ran before the restore
	FeedKeepsFormerName      Name = "feed-keeps-former-name"      // a feed follows a collection that is undropped under another name
)

// Defects of storage and transport.
const (
	LogUnsynced       Name = "log-unsynced"       // the log is not synced
	LogCutTooFar      Name = "log-cut-too-far"    // the log is truncated beyond the flushed state
	MarkerUnflushed   Name = "marker-unflushed"   // a snapshot's marker is written without a flush
	InstallUnflushed  Name = "install-unflushed"  // a snapshot that Apply has overtaken is dropped without a flush
	ClockBelieved     Name = "clock-believed"     // a node trusts its own wall clock over the agreed time
	InstallUnfinished Name = "install-unfinished" // a snapshot install that a crash interrupted is not resumed
	PartUnchecked     Name = "part-unchecked"     // a store of another node, or an outdated one, is accepted
	HeartbeatFastPath Name = "heartbeat-fast"     // heartbeats bypass the main loop, as by the library's default
	CommitUntold      Name = "commit-untold"      // an idle group's restarted follower does not get the commit index
	CommitUnverified  Name = "commit-unverified"  // a follower commits entries that the leader's message has not verified
	SilenceIsConsent  Name = "silence-is-consent" // an idle group's unresponsive follower counts as alive
)

// Defects of the state machines.
const (
	AppliedApart        Name = "applied-apart"         // the applied index is committed after the effect
	AppliedAgain        Name = "applied-again"         // entries below the applied index are run again
	ApplyReadsClock     Name = "apply-reads-clock"     // Apply takes the time from this node
	ApplyRandom         Name = "apply-random"          // Apply is not deterministic, and digests are not compared
	RetryRuns           Name = "retry-runs"            // a request ID that was seen is run again
	RequestsLost        Name = "requests-lost"         // a snapshot omits the request IDs
	TailUnread          Name = "tail-unread"           // the entry metadata is not read at startup
	SealedUnread        Name = "sealed-unread"         // checkpointed results are not looked up
	TailDeletesUnread   Name = "tail-deletes-unread"   // recently deleted transaction records reappear at startup
	SealForgetsPrepared Name = "seal-forgets-prepared" // a checkpoint omits the prepared transactions
	SealForgetsEnds     Name = "seal-forgets-ends"     // a checkpoint omits the outcomes of transactions
	TailDroppedEarly    Name = "tail-dropped-early"    // the entry metadata is reset before its checkpoint is readable
	TailUntold          Name = "tail-untold"           // the outcomes in the entry metadata are not published
	ExpiredRuns         Name = "expired-runs"          // a request ID below the horizon is run
	HorizonByWall       Name = "horizon-by-wall"       // horizons advance by timestamps, not by elapsed time
	RecordsByWall       Name = "records-by-wall"       // the records of retryable writes and jobs expire by timestamps
	HorizonAhead        Name = "horizon-ahead"         // request IDs expire up to a time that no write has reached
	VersionUnchecked    Name = "version-unchecked"     // a write's condition on the version is ignored
	EpochUnchecked      Name = "epoch-unchecked"       // a partition that is not owned is written
	DeleteCounted       Name = "delete-counted"        // a deleted document still counts
	CollectAboveLine    Name = "collect-above-line"    // garbage collection ignores the horizon
	VersionAgain        Name = "version-again"         // a fully collected document restarts at version 1
	HorizonPassesLease  Name = "horizon-passes-lease"  // the horizon rises above what a history lease keeps
	HorizonUnread       Name = "horizon-unread"        // a read below the horizon is served
	NewestUndated       Name = "newest-undated"        // a historical read uses the cached newest version
	NewestFilledLate    Name = "newest-filled-late"    // a reader's old version is cached as the newest
	NewestOutlives      Name = "newest-outlives"       // cached documents outlive an installed snapshot
	DropLeavesRows      Name = "drop-leaves-rows"      // a dropped collection's documents stay on disk
	NameReused          Name = "name-reused"           // a name is free before the drop is done everywhere
	CollectionIDAgain   Name = "collection-id-again"   // the ID of a dropped collection is reused
	CatalogRetryRuns    Name = "catalog-retry-runs"    // a catalog request with a stored result is run again
	LostStateReplayed   Name = "lost-state-replayed"   // a node applies entries to a copy of the placement state that a recovery has lost
)

// Defects of MongoDB's retryable writes and transactions.
const (
	RetryUnguarded   Name = "retry-unguarded"    // a retried write does not conflict with the first one's record
	EndUnrecorded    Name = "end-unrecorded"     // a commit leaves no record for a retry at another node
	CommitLeftOpen   Name = "commit-left-open"   // a commit is reported as failed while it may still succeed
	CommitNeedsToken Name = "commit-needs-token" // a replica set's next primary does not find the record of a commit
	SnapshotByClock  Name = "snapshot-by-clock"  // a transaction reads at its node's clock, without validation

	PartlyDoneRetried Name = "partly-done-retried"  // the error of a command that has committed some writes permits a retry
	RecordByNewID     Name = "record-by-new-id"     // the session record of an insert is placed by an _id that the server generated
	RunGuardsLast     Name = "run-guards-last"      // a run requires only that its last statement is newer than the session record
	ClaimUnvalidated  Name = "claim-unvalidated"    // a claim that writes nothing does not validate its query
	ClaimSkipsMatch   Name = "claim-skips-match"    // a claim that shares a transaction takes the next document although the previous one still matches
	RecordNotAwaited  Name = "record-not-awaited"   // a write does not wait for the previous commit of its session
	MissingUnread     Name = "missing-unread"       // a commit does not depend on a collection that the transaction found missing
	FirstWriteByClock Name = "first-write-by-clock" // a transaction that begins with a write reads at the time of its node's clock
	DropEndsRead      Name = "drop-ends-read"       // a read whose collection is dropped ends without an error
	TokenOfAnyCluster Name = "token-of-any-cluster" // a resume token of another cluster is accepted
)

// Defects of the change log and change streams.
const (
	LateChangeUnnoted   Name = "late-change-unnoted"   // a transaction's writes below the clock are not logged
	LateChangeMisplaced Name = "late-change-misplaced" // those writes are ordered after the last checkpoint
	ChangesGapUnseen    Name = "changes-gap-unseen"    // a reader of changes is not notified of expired history
	ChangesCutEarly     Name = "changes-cut-early"     // changes are deleted before their versions may be
	ChangesUnclosed     Name = "changes-unclosed"      // changes are read up to a time at which more can still appear
	ChangesUnbegun      Name = "changes-unbegun"       // a read from before the start of the change log gets no error
	ChangesTailUnread   Name = "changes-tail-unread"   // the latest changes are not read
	ChangesCutUnsaid    Name = "changes-cut-unsaid"    // a truncated page claims to be complete
	ChangesTimeCut      Name = "changes-time-cut"      // changes with equal timestamps after the end of a page are lost
	ChangesLateEnds     Name = "changes-late-ends"     // a late change ends the search for others
	ChangesOutlive      Name = "changes-outlive"       // changes of a dropped collection are still read
	ChangesUntilLast    Name = "changes-until-last"    // changes are read up to one group's progress, not that of all
	DropUnheld          Name = "drop-unheld"           // a dropped collection's last changes ignore a history lease
	JournalOpen         Name = "journal-open"          // the catalog may change at a time that a stream has passed
	JournalAhead        Name = "journal-ahead"         // a catalog change during a stream gets a future timestamp
	CeilingAhead        Name = "ceiling-ahead"         // a new leader writes at its predecessor's ceiling, in the future
	ClosedIsFuture      Name = "closed-is-future"      // a closed timestamp without a later write counts as future
	FeedWakeLost        Name = "feed-wake-lost"        // a reader subscribes to wakeups only after it has read
	FeedBufferGap       Name = "feed-buffer-gap"       // a subscriber is served from a shared buffer that begins after its position
	FeedTimeCut         Name = "feed-time-cut"         // a stream resumes after a timestamp that it has partly sent

	ConsumerSkipsTakeover Name = "consumer-skips-takeover" // a worker reads all its slots from the position of the first
	ConsumerPurgedEarly   Name = "consumer-purged-early"   // the consumers of a dropped collection do not extend its retention
)

// Defects of unique constraints.
const (
	EvaluatedUnread  Name = "evaluated-unread"   // a commit does not validate the version from which its coordinator computed a write
	UniqueUntaken    Name = "unique-untaken"     // a document is written without the entry of its value
	UniqueKept       Name = "unique-kept"        // an entry is not deleted with its value
	UniqueGivenEarly Name = "unique-given-early" // an entry is deleted before the write is decided
	LateCommitUnseen Name = "late-commit-unseen" // the rejection for a missing document misses an insert that was prepared earlier
)

// Defects of query semantics.
const (
	QueryMissing     Name = "query-missing"      // a missing field is not null
	QueryClasses     Name = "query-classes"      // $gt and the like compare values of different types
	QueryOrder       Name = "query-order"        // objects are equal whatever the order of their fields
	QueryArrayWhole  Name = "query-array-whole"  // an array is compared by its elements only
	QueryNumberRound Name = "query-number-round" // numbers compare as doubles
	QuerySortFirst   Name = "query-sort-first"   // an array is sorted by its first element
	QueryShowsMore   Name = "query-shows-more"   // a projection keeps scalars next to the objects that it descends into
	UpdateWraps      Name = "update-wraps"       // $inc wraps around beyond 64 bits
	UpdateSetBytes   Name = "update-set-bytes"   // $addToSet takes 1 and 1.0 for two values
	UpdateFirst      Name = "update-first"       // a positional $ is always the first element
)

// Defects of indexes and descriptors.
const (
	IndexGoneKept      Name = "index-gone-kept"       // an entry stays when its document no longer has the value
	IndexStoredKept    Name = "index-stored-kept"     // an entry keeps the old values of its stored fields
	TermsUnvalidated   Name = "terms-unvalidated"     // an optimistic search does not depend on its term statistics
	PendingTimesUnseen Name = "pending-times-unseen"  // an uncommitted version conflicts with no search of an index by time
	TotalOutdated      Name = "total-outdated"        // the number of documents with a term stays as it was first counted
	SearchSkipsTooMuch Name = "search-skips-too-much" // a top-k search skips documents that belong to it
	IndexTxnUnkept     Name = "index-txn-unkept"      // transactions write no entries
	AuditUnconfirmed   Name = "audit-unconfirmed"     // a new collection takes writes before the groups know that it is audited
	AuditTxnLost       Name = "audit-txn-lost"        // what transactions write is not in the audit log
	IndexBuildSkipped  Name = "index-build-skipped"   // an index of stored documents counts as built at once
	IndexBuildShort    Name = "index-build-short"     // a build ends before its last documents
	IndexUsedEarly     Name = "index-used-early"      // queries use an index that is not built
	IndexTimeless      Name = "index-timeless"        // a read at a time reads the index as it is now
	UniqueUnheard      Name = "unique-unheard"        // groups accept writes that do not know a unique index
	UniqueUnread       Name = "unique-unread"         // a unique index is complete before old documents were checked
	ExpiryUnchecked    Name = "expiry-unchecked"      // a TTL index deletes a document that was written since

	GeoCoarseUnread Name = "geo-coarse-unread" // a query for an area misses shapes whose cells are larger than its own

	RenameUnfenced Name = "rename-unfenced" // groups serve reads that were routed by a collection's old name
	NameUnbound    Name = "name-unbound"    // a commit does not check that its names have kept their collections

	DescriptorUnfenced    Name = "descriptor-unfenced"    // groups accept writes routed by an old descriptor
	DescriptorUnconfirmed Name = "descriptor-unconfirmed" // a change of the descriptor is acknowledged before the groups have it
	PolicyUnfenced        Name = "policy-unfenced"        // groups accept writes routed by an old policy

	GlobalUntaken          Name = "global-untaken"           // writes make no entries in global indexes
	GlobalLookedOnce       Name = "global-looked-once"       // reads of a global index's entries are not validated
	ReadSetLastOnly        Name = "read-set-last-only"       // an optimistic pipeline validates only its last find
	JoinAtFirstClock       Name = "join-at-first-clock"      // a join reads at the timestamp of its first find
	GlobalArraysSorted     Name = "global-arrays-sorted"     // a document with an array has entries in the order of its elements
	GlobalGenerationsAlike Name = "global-generations-alike" // entries are read by a catalog from before the index became global again
	TargetStopsEarly       Name = "target-stops-early"       // the first candidates are taken for the result
	TargetBeforeBuild      Name = "target-before-build"      // entries by value are read at a timestamp before their build
	TargetUnvalidated      Name = "target-unvalidated"       // a commit does not depend on the entries by value that it has read
	GlobalEndsEarly        Name = "global-ends-early"        // writes skip a dropped global index that is still read
	SpreadDeletesOnce      Name = "spread-deletes-once"      // during a spread, writes delete an entry only in its new bucket
	SpreadUndrained        Name = "spread-undrained"         // a spread does not wait for the writes of its previous phase
	BulkRepeated           Name = "bulk-repeated"            // a bulk transaction repeats writes that have a result
	PositionIgnored        Name = "position-ignored"         // a read in one round is validated only from its own log index
	PositionLearnedLate    Name = "position-learned-late"    // it is validated from a log index that is younger than the find
)

// Defects of the query planner.
const (
	PlanUnionShort    Name = "plan-union-short"    // of an $or only the first part is found
	PlanBothShort     Name = "plan-both-short"     // of indexes that must agree the first is read only as far as documents are wanted
	PlanRangeOpen     Name = "plan-range-open"     // two bounds of an array's field are taken together
	PlanCoverWrites   Name = "plan-cover-writes"   // an entry covers a query although it lacks the value's exact type
	PlanOrderCut      Name = "plan-order-cut"      // an index's order is taken for the sort's, whatever its traits
	PlanCountsTwice   Name = "plan-counts-twice"   // a count takes each entry of a multikey index for a document
	SkipSplitsTies    Name = "skip-splits-ties"    // a skip drops some documents with equal sort keys before it has seen all
	PlanElementFields Name = "plan-element-fields" // two bounds of an element's field are taken together, though it may be an array
	QueryBranchArray  Name = "query-branch-array"  // a long $or looks up its branches by the value of a field that is an array
)

// Defects of the commit protocol. txn/DESIGN.md has the rules.
const (
	DecidedEarly        Name = "decided-early"        // Decide is sent after the first yes vote
	CommitTooLow        Name = "commit-too-low"       // the commit timestamp is not the maximum of all votes
	ResolvedEarly       Name = "resolved-early"       // participants commit before the transaction is decided
	ForgottenEarly      Name = "forgotten-early"      // the transaction record is deleted at the first confirmation
	AbortedAlone        Name = "aborted-alone"        // recovery aborts a participant without its coordinator partition
	ClockUnraised       Name = "clock-unraised"       // locks are released before the clock reaches the commit time
	LocksUnlooked       Name = "locks-unlooked"       // a write ignores the locks of prepared transactions
	ReadsUnlocked       Name = "reads-unlocked"       // what was read is not locked until the decision
	ReadsUnvalidated    Name = "reads-unvalidated"    // a document that was read may have changed
	AbsenceUnvalidated  Name = "absence-unvalidated"  // a document that was absent may have been inserted
	RangesUnvalidated   Name = "ranges-unvalidated"   // a range that was read may have changed
	SearchesUnvalidated Name = "searches-unvalidated" // a searched index range may have gained documents
	SearchEndsWithIndex Name = "search-index-dropped" // the drop of an index unlocks what was searched in it
	SearchBoundUntimed  Name = "search-bound-untimed" // written entries are compared with a range without their timestamps
	SearchesUnlocked    Name = "searches-unlocked"    // what a transaction has searched is not locked until the decision
	AbortUnwritten      Name = "abort-unwritten"      // the coordinator partition reports an abort without recording it
	LatePrepare         Name = "late-prepare"         // a Prepare that comes after Done prepares again
	CommitUnrecorded    Name = "commit-unrecorded"    // the request ID is not recorded with the decision
	IntentsUnread       Name = "intents-unread"       // readers ignore intents
	AskRaisesNothing    Name = "ask-raises-nothing"   // a push does not keep the commit above the read timestamp
	NewestUnverified    Name = "newest-unverified"    // a read-only transaction is not verified
	StageUncounted      Name = "stage-uncounted"      // a commit does not wait for the coordinator partition to stage
	StagedAborted       Name = "staged-aborted"       // a staged transaction is aborted without polling participants
	DenyUnwritten       Name = "deny-unwritten"       // a participant that was denied may still prepare
	PollRaisesNothing   Name = "poll-raises-nothing"  // a polled participant may prepare below the read timestamp
)

// Defects of writes and change streams under an access policy.
const (
	FeedShowsHidden     Name = "feed-shows-hidden"     // a feed's pre-image has the hidden fields
	ReplaceErasesHidden Name = "replace-erases-hidden" // a write stores only the fields that its user sees
)

// Defects of event streams and materialized views.
const (
	AppendRepeated     Name = "append-repeated"      // the retry of an append ignores its session record
	ViewCheckpointLate Name = "view-checkpoint-late" // a view resumes before changes that it has applied
)

// Defects of plugins.
const (
	TriggerPositionApart Name = "trigger-position-apart" // a trigger stores its position after the commit of its writes
	BaseUnchecked        Name = "base-unchecked"         // the result of a hook replaces a version that the hook has not seen
)

// Millis returns the wall clock time, for mutants in packages that must not read a clock.
func Millis() int64 { return time.Now().UnixMilli() }

// Once returns true with probability 1/n.
func Once(n int) bool { return rand.IntN(n) == 0 }

// Defects of partition moves.
const (
	MoveFenceServes     Name = "move-fence-serves"     // the source still serves a fenced partition
	MoveChangesLost     Name = "move-changes-lost"     // writes during the copy do not reach the target
	MoveLargeBatchLost  Name = "move-large-batch"      // only the changes of a large batch do not reach the target
	MoveIntentsLeft     Name = "move-intents-left"     // prepared transactions do not reach the target
	MoveRequestsUnseen  Name = "move-requests-unseen"  // the target reruns requests that the source has applied
	MoveClockLeft       Name = "move-clock-left"       // the target writes below the source's closed timestamp
	MoveIndexesUnkept   Name = "move-indexes-unkept"   // the target's indexes lack what has arrived
	MoveUnfenceLate     Name = "move-unfence-late"     // the end of an older move opens what a newer one has fenced
	MoveCommittedEarly  Name = "move-committed-early"  // a move is committed before the target has everything
	MoveBesideSearch    Name = "move-beside-search"    // a transaction trusts an index search from before a move
	MoveNotesOne        Name = "move-notes-one"        // only one of the partitions that leave together learns of writes
	MoveDescriptorStale Name = "move-descriptor-stale" // a handover omits a descriptor that changed during the copy
	MoveBesideScan      Name = "move-beside-scan"      // a partition leaves a group in which a scan is locked
	ScanShareUnchecked  Name = "scan-share-unchecked"  // a group validates a scan although it has other partitions
	ScanAttemptsMixed   Name = "scan-attempts-mixed"   // a scan commits with the locks of two placement maps
	ScanLocksOne        Name = "scan-locks-one"        // a scan's lock covers only its participant
	FilterNewOnly       Name = "filter-new-only"       // a scan's filter is not applied to the version that was read
	FilterUnlocked      Name = "filter-unlocked"       // a write may match the filter of a prepared scan
	FilterIntentsUnseen Name = "filter-intents-unseen" // a scan's filter is not applied to prepared writes
	FilterReadsDropped  Name = "filter-reads-dropped"  // a scan's filter is applied to the rows of a dropped collection
	IDsAfterDelete      Name = "ids-after-delete"      // a scan at a timestamp follows IDs that a later delete has removed
	MoveBesideValues    Name = "move-beside-values"    // a partition moves while a unique index is being built
)

// Erasure.
const (
	EraseTooFar      Name = "erase-too-far"     // an erasure also removes the later versions of a document
	EraseUnannounced Name = "erase-unannounced" // a feed silently skips the deletion of an erased ID
)

// Linked clusters.
const (
	LinkEcho             Name = "link-echo"              // a change that a cluster already has is stored and forwarded again
	LinkTombstoneEarly   Name = "link-tombstone-early"   // a tombstone is collected before every peer has passed it
	LinkEqualUnlisted    Name = "link-equal-unlisted"    // of two concurrent increments with equal results, one is lost without a conflict
	LinkExpiryWins       Name = "link-expiry-wins"       // the expiry of a stale copy deletes a renewed document
	LinkReordered        Name = "link-reordered"         // a target divides a backlog inside one commit of the source's capture
	LinkUnconfirmed      Name = "link-unconfirmed"       // deletes from before a link are applied without confirmation
	StandbyPartialCommit Name = "standby-partial-commit" // a standby applies the part of a commit that a page has
	StandbyUncut         Name = "standby-uncut"          // a page of changes passes a change of the catalog
	StandbyCopyVisible   Name = "standby-copy-visible"   // a standby copies a collection under its real name
	StandbyCreatedEarly  Name = "standby-created-early"  // a new collection is visible before the copies of older ones
	StandbyClockBehind   Name = "standby-clock-behind"   // a standby stores documents that its clock has not reached
	StandbyKeepsNothing  Name = "standby-keeps-nothing"  // a former primary does not store its unreplicated writes
	StandbyAppliedEarly  Name = "standby-applied-early"  // a standby with a backlog reports that it has caught up
	StandbyFenceEarly    Name = "standby-fence-early"    // a demotion does not wait for the drops that have begun
	StandbyBeginsEarly   Name = "standby-begins-early"   // the creation of an exact link does not wait for the drops that have begun
	LinkExtraUnseen      Name = "link-extra-unseen"      // a comparison ignores the documents that only the target has
	LinkEventsMerged     Name = "link-events-merged"     // two events of one version are merged by field
	LinkDropDeletes      Name = "link-drop-deletes"      // the documents of a copy that was dropped without a link count as deleted
	StandbyAdoptsOwn     Name = "standby-adopts-own"     // a former primary keeps its unreplicated writes in its collections
	LinkDuplicate        Name = "link-duplicate"         // increments that arrive twice are counted twice
)
