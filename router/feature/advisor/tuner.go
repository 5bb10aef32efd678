package advisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

const (
	// maxTrials is how many indexes are built at a time.
	maxTrials = 4
	// A query counts after minCalls calls, of which minObserved had today's indexes.
	minCalls    = 10
	minObserved = 3
	// An index is tried or restored if it gains margin times its cost in writes. It is retired below its
	// cost, so noise between the two changes nothing.
	margin = 2
	// payback is the time within which an index must be expected to earn its build.
	payback = time.Hour
	// trialTimeout is how long a built index waits for queries to replay.
	trialTimeout = time.Hour
	// hiddenPeriod is the least time between hiding an index and dropping it.
	hiddenPeriod = time.Minute
	// pause is how long a rejected index is not tried again, the first time.
	pause = time.Hour
	// profileAge is how long a profile is reused.
	profileAge = 20 * time.Second
)

// errIndexesChanged ends a step whose analysis is out of date. It is no failure.
var errIndexesChanged = errors.New("the indexes have changed")

// tuner manages the automatic indexes of one collection. Its fields are only a cache; the record has the state.
type tuner struct {
	*Advisor
	id       placement.CollectionID
	watches  map[string]*watch // by index name
	profiled *profile

	// As of the last complete step.
	stepped     time.Time
	seenCalls   uint64
	seenVersion uint64 // of the collection's descriptor
}

// round is one step.
type round struct {
	*tuner
	*workload
	view   *placement.View
	record *record
}

func (t *tuner) step(ctx context.Context) error {
	v, err := t.reads.Opts.Placement.Refresh(ctx)
	if err != nil {
		return err
	}
	c, exists := v.CollectionByID(t.id)
	if !exists || settingsOf(&c).Mode != api.IndexingAuto {
		return nil
	}
	r := &round{tuner: t, workload: t.workload(ctx, v, &c), view: v}
	if r.record, err = t.load(ctx, v, t.id); err == nil {
		err = r.run(ctx)
	}
	if errors.Is(err, errIndexesChanged) {
		return nil
	}
	return err
}

func (t *round) run(ctx context.Context) error {
	if err := t.reconcile(ctx); err != nil {
		return err
	}
	// An idle collection is not read.
	expired := slices.ContainsFunc(t.record.in(trial, retiring), func(e *entry) bool { return t.now.After(e.Until) })
	unused := slices.ContainsFunc(t.record.in(active), t.isIdle)
	untested := slices.ContainsFunc(t.record.in(trial), func(e *entry) bool { return len(t.replayable(e)) > 0 })
	if t.calls == t.seenCalls && t.coll.Version == t.seenVersion && !expired && !unused && !untested {
		return nil
	}
	if t.profiled == nil || t.now.Sub(t.profiled.taken) > profileAge {
		p, err := t.profile(ctx, t.view, t.coll)
		if err != nil {
			return err
		}
		t.profiled = p
	}
	for _, stage := range []func(context.Context) error{t.finishRetiring, t.enforceBudget, t.judgeTrials, t.startTrials, t.watchActive, t.changeScope} {
		if err := stage(ctx); err != nil {
			return err
		}
	}
	t.stepped, t.seenCalls, t.seenVersion = t.now, t.calls, t.coll.Version
	return nil
}

// indexOf returns the index of an entry, or nil if it is gone or belongs to a user now.
func (t *round) indexOf(e *entry) *placement.Index {
	if x, ok := t.coll.Index(e.Spec.Name); ok && x.Spec.IsAutomatic() {
		return x
	}
	return nil
}

func (t *round) isIdle(e *entry) bool {
	x := t.indexOf(e)
	return t.now.Sub(e.Restored) > unusedAfter(settingsOf(t.coll)) && t.isUnused(x) && !isRequired(t.coll, x)
}

