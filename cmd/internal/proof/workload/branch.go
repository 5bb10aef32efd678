package workload

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// branches writes to two collections while jobs branch and revert them. All history is retained, so the
// judge compares snapshots at rest:
//
//   - when its job ended, a branch had what its sources had at its timestamp, and the same indexes;
//   - a later write to a branch is in no source, and the branch has no other change;
//   - a revert wrote each document at most once, and counted exactly those; each one that differed at its
//     start got the earlier version, unless a client wrote it meanwhile.
type branches struct {
	*scratch

	jobsMu   sync.Mutex
	running  *branchJob   // guarded by jobsMu; there is one at a time
	jobs     []*branchJob // guarded by jobsMu
	moment   client.Timestamp
	compared int
}

type branchJob struct {
	id     string           // and the name of a branch
	to     client.Timestamp // of a revert; 0: it creates a branch
	result client.JobInfo   // guarded by jobsMu until the clients have ended
}

const (
	branchDocuments = 12
	maxBranchJobs   = 12
	// ownMark is the value that only branches get.
	ownMark = "branch"
)

func newBranches(o Options) Workload { return &branches{scratch: newScratch("branch", o, "a", "b")} }

func (w *branches) sources() []string { return []string{w.full("a"), w.full("b")} }

func (w *branches) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	c := db.Collection(w.full("a"))
	x, err := c.CreateIndex(ctx, client.Index{Fields: []string{"n"}})
	if err == nil {
		err = c.AwaitIndex(ctx, x.Name)
	}
	return err
}

func (w *branches) Client(s Session) Step {
	writes := 0
	return func(ctx context.Context) history.Outcome {
		if s.Rng.IntN(4) == 0 {
			return w.driveJob(ctx, s)
		}
		writes++
		c, id := s.DB.Collection(w.sources()[s.Rng.IntN(2)]), fmt.Sprint("d", s.Rng.IntN(branchDocuments))
		var r client.Result
		var err error
		if s.Rng.IntN(5) == 0 {
			if r, err = c.Delete(ctx, id); errors.Is(err, client.ErrNotFound) {
				return history.Done
			}
		} else { // no two versions are equal, unless a revert has written one
			r, err = c.Put(ctx, id, body{Value: fmt.Sprint(s.Number, "-", writes), Count: int64(s.Rng.IntN(5))})
		}
		if err == nil && s.Rng.IntN(8) == 0 {
			w.jobsMu.Lock()
			w.moment = max(w.moment, r.Timestamp)
			w.jobsMu.Unlock()
		}
		return w.done("write", err)
	}
}

func (w *branches) done(what string, err error) history.Outcome {
	if err != nil {
		return w.outcome(what, err)
	}
	return history.Done
}

// driveJob submits the current job, which several clients do at once, and sometimes cancels it.
func (w *branches) driveJob(ctx context.Context, s Session) history.Outcome {
	w.jobsMu.Lock()
	if w.running == nil && len(w.jobs) < maxBranchJobs {
		w.running = &branchJob{id: fmt.Sprintf("%s-%d", w.full(""), len(w.jobs))}
		if len(w.jobs)%2 == 1 {
			w.running.to = w.moment
		}
		w.jobs = append(w.jobs, w.running)
	}
	job := w.running
	w.jobsMu.Unlock()
	if job == nil {
		return history.Refused
	}
	info, err := w.submit(ctx, s.DB, job)
	var e *client.Error
	switch {
	case errors.As(err, &e) && e.Code == api.CodeBadClusterRequest: // an upgrade is not finalized yet
		return history.Refused
	case err != nil:
		return w.outcome("submit", err)
	case !info.Ended() && s.Rng.IntN(50) == 0:
		_, _ = s.DB.CancelJob(ctx, job.id) // the result tells
	case info.Ended():
		w.jobsMu.Lock()
		if job.result = info; w.running == job {
			w.running = nil
		}
		w.jobsMu.Unlock()
	}
	if info.State == api.JobSucceeded && job.to == 0 {
		_, err = s.DB.Collection(api.InDatabase(job.id, w.full("b"))).Put(ctx, ownMark, body{Value: ownMark})
	}
	return w.done("write to a branch", err)
}

func (w *branches) submit(ctx context.Context, db *client.DB, job *branchJob) (client.JobInfo, error) {
	if job.to != 0 {
		return db.Collection(w.full("a")).Revert(ctx, client.RevertOptions{ID: job.id, To: job.to})
	}
	return db.CreateBranch(ctx, job.id, client.BranchOptions{ID: job.id, Collections: w.sources()})
}

func (w *branches) Final(ctx context.Context, db *client.DB) error {
	for _, job := range w.jobs {
		var err error
		if !job.result.Ended() {
			if job.result, err = db.WaitJob(ctx, job.id, nil); errors.Is(err, client.ErrJobNotFound) {
				continue // no submission got through
			}
		}
		switch {
		case !job.result.Ended():
		case job.result.State == api.JobFailed:
			w.report("job %s failed: %s", job.id, job.result.Error)
			err = nil
		case job.to == 0:
			err = w.compareBranch(ctx, db, job)
		default:
			err = w.compareRevert(ctx, db, job)
		}
		if err != nil {
			return fmt.Errorf("workload branch: job %s: %w", job.id, err)
		}
		w.compared++
	}
	return nil
}

