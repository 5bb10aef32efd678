package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

const (
	kindProvision = 102

	maxDirectoryEntries = 65_000 // a list of the protocol has at most 65,536
	maxDirectoryName    = 512    // bytes of an ID, a name or an external ID
	maxProfile          = 4 << 10
)

// Provision creates, changes or deletes an entry of the directory. It is applied at most once per Request. The
// catalog's history does not record it, because a provider's first synchronization would displace all else.
type Provision struct {
	Request api.RequestID
	Entry   api.DirectoryEntry // its Members are added to the group
	Version uint64             // of the stored entry that Entry was derived from; 0: it is new
	Remove  []string           // members that leave the group
	Delete  bool
}

func (c *Provision) apply(s *State) *Result {
	x, section := &c.Entry, SectionOf(&c.Entry)
	old := cmp.Or(s.Directory.Get(section, x.ID), &Provisioned{})
	if old.Version != c.Version || c.Delete && c.Version == 0 {
		return reject(api.CodeVersionConflict, "the entry was changed by another request (retry)")
	}
	next := s.Directory.clone()
	if c.Delete {
		next.remove(old)
	} else {
		if bad := s.badProvisioned(&next, x); bad != nil {
			return bad
		}
		stored := Provisioned{*x, old.Version, old.Activated}
		// Requests that only change members do not conflict with each other.
		if x.Name != old.Name || x.ExternalID != old.ExternalID || x.Status != old.Status || x.Profile != old.Profile {
			stored.Version = s.Catalog + 1
		}
		if old.Version == 0 || old.Status == api.DirectoryInactive {
			stored.Activated = stored.Version
		}
		for _, user := range c.Remove {
			next.link(section, x.ID, user, false)
		}
		next.put(stored)
	}
	s.Directory = next
	s.Catalog++
	return &Result{}
}

// badProvisioned rejects an entry that cannot be stored in a directory.
func (s *State) badProvisioned(d *Directory, x *api.DirectoryEntry) *Result {
	section := SectionOf(x)
	p, ok := s.Provider(x.Provider)
	if !ok || p.SCIM == "" {
		return reject(api.CodeNotFound, "there is no provider %s that uses SCIM (idb provider set --scim)", x.Provider)
	}
	if bad := d.badEntry(x); bad != nil {
		return bad
	}
	other := func(found *Provisioned) bool { return found.ID != x.ID }
	byExternalID := !x.Group && p.SCIM == api.SCIMExternalID
	switch {
	case slices.ContainsFunc(d.Find(section, ByName, x.Name), other):
		return reject(api.CodeAlreadyExists, "the name %q is in use", x.Name)
	case byExternalID && slices.ContainsFunc(d.Find(section, ByExternalID, x.ExternalID), other):
		return reject(api.CodeAlreadyExists, "another user has the externalId %q", x.ExternalID)
	case d.entries.Len() >= maxDirectoryEntries && d.Get(section, x.ID) == nil:
		return reject(api.CodeTooManyItems, "the cluster has %d provisioned users and groups, which is the limit", maxDirectoryEntries)
	}
	return nil
}

// badEntry rejects an entry that would break the index.
func (d *Directory) badEntry(x *api.DirectoryEntry) *Result {
	for _, text := range []string{x.ID, x.Name, x.ExternalID} {
		if len(text) > maxDirectoryName || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' }) {
			return reject(api.CodeBadRequest, "a name or an ID has at most %d bytes, and no control characters", maxDirectoryName)
		}
	}
	switch {
	case x.ID == "" || x.Name == "":
		return reject(api.CodeBadRequest, "a user or group needs a name")
	case len(x.Profile) > maxProfile:
		return reject(api.CodeBadRequest, "the attributes of a user have at most %d bytes", maxProfile)
	}
	for _, id := range x.Members {
		if !x.Group || d.Get(Section{Provider: x.Provider}, id) == nil {
			return reject(api.CodeBadRequest, "the member %.100q is not a provisioned user (groups cannot be nested)", id)
		}
	}
	return nil
}

// restoreDirectory adds the entries of a backup.
func (s *State) restoreDirectory(all []api.DirectoryEntry) *Result {
	next := s.Directory.clone()
	for _, groups := range []bool{false, true} {
		for _, x := range all {
			if p, ok := s.Provider(x.Provider); x.Group != groups || !ok || p.SCIM == "" {
				continue // a point-in-time restore can have entries of a later provider
			}
			if bad := s.badProvisioned(&next, &x); bad != nil {
				return bad
			}
			next.put(Provisioned{x, s.Catalog + 1, s.Catalog + 1})
		}
	}
	s.Directory = next
	return &Result{}
}

func (c *Provision) describe(s *State) (action, collection, detail string) {
	x := &c.Entry
	action = "provision"
	switch {
	case c.Delete:
		action = "deprovision"
	case x.Status == api.DirectoryInactive:
		action = "deactivate"
	}
	if !x.Group {
		return action + " user", "", fmt.Sprintf("%s:%s, external ID %q", x.Provider, x.Name, x.ExternalID)
	}
	detail = fmt.Sprintf("%s:%s, %d added, %d removed", x.Provider, x.Name, len(x.Members), len(c.Remove))
	for i, ids := range [][]string{x.Members, c.Remove} {
		for _, id := range ids[:min(len(ids), 100)] { // more do not fit in a record
			if user := s.Directory.Get(Section{Provider: x.Provider}, id); user != nil {
				detail += fmt.Sprintf(", %c%s", "+-"[i], user.Name)
			}
		}
	}
	return action + " group", "", detail
}

func (c *Provision) fields(f *codec) {
	f.request(&c.Request)
	f.directoryEntry(&c.Entry)
	number(f, &c.Version)
	f.texts(&c.Remove)
	f.bool(&c.Delete)
}

func (c *Provision) traits() traits {
	return traits{
		kind: kindProvision, version: accessVersion, level: Level4,
		request: &c.Request, name: c.Entry.ID, grows: true,
	}
}
