package placement

import (
	"cmp"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// Bounds of the history, which is part of every state that watchers receive.
const (
	maxRevisions     = 4000
	maxRevisionBytes = 512 << 10
)

// History has the earlier states of options, indexes, policies, views, audit flags, settings, users, roles and
// providers (api.Revision), from Level4 on. Backups store it, so that a point-in-time restore finds the catalog as of
// its target time.
type History struct {
	lastEvicted uint64 // the latest time of a revision that was evicted
	list        []revision
}

// revision is an api.Revision in its stored form, which is immutable and comparable.
type revision struct {
	time   uint64
	record string
}

// Revisions returns the revisions after a time: those of users, roles and providers, or all others.
func (s *State) Revisions(since uint64, access bool) api.Revisions {
	if s.Level < Level4 {
		return api.Revisions{}
	}
	out := api.Revisions{From: max(s.History.lastEvicted, 1)}
	for _, stored := range s.History.list {
		if stored.time <= since {
			continue
		}
		if r, _ := decodeRevision(stored); r.Kind.IsAccess() == access { // validated when the state was read
			out.List = append(out.List, r)
		}
	}
	return out
}

// revise records the parts of the catalog that a command has changed.
func (s *State) revise(before *State, c *Command) {
	if s.Level < Level4 || s.Catalog == before.Catalog {
		return
	}
	parts := c.traits().revises
	if parts == nil {
		return
	}
	id, _, name, _ := c.request()
	at := cmp.Or(c.At, id.Time)
	if c.DropCollection != nil {
		at = s.Journal.Latest() // the collection keeps its indexes for as long as it exists
	}
	was, is := parts(before, name), parts(s, name)
	h := &s.History // see State.fork
	for _, key := range slices.Sorted(maps.Keys(was)) {
		if was[key] != is[key] {
			h.list = append(h.list, revision{at, was[key]})
		}
	}
	for _, key := range slices.Sorted(maps.Keys(is)) {
		if _, existed := was[key]; !existed {
			h.list = append(h.list, revision{at, key})
		}
	}
	size := 0
	for _, r := range h.list {
		size += len(r.record)
	}
	for len(h.list) > maxRevisions || size > maxRevisionBytes {
		h.lastEvicted, size = max(h.lastEvicted, h.list[0].time), size-len(h.list[0].record)
		h.list = h.list[1:]
	}
}

// newRevision begins the record of a revision with a key that names the part. A key alone says that the part
// did not exist.
//
//	| 1 | collection | audited | options | n | indexes |
//	| 2 | settings | leaders | balancer mode | audit all, if it is on |
//	| 3, 4 or 5 | name | the user, role or provider |
//	| 6 | name | the view |
func newRevision(kind api.RevisionKind, name ...string) *codec {
	f := &codec{version: codecVersion, out: []byte{byte(kind)}}
	for i := range name {
		f.text(&name[i])
	}
	return f
}

func (s *State) collectionPart(name string) map[string]string {
	c, missing := s.collection(name)
	if missing != nil {
		return nil
	}
	live := slices.DeleteFunc(c.IndexInfos(), func(x api.IndexInfo) bool { return x.Failed != "" })
	f := newRevision(api.RevisionCollection)
	number(f, &c.ID)
	key := string(f.out)
	f.collectionRevision(&api.Revision{Audited: c.Audit.Own(), Options: c.Options, Indexes: live})
	return map[string]string{key: string(f.out)}
}

func (f *codec) collectionRevision(r *api.Revision) {
	number(f, &r.Audited)
	f.options(&r.Options)
	each(f, &r.Indexes, f.indexInfo)
}

func (s *State) viewPart(name string) map[string]string {
	v := s.ViewNamed(name)
	if v == nil {
		return nil
	}
	f := newRevision(api.RevisionView, name)
	key := string(f.out)
	f.view(v)
	return map[string]string{key: string(f.out)}
}

func (s *State) settingsPart(string) map[string]string {
	f := newRevision(api.RevisionSettings)
	key := string(f.out)
	f.settingsRevision(&api.Revision{Settings: s.Settings, Leaders: s.Leaders, Balance: s.Balance.Mode})
	return map[string]string{key: string(f.out)}
}

func (f *codec) settingsRevision(r *api.Revision) {
	f.settings(&r.Settings)
	f.moreSettings(&r.Settings)
	f.leaderPolicy(&r.Leaders)
	f.balanceMode(&r.Balance)
	f.optionalSettings(&r.Settings)
}

func (s *State) accessParts(string) map[string]string {
	parts := map[string]string{}
	add := func(kind api.RevisionKind, name string, fields func(*codec)) {
		f := newRevision(kind, name)
		key := string(f.out)
		fields(f)
		parts[key] = string(f.out)
	}
	for _, u := range s.Users {
		add(api.RevisionUser, u.Name, func(f *codec) { f.wholeUser(&u.User, &u.Credentials) })
	}
	for _, r := range s.Roles {
		add(api.RevisionRole, r.Name, func(f *codec) { f.wholeRole(&r) })
	}
	for _, p := range s.Providers {
		add(api.RevisionProvider, p.Name, func(f *codec) {
			f.provider(&p)
			f.providerSignOn(&p)
		})
	}
	return parts
}

func decodeRevision(stored revision) (r api.Revision, err error) {
	r.Time = stored.time
	err = decodeFields([]byte(stored.record), 0, codecVersion, func(f *codec) { f.readRevision(&r) })
	return r, err
}

func (f *codec) readRevision(r *api.Revision) {
	r.Kind = api.RevisionKind(f.in.U8())
	if r.Kind.IsAccess() || r.Kind == api.RevisionView {
		f.text(&r.Name)
		if len(f.in.B) == 0 {
			return
		}
	}
	switch r.Kind {
	case api.RevisionCollection:
		number(f, &r.Collection)
		f.collectionRevision(r)
	case api.RevisionPolicy:
		f.text(&r.Name)
		number(f, &r.Collection)
		if len(f.in.B) > 0 {
			r.Policy = new(api.Policy)
			f.policy(r.Policy)
		}
	case api.RevisionView:
		f.view(&r.View)
	case api.RevisionSettings:
		f.settingsRevision(r)
	case api.RevisionUser:
		r.Access = api.AccessState{Users: make([]api.User, 1), Credentials: make([]api.Credentials, 1)}
		f.wholeUser(&r.Access.Users[0], &r.Access.Credentials[0])
	case api.RevisionRole:
		r.Access.Roles = make([]api.Role, 1)
		f.wholeRole(&r.Access.Roles[0])
	case api.RevisionProvider:
		r.Access.Providers = make([]api.Provider, 1)
		f.provider(&r.Access.Providers[0])
		f.providerSignOn(&r.Access.Providers[0])
	default:
		f.known(false, "a revision of kind", uint64(r.Kind))
	}
}

// The history precedes the journal in the record of a state that has one:
//
//	| 66 | forgotten | n | that many: time, record |
const historySection = 66

func (f *codec) history(h *History) {
	if !f.section(historySection, h.lastEvicted != 0 || len(h.list) > 0) {
		return
	}
	number(f, &h.lastEvicted)
	each(f, &h.list, func(r *revision) {
		number(f, &r.time)
		f.text(&r.record)
		if f.decoding {
			_, err := decodeRevision(*r)
			f.in.Stop(err)
		}
	})
	f.require(h.lastEvicted != 0 || len(h.list) > 0, "an empty history")
	f.require(len(h.list) <= maxRevisions, "too many revisions")
}

func (s *State) droppedParts(name string) map[string]string {
	all := s.policyParts(name)
	maps.Copy(all, s.collectionPart(name))
	return all
}