func (w *branches) compareBranch(ctx context.Context, db *client.DB, job *branchJob) error {
	b, err := db.Branch(ctx, job.id)
	if exists := !errors.Is(err, client.ErrBranchNotFound); exists != (job.result.State == api.JobSucceeded) && (err == nil || !exists) {
		w.anomaly("partial branch", "job %s has %s, and the branch exists: %v", job.id, job.result.State, exists)
		return nil
	} else if !exists {
		return nil
	} else if err != nil {
		return err
	}
	if copied := job.result.Value("snapshotAt"); copied != uint64(b.At) {
		w.report("branch %s is as of %d, and its job says %d", b.Name, b.At, copied)
	}
	for _, source := range w.sources() {
		for d, err := range db.Diff(ctx, client.DiffSide{Collection: source, At: b.At}, client.DiffSide{Collection: b.Collection(source)}) {
			if err != nil {
				return err
			}
			if d.ID != ownMark || d.Old != nil {
				w.anomaly("branch differs", "%s: %s %s is %s in the source at the branch's timestamp, and %s in the branch", d.Collection, d.Kind, d.ID, d.Old, d.New)
			}
		}
		if _, err := db.Collection(source).Get(ctx, ownMark); err == nil {
			w.anomaly("branch leaks", "%s has a write to a branch", source)
		} else if !errors.Is(err, client.ErrNotFound) {
			return err
		}
	}
	return w.compareIndex(ctx, db.Collection(b.Collection(w.full("a"))))
}

// compareIndex compares what the index finds with a scan.
func (w *branches) compareIndex(ctx context.Context, c *client.Collection) error {
	scanned, err := bodiesOf(c.Scan(ctx))
	if err != nil {
		return err
	}
	found, err := bodiesOf(c.Find(ctx, client.D{"n": client.D{"$gte": 0}}, client.Hint("n_1")))
	if err == nil && !maps.Equal(found, scanned) {
		w.anomaly("index differs", "%s: the index finds %v, and a scan %v", c.Name(), found, scanned)
	}
	return err
}

func bodiesOf(docs iter.Seq2[*client.Document, error]) (map[string]string, error) {
	all := map[string]string{}
	for d, err := range docs {
		if err != nil {
			return nil, err
		}
		all[d.ID] = d.Body().String()
	}
	return all, nil
}

func (w *branches) compareRevert(ctx context.Context, db *client.DB, job *branchJob) error {
	c, info := db.Collection(w.full("a")), &job.result
	start, end := client.Timestamp(info.Value("startedAt")), client.Timestamp(info.EndedAt)
	if start == 0 {
		return nil // it was canceled at once
	}
	before, err := bodiesOf(c.Scan(ctx, client.AtTimestamp(job.to)))
	if err != nil {
		return err
	}
	after, err := bodiesOf(c.Scan(ctx, client.AtTimestamp(start)))
	if err != nil {
		return err
	}
	var restored, deletions uint64
	for i := range branchDocuments {
		id := fmt.Sprint("d", i)
		var written []string // from the start to the end; "" is a deletion
		for d, err := range c.History(ctx, id) {
			switch {
			case errors.Is(err, client.ErrNotFound):
			case err != nil:
				return err
			case d.UpdatedAt <= start || d.UpdatedAt > end:
			case d.Deleted:
				written = append(written, "")
			default:
				written = append(written, d.Body().String())
			}
		}
		times := len(written) - len(slices.DeleteFunc(slices.Clone(written), func(b string) bool { return b == before[id] }))
		switch {
		case before[id] != after[id] && len(written) == 0 && info.State == api.JobSucceeded:
			w.anomaly("not reverted", "job %s left %s as %q, and it was %q", job.id, id, after[id], before[id])
		case before[id] == "": // clients delete too
			deletions += uint64(min(times, 1))
		case times > 1 || times == 1 && before[id] == after[id]:
			w.anomaly("applied twice", "job %s wrote %s %d times; it was %q, and at the start %q", job.id, id, times, before[id], after[id])
		case times == 1 && written[len(written)-1] != before[id] && (after[id] != "" || !slices.Contains(written, "")):
			w.anomaly("lost update", "job %s overwrote a write to %s that came after its start: %s", job.id, id, strings.Join(written, " after "))
		default:
			restored += uint64(times)
		}
	}
	if counted := info.Value("restored") + info.Value("reinserted"); counted != restored || info.Value("deleted") > deletions {
		w.anomaly("wrong count", "job %s has the result %v, but restored %d documents and deleted at most %d", job.id, info.Values, restored, deletions)
	}
	return w.compareIndex(ctx, c)
}

func (w *branches) Judge() []history.Verdict {
	v := w.answers()
	v.Checker, v.Judged = "snapshots", fmt.Sprintf("%d branches and reverts", w.compared)
	return []history.Verdict{v}
}

func (w *branches) Cleanup(ctx context.Context, db *client.DB) error {
	var failed []error
	for _, job := range w.jobs {
		if job.to != 0 {
			continue
		}
		if err := db.DropBranch(ctx, job.id); !errors.Is(err, client.ErrBranchNotFound) {
			failed = append(failed, err)
		}
	}
	return errors.Join(append(failed, w.scratch.Cleanup(ctx, db))...)
}
