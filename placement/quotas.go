package placement

import (
	"cmp"
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// From Level5 on, no user can fill the catalog for the others. Each limit of the catalog has three steps:
//
//	| one user: api.UserQuotas | all users: seven eighths | administrators: the limit | revocations and erasures |
//
// The gateway knows the user's permissions, and names the user as Command.Payer unless that is an administrator.
// Apply charges the object that the command has created or enlarged to the first such user. It then rejects the
// command if a figure has grown beyond its bound. So a lower quota removes nothing.

// The reserve for revocations and erasures, beyond the limits of the catalog.
const (
	urgentBytes = 512 << 10
	urgentJobs  = 8
)

const (
	kindPayer      = 138 // another command, and Command.Payer
	quotasSection  = 138
	chargesSection = 139
)

type payerKey struct{}

// WithPayer sets Command.Payer for the commands that are proposed with a context.
func WithPayer(ctx context.Context, user string) context.Context {
	if payerOf(ctx) == user {
		return ctx
	}
	return context.WithValue(ctx, payerKey{}, user)
}

func payerOf(ctx context.Context) string {
	user, _ := ctx.Value(payerKey{}).(string)
	return user
}

// Charge names the payer of a view, a user or a role. Collections, consumers and jobs store their own.
type Charge struct {
	Kind  api.RevisionKind // RevisionView, RevisionUser or RevisionRole
	Name  string
	Payer string
}

func compareCharges(a, b Charge) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
}

// usage is what one user, or the whole cluster, has in the catalog.
type usage struct{ collections, views, users, roles, consumers, jobs, bytes int }

// list returns the figures in the order of api.UserQuotas.List.
func (u usage) list() []int {
	return []int{u.collections, u.views, u.users, u.roles, u.consumers, u.jobs, u.bytes}
}

var catalogLimits = usage{
	collections: api.MaxCollections, views: maxViews, users: MaxUsers, roles: maxRoles,
	consumers: maxConsumers, jobs: maxActiveJobs, bytes: maxStateBytes,
}

// creates reports whether a command can add to a figure of usage.
func (c *Command) creates() bool {
	return c.grows() || c.SetConsumer != nil || c.SubmitJob != nil || c.CreateCopy != nil
}

// isUrgent reports whether a command may use all reserves.
func (c *Command) isUrgent() bool {
	switch {
	case c.SetAccess != nil:
		return c.SetAccess.Change == api.AccessRevokeCertificates
	case c.SubmitJob != nil:
		return c.SubmitJob.isUrgent()
	}
	return c.CreateCollection != nil && isOfNodes(c.CreateCollection.Name)
}

func (c *SubmitJob) isUrgent() bool { return c.Kind == api.JobErase }

// isOfNodes reports whether the nodes create a collection at its first use, for all users.
func isOfNodes(name string) bool { return name == api.SessionRecords || name == api.ConsumerRecords }

func (s *State) maxBytes(urgent bool) int {
	if urgent && s.Level >= Level5 {
		return maxStateBytes + urgentBytes
	}
	return maxStateBytes
}

func (s *State) maxJobs(urgent bool) int {
	if urgent && s.Level >= Level5 {
		return maxActiveJobs + urgentJobs
	}
	return maxActiveJobs
}

// charge records the payer of what a command has created or enlarged, unless that has one. changed is the
// collection of its result. It returns the user who pays for the change.
func (s *State) charge(before *State, c *Command, changed CollectionID) (payer string) {
	switch {
	case c.SetView != nil:
		payer = s.chargeNamed(before, Charge{api.RevisionView, c.SetView.View.Name, c.Payer})
	case c.SetAccess != nil:
		user := s.chargeNamed(before, Charge{api.RevisionUser, c.SetAccess.User.Name, c.Payer})
		role := s.chargeNamed(before, Charge{api.RevisionRole, c.SetAccess.Role.Name, c.Payer})
		payer = cmp.Or(user, role)
	default:
		if now := s.Collections.WithID(changed); now != nil && !now.Dropping() && !isOfNodes(now.Name) {
			payer = s.chargeCollection(before.Collections.WithID(changed), now, c.Payer)
		}
	}
	return cmp.Or(payer, c.Payer)
}

// chargeCollection returns the collection's payer. A new one may have copied that of its source.
func (s *State) chargeCollection(old, now *Collection, payer string) string {
	switch {
	case old == nil && now.Payer != "" && api.IsTemporary(now.Name) && payer == "":
		return now.Payer // it will replace its source
	case old != nil && (old.Payer != "" || !old.Dropping() && now.size() <= old.size()):
		return now.Payer
	case payer != now.Payer:
		charged := *now
		charged.Payer = payer
		s.Collections = s.Collections.with(now.ID, &charged)
	}
	return payer
}

