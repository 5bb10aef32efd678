package placement

import (
	"iter"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/cow"
)

// Directory has the users and groups that identity providers have provisioned with SCIM. A lookup, and a
// change of one entry or membership, takes O(log n) steps.
type Directory struct {
	entries cow.Map[string, *Provisioned] // by section and ID
	// index has a key for each name, external ID, and direction of a membership. See indexKey.
	index cow.Map[string, bool]
	bytes int // its part of State.size
}

// Provisioned is a stored entry. It is immutable, and its Members are in the index instead.
type Provisioned struct {
	api.DirectoryEntry
	Version   uint64 // of the catalog at the last change of its attributes
	Activated uint64 // Version when it last became active; earlier logins have ended
}

// Section is the users or the groups of one provider.
type Section struct {
	Provider string
	Groups   bool
}

// SectionOf returns the section of an entry.
func SectionOf(x *api.DirectoryEntry) Section { return Section{x.Provider, x.Group} }

func (s Section) other() Section { return Section{s.Provider, !s.Groups} }

func (s Section) key(rest string) string {
	if s.Groups {
		return s.Provider + "/g" + rest
	}
	return s.Provider + "/u" + rest
}

// Attribute is something by which entries are found.
type Attribute string

// Indexed attributes.
const (
	ByName       Attribute = "n" // ignores the case of ASCII letters
	ByExternalID Attribute = "x"
	ByMembership Attribute = "m" // the ID of a user finds groups, and that of a group finds users
)

func (s Section) indexKey(by Attribute, value, id string) string {
	if by == ByName { // not strings.ToLower: Unicode's tables differ between builds
		folded := []byte(value)
		for i, c := range folded {
			if 'A' <= c && c <= 'Z' {
				folded[i] += 'a' - 'A'
			}
		}
		value = string(folded)
	}
	return s.key(string(by) + value + "\x00" + id)
}

// Get returns an entry, or nil.
func (d *Directory) Get(s Section, id string) *Provisioned { return d.entries.Get(s.key(id)) }

// All yields the entries of a section in the order of their IDs.
func (d *Directory) All(s Section) iter.Seq[*Provisioned] {
	return func(yield func(*Provisioned) bool) {
		for _, x := range d.entries.From(s.key("")) {
			if SectionOf(&x.DirectoryEntry) != s || !yield(x) {
				return
			}
		}
	}
}

// Find returns the entries that have a value, in the order of their IDs.
func (d *Directory) Find(s Section, by Attribute, value string) (found []*Provisioned) {
	prefix := s.indexKey(by, value, "")
	for key := range d.index.From(prefix) {
		id, ok := strings.CutPrefix(key, prefix)
		if !ok {
			break
		}
		found = append(found, d.Get(s, id))
	}
	return found
}

// Members returns the IDs of a group's users.
func (d *Directory) Members(group *api.DirectoryEntry) (ids []string) {
	for _, user := range d.Find(Section{Provider: group.Provider}, ByMembership, group.ID) {
		ids = append(ids, user.ID)
	}
	return ids
}

// Export returns all entries with their members.
func (d *Directory) Export() (all []api.DirectoryEntry) {
	for _, x := range d.entries.All() {
		all = append(all, d.withMembers(x))
	}
	return all
}

func (d *Directory) withMembers(x *Provisioned) api.DirectoryEntry {
	entry := x.DirectoryEntry
	if x.Group {
		entry.Members = d.Members(&entry)
	}
	return entry
}

// clone returns a directory that put, remove and link may change.
func (d *Directory) clone() Directory { return Directory{d.entries.Clone(), d.index.Clone(), d.bytes} }

// put stores an entry, and adds its Members to those that it has.
func (d *Directory) put(x Provisioned) {
	s := SectionOf(&x.DirectoryEntry)
	if old := d.Get(s, x.ID); old != nil {
		d.unindex(old)
	}
	for _, user := range x.Members {
		d.link(s, x.ID, user, true)
	}
	x.Members = nil
	d.entries.Set(s.key(x.ID), &x)
	d.index.Set(s.indexKey(ByName, x.Name, x.ID), true)
	if x.ExternalID != "" {
		d.index.Set(s.indexKey(ByExternalID, x.ExternalID, x.ID), true)
	}
	d.bytes += x.size()
}

// remove deletes an entry and its memberships.
func (d *Directory) remove(x *Provisioned) {
	s := SectionOf(&x.DirectoryEntry)
	for _, other := range d.Find(s.other(), ByMembership, x.ID) {
		d.link(s, x.ID, other.ID, false)
	}
	d.unindex(x)
	d.entries.Delete(s.key(x.ID))
}

func (d *Directory) unindex(x *Provisioned) {
	s := SectionOf(&x.DirectoryEntry)
	d.index.Delete(s.indexKey(ByName, x.Name, x.ID))
	d.index.Delete(s.indexKey(ByExternalID, x.ExternalID, x.ID))
	d.bytes -= x.size()
}

// link adds or removes the membership between an entry of s and one of the other section.
func (d *Directory) link(s Section, id, other string, member bool) {
	keys := []string{s.indexKey(ByMembership, other, id), s.other().indexKey(ByMembership, id, other)}
	if d.index.Has(keys[0]) == member {
		return
	}
	size := 1 + max(len(id), len(other))
	for _, key := range keys {
		if member {
			d.index.Set(key, true)
		} else {
			d.index.Delete(key)
		}
	}
	if !member {
		size = -size
	}
	d.bytes += size
}

// size does not depend on Status, so that a full catalog still accepts a deactivation.
func (x *Provisioned) size() int {
	const numbers = 20 // bytes for lengths, flags and versions
	return numbers + len(x.Provider) + len(x.ID) + len(x.Name) + len(x.ExternalID) + len(x.Profile)
}

// removeProvider deletes the entries of a provider.
func (d *Directory) removeProvider(name string) {
	for _, s := range []Section{{name, true}, {name, false}} {
		for _, x := range slices.Collect(d.All(s)) {
			d.remove(x)
		}
	}
}

func (f *codec) directoryEntry(x *api.DirectoryEntry) {
	f.text(&x.Provider, &x.ID, &x.Name, &x.ExternalID, &x.Profile)
	f.bool(&x.Group)
	number(f, &x.Status)
	f.texts(&x.Members)
}

// directorySection precedes the history in the record of a state that has a directory.
const directorySection = 102

func (f *codec) directory(dir *Directory) {
	if !f.section(directorySection, dir.entries.Len() > 0) {
		return
	}
	all := make([]Provisioned, 0, dir.entries.Len())
	for _, x := range dir.entries.All() {
		all = append(all, Provisioned{dir.withMembers(x), x.Version, x.Activated})
	}
	each(f, &all, func(x *Provisioned) {
		f.directoryEntry(&x.DirectoryEntry)
		number(f, &x.Version, &x.Activated)
	})
	if !f.decoding {
		return
	}
	for _, x := range slices.Backward(all) { // users before groups
		if dir.badEntry(&x.DirectoryEntry) != nil {
			f.in.Stop(ErrDamaged)
			return
		}
		dir.put(x)
	}
}
