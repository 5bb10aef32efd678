package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// erasures writes the documents of persons, and erases every other person. Each has a document whose ID is
// the identifier, one with another ID, and one that goes on to another owner. At rest:
//
//   - no version of an erased person can be read, by ID or through the index;
//   - every other version can, at its timestamp and in both ways;
//   - a reader of changes that has not seen the deletion of an erased ID gets an error.
type erasures struct {
	*scratch

	personsMu sync.Mutex
	persons   []*dataSubject // guarded by personsMu; only its client changes a person
}

type dataSubject struct {
	name    string
	erase   bool
	written []personVersion
	doubt   bool // a write had no response, and may still take effect
	job     client.JobInfo
}

type personVersion struct {
	id, owner string
	at        client.Timestamp
}

const maxErasures = 8

func newErasures(o Options) Workload { return &erasures{scratch: newScratch("erase", o, "")} }

func (w *erasures) Setup(ctx context.Context, db *client.DB) error {
	if err := w.scratch.Setup(ctx, db); err != nil {
		return err
	}
	c := db.Collection(w.full(""))
	x, err := c.CreateIndex(ctx, client.Index{Fields: []string{"v"}})
	if err == nil {
		err = c.AwaitIndex(ctx, x.Name)
	}
	return err
}

// newPerson returns nil when there are enough.
func (w *erasures) newPerson() *dataSubject {
	w.personsMu.Lock()
	defer w.personsMu.Unlock()
	n := len(w.persons)
	if n == 2*maxErasures {
		return nil
	}
	w.persons = append(w.persons, &dataSubject{name: fmt.Sprintf("%s-person%02d", w.o.Prefix, n), erase: n%2 == 0})
	return w.persons[n]
}

func (p *dataSubject) plan() []personVersion {
	order, ticket := "order"+p.name[len(p.name)-2:], "ticket"+p.name[len(p.name)-2:]
	return []personVersion{
		{id: p.name, owner: p.name}, {id: order, owner: p.name}, {id: ticket, owner: p.name}, {id: p.name, owner: p.name},
		{id: ticket, owner: "second"}, {id: ticket, owner: "third"},
	}
}

func (w *erasures) Client(s Session) Step {
	var p *dataSubject
	return func(ctx context.Context) history.Outcome {
		c := s.DB.Collection(w.full(""))
		if p == nil {
			p = w.newPerson()
		}
		var err error
		switch {
		case p == nil || s.Rng.IntN(3) > 0:
			_, err = c.Put(ctx, fmt.Sprint("other", s.Rng.IntN(20)), body{Value: "other", Count: s.Rng.Int64()})
		case len(p.written) < len(p.plan()):
			next := p.plan()[len(p.written)]
			var r client.Result
			if r, err = c.Put(ctx, next.id, body{Value: next.owner}); err == nil {
				next.at = r.Timestamp
				p.written = append(p.written, next)
			}
			p.doubt = p.doubt || err != nil && w.outcome("write", err) == history.Unknown
		case p.erase && !p.job.Ended():
			p.job, err = w.submit(ctx, s.DB, p)
			if e, ok := errors.AsType[*client.Error](err); ok && e.Code == api.CodeBadClusterRequest { // an upgrade is not finalized yet
				return history.Refused
			}
		default:
			p = nil
		}
		if err != nil {
			return w.outcome("write or erase", err)
		}
		return history.Done
	}
}

// submit keeps the files, because rewriting them would load a cluster that is in use.
func (w *erasures) submit(ctx context.Context, db *client.DB, p *dataSubject) (client.JobInfo, error) {
	selector := client.Selector{Collection: w.full(""), Path: "v", Values: []any{p.name}}
	o := client.EraseOptions{ID: p.jobID(), KeepFiles: true}
	if !w.o.EraseIDs {
		o.IDs = api.EraseNoIDs
	}
	return db.Erase(ctx, []client.Selector{selector}, o)
}

func (p *dataSubject) jobID() string { return p.name + "-erasure" }

func (w *erasures) Final(ctx context.Context, db *client.DB) error {
	for _, p := range w.persons {
		var err error
		if p.erase && !p.job.Ended() {
			if p.job, err = db.WaitJob(ctx, p.jobID(), nil); errors.Is(err, client.ErrJobNotFound) {
				p.erase, err = false, nil // no submission got through
			}
		}
		switch {
		case p.job.Ended() && p.job.State != api.JobSucceeded:
			w.anomaly("erasure failed", "job %s: %s", p.job.ID, p.job.Error)
		case err != nil:
			return err
		case !p.doubt:
			if err := w.check(ctx, db, p); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *erasures) check(ctx context.Context, db *client.DB, p *dataSubject) error {
	c := db.Collection(w.full(""))
	for _, v := range p.written {
		d, err := c.Get(ctx, v.id, client.AtTimestamp(v.at))
		if e, ok := errors.AsType[*client.Error](err); err != nil && !(ok && (e.Code == api.CodeNotFound || e.Code == api.CodeVersionNotFound)) {
			return err
		}
		found, err := client.Collect(c.Find(ctx, client.D{"v": v.owner}, client.AtTimestamp(v.at)))
		if err != nil {
			return err
		}
		stored := d != nil && d.UpdatedAt == v.at
		indexed := slices.ContainsFunc(found, func(d *client.Document) bool { return d.ID == v.id })
		switch erased := p.erase && v.owner == p.name; {
		case erased && (stored || indexed):
			w.anomaly("not erased", "%s of %s at %s: stored %v, indexed %v", v.id, p.name, v.at, stored, indexed)
		case !erased && !(stored && indexed):
			w.anomaly("version lost", "%s of %s at %s: stored %v, indexed %v", v.id, v.owner, v.at, stored, indexed)
		}
	}
	for q := (client.ChangesQuery{Collection: c.Name()}); p.erase && w.o.EraseIDs; {
		q.After = uint64(p.written[0].at)
		page, err := db.Changes(ctx, q)
		switch {
		case errors.Is(err, client.ErrHistoryExpired):
			return nil
		case err != nil:
			return err
		case !page.More:
			w.anomaly("deletion missed", "the changes after the creation of %s have neither its deletion nor an error", p.name)
			return nil
		}
		q.From = page.Until
	}
	return nil
}

func (w *erasures) Judge() []history.Verdict {
	v, erased := w.answers(), 0
	for _, p := range w.persons {
		if p.erase {
			erased++
		}
	}
	v.Checker, v.Judged = "erasures", fmt.Sprintf("%d persons, %d erased", len(w.persons), erased)
	return []history.Verdict{v}
}
