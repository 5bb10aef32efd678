package links

import (
	"cmp"
	"regexp"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/fsm/merge"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
)

const (
	maxLinks          = 64 // ends in one cluster
	maxCollections    = 1000
	maxSpecBytes      = 256 << 10
	maxAbsenceSeconds = 10 * 24 * 3600
)

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,99}$`)

func checkName(of, name string) error {
	if !validName.MatchString(name) {
		return api.Refuse(api.CodeBadRequest, "invalid %s name %.40q: use 1 to 100 letters, digits, dots, underscores and hyphens, beginning with a letter or digit", of, name)
	}
	return nil
}

// ownName returns the name of this cluster, or its default.
func ownName(v *placement.View) string {
	return cmp.Or(v.Links.Name, v.ClusterID[:min(len(v.ClusterID), 8)])
}

// checkLink validates a definition by itself, without regard to other links.
func checkLink(v *placement.View, link *placement.Link) error {
	spec := &link.Spec
	if err := cmp.Or(checkName("link", link.Name), checkName("cluster", spec.TargetName), checkName("cluster", cmp.Or(spec.SourceName, "unnamed"))); err != nil {
		return err
	}
	switch {
	case !spec.All && len(spec.Collections) == 0:
		return api.Refuse(api.CodeBadRequest, "link %s has no collections", link.Name)
	case len(spec.Collections) > maxCollections || len(api.Append(nil, spec)) > maxSpecBytes:
		return api.Refuse(api.CodeBadRequest, "link %s: a link names at most %d collections, in %d bytes (link all collections)", link.Name, maxCollections, maxSpecBytes)
	case spec.MaxAbsenceSeconds > maxAbsenceSeconds:
		return api.Refuse(api.CodeBadRequest, "link %s: the maximum absence is at most ten days", link.Name)
	}
	named := map[string]bool{}
	for _, c := range spec.Collections {
		if e := router.CheckName(c.Name); e != nil {
			return e
		}
		if !router.InDatabase("", c.Name) || named[c.Name] {
			return api.Refuse(api.CodeBadCollection, "link %s: %s is a system collection, or is named twice", link.Name, c.Name)
		}
		named[c.Name] = true
		if _, err := merge.ParseRules(c.Rules); err != nil {
			return api.Refuse(api.CodeBadRequest, "link %s: %s: %v", link.Name, c.Name, err)
		}
		if _, err := engine.ParseJobFilter(v, c.Name, c.Filter, query.Options{Now: time.Now()}); err != nil {
			return api.Refuse(api.CodeBadQuery, "link %s: the filter of %s: %v", link.Name, c.Name, err)
		}
		if c.Owner != "" {
			if err := checkName("cluster", c.Owner); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkSource validates how the target of a link connects to its source.
func checkSource(v *placement.View, link *placement.Link) error {
	source := &link.Spec.Source
	switch {
	case len(source.Addresses) == 0:
		return api.Refuse(api.CodeBadRequest, "link %s: the source has no address", link.Name)
	case source.Cert == "" && source.Key == "":
		return nil
	case !source.TLS:
		return api.Refuse(api.CodeBadRequest, "link %s: a client certificate needs TLS", link.Name)
	case v.Level < placement.Level5:
		return api.Refuse(api.CodeUnsupported, "link %s: a client certificate needs cluster level 5 (upgrade all nodes, then run idb cluster finalize)", link.Name)
	}
	if _, err := certs.Presenting(source.CA, source.Cert, source.Key); err != nil {
		return api.Refuse(api.CodeBadRequest, "link %s: %v", link.Name, err)
	}
	return nil
}

func rejected(link *placement.Link, format string, args ...any) error {
	return api.Refuse(api.CodeLinkRejected, "link %s: "+format, append([]any{link.Name}, args...)...)
}

// addLink adds one end of a link to a copy of the links.
func (s *Service) addLink(v *placement.View, all *placement.Links, link placement.Link) error {
	own := &link.Spec.TargetName
	if link.Outgoing {
		own = &link.Spec.SourceName
	}
	*own = cmp.Or(*own, all.Name, ownName(v))
	switch {
	case all.Name != "" && all.Name != *own:
		return rejected(&link, "cluster %s cannot be renamed to %s", all.Name, *own)
	case link.Spec.SourceName == link.Spec.TargetName:
		return rejected(&link, "both clusters have the name %s", *own)
	}
	all.Name = *own
	if err := replaceForStandby(all, &link); err != nil {
		return err
	}
	for _, settings := range link.Spec.Collections {
		if c, exists := v.Collection(settings.Name); exists && whyNotReplicated(s.e.CopyRules(), c) != "" {
			return rejected(&link, "%s is %s", c.Name, whyNotReplicated(s.e.CopyRules(), c))
		}
	}
	for i := range all.All {
		other := &all.All[i]
		if other.Exists() && other.Name == link.Name && other.Outgoing == link.Outgoing && (!link.Outgoing || other.Cluster == link.Cluster) {
			source := link.Spec.Source
			link.Spec.Source = other.Spec.Source
			switch {
			case other.Cluster == link.Cluster && definition.Equal(&other.Spec, &link.Spec):
				other.Spec.Source = source
				return nil
			case !link.Outgoing:
				return rejected(&link, "it exists with another definition (choose another name, or drop it)")
			}
			other.State = placement.LinkDropped // its target could not report the drop
		}
		if err := checkAgainst(&link, other); err != nil {
			return err
		}
	}
	for c := range v.Collections.Prefixed("") { // the catalog does not check this, because older links may have one
		if c.Options.Capped() && link.HasSeveralWriters(c.Name) {
			return rejected(&link, "%s is capped, and a cap cannot hold while several clusters write the collection (give it an owner in the link)", c.Name)
		}
	}
	// The link takes over the tombstones that were kept for a dropped one.
	all.All = slices.DeleteFunc(all.All, func(other placement.Link) bool {
		return other.State == placement.LinkDropped && other.Cluster == link.Cluster && other.Outgoing == link.Outgoing && includes(&link, &other)
	})
	if len(all.All) >= maxLinks {
		return api.Refuse(api.CodeTooManyItems, "the cluster is the source or target of %d links, including dropped ones, which is the limit", len(all.All))
	}
	all.All = append(all.All, link)
	all.Standby = all.Standby || link.Spec.Standby && !link.Outgoing
	return nil
}

// includes reports whether a link covers every collection of another.
func includes(link, other *placement.Link) bool {
	return link.Spec.All || !other.Spec.All && !slices.ContainsFunc(other.Spec.Collections, func(c api.LinkCollection) bool {
		_, covered := link.Settings(c.Name)
		return !covered
	})
}

// checkAgainst rejects a link that contradicts another one of this cluster.
func checkAgainst(link, other *placement.Link) error {
	sameCluster := link.Cluster == other.Cluster
	switch {
	case other.State == placement.LinkForgotten && sameCluster:
		return rejected(link, "cluster %s was forgotten, and may have documents that were deleted since (link a new, empty cluster)", other.ClusterName())
	case other.State == placement.LinkForgotten:
		return nil
	case !sameCluster && link.ClusterName() == other.ClusterName():
		return rejected(link, "another cluster has the name %s (choose another name, or run idb link forget)", other.ClusterName())
	case !other.Exists():
		return nil
	}
	for _, c := range slices.Concat(link.Spec.Collections, other.Spec.Collections) {
		ours, covered := link.Settings(c.Name)
		theirs, shared := other.Settings(c.Name)
		switch {
		case !covered || !shared:
		case ours.Owner != theirs.Owner && !link.Spec.Standby && !other.Spec.Standby:
			return rejected(link, "%s has another owner in link %s", c.Name, other.Name)
		case len(ours.Rules) > 0 && len(theirs.Rules) > 0 && !slices.Equal(slices.Sorted(slices.Values(ours.Rules)), slices.Sorted(slices.Values(theirs.Rules))):
			return rejected(link, "%s has other merge rules in link %s", c.Name, other.Name)
		}
	}
	return nil
}
