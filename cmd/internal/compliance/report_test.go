package compliance

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/txn/hlc"
)

var start = time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC)

func hour(n int) time.Time { return start.Add(time.Duration(n) * time.Hour) }

func stamp(n int) uint64 { return uint64(hlc.FromTime(hour(n))) }

// The permissions that are derived from revisions equal those that were in force in each hour.
func TestPermissionsFollowHistory(t *testing.T) {
	period := Span{hour(10), hour(30)}
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 0))
		versions := map[accountKey]api.AccessState{}
		var revisions []api.Revision
		want := map[string]bool{}
		var now api.AccessState
		for h := range 40 {
			name, role := fmt.Sprint("n", rng.IntN(3)), fmt.Sprint("n", rng.IntN(3))
			key, next := accountKey{api.RevisionUser, name}, api.AccessState{Users: []api.User{{Name: name, Roles: []string{role}}}, Credentials: make([]api.Credentials, 1)}
			if rng.IntN(2) == 0 {
				key.kind, next = api.RevisionRole, api.AccessState{Roles: []api.Role{{Name: name, Grants: []api.Grant{{Rights: api.RightRead, On: role}}}}}
			}
			if rng.IntN(3) == 0 {
				next = api.AccessState{}
			}
			revisions = append(revisions, api.Revision{Time: stamp(h), Kind: key.kind, Name: name, Access: versions[key]})
			versions[key], now = next, api.AccessState{}
			for _, v := range versions {
				now.Users, now.Credentials, now.Roles = append(now.Users, v.Users...), append(now.Credentials, v.Credentials...), append(now.Roles, v.Roles...)
			}
			if h < 10 || h >= 30 {
				continue
			}
			if len(now.Users) == 0 {
				want[fmt.Sprint(h, "anonymous")] = true
			}
			for _, u := range now.Users {
				for _, r := range versions[accountKey{api.RevisionRole, u.Roles[0]}].Roles {
					want[fmt.Sprint(h, u.Name, r.Name, r.Grants[0].On)] = true
				}
			}
		}
		got := map[string]bool{}
		all := historyOf(&now, revisions, period).permissions(period)
		for i, p := range all {
			if i > 0 && all[i-1].Grant == p.Grant && !all[i-1].Until.Before(p.From) {
				t.Fatalf("seed %d: %+v continues %+v", seed, p, all[i-1])
			}
			for h := int(p.From.Sub(start).Hours()); hour(h).Before(p.Until); h++ {
				if p.Type == "anonymous" {
					got[fmt.Sprint(h, p.Type)] = true
				} else {
					got[fmt.Sprint(h, p.Principal, p.Role, p.On)] = true
				}
			}
		}
		if !maps.Equal(got, want) {
			t.Fatalf("seed %d: %v, want %v", seed, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
		}
	}
}

