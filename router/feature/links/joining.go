package links

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// restoredAge is how much older than every collection a document must be to count as restored. It exceeds
// the difference between the nodes' clocks.
const restoredAge = 5 * time.Second

// checkJoining rejects a new link for what only both clusters together know.
func (s *Service) checkJoining(ctx context.Context, v *placement.View, link *placement.Link, source *api.PullReply) error {
	own := mentionedClusters(&v.Links)
	known := slices.Concat(own, source.Clusters, []string{link.Spec.SourceName, link.Spec.TargetName})
	for _, name := range namedClusters(&link.Spec) {
		if !slices.Contains(known, name) {
			return rejected(link, "%.100q is neither %s nor %s, nor a cluster in their links (correct the name, or link that cluster first)", name, link.Spec.SourceName, link.Spec.TargetName)
		}
	}
	// Backups have no merge states, so the documents would count as new ones.
	const why = "%s in cluster %s was restored from a backup, and cluster %s has had links: deleted documents could return, and counters count twice (link an empty cluster, which then receives the documents)"
	if source.Restored != "" && len(own) > 0 {
		return rejected(link, why, source.Restored, link.Spec.SourceName, link.Spec.TargetName)
	}
	restored, err := s.restoredCollection(ctx, v, &link.Spec)
	if restored != "" && len(source.Clusters) > 0 {
		return rejected(link, why, restored, link.Spec.TargetName, link.Spec.SourceName)
	}
	return err
}

// namedClusters returns the owners and the preferred clusters of a link.
func namedClusters(spec *api.LinkSpec) (names []string) {
	for _, c := range spec.Collections {
		if c.Owner != "" {
			names = append(names, c.Owner)
		}
		for _, rule := range c.Rules {
			if name, ok := strings.CutPrefix(rule[strings.LastIndexByte(rule, '=')+1:], "prefer:"); ok {
				names = append(names, name)
			}
		}
	}
	return names
}

// mentionedClusters returns the clusters that present and former links lead to or name.
func mentionedClusters(all *placement.Links) (names []string) {
	for i := range all.All {
		names = append(append(names, all.All[i].ClusterName()), namedClusters(&all.All[i].Spec)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// restoredCollection returns a collection of a link whose first page has a document that is older than the
// cluster's collections. It returns "" if there is none, or if the cluster has had links.
func (s *Service) restoredCollection(ctx context.Context, v *placement.View, spec *api.LinkSpec) (string, error) {
	if len(v.Links.All) > 0 {
		return "", nil
	}
	oldest := uint64(math.MaxUint64)
	for c := range v.Collections.All() {
		oldest = min(oldest, c.CreatedAt)
	}
	for _, name := range s.Collections(v, spec) {
		page, err := s.db.Find(ctx, &api.FindRequest{Collection: name, Limit: listedRecords, MaxBytes: maxBytes})
		if err != nil {
			return "", err
		}
		if slices.ContainsFunc(page.Docs, func(d api.Document) bool { return elapsed(d.CreatedAt, oldest) > restoredAge }) {
			return name, nil
		}
	}
	return "", nil
}
