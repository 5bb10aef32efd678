package auth

import (
	"context"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

// administers has the permissions on the cluster that change the quotas, or can obtain every permission.
const administers = api.RightOperate | api.RightUsers | api.RightProvision

// Quotas returns the user's name and effective quotas. The name is empty for an administrator, who has none.
func (s Scope) Quotas() (user string, quotas api.UserQuotas) {
	if s.user == nil || s.view.Level < placement.Level5 || s.view.Allowed(s.user, administers, "") {
		return "", quotas
	}
	return s.user.Name, s.view.Settings.Quotas.Effective()
}

// WithQuotas charges the caller for the catalog changes that are proposed with the context.
func (r *Authorizer) WithQuotas(ctx context.Context, caller *Principal) context.Context {
	user, _ := r.ScopeOf(caller).Quotas()
	return placement.WithPayer(ctx, user)
}

// LeaseHolder names the caller in a history lease.
func LeaseHolder(caller *Principal, v *placement.View) fsm.LeaseHolder {
	user, quotas := caller.scope(v).Quotas()
	if user == "" {
		return fsm.LeaseHolder{}
	}
	return fsm.LeaseHolder{User: max(xxhash.Sum64String(user), 1), Quota: quotas.Leases}
}

// AdmitTransaction counts a transaction that the node holds open until done is called, or rejects it.
func (r *Authorizer) AdmitTransaction(caller *Principal) (done func(), e *api.Error) {
	scope := r.ScopeOf(caller)
	user, quotas := scope.Quotas()
	if user == "" {
		return func() {}, nil
	}
	r.usages.mu.Lock()
	defer r.usages.mu.Unlock()
	u := r.usages.ofLocked(user, scope.view.Settings.Limits.Rate, time.Now())
	if u.transactions >= quotas.Transactions {
		return nil, api.Refuse(api.CodeQuotaExceeded, "%s", api.ExceededQuota(user, "transactions", quotas.Transactions))
	}
	return r.usages.countLocked(&u.transactions), nil
}