func TestKeysExpireAndGroupsHaveMembers(t *testing.T) {
	_, u, c := api.Key{Name: "k", Role: "reader", Expires: uint64(hour(5).Unix())}.Generate()
	period := Span{hour(0), hour(9)}
	got := historyOf(&api.AccessState{Users: []api.User{u}, Credentials: []api.Credentials{c}}, nil, period).permissions(period)
	if want := []Permission{{Grant{"key/k", "API key", "reader", "read", "*", ""}, Span{hour(0), hour(5)}}}; !slices.Equal(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
	accounts := accountsOf([]api.DirectoryEntry{
		{Provider: "a", ID: "1", Name: "ada"},
		{Provider: "b", ID: "1", Name: "bob", Status: api.DirectoryInactive},
		{Provider: "a", ID: "2", Name: "staff", Group: true, Members: []string{"1"}},
	})
	if got := fmt.Sprint(accounts); got != "[{a ada true [staff]} {b bob false []}]" {
		t.Error(got)
	}
}

// storedLog is a cluster with logs that a real one needs months to produce.
type storedLog struct {
	Cluster
	settings api.Settings
	chains   []storedChain
}

type storedChain struct {
	kept, head audit.Head
	records    [][]byte
	err        error
}

func (c *storedChain) add(r audit.Record) { c.records = append(c.records, c.head.Append(nil, &r)) }

func (s *storedLog) Topology(context.Context) (*client.Topology, error) {
	return &client.Topology{Groups: []api.GroupInfo{{ID: 1}}, Settings: s.settings}, nil
}

func (s *storedLog) AuditPage(_ context.Context, group uint32, from uint64, _ uint32) (*client.AuditPage, error) {
	c := &s.chains[group]
	rest := c.records[max(from, c.kept.Number+1)-c.kept.Number-1:]
	page := &client.AuditPage{Kept: c.kept.Number, KeptHash: c.kept.Hash[:], Last: c.head.Number, LastHash: c.head.Hash[:]}
	page.Records = slices.Concat(rest[:min(len(rest), 1000)]...)
	return page, c.err
}

func (s *storedLog) report(t *testing.T) *Report {
	t.Helper()
	r := &Report{Created: hour(100), Period: Span{hour(10), hour(30)}}
	if err := r.readLog(t.Context(), s, &client.Topology{Settings: s.settings}); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestGapsOfTheLog(t *testing.T) {
	switched := func(h int, to string) audit.Record {
		return audit.Record{Time: stamp(h), Kind: audit.Admin, Action: audit.ActionAuditAll, Detail: to}
	}
	trimmed := func(oldest int) func(*storedLog) {
		return func(s *storedLog) {
			s.chains[1].kept.Number, s.chains[1].head.Number = 7, 7
			s.chains[1].add(audit.Record{Time: stamp(oldest), Kind: audit.Read})
		}
	}
	for name, tc := range map[string]struct {
		prepare            func(*storedLog)
		want               string // the beginning of the only gap
		broken, unreadable bool
	}{
		"complete":                  {prepare: func(*storedLog) {}},
		"trimmed before the period": {prepare: trimmed(9)},
		"trimmed":                   {prepare: trimmed(12), want: "The audit log of g1 has no records before 2026-05-01 12:00:00"},
		"never on":                  {prepare: func(s *storedLog) { s.settings.AuditAll = 0 }, want: "From 2026-05-01 10:00:00 until 2026-05-02 06:00:00, not all"},
		"off after the period": {prepare: func(s *storedLog) {
			s.settings.AuditAll = 0
			s.chains[0].add(switched(40, "off"))
		}},
		"off for an hour": {want: "From 2026-05-01 14:00:00 until 2026-05-01 15:00:00, not all", prepare: func(s *storedLog) {
			for _, r := range []audit.Record{switched(1, "on"), switched(14, "off"), switched(15, "on")} {
				s.chains[0].add(r)
			}
		}},
		"flooded": {want: "12 logins or denied requests were not recorded", prepare: func(s *storedLog) {
			s.chains[0].add(audit.Record{Time: stamp(11), Kind: audit.Log, Times: 12})
		}},
		"unreachable": {want: "The audit log of g1 could not be read", unreadable: true, prepare: func(s *storedLog) {
			s.chains[1].err = &client.Error{Code: api.CodeUnavailable}
		}},
		"undecodable": {want: "The audit log of g1 is damaged", broken: true, prepare: func(s *storedLog) {
			s.chains[1].add(audit.Record{Time: stamp(11), Kind: audit.Read})
			s.chains[1].records[0][0]++
		}},
	} {
		s := &storedLog{settings: api.Settings{AuditAll: api.AuditAllOn}, chains: make([]storedChain, 2)}
		tc.prepare(s)
		r := s.report(t)
		gaps := r.Activity.Gaps
		if len(gaps) != min(len(tc.want), 1) || !strings.HasPrefix(strings.Join(gaps, ""), tc.want) || r.Integrity.Broken != tc.broken || r.Unreadable() != tc.unreadable {
			t.Errorf("%s: gaps %q, broken %t, unreadable %t", name, gaps, r.Integrity.Broken, r.Unreadable())
		}
	}
}

func TestLargeLogIsCounted(t *testing.T) {
	s := &storedLog{settings: api.Settings{AuditAll: api.AuditAllOn}, chains: make([]storedChain, 2)}
	for i := range maxUses + 10 {
		s.chains[1].add(audit.Record{Time: stamp(11), Kind: audit.Write, Collection: "busy", ID: fmt.Sprint(i)})
		s.chains[1].add(audit.Record{Time: stamp(12), Kind: audit.Read, Collection: fmt.Sprint("c", i)})
	}
	r := s.report(t)
	uses, gaps := r.Activity.Uses, r.Activity.Gaps
	if len(uses) != maxUses || uses[0].Count != maxUses+10 || len(gaps) != 1 || !strings.HasPrefix(gaps[0], "11 operations") || !r.Unreadable() {
		t.Errorf("%d rows, the first is %+v; gaps %q", len(uses), uses[0], gaps)
	}
}
