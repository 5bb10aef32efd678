package placement

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// Bounds of the history, which is part of every state that watchers receive.
const (
	maxRevisions     = 4000
	maxRevisionBytes = 512 << 10
)

// History has the earlier states of options, indexes, policies, views, audit flags, settings, users, roles and providers
// (api.Revision), from Level4 on. Backups store it, so that a point-in-time restore finds the
// catalog of its moment.
type History struct {
	forgotten uint64 // the latest time of a revision that was evicted
	list      []revision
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
	out := api.Revisions{From: max(s.History.forgotten, 1)}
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
		h.forgotten, size = max(h.forgotten, h.list[0].time), size-len(h.list[0].record)
		h.list = h.list[1:]
	}
}

// The record of a revision begins with a key that names the part. A key alone says that the part
// did not exist.
//
//	| 1 | collection | audited | options | n | indexes |
//	| 2 | settings | leaders | balancer mode | audit all, if it is on |
//	| 3, 4 or 5 | name | the user, role or provider |
//	| 6 | name | the view |
func (s *State) collectionPart(name string) map[string]string {
	c, missing := s.collection(name)
	if missing != nil {
		return nil
	}
	live := slices.DeleteFunc(c.IndexInfos(), func(x api.IndexInfo) bool { return x.Failed != "" })
	e := encoder{b: []byte{byte(api.RevisionCollection)}}
	e.uint(uint64(c.ID))
	key := string(e.b)
	e.uint(uint64(c.Audit.Own()))
	e.options(c.Options)
	encodeList(&e, live, e.indexInfo)
	return map[string]string{key: string(e.b)}
}

func (s *State) viewPart(name string) map[string]string {
	v := s.ViewNamed(name)
	if v == nil {
		return nil
	}
	e := encoder{b: []byte{byte(api.RevisionView)}}
	e.str(name)
	key := string(e.b)
	e.view(v)
	return map[string]string{key: string(e.b)}
}

func (s *State) settingsPart(string) map[string]string {
	e := encoder{b: []byte{byte(api.RevisionSettings)}}
	key := string(e.b)
	e.settings(s.Settings)
	e.moreSettings(s.Settings)
	e.uint(uint64(s.Leaders))
	e.uint(uint64(s.Balance.Mode))
	e.userLimits(s.Settings.Limits)
	e.auditAll(s.Settings.AuditAll)
	e.defaultOrder(s.Settings.Order)
	return map[string]string{key: string(e.b)}
}

func (s *State) accessParts(string) map[string]string {
	parts := map[string]string{}
	add := func(kind api.RevisionKind, name string, encode func(*encoder)) {
		e := encoder{b: []byte{byte(kind)}}
		e.str(name)
		key := string(e.b)
		encode(&e)
		parts[key] = string(e.b)
	}
	for i := range s.Users {
		add(api.RevisionUser, s.Users[i].Name, func(e *encoder) { e.user(&s.Users[i]) })
	}
	for i := range s.Roles {
		add(api.RevisionRole, s.Roles[i].Name, func(e *encoder) { e.role(&s.Roles[i]) })
	}
	for i := range s.Providers {
		add(api.RevisionProvider, s.Providers[i].Name, func(e *encoder) {
			e.provider(&s.Providers[i])
			e.providerSignOn(&s.Providers[i])
		})
	}
	return parts
}

func decodeRevision(stored revision) (api.Revision, error) {
	d := &decoder{version: codecVersion, size: len(stored.record)}
	d.B = []byte(stored.record)
	r := api.Revision{Time: stored.time, Kind: api.RevisionKind(d.U8())}
	if r.Kind.IsAccess() || r.Kind == api.RevisionView {
		if r.Name = d.str(); len(d.B) == 0 {
			return r, d.done()
		}
	}
	switch r.Kind {
	case api.RevisionCollection:
		r.Collection, r.Audited = d.Uvarint32(), api.Audited(d.Uvarint32())
		r.Options, r.Indexes = d.options(), decodeList(d, d.indexInfo)
	case api.RevisionPolicy:
		if r.Name, r.Collection = d.str(), d.Uvarint32(); len(d.B) > 0 {
			r.Policy = new(d.policy())
		}
	case api.RevisionView:
		r.View = d.view()
	case api.RevisionSettings:
		r.Settings = d.settings()
		d.moreSettings(&r.Settings)
		r.Leaders, r.Balance = d.place(), d.balanceMode()
		r.Settings.Limits = d.userLimits()
		r.Settings.AuditAll = d.auditAll()
		r.Settings.Order = d.defaultOrder()
	case api.RevisionUser:
		u := d.user()
		r.Access.Users, r.Access.Credentials = []api.User{u.User}, []api.Credentials{u.Credentials}
	case api.RevisionRole:
		r.Access.Roles = []api.Role{d.role()}
	case api.RevisionProvider:
		r.Access.Providers = []api.Provider{d.provider()}
		d.providerSignOn(&r.Access.Providers[0])
	default:
		d.Stop(fmt.Errorf("%w: a revision of kind %d", ErrNewer, r.Kind))
	}
	return r, d.done()
}

// The history precedes the journal in the record of a state that has one:
//
//	| 66 | forgotten | n | that many: time, record |
const historySection = 66

func (e *encoder) history(h *History) {
	if h.forgotten == 0 && len(h.list) == 0 {
		return
	}
	e.b = append(e.b, historySection)
	e.uint(h.forgotten)
	e.uint(uint64(len(h.list)))
	for _, r := range h.list {
		e.uint(r.time)
		e.str(r.record)
	}
}

func (d *decoder) history() (h History) {
	if len(d.B) == 0 || d.B[0] != historySection {
		return h
	}
	d.U8()
	h.forgotten = d.Uvarint()
	for range d.Count(2, maxRevisions) {
		r := revision{d.Uvarint(), d.str()}
		if d.Err() != nil {
			return History{}
		}
		if _, err := decodeRevision(r); err != nil {
			d.Stop(err)
			return History{}
		}
		h.list = append(h.list, r)
	}
	if h.forgotten == 0 && len(h.list) == 0 {
		d.Stop(fmt.Errorf("%w: an empty history", ErrDamaged))
	}
	return h
}

func (s *State) droppedParts(name string) map[string]string {
	all := s.policyParts(name)
	maps.Copy(all, s.collectionPart(name))
	return all
}
