package engine

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/definition"
)

// What the engine registers itself.

func corePolicies() []PolicyKind {
	last := definition.Always(definition.CarryLast)
	// A branch fills its copies under temporary names, which only the nodes can read.
	first := definition.Always(definition.CarryFirst).Except(definition.Branch, definition.CarryLast)
	noCopies := definition.Exclude("a key vault, whose keys must have no other copies (use idb vault export)")
	vault := last.
		Except(definition.Branch, definition.Exclude("a key vault")).
		Except(definition.Link, noCopies).
		Except(definition.Standby, noCopies)
	return []PolicyKind{
		{Name: api.PolicySchema, Check: checkSchema, Copies: last},
		{Name: api.PolicyAccess, Check: checkAccessPolicy, Copies: first},
		{Name: api.PolicyReferences, Check: checkReferences, Copies: last},
		{Name: api.PolicyCascades, Check: checkCascades, Copies: last},
		{Name: api.PolicyCollation, Check: checkCollationPolicy, Copies: last},
		{Name: api.PolicyTimeSeries, Check: checkTimeSeriesPolicy, Copies: last},
		{Name: api.PolicyStreams, Check: checkStreamsPolicy, Copies: last},
		{Name: api.PolicyMongoOptions, Check: checkMongoOptions, Inert: true, Copies: last},
		{Name: api.PolicyKeyVault, Check: checkVaultPolicy, Copies: vault},
	}
}

// checkMongoOptions keeps the policy from older nodes, which could not copy it.
func checkMongoOptions(_ context.Context, _ *Session, v *placement.View, name string, body doc.Raw) *api.Error {
	switch {
	case v.Level < placement.Level5:
		return needsLevel5(name + ": storing MongoDB's options")
	case len(body) > 0 && body.Kind() != doc.KindMap:
		return api.Refuse(api.CodeBadPolicy, "%s: MongoDB's options must be an object", name)
	}
	return nil
}

func (r *Engine) coreParts() Parts {
	r.startInsights()
	return Parts{
		Operations: r.coreOperations(),
		Alters: map[api.AlterAction]AlterFunc{
			api.AlterCreateStreams: createStreams,
			api.AlterClone:         clone,
		},
		Jobs: []JobKind{{Name: api.JobRotate, Check: checkRotate, Run: runRotate}},
		Hooks: []StagedHook{
			{StageValidate, appendOnlyHook{}}, {StageValidate, timeSeriesHook{}}, {StageValidate, seriesMetaHook{}},
			{StageValidate, r.schemas},
		},
	}
}

// coreOperations lists the engine's kinds of requests. A kind has a method of Session only if other callers need
// one, or if it checks permissions in its own way. Alter and CreateCollection apply policies only to a first write,
// because their other actions need the manage permission.
func (r *Engine) coreOperations() []Operation {
	ping := func(context.Context, *Session, api.Message, router.Send) (api.Message, *api.Error) { return nil, nil }
	return []Operation{
		unary(api.KindGet, PolicyAware, (*Session).Get),
		unary(api.KindHistory, PolicyAware, (*Session).History),
		streaming(api.KindScan, PolicyAware, (*Session).Scan),
		unary(api.KindCount, PolicyAware, (*Session).Count),
		streaming(api.KindFind, PolicyAware, (*Session).findForClient),
		streaming(api.KindAggregate, Ordinary, (*Session).Aggregate),
		unary(api.KindWrite, PolicyAware, (*Session).Write),
		unary(api.KindCommit, PolicyAware, (*Session).Commit),
		unary(api.KindLock, PolicyAware, (*Session).Lock),
		unary(api.KindUniqueValues, PolicyAware, (*Session).UniqueValues),
		unary(api.KindEvaluate, PolicyAware, (*Session).Evaluate),
		unary(api.KindWatch, PolicyAware, (*Session).Watch),
		streaming(api.KindLive, Unlimited, (*Session).Live),
		noResult(api.KindLiveInterrupt, (*Session).LiveInterrupt),
		unary(api.KindHold, Ordinary, (*Session).Hold),
		unary(api.KindCollection, Ordinary, (*Session).Collection),
		unary(api.KindCreateCollection, PolicyAware, (*Session).CreateCollection),
		unary(api.KindIndexes, PolicyAware, (*Session).Indexes),
		unary(api.KindAlter, PolicyAware, (*Session).Alter),
		unary(api.KindDescribe, Ordinary, (*Session).Describe),
		unary(api.KindMembers, Ordinary, (*Session).Members),
		unary(api.KindRunning, Ordinary, (*Session).Running),
		unary(api.KindAccess, Ordinary, (*Session).Access),
		unary(api.KindReadEvents, Ordinary, (*Session).ReadEvents),
		unary(api.KindEncryption, Ordinary, (*Session).Encryption),
		unary(api.KindSessionBegin, Ordinary, (*Session).SessionBegin),
		unary(api.KindSessionGet, Ordinary, (*Session).SessionGet),
		streaming(api.KindSessionQuery, Ordinary, (*Session).SessionQuery),
		streaming(api.KindSessionAggregate, Ordinary, (*Session).SessionAggregate),
		unary(api.KindSessionWrite, Ordinary, (*Session).SessionWrite),
		unary(api.KindSessionCommit, Unlimited, (*Session).SessionCommit),
		noResult(api.KindSessionRollback, (*Session).SessionRollback),
		noResult(api.KindUnlock, (*Session).Unlock),
		unary(api.KindInsights, Ordinary, (*Session).Insights),
		unary(api.KindMetricHistory, Ordinary, (*Session).MetricHistory),
		guardedAs(api.KindSettings, Ordinary, r.settings),
		guarded(api.KindLeaders, r.placeLeaders),
		guarded(api.KindClusterInit, r.Admin.ClusterInit),
		guarded(api.KindJoin, r.Admin.Join),
		guardedAs(api.KindCopies, Ordinary, r.scheduleBackups),
		guarded(api.KindCheck, r.Admin.Check),
		guarded(api.KindTxnList, r.Commits.ListTxns),
		guarded(api.KindTxnAbort, r.Commits.AbortTxn),
		guarded(api.KindQueries, infallible(r.Reads.ListQueries)),
		guarded(api.KindReport, r.Admin.Report),
		guardedAs(api.KindRecord, Ordinary, r.Admin.Record),
		guarded(api.KindAudit, r.Auth.Audit),
		guarded(api.KindSetAudit, r.Auth.SetAudit),
		guardedAs(api.KindLogin, Unlimited, r.Auth.Login),
		guardedAs(api.KindChanges, PolicyAware, r.changesFor),
		guardedAs(api.KindTopology, Unlimited, r.topology),
		guarded(api.KindDropCollection, r.dropCollection),
		guarded(api.KindCreateIndex, r.createIndex),
		guarded(api.KindChangeIndex, r.changeIndex),
		guardedAs(api.KindJobs, Ordinary, r.jobs),
		{Kind: api.KindClusterStatus, Class: Ordinary, Run: clusterStatus},
		{Kind: api.KindNodeStatus, Class: Ordinary, Run: nodeStatus},
		{Kind: api.KindPing, Class: Unlimited, Run: ping},
	}
}
