package engine

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/admin"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/insight"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/jobs/tasks"
	"github.com/impossibledb/idb/router/engine/live"
	"github.com/impossibledb/idb/router/engine/mutate"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/feature/advisor"
	"github.com/impossibledb/idb/txn/session"
)

// Options configure an Engine.
type Options struct {
	Router router.Options
	Admin  admin.ServiceOptions
	// Hooks check or change writes before they are logged.
	Hooks hook.Chain
	Jobs  jobs.Options
	// TimeOfDay is the clock of TTL indexes. Nil: documents never expire.
	TimeOfDay tasks.TimeOfDay
	// Logins check passwords. Nil: nobody can log in.
	Logins *auth.Logins
	// ScratchDir has the files of queries that spill; empty means the system's temporary directory.
	ScratchDir string
	// EncryptScratch encrypts those files.
	EncryptScratch bool
	// DiskReserve is the free space in bytes below which the node rejects writes, for the disk forecast.
	DiskReserve uint64
	// OpenSink validates the definition of a sink, and connects to nothing yet. Nil: there are no sinks.
	OpenSink func(SinkConfig) (Destination, error)
}

// Engine is the query and transaction engine of a node. Its components check no permissions: requests of
// users go through a Session.
type Engine struct {
	*router.Router
	Auth    *auth.Authorizer
	Commits *commit.Committer
	Reads   *exec.Executor
	Writes  *mutate.Writer
	Feeds   *feed.Reader
	Live    *live.Manager
	Jobs    *jobs.Runner
	Tasks   *tasks.Tasks
	Admin   *admin.Service
	Advisor *advisor.Advisor
	// AwaitLinks waits until the merge states of links have every acknowledged write. Package links sets it.
	AwaitLinks func(context.Context) error

	// Observer records requests and metrics for insights.
	Observer    insight.Observer
	diskReserve uint64

	operations   map[api.Kind]Operation
	progress     *router.LeaderCall[*progressRequest, api.IndexesReply]
	stored       *router.LeaderCall[*storedRequest, storedResponse]
	erases       *router.LeaderCall[*eraseRequest, struct{}]
	held         atomic.Int64       // how many transactions the sessions hold
	contention   session.Contention // of the transactions that this node runs
	queues       claimQueues
	interactives interactives
	records      sessionRecords
	jobKinds     sync.Map // of JobKind, by name
	schemas      *schemaHook
	evictions    evictions

	scratchDir   string
	openSink     func(SinkConfig) (Destination, error)
	pipelineJobs *pipeline.Jobs
	staged       sync.Map // the names of the temporary collections that this node fills
}

// New returns an engine. It starts no goroutine.
func New(o Options) *Engine {
	r := router.New(o.Router)
	e := &Engine{Router: r, Auth: auth.NewAuthorizer(r, o.Logins), scratchDir: o.ScratchDir, diskReserve: o.DiskReserve}
	e.pipelineJobs = &pipeline.Jobs{
		Own: e.NewSession(nil).Database(), Clock: r.Opts.Clock, ClockAgo: r.ClockAgo,
		Budget: r.Memory.Operators, Dir: o.ScratchDir, EncryptFiles: o.EncryptScratch,
	}
	e.schemas = &schemaHook{r: r, validators: hook.NewCollectionCache(api.PolicySchema, parseValidator)}
	e.Commits = commit.NewCommitter(r, slices.Concat(o.Hooks, withExpansion(e.policyHooks())))
	e.Reads = exec.NewExecutor(r, e.Commits)
	e.Commits.Get, e.Commits.Find = e.Reads.Get, e.Reads.Find
	e.Writes = mutate.NewWriter(r, e.Auth, e.Commits)
	e.Feeds = feed.NewReader(r, e.Commits, e.Reads)
	e.Reads.CheckVaultRead = e.checkVaultRead
	e.Live = live.NewManager(r, e.Feeds, e.Reads)
	e.Jobs = jobs.New(r, checkpoints{e}, o.Jobs)
	e.Tasks = tasks.New(r, e.Jobs, e.Commits, e.Writes, tasks.Options{TimeOfDay: o.TimeOfDay, DropIndex: e.dropUnfinishedIndex})
	e.Admin = admin.NewService(r, e.Auth, e.Tasks, o.Admin)
	e.progress = router.NewLeaderCall(r, api.KindGroupIndexes, serveProgress)
	e.RegisterJob(api.JobRevert, JobKind{Check: checkRevert, Run: runRevert})
	e.RegisterJob(api.JobBranch, JobKind{Check: checkBranch, Run: runBranch, Abort: abortBranch})
	e.RegisterJob(api.JobRotate, JobKind{Check: checkRotate, Run: runRotate})
	e.stored = router.NewLeaderCall(r, api.KindGroupStored, serveStored)
	e.erases = router.NewLeaderCall(r, api.KindGroupErase, serveErase)
	e.RegisterJob(api.JobErase, JobKind{Check: checkErase, Run: runErase})
	e.openSink = o.OpenSink
	e.Jobs.Register("sink", e.sinkJobs)
	e.Advisor = advisor.New(e.Reads, e.Feeds, e.NewSession(nil))
	e.Jobs.Register("indexing", e.Advisor.Jobs)
	e.Jobs.Register("view", e.viewJobs)
	e.registerOperations()
	e.registerInsights()
	e.registerMigrationJobs()
	return e
}

// Close ends the work that has outlived its requests, and waits for it.
func (r *Engine) Close() {
	r.Commits.Close()
	r.Router.Close()
}
