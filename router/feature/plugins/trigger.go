package plugins

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/feed"
	"github.com/impossibledb/idb/router/engine/follow"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn/hlc"
	"github.com/impossibledb/idb/txn/session"
)

// A trigger is a job at the placement group's leader. It follows the feed of a collection's name. One transaction
// reads its position, runs the guest for some changes, and writes the guest's documents with the next position.
// So each change takes effect once, and a replaced runner commits nothing.

const (
	positionFormat = 1
	// maxDepth is how many triggers can follow each other from one write of a user.
	maxDepth = 8

	// A transaction ends after the change that reaches one of these.
	batchChanges, batchItems, batchBytes = 100, 500, 1 << 20
	batchTime                            = 200 * time.Millisecond
	// commitTimeout bounds one transaction with its retries.
	commitTimeout = 2 * time.Minute

	// rest is the pause of a trigger that has caught up, in which changes collect for one commit.
	rest = 10 * time.Millisecond
	// saveEvery is how often an idle trigger stores its position, so that its history lease advances.
	saveEvery = 10 * time.Minute
	// leaseSeconds is how long the unprocessed changes outlive the job's runner, and firstLeaseSeconds how long they wait
	// for its start.
	leaseSeconds, firstLeaseSeconds = 24 * 3600, 500
	renewal                         = 100 * time.Second
	maxRetryPause                   = 30 * time.Second
	statusTimeout                   = 2 * time.Second
)

var errMoved = api.Refuse(api.CodeUnavailable, "another runner has moved the trigger's position")

// position is how far a trigger has got. It is missing at first.
type position struct {
	Format    int    `json:"format"`
	Time      uint64 `json:"time"`  // all changes up to it are processed
	Token     []byte `json:"token"` // where the feed goes on; empty: after Time
	Processed uint64 `json:"processed"`
	Skipped   uint64 `json:"skipped"`

	// Error is why the next change has failed, since the timestamp Failing. Past is the token after that change,
	// or empty if the feed has failed.
	Error   string `json:"error"`
	Failing uint64 `json:"failing"`
	Past    []byte `json:"past"`
	Skip    []byte `json:"skip"` // the request that skipped a change last
}

func (p *position) moveTo(at uint64, token []byte) {
	p.Time, p.Token, p.Error, p.Failing, p.Past = at, token, "", 0, nil
}

func positionID(plugin string, f placement.TriggerFeed) string {
	return fmt.Sprintf("%016x/trigger/%.16x/", f.Start, sha256.Sum256([]byte(plugin+" "+f.Trigger+" "+f.Collection)))
}

// trigger is the job of one trigger on one collection, in one revision of its plugin.
type trigger struct {
	placement.TriggerFeed
	s *Service
	p *placement.Plugin
}

// triggers includes those of disabled plugins, which keep their history.
func (s *Service) triggers(v *placement.View) (all []jobs.Job) {
	for _, p := range v.Plugins {
		for _, f := range p.Feeds {
			all = append(all, trigger{f, s, p})
		}
	}
	return all
}

// feedsOf lists the triggers of a plugin's next release. New ones start now.
func (s *Service) feedsOf(ctx context.Context, p *placement.Plugin) (all []placement.TriggerFeed, err error) {
	r := &p.Current
	var now hlc.Timestamp
	for _, h := range r.Manifest.Triggers {
		for _, name := range r.Manifest.Expand(h.Collection, r.Settings) {
			if i := slices.IndexFunc(p.Feeds, func(f placement.TriggerFeed) bool { return f.Trigger == h.Name && f.Collection == name }); i >= 0 {
				all = append(all, p.Feeds[i])
				continue
			}
			e := router.RejectVault(s.view(), name, "triggers")
			if e == nil && now == 0 {
				now, e = s.e.Feeds.Now(ctx)
			}
			if e != nil {
				return nil, e
			}
			t := trigger{placement.TriggerFeed{Trigger: h.Name, Collection: name, Start: uint64(now)}, s, p}
			if c, exists := s.view().Collection(name); exists { // until the job starts
				if err := t.lease().Place(ctx, c.ID, t.Start, firstLeaseSeconds); err != nil {
					return nil, err
				}
			}
			all = append(all, t.TriggerFeed)
		}
	}
	return all, nil
}