// decide logs a decision, and then carries it out.
func (t *round) decide(ctx context.Context, e *entry, to phase, report api.IndexReport) error {
	report.UnixMilli = uint64(t.reads.Opts.Clock.Now().Time().UnixMilli())
	e.Phase, e.Pending = to, true
	t.record.Decisions = append(t.record.Decisions, report)
	if err := t.save(ctx, t.record); err != nil {
		return err
	}
	t.reads.Log.Info("automatic indexing", "collection", t.coll.Name, "index", report.Name, "action", report.Action, "reason", report.Reason)
	return t.apply(ctx, e)
}

// apply makes the catalog reflect the phase of an entry. It can be repeated.
func (t *round) apply(ctx context.Context, e *entry) error {
	req := &api.AlterRequest{Name: t.coll.Name, Index: api.IndexInfo{Spec: e.Spec}}
	req.Index.Spec.Hidden = e.Phase != active
	switch x := t.indexOf(e); {
	case x == nil && e.Phase == trial:
		req.Action = api.AlterCreateIndex
	case x == nil || e.Phase == manual:
	case e.Phase == gone:
		req.Action = api.AlterDropIndex
	case x.Spec.Hidden != req.Index.Spec.Hidden:
		req.Action = api.AlterHideIndex
	case x.Spec.Global != e.Spec.Global:
		req.Action = api.AlterGlobalIndex
	}
	if req.Action != 0 {
		// After a rejection, reconcile finds the catalog different from the record.
		rejections := []api.Code{api.CodeIndexNotFound, api.CodeIndexExists, api.CodeBadIndex, api.CodeReferenceViolation}
		if _, err := t.session.Alter(ctx, req); err != nil && !slices.Contains(rejections, err.Code) {
			return err
		}
	}
	if e.Pending = false; e.Phase == gone {
		delete(t.watches, e.Spec.Name)
	}
	return t.save(ctx, t.record)
}

// reconcile completes an interrupted decision, or notes a change that a user or a restore has made.
func (t *round) reconcile(ctx context.Context) error {
	for i := range t.coll.Indexes {
		if spec := t.coll.Indexes[i].Spec; spec.IsAutomatic() {
			t.record.entryFor(spec)
		}
	}
	changed := false
	for _, e := range t.record.Entries {
		var err error
		note := func(to phase, action, reason string) {
			err = t.decide(ctx, e, to, (&evidence{spec: e.Spec}).report(action, reason))
		}
		switch x := t.indexOf(e); {
		case e.Pending:
			err = t.apply(ctx, e)
		case x == nil && e.Phase != gone:
			e.Until, e.Expected = t.now.Add(unusedAfter(settingsOf(t.coll))), math.MaxFloat32
			note(gone, "release", "a user has dropped or changed it, or it could not be created")
		case x != nil && e.Phase == gone && x.Spec.Hidden:
			e.Until = t.now.Add(trialTimeout)
			note(trial, "adopt", "a restore or a user has created it")
		case x != nil && e.Phase == gone:
			note(active, "adopt", "a restore or a user has created it")
		case x != nil && e.Phase != manual && x.Spec.Hidden != (e.Phase != active):
			note(manual, "release", "a user has hidden or unhidden it")
		case x != nil && e.Phase != manual && x.Spec.Global != e.Spec.Global:
			note(manual, "release", "a user has made it global or local, or it could not become global")
		default:
			continue
		}
		if changed = true; err != nil {
			return err
		}
	}
	if changed {
		return errIndexesChanged
	}
	return nil
}

// done ends the step after a decision that has changed the indexes.
func done(err error) error { return cmp.Or(err, errIndexesChanged) }

// ban keeps an index that is about to be dropped from being tried again soon.
func (t *round) ban(e *entry, found *evidence) {
	e.Until = t.now.Add(time.Duration(e.patience() * float64(pause)))
	e.Expected = max(e.Expected, found.gain(), found.cost.micros)
	e.Strikes++
}