// chargeNamed returns the payer of an object, and removes the charge of one that no longer exists.
func (s *State) chargeNamed(before *State, c Charge) string {
	size := s.sizeOf(c)
	i, found := slices.BinarySearchFunc(s.Charges, c, compareCharges)
	switch {
	case found && size > 0:
		return s.Charges[i].Payer
	case found:
		s.Charges = slices.Concat(s.Charges[:i], s.Charges[i+1:])
	case c.Payer != "" && size > before.sizeOf(c):
		s.Charges = slices.Concat(s.Charges[:i], []Charge{c}, s.Charges[i:])
		return c.Payer
	}
	return ""
}

// sizeOf returns the bytes of a charge's object, or 0 if there is none.
func (s *State) sizeOf(c Charge) int {
	var f codec
	switch c.Kind {
	case api.RevisionView:
		if v := s.ViewNamed(c.Name); v != nil {
			return viewSize(v)
		}
	case api.RevisionUser:
		if u, ok := s.User(c.Name); ok {
			f.wholeUser(&u.User, &u.Credentials)
		}
	case api.RevisionRole:
		if r, ok := s.Role(c.Name); ok {
			f.wholeRole(r)
		}
	}
	return len(f.out)
}

func (s *State) usageOf(user string) usage {
	u := s.Collections.charged.Get(user)
	counts := map[api.RevisionKind]*int{api.RevisionView: &u.views, api.RevisionUser: &u.users, api.RevisionRole: &u.roles}
	for _, c := range s.Charges {
		if c.Payer == user {
			*counts[c.Kind]++
			u.bytes += s.sizeOf(c)
		}
	}
	for _, c := range s.Consumers {
		if c.User == user {
			u.consumers++
			u.bytes += c.size()
		}
	}
	for _, j := range s.Jobs {
		if j.Active() && j.By.User() == user {
			u.jobs++
			u.bytes += j.size()
		}
	}
	return u
}

func (s *State) totalUsage() usage {
	u := usage{
		collections: s.Collections.Len() - s.Collections.retained, views: len(s.Views), users: len(s.Users), roles: len(s.Roles),
		consumers: len(s.Consumers), bytes: s.sharedSize(),
	}
	for _, j := range s.Jobs {
		if j.Active() {
			u.jobs++
		}
	}
	return u
}

// rejectForQuotas returns why the user who pays for a command cannot have the state after it, or nil.
func (s *State) rejectForQuotas(before *State, c *Command, payer string) *Result {
	if c.Payer == "" {
		return nil
	}
	effective := s.Settings.Quotas.Effective()
	quotas := effective.List()
	had := before.usageOf(payer).list()
	total, totalBefore := s.totalUsage().list(), before.totalUsage().list()
	for i, has := range s.usageOf(payer).list() {
		q := quotas[i]
		// To enlarge an object is not to create one, although it can give it a payer.
		if total[i] <= totalBefore[i] && q.Value != &effective.CatalogBytes {
			continue
		}
		if has > had[i] && has > int(*q.Value) {
			return reject(api.CodeQuotaExceeded, "%s", api.ExceededQuota(payer, q.Name, *q.Value))
		}
		limit := catalogLimits.list()[i]
		if total[i] > totalBefore[i] && total[i] > limit-limit/8 && !c.isUrgent() {
			return reject(api.CodeQuotaExceeded, "the cluster would exceed %s=%d, and the rest of its limit of %d is reserved for administrators "+
				"(remove some)", q.Name, limit-limit/8, limit)
		}
	}
	const unreserved = maxDefinitionBytes - maxDefinitionBytes/8
	if s.definitionsSize() > max(unreserved, before.definitionsSize()) {
		return reject(api.CodeQuotaExceeded, "the cluster's indexes and policies would exceed %d bytes, and the rest "+
			"of their limit of %d is reserved for administrators (remove some)", unreserved, maxDefinitionBytes)
	}
	return nil
}

// charged visits a command with its payer.
func (f *codec) charged(c *Command) {
	payer, inner := c.Payer, *c
	inner.Payer = ""
	f.since(accessVersion, true)
	f.text(&payer)
	f.require(payer != "", "a command with an empty payer")
	f.nested(&inner, kindBy, kindPayer)
	inner.Payer = payer
	set(f, c, inner)
}

func (f *codec) quotas(quotas *api.UserQuotas) {
	if !f.section(quotasSection, *quotas != api.UserQuotas{}) {
		return
	}
	for _, q := range quotas.List() {
		number(f, q.Value)
	}
	f.require(*quotas != api.UserQuotas{}, "empty quotas")
}

// charges visits the payers in a state:
//
//	| 139 | for each collection: payer | for each charge: kind, name, payer |
func (f *codec) charges(s *State, all []*Collection) {
	hasPayer := func(c *Collection) bool { return c.Payer != "" }
	if !f.section(chargesSection, len(s.Charges) > 0 || slices.ContainsFunc(all, hasPayer)) {
		return
	}
	for _, c := range all {
		f.text(&c.Payer)
	}
	each(f, &s.Charges, func(c *Charge) {
		number(f, &c.Kind)
		f.text(&c.Name, &c.Payer)
		f.require(c.Kind == api.RevisionView || c.Kind == api.RevisionUser || c.Kind == api.RevisionRole, "a charge of an unknown kind")
	})
}
