package auth

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
)

// usages has the load of each limited user on this node. An idle user's entry is removed whenever the map has
// doubled, so its size follows the number of users who were active in the last second.
type usages struct {
	mu      sync.Mutex
	byUser  map[string]*usage // guarded by mu, as is each usage
	sweepAt int               // guarded by mu
}

type usage struct {
	bucket      *rate.Limiter
	requests    uint32 // in progress
	liveQueries uint32

	transactions uint32 // held open
}

// minSweep is the number of users up to which idle ones are kept.
const minSweep = 1024

// ofLocked returns a user's entry, with a token bucket of the current rate.
func (all *usages) ofLocked(user string, perSecond uint32, now time.Time) *usage {
	u := all.byUser[user]
	if u == nil {
		if len(all.byUser) >= all.sweepAt {
			all.sweepLocked(now)
		}
		u = new(usage)
		all.byUser[user] = u
	}
	if u.bucket == nil || u.bucket.Limit() != rate.Limit(perSecond) {
		u.bucket = rate.NewLimiter(rate.Limit(perSecond), int(perSecond))
	}
	return u
}

func (all *usages) sweepLocked(now time.Time) {
	maps.DeleteFunc(all.byUser, func(_ string, u *usage) bool {
		return u.requests == 0 && u.liveQueries == 0 && u.transactions == 0 && u.bucket.TokensAt(now) >= float64(u.bucket.Burst())
	})
	active := map[string]*usage{} // a map does not shrink
	maps.Copy(active, all.byUser)
	all.byUser, all.sweepAt = active, max(minSweep, 2*len(active))
}

// countLocked increments a counter of a usage, and returns the function that decrements it.
func (all *usages) countLocked(counter *uint32) (done func()) {
	*counter++
	return func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		*counter--
	}
}

// limitsOf returns the limits of a caller. user is empty if it has none. Operators have none, so that they
// can always change them.
func (r *Authorizer) limitsOf(caller *Principal) (user string, limits api.UserLimits) {
	v := r.Opts.Placement.View()
	limits = v.Settings.Limits
	if caller == nil || limits.None() {
		return "", limits
	}
	u, _ := caller.user(v)
	if u == nil || v.Allowed(u, api.RightOperate, "") {
		return "", limits
	}
	for role := range strings.SplitSeq(limits.Roles, ",") {
		if role == "" || role == "*" || slices.Contains(u.Roles, role) {
			return u.Name, limits
		}
	}
	return "", limits
}

// IsLimited reports whether the requests of a caller have to be admitted.
func (r *Authorizer) IsLimited(caller *Principal) bool {
	user, _ := r.limitsOf(caller)
	return user != ""
}

// Admit counts a request against the limits of its user, or rejects it. A protocol calls it once, before
// the request has any effect, and calls done after the response. The reads and commits that a request
// causes are not admitted again, so a limit never interrupts one.
func (r *Authorizer) Admit(caller *Principal) (done func(), e *api.Error) {
	user, limits := r.limitsOf(caller)
	if user == "" {
		return func() {}, nil
	}
	r.usages.mu.Lock()
	defer r.usages.mu.Unlock()
	now := time.Now()
	u := r.usages.ofLocked(user, limits.Rate, now)
	if limits.Concurrent != 0 && u.requests >= limits.Concurrent {
		return nil, api.Refuse(api.CodeTooManyRequests, "user %s has %d requests in progress on this node, which is the limit (wait for responses)", user, limits.Concurrent)
	}
	if e := u.takeToken(user, now); e != nil {
		return nil, e
	}
	return r.usages.countLocked(&u.requests), nil
}

func (u *usage) takeToken(user string, now time.Time) *api.Error {
	perSecond := u.bucket.Burst()
	if perSecond == 0 || u.bucket.AllowN(now, 1) {
		return nil
	}
	e := api.Refuse(api.CodeTooManyRequests, "user %s has exceeded the limit of %d requests per second on this node (back off, then retry)", user, perSecond)
	e.RetryAfterMillis = 1 + uint32(1000*(1-u.bucket.TokensAt(now))/float64(perSecond))
	return e
}

// Throttle delays a request until its user's rate allows it. It is for requests that a rejection would make
// more expensive.
func (r *Authorizer) Throttle(ctx context.Context, caller *Principal) *api.Error {
	for {
		user, limits := r.limitsOf(caller)
		if user == "" {
			return nil
		}
		r.usages.mu.Lock()
		now := time.Now()
		e := r.usages.ofLocked(user, limits.Rate, now).takeToken(user, now)
		r.usages.mu.Unlock()
		if e == nil || !router.Pause(ctx, time.Duration(e.RetryAfterMillis)*time.Millisecond) {
			return e
		}
	}
}

// AdmitLiveQuery counts a live query until done is called, or rejects it.
func (r *Authorizer) AdmitLiveQuery(caller *Principal) (done func(), e *api.Error) {
	user, limits := r.limitsOf(caller)
	if user == "" {
		return func() {}, nil
	}
	r.usages.mu.Lock()
	defer r.usages.mu.Unlock()
	u := r.usages.ofLocked(user, limits.Rate, time.Now())
	if limits.LiveQueries != 0 && u.liveQueries >= limits.LiveQueries {
		return nil, api.Refuse(api.CodeTooManyItems, "user %s has %d live queries on this node, which is the limit (close some)", user, limits.LiveQueries)
	}
	return r.usages.countLocked(&u.liveQueries), nil
}

// CheckLimits rejects limits for a role that does not exist, which would limit no user. A restore sets them
// before it creates users and roles. The current list is accepted even if one of its roles was dropped,
// because programs send back the settings that they have read.
func (r *Authorizer) CheckLimits(ctx context.Context, limits api.UserLimits) *api.Error {
	if limits.Roles == "" || limits.Roles == "*" {
		return nil
	}
	ctx, cancel := r.WithDeadline(ctx)
	defer cancel()
	v, err := r.Opts.Placement.Refresh(ctx)
	if err != nil {
		return r.ToReadError(err, router.Subject{})
	}
	if limits.Roles == v.Settings.Limits.Roles {
		return nil
	}
	for role := range strings.SplitSeq(limits.Roles, ",") {
		if _, ok := v.Role(role); !ok && (len(v.Users) > 0 || role == "") {
			return api.Refuse(api.CodeBadRequest, "the limits name the role %.130q, which does not exist (idb role list shows all)", role)
		}
	}
	return nil
}
