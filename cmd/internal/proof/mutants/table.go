package main

import "github.com/impossibledb/idb/fsm/mutant"

// row says who catches a mutant, and how soon.
type row struct {
	mutant mutant.Name
	what   string // the mistake, for people
	by     catcher
	// says is what the catcher prints, as a regular expression: a failure for
	// another reason catches nothing.
	says string
	// within is the budget: seeds of a ring that counts them, else repetitions.
	within int
}

// catcher is a test of the product, and how it is run.
type catcher struct {
	ring    string // rules, unit, crash, cluster, simulator, processes
	pkg     string // folder
	run     string // -run
	seeds   string // the flag that takes the number of seeds; empty: the test is repeated
	args    []string
	seconds int // for one run, without a mutant
}

// The catchers.
var (
	deliveredTime = catcher{
		ring: "simulator", pkg: "cmd/internal/proof/sim", seconds: 10,
		run: "^TestDeliveredTimestampSurvivesRestart$|^TestReadTimestampSurvivesRestart$",
	}

	ruleShard     = catcher{ring: "rules", pkg: "cmd/internal/proof/rules", run: "^TestShard$", seeds: "-rules.seeds", seconds: 60}
	rulePlacement = catcher{ring: "rules", pkg: "cmd/internal/proof/rules", run: "^TestPlacement$", seeds: "-rules.seeds", seconds: 60}

	cutScripts = catcher{ring: "rules", pkg: "cmd/internal/proof/rules", run: "^TestCutScripts$", seconds: 30}

	ruleTxns = catcher{ring: "rules", pkg: "cmd/internal/proof/rules", run: "^TestTransactions$", seeds: "-rules.seeds", seconds: 60}

	idempotencyKeys = catcher{ring: "cluster", pkg: "cmd/internal/node", run: "^TestAPIExactlyOnce$", seconds: 60}

	staged          = catcher{ring: "unit", pkg: "fsm", run: "^TestStagedAborted$", seconds: 10}
	coordinator     = catcher{ring: "unit", pkg: "txn", run: "^TestCommit$", seconds: 10}
	recovery        = catcher{ring: "unit", pkg: "txn", run: "^TestRecovery$", seconds: 10}
	endsSurvive     = catcher{ring: "unit", pkg: "fsm", run: "^TestEndsSurvive$", seconds: 30}
	tailShown       = catcher{ring: "unit", pkg: "fsm", run: "^TestTailShownUntilSealed$", seconds: 10}
	survive         = catcher{ring: "unit", pkg: "fsm", run: "^TestTransactionsSurvive$", seconds: 30}
	oneBatch        = catcher{ring: "unit", pkg: "fsm", run: "^TestEffectAndIndexAreOne$", seconds: 30}
	hostCrash       = catcher{ring: "crash", pkg: "shardgroup", run: "^TestHostCrash$", args: []string{"-test.short"}, seconds: 60}
	installCrash    = catcher{ring: "crash", pkg: "shardgroup", run: "^TestSnapshotInstallCrash$", seconds: 60}
	overtaken       = catcher{ring: "unit", pkg: "fsm", run: "^TestOvertakenInstallIsDurable$", seconds: 10}
	oldAnswers      = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestReadIgnoresOldAnswers$", seconds: 30}
	learners        = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestReadIgnoresLearners$", seconds: 30}
	heartbeat       = catcher{ring: "cluster", pkg: "shardgroup/transport", run: "^TestHeartbeatCannotDiverge$", seconds: 60}
	idleGroup       = catcher{ring: "unit", pkg: "shardgroup/transport", run: "^TestIdleGroupSendsNothing$", seconds: 20}
	scanPages       = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestScanPages$", seconds: 30}
	scanSnapshot    = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestScanSnapshot$", seconds: 30}
	finds           = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestFind$", seconds: 30}
	clientFaults    = catcher{ring: "unit", pkg: "client", run: "^TestExactlyOnce$", seconds: 60}
	simulator       = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", seconds: 60}
	inherited       = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestNewLeaderKnowsWhatItInherited$", seconds: 30}
	deposed         = catcher{ring: "processes", pkg: "cmd/internal/proof/chaos", run: "^TestDeposedLeader$", seconds: 60}
	uniqueRules     = catcher{ring: "cluster", pkg: "cmd/internal/node", run: "^TestUnique$", seconds: 60}
	intents         = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestIntentResolvedElsewhere$", seconds: 30}
	simBank         = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "bank"}, seconds: 60}
	pendingTimes    = catcher{ring: "unit", pkg: "fsm", run: "^TestSearchOfPendingTimes$", seconds: 10}
	simTargeted     = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "targeted"}, seconds: 60}
	policyFence     = catcher{ring: "unit", pkg: "placement", run: "^TestPolicies$", seconds: 10}
	simDriver       = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "mongo-append,mongo-bank"}, seconds: 60}
	searchBounds    = catcher{ring: "unit", pkg: "fsm", run: "^TestSearchBoundBetweenVersions$", seconds: 10}
	sameDigests     = catcher{ring: "unit", pkg: "fsm", run: "^TestReplicasAgreeOnTransactions$", seconds: 30}
	verifiedCommit  = catcher{ring: "unit", pkg: "shardgroup/transport", run: "^TestFollowerCommitsOnlyVerifiedEntries$", seconds: 20}
	searchList      = catcher{ring: "unit", pkg: "fsm", run: "^TestSearchValidatedByList$", seconds: 30}
	indexGaps       = catcher{ring: "unit", pkg: "fsm", run: "^TestScansSkipDeletedEntries$|^TestScansSkipDeletedRuns$", seconds: 30}
	splitTail       = catcher{ring: "unit", pkg: "router/engine", run: "^TestTailWithinTransaction$", seconds: 10}
	retriedBatch    = catcher{ring: "unit", pkg: "router/engine", run: "^TestRetriedBatch$", seconds: 10}
	nextPrimary     = catcher{ring: "unit", pkg: "router/protocol/mongo", run: "^TestCommitWithoutToken$", seconds: 10}
	partlyDone      = catcher{ring: "unit", pkg: "router/protocol/mongo", run: "^TestPartlyDoneIsNotRetryable$", seconds: 10}
	tentativeClaim  = catcher{ring: "unit", pkg: "router/engine", run: "^TestTentativeClaim$", seconds: 10}
	sharedClaims    = catcher{ring: "unit", pkg: "router/engine", run: "^TestSharedClaims$", seconds: 10}
	twoClusters     = catcher{ring: "unit", pkg: "cmd/internal/proof/noninterference", run: "^TestNoninterference$", seconds: 60}
	loneClient      = catcher{ring: "cluster", pkg: "cmd/internal/node", run: "^TestMongoWrites$/^cost", seconds: 30}
	driverEdges     = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestScenarios$/^driver-edge-cases$", seconds: 30}
	lostAnswers     = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestScenarios$/^driver-loses-its-answers$", seconds: 30}
	simStream       = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "stream"}, seconds: 60}
	simTail         = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "tail"}, seconds: 60}
	simLinks        = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestLinkSeeds$", seeds: "-linkseeds", seconds: 120}
	simStandby      = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestStandbySeeds$", seeds: "-linkseeds", seconds: 120}
	mergeExamples   = catcher{ring: "unit", pkg: "fsm/merge", run: "^TestExamples$", seconds: 10}
	linkOrder       = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestBacklogIsAppliedInOrder$", seconds: 30}
	linkRenewal     = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestRenewalWinsAgainstExpiry$", seconds: 30}
	unlinkedDeletes = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestDeletesWithoutALink$", seconds: 30}
	droppedCopies   = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestLinkingAgainAfterDroppingTheCopy$", seconds: 30}
	twoEvents       = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestEventsAreNeverMerged$", seconds: 30}
	copyAtCreation  = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestCopyFromTheCreationOfACollection$", seconds: 30}
	standbyBacklog  = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestStandbyFollowsABacklogOfNames$", seconds: 30}
	lateDrop        = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestSwitchoverIncludesLateChangesOfTheCatalog$", seconds: 30}
	formerPrimary   = catcher{ring: "unit", pkg: "router/feature/links", run: "^TestFormerPrimaryFinishesItsChanges$", seconds: 30}
	ownDocuments    = catcher{ring: "processes", pkg: "cmd/idb", run: "^TestSwitchoverComparesFirst$", seconds: 60}
	simErase        = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "erase"}, seconds: 60}
	simPlugin       = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "plugin"}, seconds: 120}
	nameProtection  = catcher{ring: "unit", pkg: "placement", run: "^TestNameKeepsItsProtection$", seconds: 10}
	erasedScan      = catcher{ring: "unit", pkg: "router/feature", run: "^TestErasureEndsOlderTransactions$", seconds: 30}
	erasedBuffer    = catcher{ring: "unit", pkg: "router/feature", run: "^TestEraseEmptiesBuffersOfFeeds$", seconds: 30}
	droppedSource   = catcher{ring: "unit", pkg: "router/feature", run: "^TestConsumerRetainsDroppedCollection$", seconds: 30}
	undroppedFeed   = catcher{ring: "unit", pkg: "router/feature", run: "^TestFeedOmitsCollectionUndroppedElsewhere$", seconds: 30}
	rewoundRecords  = catcher{ring: "unit", pkg: "cmd/internal/proof/migration", run: "^TestRewindIntoAnUpdate$", seconds: 30}
	simView         = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "view"}, seconds: 120}
	simSession      = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "session"}, seconds: 60}
	simReference    = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "reference"}, seconds: 60}
	lateReferrer    = catcher{ring: "unit", pkg: "router/engine/commit", run: "^TestReferenceAddedAfterSearch$", seconds: 10}
	mixedAttempts   = catcher{ring: "unit", pkg: "router/engine/commit", run: "^TestReferenceAttemptsDoNotMix$", seconds: 10}
	simUnique       = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "unique"}, seconds: 60}
	handedOver      = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestReadsBesideHandOver$", seconds: 30}
	oldMap          = catcher{ring: "unit", pkg: "router/engine/jobs/tasks", run: "^TestFindWithAMapFromBeforeAMove$", seconds: 5}
	comesUnresolved = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestPartitionComesUnresolved$", seconds: 30}
	resolvedBelow   = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestResolvedIsBelowPrepared$", seconds: 30}
	writesAhead     = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestLeaderWritesAhead$", seconds: 30}
	txQueries       = catcher{ring: "cluster", pkg: "cmd/internal/node", run: "^TestQueriesInTransactions$", seconds: 60}
	pagedQueries    = catcher{ring: "unit", pkg: "router/engine", run: "^TestPagesIgnoreLaterWrites$", seconds: 10}
	ownIndex        = catcher{ring: "unit", pkg: "router/engine", run: "^TestIndexedWritesGiveTheSameResults$", seconds: 10}
	readAfterRename = catcher{ring: "unit", pkg: "router/engine", run: "^TestReadDoesNotPrecedeRename$", seconds: 5}
	findOwn         = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestFindOwn$", seconds: 30}
	engineCommits   = catcher{ring: "unit", pkg: "router/engine", run: "^TestCommitRetries$", seconds: 30}
	uniqueAtWrite   = catcher{ring: "unit", pkg: "router/engine", run: "^TestUniqueAtWrite$", seconds: 30}
	sessionMessages = catcher{ring: "cluster", pkg: "cmd/internal/node", run: "^TestSessionMessages$", seconds: 60}
	lostLocks       = catcher{ring: "cluster", pkg: "cmd/internal/node", run: "^TestLostLockShowsOneInstant$", seconds: 60}
	parts           = catcher{ring: "unit", pkg: "cmd/internal/node", run: "^TestEveryPartIsMissed$", seconds: 60}
	offers          = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestTransferToNobody$", seconds: 60}
	besideWriter    = catcher{ring: "unit", pkg: "fsm", run: "^TestReadersBesideWriter$", seconds: 60}
	queries         = catcher{ring: "unit", pkg: "fsm/query", run: "^TestAgainstNaive$", seconds: 10}
	matches         = catcher{ring: "unit", pkg: "fsm/query", run: "^TestMatch$", seconds: 10}
	wholeQueries    = catcher{ring: "unit", pkg: "fsm/query", run: "^TestFindsAgainstNaive$", seconds: 10}
	updates         = catcher{ring: "unit", pkg: "fsm/query", run: "^TestUpdatesAgainstNaive$", seconds: 10}
	jumps           = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestHistoryIsKeptByElapsedTime$", seconds: 60}
	retryRecords    = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestRetryRecordsAreKeptByElapsedTime$", seconds: 10}
	newLeaderTime   = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestNewLeaderWritesAtTimeOfDay$", seconds: 10}
	replacedWrites  = catcher{ring: "unit", pkg: "router/engine", run: "^TestWritesAcrossReplacement$", seconds: 10}
	arranged        = catcher{ring: "unit", pkg: "placement", run: "^TestArrangeRefused$", seconds: 10}
	healed          = catcher{ring: "unit", pkg: "placement", run: "^TestRecoveredClusterHeals$", seconds: 30}
	replayed        = catcher{ring: "unit", pkg: "placement", run: "^TestWatcherReplays$", seconds: 10}
	reassigned      = catcher{ring: "unit", pkg: "placement", run: "^TestReassign$", seconds: 30}
	recovered       = catcher{ring: "cluster", pkg: "cmd/internal/node", run: "^TestRecoverAlone$", seconds: 60}
	converge        = catcher{ring: "unit", pkg: "placement", run: "^TestMembersConverge$", seconds: 30}
	strangerVote    = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestVoteForStranger$", seconds: 30}
	emptyVoter      = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestEmptyReplicaDoesNotVote$", seconds: 30}
	moves           = catcher{ring: "unit", pkg: "fsm", run: "^TestMoves$", seconds: 30}
	moveBatches     = catcher{ring: "unit", pkg: "router/engine/jobs/tasks", run: "^TestMoveBatchBesideWritesAndAStop$", seconds: 10}
	moveDescriptors = catcher{ring: "unit", pkg: "router/engine/jobs/tasks", run: "^TestHandoverNeedsLaterDescriptors$", seconds: 10}
	movesSearch     = catcher{ring: "unit", pkg: "fsm", run: "^TestMoveBesideSearch$", seconds: 10}
	scanFilters     = catcher{ring: "unit", pkg: "fsm", run: "^TestFilteredRangeValidation$|^TestFilteredRangeLocks$", seconds: 10}
	scanLocks       = catcher{ring: "unit", pkg: "fsm", run: "^TestGroupRangeLocks$", seconds: 10}
	scanMoves       = catcher{ring: "unit", pkg: "fsm", run: "^TestGroupRangeBesideMoves$", seconds: 10}
	scanAttempts    = catcher{ring: "unit", pkg: "router/engine/commit", run: "^TestScanIgnoresEarlierVotes$", seconds: 10}
	datedIDs        = catcher{ring: "unit", pkg: "fsm", run: "^TestCachedIDsAtTimestamp$", seconds: 10}
	movesTold       = catcher{ring: "unit", pkg: "placement", run: "^TestTranscripts$", seconds: 10}
	simLargeBatches = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestScenarios$/^moves-beside-large-batches$", seconds: 60}
	simMoves        = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestScenarios$/^partitions-move$", seconds: 60}
	simMajority     = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestScenarios$/^majority-lost-for-good$", seconds: 60}
	fileRefused     = catcher{ring: "unit", pkg: "cmd/internal/backup", run: "^TestFileRefused$", seconds: 10}
	serving         = catcher{ring: "unit", pkg: "placement", run: "^TestServing$", seconds: 10}
	rebuilt         = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestRebuild$", seconds: 60}
	grown           = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestGrowAndShrink$", seconds: 30}
	clearCrash      = catcher{ring: "crash", pkg: "shardgroup", run: "^TestClearCrash$", seconds: 30}
	lateChange      = catcher{ring: "unit", pkg: "fsm", run: "^TestLateChange$", seconds: 10}
	auditedTxn      = catcher{ring: "unit", pkg: "fsm", run: "^TestAuditTxn$", seconds: 10}
	changesBegin    = catcher{ring: "unit", pkg: "fsm", run: "^TestChangesBegin$", seconds: 10}
	changesDrop     = catcher{ring: "unit", pkg: "fsm", run: "^TestChangesOfDropped$", seconds: 10}
	changesWaited   = catcher{ring: "unit", pkg: "fsm", run: "^TestNotifyChanged$", seconds: 10}
	feedMerged      = catcher{ring: "unit", pkg: "router/engine/feed", run: "^TestMerge$", seconds: 10}
	feedShared      = catcher{ring: "unit", pkg: "router/engine/feed", run: "^TestSlowSubscriber$", seconds: 30}
	journalClosed   = catcher{ring: "unit", pkg: "placement", run: "^TestJournalClosed$", seconds: 10}
	simFeed         = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "feed"}, seconds: 60}
	simConsumer     = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "consumer"}, seconds: 60}
	simLive         = catcher{ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "live"}, seconds: 60}
	liveRandom      = catcher{ring: "unit", pkg: "router/engine/live", run: "^TestResultsEqualQueries$", seconds: 30}
	changesMerged   = catcher{ring: "unit", pkg: "router/engine/feed", run: "^TestChanges$", seconds: 30}
	oldView         = catcher{ring: "unit", pkg: "router/engine/admin", run: "^TestOldViewDiscardsNothing$", seconds: 10}
	predecessor     = catcher{ring: "unit", pkg: "router/engine/admin", run: "^TestPredecessorIsNotReported$", seconds: 10}
	outcomes        = catcher{ring: "unit", pkg: "shardgroup", run: "^TestProposalErrors$", seconds: 30}
	changesClosed   = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestChangesResolveIntents$", seconds: 30}
	emptyIndex      = catcher{ring: "unit", pkg: "fsm", run: "^TestIndexOfEmptyCollection$", seconds: 10}
	indexes         = catcher{ring: "unit", pkg: "fsm", run: "^TestIndexesFollowDocuments$", seconds: 30}
	searchValidated = catcher{ring: "unit", pkg: "fsm/search", run: "^TestOptimisticSearchValidatesStatistics$", seconds: 20}
	searchScores    = catcher{ring: "unit", pkg: "fsm/search", run: "^TestScoresAreClusterWide$", seconds: 20}
	hooked          = catcher{ring: "unit", pkg: "router/engine/mutate", run: "^TestHookSeesReplacedVersion$", seconds: 10}
	lateCommit      = catcher{ring: "unit", pkg: "router/engine/mutate", run: "^TestOwnValueOfLateCommit$", seconds: 10}
	laggingNode     = catcher{ring: "unit", pkg: "router/engine", run: "^TestDropReachesLaggingNode$", seconds: 10}
	timeOfDay       = catcher{ring: "unit", pkg: "router/engine", run: "^TestTimestampsFollowTimeOfDay$", seconds: 10}
	laggingRename   = catcher{ring: "unit", pkg: "router/engine", run: "^TestRenameReachesLaggingNode$", seconds: 10}
	auditedFirst    = catcher{ring: "unit", pkg: "router/engine/mutate", run: "^TestFirstWriteAwaitsAudit$", seconds: 10}
	uniqueUnheard   = catcher{ring: "unit", pkg: "fsm", run: "^TestUniqueIndexUnheard$", seconds: 10}
	uniqueBuilt     = catcher{ring: "unit", pkg: "router/engine/jobs/tasks", run: "^TestUniqueIndexOnDocuments$", seconds: 10}
	globalFinds     = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestGlobalIndex$", seconds: 30}
	globalLooks     = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestGlobalIndexLooksAgain$", seconds: 10}
	targetedFinds   = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestTargetedFinds$", seconds: 30}
	targetedCommit  = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestTargetedCommit$", seconds: 10}
	oneRound        = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestOneRoundOfOneInstant$", seconds: 10}
	bulkRetries     = catcher{ring: "unit", pkg: "router/engine/mutate", run: "^TestBulkAppliesOnce$", seconds: 10}
	spreads         = catcher{ring: "unit", pkg: "router/engine/jobs/tasks", run: "^TestSpreadUnderWrites$", seconds: 20}
	spreadWaits     = catcher{ring: "unit", pkg: "router/engine/jobs/tasks", run: "^TestSpreadAwaitsPrepared$", seconds: 20}
	becomesGlobal   = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestIndexBecomesGlobal$", seconds: 10}
	pipelineInstant = catcher{ring: "unit", pkg: "router/engine", run: "^TestPipelineOfOneInstant$", seconds: 10}
	joinTimestamps  = catcher{ring: "unit", pkg: "router/engine", run: "^TestJoinSeesAcknowledgedWrite$", seconds: 10}
	globalEnds      = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestGlobalIndexEnds$", seconds: 20}
	expiry          = catcher{ring: "unit", pkg: "router/engine/jobs/tasks", run: "^TestExpiryLooksAgain$", seconds: 10}
	plans           = catcher{ring: "unit", pkg: "fsm/plan", run: "^TestPlansFindWhatMatches$", seconds: 30}
	elementPlans    = catcher{ring: "unit", pkg: "fsm/plan", run: "^TestMultikeyPlansFindWhatMatches$", seconds: 30}
	longOr          = catcher{ring: "unit", pkg: "fsm/plan", run: "^TestLongOr$", seconds: 30}
	covers          = catcher{ring: "unit", pkg: "fsm/plan", run: "^TestCoverPreservesRepresentation$", seconds: 30}
	planned         = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestFindByIndex$", seconds: 60}
	ruleLooks       = catcher{ring: "rules", pkg: "cmd/internal/proof/rules", run: "^TestLooks$", seeds: "-rules.seeds", seconds: 60}
	droppedSearch   = catcher{ring: "unit", pkg: "fsm", run: "^TestSearchOfDroppedIndex$", seconds: 10}
	searches        = catcher{ring: "unit", pkg: "fsm", run: "^TestSearches$", seconds: 10}
	filled          = catcher{ring: "unit", pkg: "fsm", run: "^TestReadersFillMemory$", seconds: 10}
	dependencies    = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestDependenciesAfterAWrite$|^TestDependenciesOfEmptyRanges$", seconds: 10}
	cachedIDs       = catcher{ring: "unit", pkg: "fsm", run: "^TestCachedIDs$|^TestCachedIDsAfterMoves$|^TestScanAfterPartitionLeft$", seconds: 30}
	followerVotes   = catcher{ring: "cluster", pkg: "shardgroup", run: "^TestVoteConfirms$", seconds: 30}
	windows         = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestScanInWindows$", seconds: 30}
	erasedRange     = catcher{ring: "unit", pkg: "fsm", run: "^TestRangeValidatedAfterErasure$", seconds: 30}
	orderedOr       = catcher{ring: "unit", pkg: "router/engine", run: "^TestOrderedOr$", seconds: 60}
	manyGroups      = catcher{ring: "unit", pkg: "router/engine", run: "^TestManyGroups$", seconds: 60}
	lateLimit       = catcher{ring: "unit", pkg: "router/engine", run: "^TestLateLimit$", seconds: 60}
	sampleWrites    = catcher{ring: "unit", pkg: "router/engine", run: "^TestSampleBesideWrites$", seconds: 60}
	firstOfEach     = catcher{ring: "unit", pkg: "router/engine", run: "^TestFirstOfEach$", seconds: 30}
	highestIDs      = catcher{ring: "unit", pkg: "fsm", run: "^TestInsertAboveHighestID$", seconds: 10}
	smallFinds      = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestSmallFind", seconds: 10}
	columnChanges   = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestColumnsFollowChanges$", seconds: 10}
	scanCache       = catcher{ring: "unit", pkg: "fsm", run: "^TestScanCache", seconds: 10}
	columnParts     = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestColumnsOfLargePartitions$", seconds: 10}
	vectorsRevised  = catcher{ring: "unit", pkg: "router/engine", run: "^TestVectorSearchFollowsRevisions$", seconds: 20}
	vectorsExact    = catcher{ring: "unit", pkg: "router/engine", run: "^TestVectorSearchIsExact$", seconds: 20}
	columnIndexes   = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestColumnsFromIndex$", seconds: 10}
	jobGoesOn       = catcher{ring: "unit", pkg: "cmd/internal/node", run: "^TestJobGoesOn$", seconds: 30}
	otherCollation  = catcher{ring: "unit", pkg: "fsm/plan", run: "^TestOtherCollationFindsEqualStrings$", seconds: 30}
	undoAll         = catcher{ring: "unit", pkg: "cmd/internal/proof/migration", run: "^TestUndoRestoresEverything$", seconds: 120}
	keptDocuments   = catcher{ring: "unit", pkg: "cmd/internal/proof/migration", run: "^TestUpNeverChangesADocumentTwice$", seconds: 30}
	bothShapes      = catcher{ring: "unit", pkg: "cmd/internal/proof/migration", run: "^TestEachUpdateOfATransactionSeesBothShapes$", seconds: 30}
	branchSnapshot  = catcher{ring: "unit", pkg: "router/feature", run: "^TestBranch$", seconds: 30}
	staleRunner     = catcher{ring: "unit", pkg: "router/engine", run: "^TestStaleRunnerCommitsNothing$", seconds: 30}
	migrationAgain  = catcher{ring: "unit", pkg: "router/feature", run: "^TestMigrationReceipt$", seconds: 30}
	jobOvertaken    = catcher{ring: "unit", pkg: "cmd/internal/node", run: "^TestJobIsOvertaken$", seconds: 30}
	indexUse        = catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestIndexIsUsedWhenComplete$", seconds: 10}

	simMembers = catcher{
		ring: "simulator", pkg: "cmd/internal/proof/sim", run: "^TestSeeds$", seeds: "-seeds", args: []string{"-load", "members"}, seconds: 120,
	}
)

