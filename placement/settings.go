package placement

import (
	"cmp"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// SetSettings replaces the settings. A retention of zero keeps the current one. It is applied at most once per
// Request.
type SetSettings struct {
	Request  api.RequestID
	Settings api.Settings
}

func (c *SetSettings) traits() traits {
	level := levelIf(c.Settings.Limits != (api.UserLimits{}) || c.Settings.AuditAll != 0 || c.Settings.Order != 0, Level4)
	level = max(level, levelIf(c.Settings.Quotas != api.UserQuotas{}, Level5))
	return traits{kind: kindSetSettings, level: level, request: &c.Request, revises: (*State).settingsPart}
}

func (c *SetSettings) apply(s *State) *Result { return s.setSettings(c) }

func (c *SetSettings) describe(*State) (action, collection, detail string) {
	return "change settings", "", c.Settings.String()
}

func (c *SetSettings) fields(f *codec) {
	f.request(&c.Request)
	f.settings(&c.Settings)
	if f.since(accessVersion, c.Settings.More()) {
		f.moreSettings(&c.Settings)
		f.optionalSettings(&c.Settings)
	}
}

func (f *codec) optionalSettings(s *api.Settings) {
	f.userLimits(&s.Limits)
	f.auditAll(&s.AuditAll)
	f.defaultOrder(&s.Order)
	f.quotas(&s.Quotas)
}

func (s *State) setSettings(c *SetSettings) *Result {
	set := c.Settings
	set.RetentionSeconds = cmp.Or(set.RetentionSeconds, s.Settings.RetentionSeconds)
	if set.RetentionSeconds != api.RetainForever && set.RetentionSeconds > maxRetentionSeconds {
		return reject(api.CodeBadRequest, "a retention of %d seconds is above the largest, %d (100 years); use for ever instead", set.RetentionSeconds, maxRetentionSeconds)
	}
	if set.OpenPorts == api.OpenPortsRefused && len(s.Users) == 0 {
		return reject(api.CodeBadRequest, "there are no users, so nobody could connect any more (idb user create NAME --role admin)")
	}
	if set.AuditAll > api.AuditAllOff {
		return reject(api.CodeBadRequest, "AuditAll is %d (use 1 for on, 2 for off, or 0 to keep it)", set.AuditAll)
	}
	if err := checkOrder(api.CollectionOptions{Order: set.Order}); err != nil {
		return reject(api.CodeBadRequest, "%v", err)
	}
	set.KeepUnsaid(&s.Settings)
	switched := set.AuditAll != s.Settings.AuditAll
	if s.Settings != set {
		s.Settings = set
		s.appendJournal(c.Request.Time, api.CatalogChange{What: api.CatalogSettings, Settings: set.First()})
		s.Catalog++
	}
	if switched {
		s.applyAuditAll()
	}
	return &Result{}
}

// SetLeaders changes the leader policy and the preferred leaders. The proposer plans Preferred (PlanLeaders), for
// every group in the order of their IDs. It is applied at most once per Request.
type SetLeaders struct {
	Request   api.RequestID
	Leaders   api.Leaders
	Preferred []NodeID
	Region    string // State.LeaderRegion
}

func (c *SetLeaders) apply(s *State) *Result {
	if c.Leaders == api.LeadersAuto && s.Level < Level2 {
		return reject(api.CodeUnavailable, "leaders cannot follow the load while some nodes run an older version (upgrade them, then retry)")
	}
	// The groups may have changed since the plan was made. That rejection is not stored, so the proposer can plan
	// again.
	again := len(c.Preferred) != len(s.Groups)
	for i := 0; i < len(s.Groups) && !again; i++ {
		again = !s.Groups[i].Has(c.Preferred[i])
	}
	if again {
		return reject(api.CodeUnavailable, "the shard groups changed while their leaders were planned (retry)")
	}
	groups := slices.Clone(s.Groups)
	for i := range groups {
		groups[i].Preferred = c.Preferred[i]
	}
	same := slices.EqualFunc(groups, s.Groups, func(a, b Group) bool { return a.Preferred == b.Preferred })
	if !same || s.Leaders != c.Leaders || s.LeaderRegion != c.Region {
		s.Groups, s.Leaders, s.LeaderRegion = groups, c.Leaders, c.Region
		s.Catalog++
	}
	return &Result{}
}

func (c *SetLeaders) traits() traits {
	level := max(levelIf(c.Region != "", Level4), levelIf(c.Leaders == api.LeadersAuto, Level3))
	return traits{kind: kindSetLeaders, level: level, request: &c.Request, revises: (*State).settingsPart}
}

func (c *SetLeaders) describe(*State) (action, collection, detail string) {
	if c.Region != "" {
		detail = " in " + c.Region
	}
	return "place leaders", "", c.Leaders.String() + detail
}

func (c *SetLeaders) fields(f *codec) {
	f.request(&c.Request)
	f.leaderPolicy(&c.Leaders)
	f.nodeIDs(&c.Preferred)
	f.leaderRegion(&c.Region)
}
