package placement

import (
	"regexp"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// StagedPrefix begins the names under which an exact standby copies collections.
const StagedPrefix = api.TemporaryPrefix + "standby."

// IsMirrored reports whether an exact standby follows the collection of a name.
func IsMirrored(name string) bool {
	return !isSystem(name) || strings.HasPrefix(name, api.MigrationRecords)
}

var linkUser = regexp.MustCompile(`^link-.+-[0-9a-f]{8}-[a-z2-7]{6}$`)

// IsLinkUser reports whether a user or a role has the name that a client gives to that of a link. Each cluster
// keeps its own.
func IsLinkUser(name string) bool { return linkUser.MatchString(name) }

// IsFrozen reports whether the cluster is an exact standby, or the demoted primary of one. Only Mirror then changes
// its definitions.
func (l *Links) IsFrozen() bool {
	return l.Standby && slices.ContainsFunc(l.All, func(link Link) bool { return link.Exists() && link.Spec.Exact })
}

// Primary returns the exact link that the cluster follows, or nil.
func (l *Links) Primary() *Link {
	for i := range l.All {
		if link := &l.All[i]; link.Spec.Exact && !link.Outgoing && link.Exists() && link.State != LinkPromoted {
			return link
		}
	}
	return nil
}

func (l *Links) freezes(name string) bool {
	return l.IsFrozen() && (IsMirrored(name) || strings.HasPrefix(name, StagedPrefix))
}

// forbids reports whether a command concerns a part of the catalog that belongs to the primary.
func (l *Links) forbids(c *Command) bool {
	if !l.IsFrozen() {
		return false
	}
	followsUsers := l.Primary() != nil && l.Primary().Spec.Users
	switch {
	case c.CreateCollection != nil, c.SetOptions != nil, c.SetPolicy != nil, c.SetAudit != nil, c.SetView != nil,
		c.CreateIndex != nil, c.DropIndex != nil, c.HideIndex != nil, c.ExpireIndex != nil, c.SetGlobal != nil:
		return l.freezes(c.traits().name)
	case c.SetAccess != nil:
		isOwn := IsLinkUser(c.SetAccess.User.Name) || IsLinkUser(c.SetAccess.Role.Name) || c.SetAccess.Change == api.AccessRevokeCertificates
		return followsUsers && !isOwn
	case c.Provision != nil:
		return followsUsers
	}
	return c.SetPlugin != nil
}

// applyUnlessChanged accepts a command that changes nothing, such as the createIndexes at an application's start.
func (s *State) applyUnlessChanged(op operation) *Result {
	before := *s
	result := op.apply(s)
	if s.Catalog == before.Catalog {
		return result
	}
	*s = before
	return reject(api.CodeWriteRejected, "this cluster is a read-only standby (make the change at the primary, or run idb link promote)")
}
