package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// Workload is one kind of work on collections of its own. Setup, Final, Judge
// and Cleanup are called once each, in that order, by one goroutine.
type Workload interface {
	Name() string
	// Setup makes the collections.
	Setup(ctx context.Context, db *client.DB) error
	// Client is what one client does next; it is called again and again, by one
	// goroutine. Client itself is called once for each of them, after Setup.
	Client(s Session) Step
	// Final reads at rest what Judge needs: all clients have ended and the
	// cluster is whole. An error means that it could not be read.
	Final(ctx context.Context, db *client.DB) error
	// Judge says what of it no correct database could have answered.
	Judge() []history.Verdict
	// Recorder has what the clients asked and were told.
	Recorder() *history.Recorder
	// Cleanup drops every collection of the workload.
	Cleanup(ctx context.Context, db *client.DB) error
}

// Session is a client of a workload.
type Session struct {
	Number int          // names it in the history; different for every client of a run
	DB     *client.DB   // its connection
	All    []*client.DB // all connections of the run, its own included
	Rng    *rand.Rand   // its choices
	// Again bounds a second call that a step makes because the first had no
	// answer in time, or another one.
	Again time.Duration
	// Patient clients wait for every answer, and none dies.
	Patient bool
}

// other is any connection.
func (s Session) other() *client.DB { return s.All[s.Rng.IntN(len(s.All))] }

// Step does one thing and says how it ended: Done for any answer that says
// something, Refused, or Unknown.
type Step func(ctx context.Context) history.Outcome

// Options of a workload. The zero value works.
type Options struct {
	// Prefix begins the name of every collection, so that runs do not meet.
	// Empty means "w".
	Prefix string
	// Documents are shared at a time. Fewer mean more conflicts. Zero means 6.
	Documents int
	// PerDocument is after how many operations a shared document is left for a
	// fresh one: the judge's work grows fast with it. Zero means 400.
	PerDocument int
	// Start is when the histories' clock begins; the same for all workloads of
	// a run. Zero means now.
	Start time.Time
	// Timeout bounds the judge's search over one document. Zero means 30s.
	Timeout time.Duration
	// Retention is how long old versions are kept. It must be longer than the run,
	// judgement included: the judge sees every version. Zero means for ever.
	Retention time.Duration
	// Tolerate are codes of refusals that the run's faults explain, besides
	// those that always may come.
	Tolerate []client.Code
	// Released leaves out what servers of the last release refuse: queries, and IDs that
	// are no strings.
	Released bool
	// EraseIDs lets erasures remove IDs too, which leaves a gap in the cluster's point-in-time restores.
	EraseIDs bool
	// SharedClock says that the nodes and the clients read one wall clock, which does not jump.
	SharedClock bool
	// DiskFilled reports whether a node's disk has been full so far. Such a node purges new drops. Nil means never.
	DiskFilled func() bool
	// Backups is an empty destination for the workload moment. Nil: a temporary directory.
	Backups backup.Store
	// Mongo is for the workloads of MongoNames.
	Mongo *mongo.Client
	// Links are the clusters of the workload LinkedName.
	Links *Links
	// Standby is the second cluster of the workload StandbyName.
	Standby *Standby
	// Login connects as a user, for the workload MembersName. The cluster must have users.
	Login func(ctx context.Context, user, password string) (*client.DB, error)
}

func (o Options) withDefaults() Options {
	if o.Prefix == "" {
		o.Prefix = "w"
	}
	if o.Documents == 0 {
		o.Documents = 6
	}
	if o.PerDocument == 0 {
		o.PerDocument = 400
	}
	if o.DiskFilled == nil {
		o.DiskFilled = func() bool { return false }
	}
	if o.Start.IsZero() {
		o.Start = time.Now()
	}
	return o
}

func (o Options) retention() uint64 {
	if o.Retention == 0 {
		return client.RetainForever
	}
	return uint64(o.Retention.Seconds())
}