// table is the proof. A row is one mistake; a mistake without a row fails.
var table = []row{
	{mutant.RetryUnderNewID, "a client sends a write again under another request ID", clientFaults, `acknowledged and found done are`, 3},
	{mutant.UnknownIsRefused, "a client reports an unknown outcome as not done", clientFaults, `said not to be done, but it was`, 3},
	{mutant.RefusalForgotten, "a node answers not done to what it may have done", outcomes, `it may have been done`, 3},
	{mutant.CursorSkips, "a cursor is one document too far", scanPages, `cursors led past`, 3},
	{mutant.ScanTimesDiffer, "a scan reads each group at a time of its own", scanSnapshot, `in a scan that began before`, 3},
	{mutant.FindTimesDiffer, "a query reads each group at a time of its own", finds, `documents, want`, 3},
	{mutant.PreparedResolved, "a stale read may be above a prepared transaction", resolvedBelow, `may still commit at`, 3},
	{mutant.ResolvedAhead, "a stale read does not wait until its replica has the entries", simBank, `wrong total|wrong past`, 20},
	{mutant.ComesUnseen, "a read does not notice that a partition has come since it looked for prepared transactions", handedOver, `a read misses a transaction`, 1},
	{mutant.MovedHalfSeen, "a group's clock and counts are taken while a partition is handed over", handedOver, `a fence is whole`, 1},
	{mutant.ClockOfFormerOwner, "a read takes its timestamp from a group that has lost the partition", oldMap, `want the acknowledged`, 1},
	{mutant.ComesResolved, "a replica takes a partition that has come for resolved up to where the others are", comesUnresolved, `reads a document that an unresolved transaction has written`, 1},
	{mutant.FindEndsEarly, "of a query, what a group finds in its later parts is lost", finds, `documents, want`, 3},

	{mutant.RetryUnguarded, "a write that MongoDB's driver repeats does not find the record of the first one", lostAnswers, `duplicate|refused write took effect|aborted read`, 20},
	{mutant.EndUnrecorded, "a commit leaves no record for who asks another node", lostAnswers, `refused write took effect|aborted read`, 20},
	{mutant.CommitLeftOpen, "a commit is said not to be done, and may still be", lostAnswers, `refused write took effect|aborted read`, 20},
	{mutant.CommitNeedsToken, "a replica set's next primary does not find the record of a commit", nextPrimary, `NoSuchTransaction`, 1},
	{mutant.SnapshotByClock, "a transaction of MongoDB's clients reads by its node's clock, and its reads are not proved", simDriver, `wrong total|G-single|stale read|no documents`, 20},
	{mutant.PartlyDoneRetried, "the error of a command that has committed some writes permits a retry", partlyDone, `one statement was committed`, 1},
	{mutant.RecordByNewID, "the session record of an insert is placed by an _id that the server generated", driverEdges, `applied twice`, 5},
	{mutant.RunGuardsLast, "a retry whose run ends later than the first attempt's repeats the statements before", retriedBatch, `applied twice|modified before`, 1},
	{mutant.ClaimUnvalidated, "a claim that writes nothing does not validate its query", tentativeClaim, `0 validation requests`, 1},
	{mutant.ClaimSkipsMatch, "a queued claim skips a document that still matches after the claim before it", sharedClaims, `claimed .*, want`, 1},
	{mutant.FilterSeesHidden, "a user's filter sees the fields that an access policy hides", twoClusters, `hidden data interferes`, 1},
	{mutant.ScoresSeeHidden, "search scores use the statistics of documents that an access policy hides", twoClusters, `interferes with text`, 1},
	{mutant.RecordNotAwaited, "a retryable write conflicts with the previous commit of its session", loneClient, `: [1-9]\d* conflicts`, 3},
	{mutant.MissingUnread, "a commit does not depend on a collection that the transaction found missing", driverEdges, `write skew`, 5},
	{mutant.FirstWriteByClock, "a transaction that begins with a write reads at the time of its node's clock", driverEdges, `stale read`, 20},
	{mutant.DropEndsRead, "a read whose collection is dropped ends without an error", driverEdges, `incomplete result`, 5},
	{mutant.TokenOfAnyCluster, "a resume token of another cluster is accepted", driverEdges, `foreign token`, 5},

	{mutant.PromiseForgotten, "a new leader does not look at the ceiling", ruleShard, `broken promise`, 5000},
	{mutant.PromiseUnkept, "a leader assigns timestamps below its promise", ruleShard, `broken promise`, 5000},
	{mutant.PromiseTooEarly, "a promise does not wait for what is below it", ruleShard, `broken promise`, 5000},
	{mutant.PromiseBesideLost, "a leader promises although an entry was lost", ruleShard, `broken promise`, 10000},
	{mutant.PrepareUnawaited, "a promise does not wait for an intent on its way to what is read", ruleTxns, `broken promise|no order explains`, 5000},
	{mutant.VoidApplied, "an entry of another term is applied", ruleShard, `void: proposed in another term`, 5000},

	{mutant.MajorityRebuilt, "most replicas of a group may begin empty at once", arranged, `two of three: `, 3},
	{mutant.SettledLate, "a report about a replica counts for its successor", arranged, `would throw a voter away`, 3},
	{mutant.FormerStays, "a new replica joins while its predecessor still votes", converge, `twice|is in the configuration|does not end|has members`, 3},
	{mutant.LostVotes, "a replica that is lost for ever counts as a voter", healed, `may begin empty`, 3},
	{mutant.PartReassigned, "after a recovery a partition goes to a group that has only a part of it", reassigned, `the partition goes to`, 3},
	{mutant.LostWelcome, "a node takes part again that was declared lost", recovered, `a lost node comes back`, 3},
	{mutant.PromotedEarly, "a replica votes before it has caught up", converge, `which lacks entries`, 3},
	{mutant.StrangerRefused, "a follower that was away votes for nobody who has joined since", strangerVote, `nobody leads`, 3},
	{mutant.EmptyVotes, "a replica votes before it has what its predecessor had", emptyVoter, `gave its vote`, 3},
	{mutant.LesserKept, "a recovery goes on with a replica that has less than another", simMajority, `was on a machine that is left, and is lost`, 3},
	{mutant.CopyNotedEarly, "a copy notes how far it has come before the file is there", fileRefused, `the copy has`, 3},
	{mutant.OthersKept, "replicas stay that may have had another history than the one that goes on", healed, `has members`, 3},
	{mutant.PlanOutdated, "a plan for another map is taken", arranged, `a plan for an older map`, 3},
	{mutant.AnotherAdmitted, "another node is admitted than the operator saw", arranged, `that nobody saw`, 3},
	{mutant.DrainedChosen, "a drained node gets replicas", converge, `is drained and has replicas`, 3},
	{mutant.LeftEarly, "a replica leaves before those vote that take its place", converge, `do not vote yet`, 3},
	{mutant.LoneLeft, "the only voter leaves before another one votes", healed, `there is nobody`, 3},
	{mutant.JoinedEarly, "a replica counts as joined without a vote", converge, `has learner`, 3},
	{mutant.BuiltBeside, "a replica begins anew while its predecessor votes", converge, `is thrown away and is in the configuration`, 3},
	{mutant.DiscardedEarly, "a node throws a replica away that still votes", converge, `is thrown away and is in the configuration`, 3},
	{mutant.DismissedEarly, "a node leaves the cluster while it has replicas", converge, `has left the cluster and is in the configuration`, 3},
	{mutant.LeaversUnasked, "nobody asks the nodes for the state that still have it", serving, `to ask`, 3},
	{mutant.MembersMistaken, "members change that the leader has not looked at", grown, `that were looked at`, 3},
	{mutant.MajorityLeft, "a voter is removed though too few of the others answer", grown, `leaves no majority`, 3},
	{mutant.PredecessorWhole, "a node's old replica passes for the one that it is to build", rebuilt, `passes for the one to build`, 3},
	{mutant.WholeForgotten, "a replica forgets that it may vote", rebuilt, `after a restart`, 3},
	{mutant.VoteForgotten, "a replica that begins anew forgets its vote", emptyVoter, `the term went back`, 3},
	{mutant.ClearedUnmarked, "a replica is thrown away without a note", clearCrash, `a part of the replica is left`, 3},
	{mutant.StateReadLast, "a leader compares a newer state of the cluster with an older configuration", predecessor, `nobody has built the replica`, 3},
	{mutant.OldViewTrusted, "a node throws a replica away by an old view", oldView, `replicas thrown away`, 3},

	{mutant.CutUnfenced, "a fence keeps nothing back", cutScripts, `no order: .*causal reverse`, 3},
	{mutant.CutUnbroken, "a promise is given though its fence was broken", cutScripts, `no order: .*causal reverse`, 3},
	{mutant.CutAskedOnce, "homes are asked once, whatever is found committed", cutScripts, `no order: .*causal reverse`, 3},
	{mutant.CutRaisesNothing, "an ask does not raise home's clock", cutScripts, `no order: .*causal reverse`, 3},

	{mutant.LookNotedLate, "a first look notes the applied index when it has read", ruleLooks, `no order explains`, 300},
	{mutant.LookStagedUnread, "what a coordinator partition has prepared does not count for a second look", ruleLooks, `no order explains`, 300},
	{mutant.GapStale, "an index scan skips deleted entries without checking for new ones among them", indexGaps, `got .*, want`, 1},
	{mutant.GapAddedLate, "a scan reports a gap into which a row was written meanwhile", indexGaps, `got .*, want`, 1},
	{mutant.SearchBoundUntimed, "written entries are compared with an index range without their timestamps", searchBounds, `the vote is`, 1},
	{mutant.SearchListEndless, "a search is validated by a list of written rows that has dropped the change", searchList, `the rows say`, 1},
	{mutant.LookListEndless, "a list of written rows that begins later passes for complete", ruleLooks, `no order explains`, 300},
	{mutant.LookRangesUnseen, "a second look asks only about documents that were found", smallFinds, `while new is written`, 3},
	{mutant.LookEntriesUnlisted, "index entries that were written since do not count", smallFinds, `while new is written`, 3},
	{mutant.LookTraitsUnread, "a search for plain values passes over the first array that comes since", smallFinds, `while other is written`, 3},
	{mutant.KeyRemembered, "what is remembered of an index's key stays when documents get or lose it", smallFinds, `in two looks`, 3},
	{mutant.CountersUnvalidated, "an optimistic count is not validated", smallFinds, `missed an insert`, 1},
	{mutant.SkipScanStale, "a cached skip scan is used although its range has changed", simTargeted, `the distinct rounds are`, 20},
	{mutant.DistinctSkipsNull, "after a document without the field, distinct skips those with null", smallFinds, `distinct .* differs`, 1},
	{mutant.WindowIncomplete, "a scan keeps the matches of a window that it has given up", windows, `documents, want`, 1},
	{mutant.ErasureUnlisted, "the list of written rows validates a range although an erasure has moved a tombstone", erasedRange, `the rows say`, 1},
	{mutant.MergeSplitsKey, "a merge of index ranges interrupts a read among the entries of one key", orderedOr, `got .*, want`, 1},
	{mutant.LateLimitApart, "the two requests before a late limit read at different instants", lateLimit, `beside inserts`, 1},
	{mutant.SampleApart, "a $sample reads its partitions at different instants", sampleWrites, `at different instants`, 1},
	{mutant.SinkRepeats, "a $group keeps the documents of a request that was repeated", manyGroups, `with a repeated request`, 1},
	{mutant.FirstUnmatched, "a scan for the first match of each value skips a value after any entry", firstOfEach, `differs without`, 1},
	{mutant.PlanOtherOrder, "an index with another collation serves comparisons of strings", otherCollation, `matches and is not found`, 1},
	{mutant.IDsStale, "Apply does not add new documents to the cached IDs", cachedIDs, `got .*, want`, 1},
	{mutant.IDsAddedLate, "a reader caches IDs without those that were inserted while it read", cachedIDs, `got .*, want`, 1},
	{mutant.HighestOutlivesMove, "an insert overlooks the documents of a partition that has arrived", highestIDs, `a second insert`, 1},
	{mutant.IDsOutliveMove, "cached IDs lack the documents of a partition that has arrived", cachedIDs, `got .*, want`, 1},
	{mutant.LeftPartitionSkipped, "a scan takes a partition that has just left for an empty one", cachedIDs, `takes .* for empty`, 1},
	{mutant.VoteOfLaterTerm, "a follower's vote counts although it knows a later term", followerVotes, `a deposed leader`, 1},
	{mutant.VoteOfMinority, "a follower's vote counts although it makes no majority", followerVotes, `a deposed leader`, 1},
	{mutant.ScanPartlyValidated, "an optimistic scan is validated in its first partition only", smallFinds, `missed an insert`, 3},
	{mutant.OwnReadUnbound, "after a write, a transaction does not depend on the index ranges that it reads", dependencies, `moves to Bern`, 3},
	{mutant.LookFailedOnly, "only the groups where something has changed are asked again", smallFinds, `became 1, then`, 3},
	{mutant.EmptyWalkUnseen, "a query does not depend on an index of which it needs no key", dependencies, `missed the first array`, 1},
	{mutant.JointTraitsOfFirst, "a look at several groups plans by the traits of the first", smallFinds, `an array in group`, 3},
	{mutant.JointUnmerged, "a look at several groups gives index entries group by group", smallFinds, `sorted by`, 3},
	{mutant.ColumnsForwardOnly, "a read takes a later column as it is", columnChanges, `the sums are`, 3},
	{mutant.ColumnsChangesCut, "of many changes only the first are brought into columns", columnChanges, `the sums are`, 3},
	{mutant.ResidentStale, "the codes in memory do not learn which entries were written", vectorsExact, `the search finds`, 3},
	{mutant.MergeMissesRewrite, "a merged entry is not listed again", vectorsRevised, `the search finds`, 1},
	{mutant.MergeForgetsPast, "an earlier read sees a merge", vectorsRevised, `a search in the past finds`, 1},
	{mutant.ResidentTimeless, "the codes in memory serve a read from before they were built", vectorsRevised, `a search in the past finds`, 1},
	{mutant.ColumnOfPart, "a read that ends inside a partition leaves a column", columnParts, `the sums are`, 3},
	{mutant.ImageOfPart, "a scan of some partitions fills the scan cache", scanCache, `the cache has`, 1},
	{mutant.ImageForwardOnly, "a scan of the past takes the cached documents as they are", scanCache, `the cache has`, 1},
	{mutant.ImageOutlivesMove, "the scan cache lacks a partition that has arrived", scanCache, `the cache has`, 1},
	{mutant.ColumnOfSome, "a sparse or partial index makes columns", columnIndexes, `the sums are`, 3},
	{mutant.JobReadsAnew, "the next attempt of a job reads at another timestamp", jobGoesOn, `another order than before`, 3},
	{mutant.MigrationUnreceipted, "a migration's job that is submitted again ignores its receipt", migrationAgain, `visited 2 times`, 3},
	{mutant.MigrationRepeatsKept, "an update changes the documents again that its undo has kept", keptDocuments, `documents match`, 1},
	{mutant.MigrationTrustsFormerJob, "restored records take the result of the job that ran before the restore", rewoundRecords, `progress is lost`, 1},
	{mutant.DerivesOnlyLast, "a transaction's second update does not see the other shape of its first", bothShapes, `do not agree|documents match`, 1},
	{mutant.RevertUnordered, "a revert ignores the references and unique values between documents", undoAll, `the revert has skipped`, 1},
	{mutant.RevertMovesToEnd, "a revert gives a reinserted document a new creation timestamp", undoAll, `after the revert|has skipped`, 1},
	{mutant.JobUnguarded, "an attempt of a job writes although another one has gone on", jobOvertaken, `the totals are`, 3},
	{mutant.VisitUnfenced, "a batch of a submitted job commits without validating its checkpoint", staleRunner, `visited 2 times`, 3},
	{mutant.CheckpointLeftBehind, "a job's checkpoint that moves is not deleted, so an earlier runner goes on", staleRunner, `visited 2 times`, 3},
	{mutant.NameUnprotected, "a name loses its access policy with its collection", nameProtection, `is not protected`, 1},
	{mutant.LookupUnvalidated, "a read keeps the values of a policy's lookup that have changed during it", simMembers, `hidden item|missing item`, 20},
	{mutant.LookupUnread, "a commit does not depend on the lookups of a policy", simMembers, `write of a former member|missing item`, 20},
	{mutant.LookupNotFollowed, "a live query keeps the first values of a policy's lookup", simMembers, `a live result has`, 20},
	{mutant.ErasureUnfenced, "a transaction commits although an erasure has removed what it has scanned", erasedScan, `has committed`, 1},
	{mutant.ErasureStaysBuffered, "a new subscriber gets erased versions from the shared buffer", erasedBuffer, `gets the erased document: true`, 1},
	{mutant.BranchReadsLatest, "a branch copies current versions, not those of its timestamp", branchSnapshot, `trial.items has`, 3},

	{mutant.AppliedAgain, "entries below the applied index run again", ruleShard, `ran again`, 1000},
	{mutant.ApplyReadsClock, "Apply takes the time from this node", ruleShard, `the model says`, 1000},
	{mutant.ApplyRandom, "Apply is random and digests are not compared", ruleShard, `the model says|different rows`, 1000},
	{mutant.RetryRuns, "a request ID that was seen runs again", ruleShard, `\(again\)|took effect`, 1000},
	{mutant.RequestsLost, "a snapshot comes without the request IDs", ruleShard, `different rows|the model says|answers are stored`, 5000},
	{mutant.TailUnread, "what the last entries left is not read at the start", ruleShard, `different rows|the model says|answers are stored|counts \d+ documents`, 5000},
	{mutant.SealedUnread, "answers that were sealed are not looked for", ruleShard, `the model says|took effect|\(again\)`, 5000},
	{mutant.TailDeletesUnread, "a record that a tail deleted is there again after the start", survive, `memory is|answered`, 3},
	{mutant.SealForgetsPrepared, "a seal leaves out what is prepared", survive, `records in rows and|memory is|answered`, 3},
	{mutant.SealForgetsEnds, "a seal leaves out how transactions have ended", endsSurvive, `is undecided at|the traces of|asked in the log`, 3},
	{mutant.TailDroppedEarly, "the tail is emptied before what it was sealed into is readable", tailShown, `when it has ended, transaction 1 is undecided`, 3},
	{mutant.TailUntold, "readers are not told what the last entries have decided", endsSurvive, `the decision of .* is undecided`, 3},
	{mutant.ExpiredRuns, "a request ID below the horizon runs", ruleShard, `the model says refused with code 601`, 5000},
	{mutant.HorizonAhead, "request IDs are forgotten up to a time that no clock has reached", ruleShard, `ahead of the clock`, 5000},
	{mutant.NameUnbound, "a commit does not check that its names have kept their collections", replacedWrites, `after read \d+: .*"price":1`, 1},
	{mutant.ClosedIsFuture, "a closed timestamp without a later write counts as future", deliveredTime, `is in the future`, 1},
	{mutant.CeilingAhead, "a new leader writes at its predecessor's ceiling, in the future", newLeaderTime, `in the future`, 1},
	{mutant.RecordsByWall, "the records of retryable writes and jobs expire by timestamps", retryRecords, `was applied 2 times`, 1},
	{mutant.HorizonByWall, "timestamps tell what is old enough to be forgotten", jumps, `is gone, which was replaced`, 3},
	{mutant.ClockBelieved, "a node believes its own wall clock", jumps, `the timestamp is off by`, 3},
	{mutant.VersionUnchecked, "the condition on the version is ignored", ruleShard, `the model says refused with code 300`, 1000},
	{mutant.EpochUnchecked, "a partition that is not owned is written", ruleShard, `the model says refused with code 501`, 1000},
	{mutant.DeleteCounted, "a deleted document still counts", ruleShard, `counts \d+ documents`, 1000},
	{mutant.CollectAboveLine, "garbage collection does not look at the horizon", ruleShard, `lost:|stored is|broken promise|the model|versions; there are`, 5000},
	{mutant.VersionAgain, "a document that was collected begins again at version 1", ruleShard, `answered version 1 at .* the model says version`, 1000},
	{mutant.HorizonPassesLease, "the horizon rises above what a history lease keeps", ruleShard, `history horizon of|a lease is in force|versions; there are|the model says refused with code 203`, 1000},
	{mutant.LateChangeUnnoted, "a transaction's writes below the clock are not in the order of changes", ruleTxns, `the order of changes misses`, 1000},
	{mutant.LateChangeMisplaced, "they are in it as if they had come after what was sealed before", ruleTxns, `changes in order|the order of changes misses`, 1000},
	{mutant.ChangesGapUnseen, "a reader of changes is not told that the history has passed it", ruleShard, `changes in order|the order of changes misses`, 5000},
	{mutant.ChangesCutEarly, "changes are forgotten before their versions may be", ruleShard, `the order of changes misses`, 1000},
	{mutant.ChangesUnclosed, "changes are read up to a time at which more can appear", changesClosed, `the transaction has committed at`, 3},
	{mutant.ChangesUnbegun, "a reader of changes is not told that nothing was noted so early", changesBegin, `from 99`, 3},
	{mutant.ChangesTailUnread, "the latest changes are not read", lateChange, `from 0 to 140`, 3},
	{mutant.ChangesCutUnsaid, "a page of changes that was cut says that it has everything", lateChange, `from 0 to 140`, 3},
	{mutant.ChangesTimeCut, "of changes at one time those behind the end of a page are lost", changesBegin, `changes_test.go:\d+: \[\], <nil>`, 3},
	{mutant.ChangesLateEnds, "a late change ends the search for others", lateChange, `from 0 to 114: , want`, 3},
	{mutant.ChangesOutlive, "changes of a dropped collection are still read", changesDrop, `has no version of a document`, 3},
	{mutant.DropUnheld, "a dropped collection's last changes go although a hold keeps them", simFeed, `gap in feed`, 30},
	{mutant.JournalOpen, "the catalog changes at a time that a feed has passed", journalClosed, `the journal is`, 3},
	{mutant.FeedWakeLost, "who waits for changes is not told of those that came before", changesWaited, `wakes the wrong one`, 3},
	{mutant.FeedBufferGap, "a subscriber skips the changes between its position and the shared buffer", feedShared, `gap`, 3},
	{mutant.FeedTimeCut, "a feed passes over the rest of a commit of which it has given a part", feedMerged, `split`, 3},
	{mutant.FeedKeepsFormerName, "a feed follows a collection that is undropped under another name", undroppedFeed, `elsewhere`, 1},
	{mutant.ConsumerSkipsTakeover, "a worker skips the uncommitted changes of the partitions that it has taken over", simConsumer, `gap in consumer group`, 5},
	{mutant.ConsumerPurgedEarly, "a dropped collection is purged with the undelivered changes of its consumers", droppedSource, `are retained, want`, 1},
	{mutant.LiveIgnoresPreImage, "a document stays in a live query whose value it no longer has", simLive, `wrong live result`, 5},
	{mutant.LiveWindowUnbounded, "a document enters a live query's window ahead of those that were not read", liveRandom, `differs from the query`, 3},
	{mutant.ChangesUntilLast, "changes are read as far as one group has come, not all", changesMerged, `changes of`, 3},
	{mutant.HorizonUnread, "history below the horizon is answered as it is", ruleShard, `broken promise`, 5000},
	{mutant.NewestUndated, "a read at a time takes the newest version remembered", besideWriter, `written at`, 3},
	{mutant.NewestFilledLate, "a reader's old version is remembered as the newest", filled, `version 1, want 2`, 3},
	{mutant.NewestOutlives, "what is remembered outlives an installed snapshot", besideWriter, `was seen, then b of|written at|the replicas differ`, 3},
	{mutant.DropLeavesRows, "a dropped collection's documents stay", ruleShard, `stored`, 1000},
	{mutant.NameReused, "a name is free before its drop is done", rulePlacement, `the model says`, 1000},
	{mutant.CollectionIDAgain, "the ID of a dropped collection is given again", rulePlacement, `the model says`, 1000},
	{mutant.CatalogRetryRuns, "a request to the catalog that was answered runs again", rulePlacement, `the model says`, 1000},
	{mutant.LostStateReplayed, "a node keeps a catalog that a recovery has lost", replayed, `another state`, 3},

	{mutant.GeoCoarseUnread, "a query for an area misses shapes whose cells are larger than its own", catcher{ring: "unit", pkg: "router/engine/exec", run: "^TestGeoByIndex$", seconds: 30}, `by index .* by scan`, 1},
	{mutant.IndexGoneKept, "an index entry stays when its document has the value no more", indexes, `index .* of collection`, 3},
	{mutant.IndexStoredKept, "an index entry goes on storing fields as the document had them before", indexes, `index .* of collection`, 3},
	{mutant.TermsUnvalidated, "an optimistic search does not depend on its term statistics", searchValidated, `was not noticed`, 1},
	{mutant.TotalOutdated, "the number of documents with a term stays as it was first counted", searchScores, `after the commit`, 1},
	{mutant.SearchSkipsTooMuch, "a top-k search skips documents that belong to it", searchScores, `with a limit|in pages`, 1},
	{mutant.IndexTxnUnkept, "transactions write no index entries", indexes, `index .* of collection`, 3},
	{mutant.AuditUnconfirmed, "a new collection takes writes before the groups know that it is audited", auditedFirst, `before every group`, 3},
	{mutant.AuditTxnLost, "what transactions write is not in the audit log", auditedTxn, `recorded: `, 3},
	{mutant.IndexBuildSkipped, "an index of stored documents counts as built at once", emptyIndex, `is built: true`, 1},
	{mutant.IndexBuildShort, "a build ends before the last documents have entries", indexes, `index .* of collection`, 3},
	{mutant.IndexTimeless, "a read at a time reads the index as it is now", indexes, `index .* of collection`, 3},
	{mutant.UniqueUnheard, "groups take writes that do not know a unique index", uniqueUnheard, `a write of before`, 3},
	{mutant.JournalAhead, "a catalog change beside a feed takes a timestamp in the future", timeOfDay, `beside a feed, a write's timestamp`, 1},
	{mutant.RenameUnfenced, "groups serve reads that were routed by a collection's old name", laggingRename, `by an old name gives`, 3},
	{mutant.DescriptorUnfenced, "groups take writes that have not seen a change of the descriptor", laggingNode, `before any group has it`, 3},
	{mutant.DescriptorUnconfirmed, "a change of the descriptor is acknowledged before the groups have it", laggingNode, `before any group has it`, 3},
	{mutant.PolicyUnfenced, "groups take writes that have not seen a schema", policyFence, `after an unfenced removal`, 1},
	{mutant.UniqueUnread, "a unique index is complete before its documents were looked at", uniqueBuilt, `two documents have one value`, 3},
	{mutant.ExpiryUnchecked, "a document expires although it was written since", expiry, `which was written in time`, 3},
	{mutant.GlobalUntaken, "writes make no entries in global indexes", globalFinds, `, want `, 3},
	{mutant.GlobalLookedOnce, "nobody asks whether the entries of a global index have changed since they were read", globalLooks, `want b`, 3},
	{mutant.GlobalArraysSorted, "a document with an array has global entries in the order of its elements", targetedFinds, `, want `, 1},
	{mutant.GlobalGenerationsAlike, "entries count after their index has become local and global again", targetedCommit, `after global again`, 1},
	{mutant.TargetStopsEarly, "a targeted query returns the matches among its first candidates", targetedFinds, `, want `, 1},
	{mutant.TargetBeforeBuild, "entries by value are read at a timestamp before their build", becomesGlobal, `at an earlier timestamp`, 1},
	{mutant.TargetUnvalidated, "a commit does not depend on the entries by value that it has read", targetedCommit, `after the value, the commit`, 1},
	{mutant.SpreadDeletesOnce, "during a spread, writes delete an entry only in its new bucket", spreads, `an entry names`, 1},
	{mutant.SpreadUndrained, "a spread does not wait for the writes of its previous phase", spreadWaits, `has not waited`, 1},
	{mutant.BulkRepeated, "a bulk transaction repeats writes that have a result", bulkRetries, `want version 1`, 1},
	{mutant.PositionIgnored, "a read in one round is validated only from its own log index", oneRound, `want b`, 1},
	{mutant.PositionLearnedLate, "a read in one round is validated from a log index that is younger than the find", oneRound, `want b`, 1},
	{mutant.ReadSetLastOnly, "an optimistic pipeline validates only its last find", pipelineInstant, `want one result`, 3},
	{mutant.JoinAtFirstClock, "a join reads at the timestamp of its first find", joinTimestamps, `want the new name`, 3},
	{mutant.GlobalEndsEarly, "writes do not keep a dropped global index while others may read it", globalEnds, `want a and b`, 3},
	{mutant.PlanUnionShort, "of an $or only the first part is found", plans, `matches and is not found`, 3},
	{mutant.PlanRangeOpen, "two bounds of an array's field are taken together", plans, `matches and is not found`, 3},
	{mutant.PlanElementFields, "two bounds of an element's field are taken together", elementPlans, `matches and is not found`, 1},
	{mutant.QueryBranchArray, "a long $or looks up its branches by an array", longOr, `its branches`, 1},
	{mutant.PlanCoverWrites, "an entry answers though it does not tell how a value is written", covers, `the entry tells`, 1},
	{mutant.PlanOrderCut, "an index's order is taken for the sort's, whatever its traits", plans, `an ordered plan has document`, 3},
	{mutant.PlanCountsTwice, "a count takes each entry of a multikey index for a document", catcher{ring: "unit", pkg: "fsm/plan", run: "^TestMultikeyDecides$", seconds: 30}, `an exact plan finds`, 3},
	{mutant.SkipSplitsTies, "a skip drops some documents with equal sort keys before it has seen all", smallFinds, `skip 1500`, 1},
	{mutant.PlanBothShort, "of indexes that must agree the first is read only as far as documents are wanted", planned, `documents, .* counted, want`, 3},
	{mutant.IndexUsedEarly, "queries use an index that is still being built", indexUse, `documents, want`, 3},

	{mutant.QueryMissing, "a missing field is not null", queries, `naive evaluator`, 3},
	{mutant.QueryClasses, "comparisons mix types", queries, `naive evaluator`, 3},
	{mutant.QueryOrder, "the order of fields does not matter", queries, `naive evaluator`, 3},
	{mutant.QueryArrayWhole, "an array is compared by its elements only", queries, `naive evaluator`, 3},
	{mutant.QueryNumberRound, "numbers compare as doubles", matches, `9007199254740993`, 1},
	{mutant.QuerySortFirst, "an array is sorted by its first element", queries, `naive evaluator`, 3},
	{mutant.QueryShowsMore, "a projection shows values beside maps", wholeQueries, `naive evaluator`, 3},
	{mutant.UpdateWraps, "$inc wraps around", updates, `naive updater`, 3},
	{mutant.UpdateSetBytes, "$addToSet takes 1 and 1.0 for two values", updates, `naive updater`, 3},
	{mutant.UpdateFirst, "a positional $ is the first element", updates, `naive updater`, 3},

	{mutant.EvaluatedUnread, "a write computed from a replaced version is committed", hooked, `and the document is`, 1},
	{mutant.UniqueUntaken, "a unique entry is not taken", uniqueRules, `want a duplicate value, got <nil>`, 3},
	{mutant.UniqueKept, "a unique entry is not given up", uniqueRules, `is held by|has no entry`, 3},
	{mutant.UniqueGivenEarly, "a unique entry is given up before the decision", simUnique, `duplicate value`, 20},
	{mutant.LateCommitUnseen, "a write is rejected for a value of its own document", lateCommit, `is held by doc`, 1},

	{mutant.ReferenceTargetUnread, "a commit does not require the target of a reference", simReference, `dangling reference`, 8},
	{mutant.ReferrersUnprotected, "a delete does not validate its search for referencing documents", lateReferrer, `a reference dangles`, 1},
	{mutant.AttemptsMixed, "two attempts of a commit prepare different cascades", mixedAttempts, `first attempt is prepared`, 1},

	{mutant.DecidedEarly, "home decides with the first yes", ruleTxns, `writes took effect|nobody lets go of`, 500},
	{mutant.CommitTooLow, "a commit timestamp is not the maximum of all votes", ruleTxns, `nobody lets go of|applies|below`, 500},
	{mutant.ResolvedEarly, "participants are resolved before home has decided", ruleTxns, `writes took effect`, 500},
	{mutant.ForgottenEarly, "home's record is dropped with the first confirmation", coordinator, `FAIL`, 3},
	{mutant.AbortedAlone, "recovery aborts a participant without asking home", recovery, `sends \[resolve .*want \[abort-if-undecided`, 3},
	{mutant.ClockUnraised, "a clock is not raised before the locks go", ruleTxns, `no order explains|time went back|applies`, 2000},
	{mutant.LocksUnlooked, "what is prepared keeps no write away", ruleTxns, `that its lock should have kept|two writes are both version`, 500},
	{mutant.ReadsUnlocked, "reads are not locked until the decision", ruleTxns, `no order explains`, 2000},
	{mutant.ReadsUnvalidated, "what was read is not validated", ruleTxns, `no order explains`, 500},
	{mutant.AbsenceUnvalidated, "absence is not validated", ruleTxns, `no order explains`, 500},
	{mutant.SearchesUnvalidated, "where an index was searched other documents may have come", searches, `since the search`, 3},
	{mutant.SearchEndsWithIndex, "the drop of an index unlocks its searches", droppedSearch, `is locked: false`, 1},
	{mutant.SearchesUnlocked, "what a transaction has searched is not locked until the decision", searches, `while the search is prepared`, 3},
	{mutant.RangesUnvalidated, "ranges are not validated", ruleTxns, `no order explains`, 1000},
	{mutant.AbortUnwritten, "an abort without a tombstone", ruleTxns, `writes took effect|refused .* and took effect`, 1000},
	{mutant.LatePrepare, "a late Prepare is accepted after Done", ruleTxns, `nobody lets go of`, 500},
	{mutant.CommitUnrecorded, "the request ID is not recorded with the decision", ruleTxns, `was written as version|took effect`, 500},
	{mutant.IntentsUnread, "readers pass over intents", ruleTxns, `broken promise|no order explains`, 500},
	{mutant.AskRaisesNothing, "an ask does not keep the commit above the read", ruleTxns, `broken promise|no order explains|order of changes misses`, 8000},
	{mutant.NewestUnverified, "a read-only transaction is not verified", ruleTxns, `no order explains`, 500},
	{mutant.StageUncounted, "committed when all have prepared but home", ruleTxns, `writes took effect|nobody lets go of|is lost`, 500},
	{mutant.StagedAborted, "home aborts what it has staged without asking the participants", ruleTxns, `is lost|writes took effect`, 500},
	{mutant.DenyUnwritten, "a participant's no to who asks is not written down", staged, `a late prepare: prepared`, 3},
	{mutant.PollRaisesNothing, "an ask of a participant does not keep its vote above the read", staged, `the clock was not raised`, 3},

	{mutant.MoveFenceServes, "the source of a partition's move goes on serving what it has fenced", moves, `owns the partition|the rows differ`, 3},
	{mutant.MoveChangesLost, "what is written while rows are sent stays behind", moves, `the rows differ`, 3},
	{mutant.MoveLargeBatchLost, "the changes of a large batch stay behind", simLargeBatches, `the count is|lost`, 3},
	{mutant.MoveIntentsLeft, "prepared transactions stay behind", moves, `memory is not what is stored`, 3},
	{mutant.MoveRequestsUnseen, "the target takes retries for new requests", moves, `answers request`, 3},
	{mutant.MoveClockLeft, "the target writes below what the source has promised", moves, `the clock of the target`, 3},
	{mutant.MoveIndexesUnkept, "the target's indexes lack what has arrived", moves, `index .* of collection`, 3},
	{mutant.MoveUnfenceLate, "the end of an older move opens what a newer one has fenced", moves, `still fenced`, 3},
	{mutant.MoveBesideSearch, "a transaction trusts an index search from before a partition came or went", movesSearch, `beside a search|after a search`, 3},
	{mutant.MoveNotesOne, "only one of the partitions that leave together learns of writes", moveBatches, `of the writes to`, 1},
	{mutant.MoveDescriptorStale, "a handover omits a descriptor that changed during the copy", moveDescriptors, `lacks a descriptor`, 1},
	{mutant.MoveBesideScan, "a partition leaves a group in which a scan is locked", scanMoves, `leaves beside a scan`, 1},
	{mutant.ScanShareUnchecked, "a group validates a scan although it has other partitions", scanMoves, `other partitions`, 1},
	{mutant.ScanLocksOne, "a scan's lock covers only its participant", scanLocks, `writes into a locked range`, 1},
	{mutant.FilterNewOnly, "a scan's filter is not applied to the version that was read", scanFilters, `the vote is`, 1},
	{mutant.FilterReadsDropped, "a scan's filter is applied to the rows of a dropped collection", sameDigests, `differs from the leader's`, 1},
	{mutant.FilterUnlocked, "a write may match the filter of a prepared scan", scanFilters, `beside a prepared scan`, 1},
	{mutant.FilterIntentsUnseen, "a scan's filter is not applied to prepared writes", scanFilters, `beside a prepared write`, 1},
	{mutant.ScanAttemptsMixed, "a scan commits with the locks of two placement maps", scanAttempts, `another attempt`, 1},
	{mutant.IDsAfterDelete, "a scan at a timestamp follows IDs that a later delete has removed", datedIDs, `got .*, want`, 1},
	{mutant.MoveBesideValues, "a partition moves while a unique index is being built", movesTold, `moves.txt differs`, 3},
	{mutant.MoveCommittedEarly, "a move is committed before the target has everything", simMoves, `lost|do not go on|was not done|it should own`, 3},

	{mutant.AppliedApart, "the applied index is committed after the effect", oneBatch, `two batches`, 3},
	{mutant.InstallUnflushed, "a snapshot that Apply has overtaken is dropped without a flush", overtaken, `a crash leaves`, 1},
	{mutant.MarkerUnflushed, "a snapshot's marker is written without a flush", hostCrash, `crash \d+: .*state is older than the log`, 3},
	{mutant.LogCutTooFar, "the log is cut above what is on disk of the state", hostCrash, `crash \d+: .*log lacks entries of`, 3},
	{mutant.LogUnsynced, "the log is not synced", hostCrash, `the data directory is not whole|increments were acknowledged`, 3},
	{mutant.PartUnchecked, "votes and state are taken from another node or an earlier day", parts, `and the node starts`, 3},
	{mutant.InstallUnfinished, "an interrupted install is forgotten", installCrash, `the recorded install was not completed`, 3},
	{mutant.HeartbeatFastPath, "heartbeats overtake the main loop", heartbeat, `different entries at the same index`, 3},
	{mutant.CommitUnverified, "a follower commits entries beyond the leader's message", verifiedCommit, `the follower has applied`, 1},
	{mutant.CommitUntold, "an idle group's follower that starts again is not told what is committed", idleGroup, `has started again: sent false`, 3},
	{mutant.SilenceIsConsent, "an idle group's follower that answers no heartbeat counts as alive", idleGroup, `a follower that is silent counts as alive`, 3},

	{mutant.AckBeforeCommit, "a write is answered when it is proposed", simulator, `lost write`, 5},
	{mutant.NoBarrier, "a new leader serves before it has applied what it inherited", inherited, `stale read`, 10},
	{mutant.ReadUnconfirmed, "a read asks nobody whether this node still leads", deposed, `stale`, 3},
	{mutant.LearnersConfirm, "members without a vote confirm reads", learners, `confirmed a read with learners`, 3},
	{mutant.ResolvedElsewhere, "a read goes on though another leader has resolved what it met", intents, `a deposed leader cleared a read`, 3},
	{mutant.DurabilityUnawaited, "a follower's answer counts before the leader's own disk has the entry", writesAhead, `has committed entry|was answered`, 3},
	{mutant.FormUnasked, "documents and IDs of the second form are proposed whatever the group's cluster level", ruleShard, `answered .* the model says`, 100},
	{mutant.OfferedAgain, "leadership is offered again to a member that does not answer", offers, `the transfer was requested again`, 1},
	{mutant.EngineRetriesUnderNewID, "the engine sends a commit with an unknown outcome again under another ID", engineCommits, `applied twice`, 3},
	{mutant.EngineForgetsDoubt, "the engine reports a commit as rejected although an earlier attempt was lost", engineCommits, `reported as not done`, 3},
	{mutant.ReleasedValueHeld, "a unique value that the transaction has released still counts as a duplicate", uniqueAtWrite, `but the model says`, 3},
	{mutant.SessionOutcomeAssumed, "a node that does not hold a transaction reports it as aborted", simSession, `two outcomes|refused write took effect`, 5},
	{mutant.SessionKeepsFailedWrite, "a transaction stays open with a part of a failed write", sessionMessages, `a read after a failed write`, 3},
	{mutant.SessionWriteRepeated, "the retry of a write by filter ignores its session record", simSession, `applied twice`, 5},
	{mutant.IdempotencyKeyIgnored, "the retry of an HTTP request ignores the record of its key", idempotencyKeys, `applied \d+ times`, 1},
	{mutant.FeedShowsHidden, "a feed's pre-image has the fields that a policy hides", twoClusters, `interferes with feed`, 1},
	{mutant.ReplaceErasesHidden, "a write under a policy stores only the fields that its user sees", twoClusters, `changes the hidden fields`, 1},
	{mutant.AppendRepeated, "the retry of an append ignores its session record", simStream, `applied twice`, 5},
	{mutant.PositionByLocalClock, "an insert in insertion order does not look at the clocks of the other groups", simTail, `out of order`, 40},
	{mutant.TailWithoutSnapshot, "a tail continues from its node's clock, not from its snapshot", simTail, `skipped document`, 10},
	{mutant.TailAtClosed, "a tail reads at the closed timestamp, which may be among a transaction's positions", splitTail, `the tail of whole documents has`, 1},
	{mutant.EraseTooFar, "an erasure also removes the versions of a document's later owner", simErase, `version lost`, 3},
	{mutant.EraseUnannounced, "a feed silently skips the deletion of an erased ID", simErase, `deletion missed`, 3},

	{mutant.LinkEcho, "a change that a cluster already has counts as new, and is forwarded again", simLinks, `echo|has not caught up`, 1},
	{mutant.LinkTombstoneEarly, "a tombstone is collected before every peer has passed it", simLinks, `resurrected document`, 20},
	{mutant.LinkEqualUnlisted, "one of two equal increments is lost without a conflict", mergeExamples, `with losers`, 1},
	{mutant.LinkExpiryWins, "the expiry of a stale copy deletes a renewed document", linkRenewal, `has in items`, 1},
	{mutant.LinkReordered, "a target commits a backlog out of the source's order", linkOrder, `before an earlier one`, 1},
	{mutant.LinkUnconfirmed, "deletes from before a link are applied without confirmation", unlinkedDeletes, `has in items`, 1},
	{mutant.LinkDuplicate, "increments that arrive by two paths are counted twice", simLinks, `repeated increment`, 3},
	{mutant.StandbyPartialCommit, "a standby applies the part of a transaction that a page has", simStandby, `no prefix`, 10},
	{mutant.StandbyUncut, "a standby gets changes of documents before an earlier change of the catalog", simStandby, `no prefix|diverged`, 3},
	{mutant.StandbyCopyVisible, "readers of a standby see its first copy grow", simStandby, `no prefix`, 1},
	{mutant.StandbyCreatedEarly, "a standby shows a new collection before the copies of older ones", copyAtCreation, `is visible before`, 1},
	{mutant.StandbyClockBehind, "a standby with a slower clock gives documents other creation times", simStandby, `no prefix|diverged`, 5},
	{mutant.StandbyKeepsNothing, "a former primary does not keep its unreplicated writes aside", simStandby, `lost write`, 5},
	{mutant.StandbyAppliedEarly, "a standby with a backlog reports that it has caught up", standbyBacklog, `has in`, 1},
	{mutant.StandbyFenceEarly, "a switchover revives a collection whose drop had begun", lateDrop, `has in items`, 1},
	{mutant.StandbyBeginsEarly, "a former primary drops a collection when it is already a standby", formerPrimary, `on its own`, 1},
	{mutant.LinkExtraUnseen, "a switchover promotes a standby with documents of its own", ownDocuments, `other documents than its primary`, 1},
	{mutant.LinkEventsMerged, "two events of one version are merged", twoEvents, `the owner has`, 1},
	{mutant.LinkDropDeletes, "a copy that was dropped without a link deletes its original", droppedCopies, `has in items`, 1},
	{mutant.StandbyAdoptsOwn, "a former primary keeps its unreplicated writes in its collections", simStandby, `diverged`, 5},
	{mutant.TriggerPositionApart, "a trigger stores its position after the commit of its writes", simPlugin, `repeated trigger`, 30},
	{mutant.BaseUnchecked, "the result of a hook replaces a version that the hook has not seen", simPlugin, `lost update`, 10},
	{mutant.ViewCheckpointLate, "a materialized view resumes before changes that it has applied", simView, `view differs|view failed|partial transaction`, 5},
	{mutant.SessionOfAnyUser, "a transaction serves the next user of its connection", sessionMessages, `the transaction of another user`, 3},
	{mutant.LockTrusted, "what a transaction has locked is taken to stay as it is", lostLocks, `which has changed since`, 3},
	{mutant.QueryUnbound, "a commit does not depend on what the transaction's queries have read", txQueries, `a phantom: <nil>`, 3},
	{mutant.OwnUnseen, "a transaction's query does not see what the transaction has written", findOwn, `own documents`, 3},
	{mutant.OwnIndexStale, "the index of a transaction's own writes misses a later write", ownIndex, `with the collation`, 1},
	{mutant.PagesSeeWrites, "a later page of a transaction's query sees the writes since the first", pagedQueries, `visited \[`, 1},
	{mutant.PendingTimesUnseen, "an uncommitted version conflicts with no search of an index by time", pendingTimes, `conflicts of an optimistic read`, 1},
	{mutant.ReadBeforeRename, "a query keeps a timestamp from before a rename that others have seen", readAfterRename, `want those of b`, 1},
	{mutant.OldAnswersConfirm, "a read joins a confirmation that began before it", oldAnswers, `confirmed a (joined )?read`, 3},
}