func (t trigger) id() string { return positionID(t.p.Name, t.TriggerFeed) }

func (t trigger) Spec() jobs.Spec {
	return jobs.Spec{
		ID: fmt.Sprintf("trigger-%s-%s-%s", t.p.Name, t.Trigger, t.Collection), Collection: t.Collection, Groups: jobs.Cluster,
		Description: fmt.Sprintf("run the trigger %s of plugin %s", t.Trigger, t.p.Name), Revision: fmt.Sprint(t.p.Revision),
	}
}

func (t trigger) Cancel(context.Context, *api.JobInfo) (string, error) {
	return "", api.Refuse(api.CodeBadRequest, "the job ends with its plugin (idb plugin disable %s)", t.p.Name)
}

// Step follows the feed until an error occurs.
func (t trigger) Step(ctx context.Context, run *jobs.Run, _ []byte) ([]byte, bool, error) {
	at, err := t.load(ctx)
	if err != nil {
		return nil, false, err
	}
	lease := t.lease()
	_ = lease.Keep(ctx, at.Time) // the feed reports lost history
	defer lease.End()
	if t.p.Disabled {
		<-ctx.Done()
		return nil, false, nil
	}
	var past []byte
	commit := func(ctx context.Context, page *feed.Page) (stored uint64, err error) {
		past, err = t.process(ctx, &at, page)
		run.Progress(at.Processed, 0)
		return at.Time, err
	}
	follower := follow.Follower{Read: t.read, Commit: commit, Lease: lease, Previous: t.s.node, Rest: rest, SaveEvery: saveEvery, Failing: at.Error != ""}
	err = follower.Run(ctx, follow.Position{Time: at.Time, Token: at.Token})
	return nil, false, t.noteFailure(ctx, run, &at, past, err)
}

func (t trigger) read(ctx context.Context, req api.WatchRequest) (*feed.Page, error) {
	req.Collection = t.Collection
	page, e := t.s.e.Feeds.Watch(ctx, &req, func() *access.Subject { return nil })
	return page, router.AsError(e)
}

func (t trigger) decode(d *api.Document, err error) (position, error) {
	at := position{Format: positionFormat, Time: t.Start}
	if err == nil && d != nil && (doc.Raw(d.Body).Decode(&at) != nil || at.Format != positionFormat) {
		err = api.Refuse(api.CodeInternal, "plugin %s: the position of the trigger %s is damaged, or of a newer version", t.p.Name, t.Trigger)
	}
	return at, err
}

func (t trigger) load(ctx context.Context) (position, error) {
	docs, err := t.s.node.Backend().Get(ctx, api.PluginRecords, []string{t.id()}, 0)
	if err != nil {
		return position{}, err
	}
	if docs[0] != nil {
		t.s.e.Opts.Clock.Observe(hlc.Timestamp(docs[0].UpdatedAt))
	}
	return t.decode(docs[0], nil)
}

// transact changes the position, unless it has moved from at. It updates at after the commit.
func (t trigger) transact(ctx context.Context, at *position, label string, change func(context.Context, *session.Tx, *position) error) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	var next position
	err := t.s.node.WithOrigin(hook.Trigger).Transact(ctx, session.Options{Label: label}, func(tx *session.Tx) (err error) {
		if next, err = t.decode(tx.Get(ctx, api.PluginRecords, t.id())); err != nil {
			return err
		}
		if next.Time != at.Time || !bytes.Equal(next.Token, at.Token) {
			return errMoved
		}
		if err = change(ctx, tx, &next); err == nil && !mutant.On(mutant.TriggerPositionApart) {
			_, err = tx.Write(ctx, api.PluginRecords, api.WriteItem{Op: api.OpPut, ID: t.id(), Body: encode(&next)})
		}
		return err
	})
	if err == nil && mutant.On(mutant.TriggerPositionApart) {
		err = t.s.writeRecords(ctx, []api.WriteItem{{Op: api.OpPut, ID: t.id(), Body: encode(&next)}})
	}
	if err == nil {
		*at = next
	}
	return err
}

