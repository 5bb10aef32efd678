package engine

import (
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
	"github.com/impossibledb/idb/txn/session"
)

// Options configure an Engine.
type Options struct {
	Router router.Options
	Admin  admin.ServiceOptions
	// Features extend the engine. All nodes of a cluster need the same ones.
	Features []Feature
	Jobs     jobs.Options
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
	// Connections lists the open connections of the node's clients. Nil: there are none.
	Connections func() []Connection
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

	// Observer records requests and metrics for insights.
	Observer    insight.Observer
	diskReserve uint64
	connections func() []Connection

	registry
	progress     *router.LeaderCall[*progressRequest, api.IndexesReply]
	held         atomic.Int64       // how many transactions the sessions hold
	contention   session.Contention // of the transactions that this node runs
	queues       claimQueues
	interactives interactives
	records      sessionRecords
	turns        attemptTurns
	schemas      *schemaHook
	evictions    evictions

	scratchDir   string
	pipelineJobs *pipeline.Jobs
	staged       sync.Map // the names of the temporary collections that this node fills
}

// New returns an engine. It starts no goroutine. It panics if a feature is incomplete.
func New(o Options) *Engine {
	r := router.New(o.Router)
	e := &Engine{Router: r, Auth: auth.NewAuthorizer(r, o.Logins), scratchDir: o.ScratchDir, diskReserve: o.DiskReserve}
	e.pipelineJobs = &pipeline.Jobs{
		Own: e.NewSession(nil).Database(), Clock: r.Opts.Clock, ClockAgo: r.ClockAgo,
		Budget: r.Memory.Operators, Dir: o.ScratchDir, EncryptFiles: o.EncryptScratch,
	}
	e.schemas = &schemaHook{r: r, validators: hook.NewCollectionCache(api.PolicySchema, parseValidator)}
	e.Commits = commit.NewCommitter(r, nil)
	e.Reads = exec.NewExecutor(r, e.Commits)
	e.Commits.Get, e.Commits.Find = e.Reads.Get, e.Reads.Find
	e.Writes = mutate.NewWriter(r, e.Auth, e.Commits)
	e.Feeds = feed.NewReader(r, e.Commits, e.Reads)
	e.Reads.CheckVaultRead = e.checkVaultRead
	e.Live = live.NewManager(r, e.Feeds, e.Reads)
	e.Jobs = jobs.New(r, checkpoints{e}, o.Jobs)
	e.Tasks = tasks.New(r, e.Jobs, e.Commits, e.Writes, tasks.Options{
		TimeOfDay: o.TimeOfDay, DropIndex: e.dropUnfinishedIndex, SetPolicy: e.setOwnPolicy,
	})
	e.Admin = admin.NewService(r, e.Auth, e.Tasks, o.Admin)
	e.progress = router.NewLeaderCall(r, api.KindGroupIndexes, serveProgress)
	e.connections = o.Connections
	r.Handle(api.KindClients, e.serveClients)
	e.registry = newRegistry()
	for _, f := range withCore(o.Features) {
		if err := e.Register(f); err != nil {
			panic(err)
		}
	}
	return e
}

// Close ends the work that has outlived its requests, and waits for it.
func (r *Engine) Close() {
	r.Commits.Close()
	r.Router.Close()
}

// Own returns the collections as the node itself reads and writes them.
func (r *Engine) Own() pipeline.Database { return r.pipelineJobs.Own }
