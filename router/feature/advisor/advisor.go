package advisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// Defaults and limits of api.Indexing.
const (
	defaultMaxIndexes = 16
	minDefaultBytes   = 64 << 20
	defaultUnused     = 7 * 24 * time.Hour
	maxUnused         = 10 * 365 * 24 * time.Hour
)

// Interval is the pause between two steps of a collection's job.
const Interval = 5 * time.Second

// Session is a session of the node itself.
type Session interface {
	Database() pipeline.Database
	Alter(context.Context, *api.AlterRequest) (*api.Descriptor, *api.Error)
	Get(context.Context, *api.GetRequest) (*api.GetReply, *api.Error)
	Scan(context.Context, *api.ScanRequest, router.Send) (*api.ScanPage, *api.Error)
	Size(ctx context.Context, collection string) (api.CountReply, error)
	StrictNow(context.Context) (uint64, error)
}

// Advisor is the index advisor of a node. It checks no permissions.
type Advisor struct {
	reads   *exec.Executor
	feeds   *feed.Reader
	session Session

	mu   sync.Mutex
	jobs map[placement.CollectionID]*job // guarded by mu
}

// New returns an advisor. It starts no goroutine.
func New(reads *exec.Executor, feeds *feed.Reader, session Session) *Advisor {
	return &Advisor{reads: reads, feeds: feeds, session: session}
}

// ParseSettings reads the body of an indexing policy.
func ParseSettings(body doc.Raw) (s api.Indexing, err error) {
	if body.Kind() != doc.KindMap {
		return s, errors.New("they must be an object")
	}
	for it := body.Iter(); it.Next(); {
		if !slices.Contains([]string{"mode", "maxIndexes", "maxBytes", "unusedSeconds"}, string(it.Key())) {
			return s, fmt.Errorf("there is no setting %.40q", it.Key())
		}
	}
	switch err = body.Decode(&s); {
	case err != nil:
		return s, err
	case s.Mode != api.IndexingOff && s.Mode != api.IndexingAdvise && s.Mode != api.IndexingAuto:
		return s, fmt.Errorf("the mode is %.40q, and must be off, advise or auto", s.Mode)
	case s.MaxIndexes > api.MaxIndexes:
		return s, fmt.Errorf("a collection has at most %d indexes", api.MaxIndexes)
	case s.UnusedSeconds > uint64(maxUnused/time.Second):
		return s, errors.New("an index must count as unused within ten years")
	}
	return s, nil
}

func settingsOf(c *placement.Collection) api.Indexing {
	p := c.Policy(api.PolicyIndexing)
	if p == nil {
		return api.Indexing{Mode: api.IndexingAdvise}
	}
	s, err := ParseSettings(p.Body)
	if err != nil { // a newer version wrote it
		return api.Indexing{Mode: api.IndexingOff}
	}
	return s
}

func unusedAfter(s api.Indexing) time.Duration {
	return cmp.Or(time.Duration(s.UnusedSeconds)*time.Second, defaultUnused)
}

// Advise analyzes a collection, and changes nothing.
func (a *Advisor) Advise(ctx context.Context, v *placement.View, c *placement.Collection) (*api.IndexAdvice, error) {
	r, err := a.load(ctx, v, c.ID)
	if err != nil {
		return nil, err
	}
	advice := &api.IndexAdvice{Collection: c.Name, Indexing: settingsOf(c), Decisions: r.Decisions}
	if advice.Indexing.Mode == api.IndexingOff {
		return advice, nil
	}
	w := a.workload(ctx, v, c)
	advice.Missing = w.missing
	needs, removals := w.needs(r), w.removals()
	if len(needs)+len(removals)+len(w.scopeCandidates()) == 0 {
		return advice, nil
	}
	p, err := a.profile(ctx, v, c)
	if err != nil {
		return nil, err
	}
	for _, x := range merge(needs, p) {
		reason := "the expected gain exceeds the cost in writes"
		if x.gain() <= x.cost.micros {
			reason = "at the current rate of writes it costs more than it gains"
		}
		advice.Proposals = append(advice.Proposals, x.report("create", reason))
	}
	for _, change := range w.scopeChanges(p) {
		advice.Changes = append(advice.Changes, change.describe())
	}
	for _, x := range removals {
		e := evidence{spec: x.spec, cost: p.costOf(&x.spec)}
		advice.Removals = append(advice.Removals, e.report("drop", x.reason))
	}
	return advice, nil
}

// Jobs lists one job for each collection in the mode auto.
func (a *Advisor) Jobs(v *placement.View) (all []jobs.Job) {
	a.mu.Lock()
	defer a.mu.Unlock()
	listed := map[placement.CollectionID]*job{}
	for c := range v.Collections.WithIndexing() {
		if settingsOf(c).Mode != api.IndexingAuto || v.Links.IsFrozen() { // a standby gets the indexes of its primary
			continue
		}
		j := a.jobs[c.ID]
		if j == nil || j.name != c.Name {
			j = &job{name: c.Name, tuner: tuner{Advisor: a, id: c.ID, watches: map[string]*watch{}}}
		}
		listed[c.ID] = j
		all = append(all, j)
	}
	a.jobs = listed
	return all
}

type job struct {
	name string
	tuner
}

func (j *job) Spec() jobs.Spec {
	return jobs.Spec{ID: fmt.Sprint("indexing-", j.id), Collection: j.name, Description: "create and drop automatic indexes", Groups: jobs.Cluster, Revision: j.name}
}

func (j *job) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "%s: the job ends with the mode auto (idb index mode %s advise)", j.name, j.name)
}

func (j *job) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	err := j.step(ctx)
	state := api.JobIdle
	if err != nil {
		state = api.JobRetrying
	}
	run.Wait(state, Interval)
	return nil, false, err
}