// judgeTrials publishes or rejects the built candidates. Each is measured beside those that may still be
// published: the branches of an $or need each other, and of two that overlap, the weaker one comes first.
func (t *round) judgeTrials(ctx context.Context) error {
	trials, ready := t.record.in(trial), true
	for _, e := range trials {
		w := t.watchOf(e)
		ready = ready && w.built
		w.built = len(t.indexOf(e).Building) == 0
	}
	if !ready {
		return nil
	}
	slices.SortStableFunc(trials, func(a, b *entry) int { return cmp.Compare(a.Expected, b.Expected) })
	decided := false
	for _, e := range trials {
		others := slices.DeleteFunc(slices.Clone(trials), func(other *entry) bool { return other.Phase == gone })
		if err := t.measure(ctx, e, others); err != nil {
			return err
		}
		found := t.evidenceOf(e)
		to, action, reason := gone, "reject", "the measured gain does not exceed the cost in writes"
		switch {
		case !found.measured && t.now.Before(e.Until): // the nodes have restarted, and have no samples yet
			continue
		case !found.measured:
			reason = "there were no queries to replay"
		case found.helps() && found.net() > 0:
			to, action, reason = active, "publish", "the measured gain exceeds the cost in writes"
		}
		if decided = true; to == gone {
			t.ban(e, found)
		}
		if err := t.decide(ctx, e, to, found.report(action, reason)); err != nil {
			return err
		}
	}
	if decided {
		return errIndexesChanged
	}
	return nil
}

// startTrials builds the best proposals as hidden indexes.
func (t *round) startTrials(ctx context.Context) error {
	if len(t.record.in(trial)) > 0 {
		return nil
	}
	needs := slices.DeleteFunc(t.needs(t.record), func(n need) bool { return n.calls < minCalls || n.observed < minObserved })
	var started []*proposal
	for _, x := range merge(needs, t.profiled) {
		x.spec.Name = x.spec.AutomaticName()
		_, exists := t.coll.Index(x.spec.Name)
		if exists || x.gain() < margin*x.cost.micros || x.net()*payback.Seconds() < x.cost.build {
			continue
		}
		if len(started) >= maxTrials && !slices.ContainsFunc(started, x.sharesQuery) {
			continue
		}
		if !t.fits(1, x.cost.bytes) {
			if weakest, found := t.weakest(); weakest != nil && len(t.record.in(trial, retiring)) == 0 &&
				x.net() > surprise*found.net() && t.fits(0, x.cost.bytes-found.cost.bytes) {
				return t.evict(ctx, weakest, found, "the budget is needed for "+x.spec.Name)
			}
			continue
		}
		e := t.record.entryFor(x.spec)
		e.Expected, e.Until, e.Evicted = x.gain(), t.now.Add(trialTimeout), false
		if err := t.decide(ctx, e, trial, x.report("build", "the expected gain exceeds the cost in writes")); err != nil {
			return err
		}
		started = append(started, x)
	}
	if len(started) > 0 {
		return errIndexesChanged
	}
	return nil
}

func (x *proposal) sharesQuery(other *proposal) bool {
	return slices.ContainsFunc(x.needs, func(a need) bool {
		return slices.ContainsFunc(other.needs, func(b need) bool { return a.query == b.query })
	})
}

// fits reports whether the budget has room for more indexes and bytes, beside those of all automatic indexes.
func (t *round) fits(indexes int, bytes float64) bool {
	return len(t.coll.Indexes)+len(t.record.in(trial))+indexes <= api.MaxIndexes && t.withinBudget(t.record.in(trial, active, retiring, manual), indexes, bytes)
}

func (t *round) withinBudget(entries []*entry, indexes int, bytes float64) bool {
	for _, e := range entries {
		bytes += t.profiled.costOf(&e.Spec).bytes
	}
	s := settingsOf(t.coll)
	return len(entries)+indexes <= int(cmp.Or(s.MaxIndexes, defaultMaxIndexes)) &&
		bytes <= cmp.Or(float64(s.MaxBytes), max(2*t.profiled.bytes, minDefaultBytes))
}