// makers are all workloads, in the order in which they are listed.
var makers = []struct {
	name, about string
	make        func(Options) Workload
	mongo       bool // its clients speak MongoDB's protocol
}{
	{"register", "reads, writes, compare-and-swap and deletes of shared documents", newRegister, false},
	{"counter", "increments that are retried after lost responses", newCounter, false},
	{"set", "documents that are created once", newSet, false},
	{"bulk", "ordered and unordered bulk writes", newBulk, false},
	{"scan", "scans of changing documents", newScan, false},
	{"query", "queries of changing documents", newQuery, false},
	{"text", "full-text searches of changing documents", newTexts, false},
	{"history", "reads at versions and times, restores", newPast, false},
	{"aged", "documents that are re-created after their history expired, and slow scans", newAged, false},
	{"catalog", "collections created and dropped during writes", newCatalog, false},
	{"feed", "change feeds resumed during writes, transactions and drops", newFeed, false},
	{"consumer", "a consumer group whose workers join, stall and crash during writes", newConsumers, false},
	{"live", "live queries compared with the answers at their timestamps", newLive, false},
	{"branch", "branches and reverts during writes", newBranches, false},
	{"erase", "erasures of persons beside other writes (only if it is named)", newErasures, false},
	{"bank", "transfers between accounts in transactions, and sums of all accounts", newBank, false},
	{"append", "transactions that read lists and append to them", newAppends, false},
	{"skew", "transactions that write less than they depend on, and read-only ones", newSkew, false},
	{"where", "the same with queries and writes by a filter", newWhere, false},
	{"audit", "bulk writes and transactions, compared with the audit log", newAudited, false},
	{"unique", "unique values that are claimed, moved and swapped", newUniques, false},
	{"schema", "writes and transactions while the schema is tightened", newSchemas, false},
	{"reference", "writes and deletes of documents that reference each other", newReferences, false},
	{"geo", "searches for the nearest documents, and transactions that depend on an area", newTaxis, false},
	{"targeted", "queries by a unique and a global index, while those come and go", newSeats, false},
	{"vector", "vector searches beside transactions that move what they find", newVectors, false},
	{"session", "transactions and writes by filter through session messages, resent to other nodes", newSessions, false},
	{"stream", "appends to event streams, and readers that follow all streams in commit order", newStreams, false},
	{"tail", "inserts in insertion order and into a capped collection, and readers that tail them", newTails, false},
	{"view", "materialized views of changing documents, compared with their pipelines", newViews, false},
	{"migrate", "migrations that several deployments apply at once, during writes of both shapes", newMigrations, false},
	{"rename", "reads and writes of collections that are swapped, replaced and undropped", newRenames, false},
	{"mongo-bank", "transfers and sums in transactions of MongoDB's driver", newMongoBank, true},
	{"mongo-append", "transactions and retryable writes of MongoDB's driver that append to lists", newMongoAppends, true},
	{"mongo-feed", "change streams of MongoDB's driver, resumed during writes", newMongoFeed, true},
	{"mongo-retry", "commands that fail halfway, and retried inserts without _id", newMongoRetry, true},
	{"mongo-first", "transactions that begin with a write, or read collections that do not exist", newMongoFirst, true},
	{"mongo-drop", "reads whose collection is dropped, and resume tokens of another cluster", newMongoDrop, true},
	{"mongo-replace", "statements and transactions while a name passes between collections and views", newMongoReplacements, true},
	{"plugin", "a trigger, a hook and a procedure during upgrades (only if it is named)", newPlugins, false},
	{"replace", "requests while a name passes between collections and views (only if it is named)", newReplacements, false},
	{"moment", "reads, restores and a revert to random times of day (only if it is named)", newMoments, false},
	{"times", "transactions that query indexes of _createdAt and _updatedAt (only if it is named)", newTimes, false},
}

// Names are those of all workloads that speak idb's own protocol.
func Names() []string { return names(false) }

// DefaultNames are the Names that run if none is chosen. An erasure also strips the stored results of other
// clients' requests, and a plugin needs the operate permission. The workloads replace and moment change the
// catalog all the time, and moment makes backups. The workload times needs cluster level 5.
func DefaultNames() []string {
	onlyNamed := []string{"erase", "plugin", "replace", "moment", "times"}
	return slices.DeleteFunc(Names(), func(name string) bool { return slices.Contains(onlyNamed, name) })
}

// MongoNames are those of the workloads that speak MongoDB's protocol, by its makers' driver.
func MongoNames() []string { return names(true) }

func names(mongo bool) (names []string) {
	for _, m := range makers {
		if m.mongo == mongo {
			names = append(names, m.name)
		}
	}
	return names
}

// About says in a few words what a workload does.
func About(name string) string {
	if name == LinkedName {
		return "increments, writes, deletes and transactions in several linked clusters"
	}
	if name == StandbyName {
		return "writes, deletes and transactions at a primary, and snapshots at its exact standby"
	}
	if name == MembersName {
		return "reads, live queries and writes of a user whose memberships change"
	}
	for _, m := range makers {
		if m.name == name {
			return m.about
		}
	}
	return ""
}

// Transactional says that a workload consists of transactions over many documents.
func Transactional(name string) bool {
	return slices.Contains([]string{"bank", "append", "skew", "where", "unique", "mongo-bank", "mongo-append"}, name)
}

// New makes workloads by name; without names, the default ones.
func New(o Options, names ...string) ([]Workload, error) {
	o = o.withDefaults()
	if len(names) == 0 {
		names = DefaultNames()
		if o.Mongo != nil {
			names = MongoNames()
		}
	}
	var all []Workload
	for _, name := range names {
		if name == LinkedName && o.Links != nil {
			all = append(all, newLinked(o))
			continue
		}
		if name == StandbyName && o.Standby != nil {
			all = append(all, newStandby(o))
			continue
		}
		if name == MembersName && o.Login != nil {
			all = append(all, newMembers(o))
			continue
		}
		i := 0
		for i < len(makers) && makers[i].name != name {
			i++
		}
		switch {
		case i == len(makers):
			return nil, fmt.Errorf("there is no workload %q: %s are", name, strings.Join(slices.Concat(Names(), MongoNames()), ", "))
		case makers[i].mongo && o.Mongo == nil:
			return nil, fmt.Errorf("workload %s needs a client of MongoDB's protocol", name)
		}
		all = append(all, makers[i].make(o))
	}
	return all, nil
}