// depthOf counts the triggers that have led to a transaction with a label.
func depthOf(label string) (depth int) {
	if number, ok := strings.CutPrefix(label, triggerLabel); ok {
		depth, _ = strconv.Atoi(number)
	}
	return depth
}

// process commits the changes of a page, and the position after it. If a change fails, past is the token after it.
func (t trigger) process(ctx context.Context, at *position, page *feed.Page) (past []byte, err error) {
	h := t.s.prepare(t.p).handler(api.PluginTrigger, t.Trigger, "")
	most := batchChanges
	if len(t.p.Current.Grant.Hosts) > 0 || at.Error != "" { // a retry repeats all HTTP requests of its transaction
		most = 1
	}
	for first, end := 0, 0; first == 0 || first < len(page.Events); first = end {
		depth := 0
		if len(page.Events) > 0 {
			depth = depthOf(page.Provenance[first].Label)
			t.s.e.Opts.Clock.Observe(hlc.Timestamp(page.Events[len(page.Events)-1].Time))
		}
		err := t.transact(ctx, at, triggerLabel+strconv.Itoa(depth+1), func(ctx context.Context, tx *session.Tx, next *position) error {
			began := time.Now()
			for end = first; end < min(first+most, len(page.Events)) && depthOf(page.Provenance[end].Label) == depth; end++ {
				if items, size := tx.Size(); end > first && (items > batchItems || size > batchBytes || time.Since(began) > batchTime) {
					break
				}
				event := &page.Events[end]
				switch {
				case event.What != 0 || page.Provenance[end].Label == hook.Link.Label(): // the cluster of the write runs its triggers
				case depth >= maxDepth:
					next.Skipped++
					h.log(fmt.Sprintf("skipped a change of %s, which %d triggers in a row have caused", t.Collection, depth), true)
				default:
					next.Processed++
					if err := t.fire(ctx, &host{h, tx}, event); err != nil {
						return err
					}
				}
				next.moveTo(event.Time-1, event.Place)
			}
			if end == len(page.Events) {
				next.moveTo(page.Time, page.Until)
			}
			return nil
		})
		switch {
		case len(page.Events) == 0 || err != nil && isTransient(ctx, err):
			return nil, err
		case err != nil && most == 1:
			return page.Events[first].Place, err
		case err != nil: // find the change that fails
			most, end = 1, first
		}
	}
	return nil, nil
}

// fire runs the guest for one change.
func (t trigger) fire(ctx context.Context, h *host, event *api.FeedEvent) error {
	op := "update"
	if event.Doc.Deleted {
		op = "delete"
	} else if event.Was.Version == 0 {
		op = "insert"
	}
	key := fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%s %d %s", t.id(), event.Time, event.Doc.ID)))
	_, err := h.run(ctx, object(field{"collection", text(t.Collection)}, field{"id", idValue(event.Doc.ID)}, field{"op", text(op)},
		field{"old", event.Was.Body}, field{"new", event.Doc.Body}, field{"key", text(key)}), h)
	return err
}

// isTransient reports whether an error is the cluster's rather than the trigger's.
func isTransient(ctx context.Context, err error) bool {
	return ctx.Err() != nil || router.CodeOf(err).Retryable() || router.CodeOf(err).Unknown()
}