// weakest returns the active index with the least net gain that may be dropped, or nil.
func (t *round) weakest() (weakest *entry, least *evidence) {
	for _, e := range t.record.in(active) {
		found := t.evidenceOf(e)
		if len(t.missing) == 0 && !found.required && !isRequired(t.coll, t.indexOf(e)) && (least == nil || found.net() < least.net()) {
			weakest, least = e, found
		}
	}
	return weakest, least
}

func (t *round) enforceBudget(ctx context.Context) error {
	if t.withinBudget(t.record.in(active, manual), 0, 0) {
		return nil
	}
	if e, found := t.weakest(); e != nil {
		return t.evict(ctx, e, found, "the automatic indexes exceed the budget")
	}
	return nil
}

func (t *round) evict(ctx context.Context, e *entry, found *evidence, reason string) error {
	e.Evicted = true
	return t.retire(ctx, e, hiddenPeriod, found.report("hide", reason))
}

func (t *round) retire(ctx context.Context, e *entry, hidden time.Duration, report api.IndexReport) error {
	e.Until = t.now.Add(hidden)
	return done(t.decide(ctx, e, retiring, report))
}

// watchActive retires an index that is unused, helps no query, or has cost more than a rebuild would. It
// measures at most one index, and retires none while a node's queries are unknown.
func (t *round) watchActive(ctx context.Context) error {
	if len(t.missing) > 0 {
		return nil
	}
	measured := len(t.record.in(trial)) > 0 // their outcome would outdate it
	for _, e := range t.record.in(active) {
		x, w := t.indexOf(e), t.watchOf(e)
		if t.isIdle(e) {
			return t.retire(ctx, e, max(hiddenPeriod, unusedAfter(settingsOf(t.coll))/7), t.evidenceOf(e).report("hide", t.unusedReason()))
		}
		wasBuilt := w.built
		if w.built = len(x.Building) == 0; !wasBuilt || isRequired(t.coll, x) {
			continue
		}
		if t.isOutdated(e) {
			if measured || t.now.Sub(w.measured) < minRemeasure {
				continue
			}
			if err := t.measure(ctx, e, nil); err != nil {
				return err
			}
			measured = true
		}
		found := t.evidenceOf(e)
		w.debt = max(0, w.debt-found.net()*min(t.now.Sub(t.stepped), time.Minute).Seconds())
		switch {
		case found.required:
		case found.measured && !found.helps() && e.Strikes == 0:
			return t.retire(ctx, e, hiddenPeriod, found.report("revert", "no query is clearly cheaper with it"))
		case w.debt > found.cost.build*e.patience():
			lost := time.Duration(w.debt) * time.Microsecond
			return t.retire(ctx, e, hiddenPeriod, found.report("revert", fmt.Sprintf("it has cost %v more than it has gained", lost.Round(time.Millisecond))))
		}
	}
	return nil
}

// finishRetiring restores the hidden indexes that queries turn out to need, and drops the others in time.
func (t *round) finishRetiring(ctx context.Context) error {
	for _, e := range t.record.in(retiring) {
		due := t.now.After(e.Until) && len(t.missing) == 0
		if due || t.isOutdated(e) && t.now.Sub(t.watchOf(e).measured) >= minRemeasure {
			if err := t.measure(ctx, e, nil); err != nil {
				return err
			}
		}
		found := t.evidenceOf(e)
		switch {
		case !e.Evicted && found.measured && found.helps() && (found.required || found.gain() > margin*found.cost.micros):
			e.Strikes++
			e.Restored, t.watchOf(e).debt = t.now, 0
			return done(t.decide(ctx, e, active, found.report("restore", "queries are more expensive without it")))
		case due:
			if len(found.effects) > 0 { // an unused index may return as soon as its queries do
				t.ban(e, found)
			}
			return done(t.decide(ctx, e, gone, found.report("drop", "it was not missed while it was hidden")))
		}
	}
	return nil
}