// noteFailure stores why a trigger cannot go on, and delays its next attempt by as long as it has been failing.
func (t trigger) noteFailure(ctx context.Context, run *jobs.Run, at *position, past []byte, failure error) error {
	if isTransient(ctx, failure) {
		return failure
	}
	if message := audit.Clean(failure.Error(), 2000); message != at.Error || !bytes.Equal(past, at.Past) {
		err := t.transact(ctx, at, "", func(_ context.Context, _ *session.Tx, next *position) error {
			if next.Error, next.Past = message, past; next.Failing == 0 {
				next.Failing = t.s.now()
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	run.Wait(api.JobRetrying, follow.RetryDelay(follow.Age(at.Failing, t.s.e.Opts.Clock), maxRetryPause))
	return api.Refuse(api.CodePluginFailed, "the trigger is failing (see idb plugin show %s)", t.p.Name) // the reason may quote a document
}

// skip moves the failing positions of a trigger past their next change, or to now if the changes are lost.
func (s *Service) skip(ctx context.Context, p *placement.Plugin, name string, request api.RequestID) error {
	id, skipped := request.AppendTo(nil), false
	for _, f := range p.Feeds {
		if f.Trigger != name {
			continue
		}
		t := trigger{f, s, p}
		at, err := t.load(ctx)
		if err == nil && at.Error != "" && !bytes.Equal(at.Skip, id) {
			err = t.transact(ctx, &at, "", func(ctx context.Context, _ *session.Tx, next *position) error {
				if next.Skip, next.Skipped = id, next.Skipped+1; len(next.Past) > 0 {
					next.moveTo(next.Time, next.Past)
					return nil
				}
				now, e := s.e.Feeds.Now(ctx)
				if e != nil {
					return e
				}
				next.moveTo(uint64(now), nil)
				return nil
			})
		}
		if err != nil {
			return err
		}
		skipped = skipped || bytes.Equal(at.Skip, id)
	}
	if !skipped {
		return api.Refuse(api.CodePluginNotFound, "plugin %s has no failing trigger %.100q (see idb plugin show %[1]s)", p.Name, name)
	}
	return nil
}

// triggerInfos describes a plugin's triggers. An error may quote a document, so it needs the read permission.
func (s *Service) triggerInfos(ctx context.Context, p *placement.Plugin, scope auth.Scope) []api.TriggerInfo {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	all := make([]api.TriggerInfo, len(p.Feeds))
	s.e.Parallel(len(all), func(i int) {
		t := trigger{p.Feeds[i], s, p}
		at, err := t.load(ctx)
		info := &all[i]
		*info = api.TriggerInfo{Name: t.Trigger, Collection: t.Collection, State: api.TriggerActive, Processed: at.Processed, Skipped: at.Skipped}
		if err == nil {
			var lag time.Duration
			_, lag, err = follow.Lag(ctx, t.read, follow.Position{Time: at.Time, Token: at.Token}, s.e.Opts.Clock)
			info.LagMillis = uint64(lag.Milliseconds())
		}
		switch _, exists := s.view().Collection(t.Collection); {
		case p.Disabled:
			info.State = api.TriggerDisabled
		case at.Error != "":
			info.State = api.TriggerFailing
		case !exists:
			info.State = api.TriggerWaiting
		}
		if at.Error == "" && err != nil {
			info.Error = "its progress is unknown: " + err.Error()
		} else if scope.Has(api.RightRead, "") || mayGrant(scope, p.Current.Grant) == nil {
			info.Error = at.Error
		}
	})
	return all
}

// lease retains the changes after the stored position, in whichever collection has the name.
func (t trigger) lease() *follow.Lease {
	sum := sha256.Sum256([]byte(t.id()))
	return &follow.Lease{
		Engine: t.s.e, Reader: [16]byte(sum[:]), Owner: "plugin " + t.p.Name, Seconds: leaseSeconds, Renewal: renewal,
		Source: func() placement.CollectionID {
			if c, exists := t.s.view().Collection(t.Collection); exists {
				return c.ID
			}
			return 0
		},
		Obsolete: func() bool {
			p := t.s.view().Plugin(t.p.Name)
			return p == nil || !slices.Contains(p.Feeds, t.TriggerFeed)
		},
	}
}
