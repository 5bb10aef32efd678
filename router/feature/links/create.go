package links

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// create validates a link in both clusters before it changes either. If link.Retries is set, the cluster has no
// writes to keep aside, and an exact link replaces a merging one.
func (s *Service) create(ctx context.Context, v *placement.View, link placement.Link) error {
	link.Spec.TargetName = cmp.Or(link.Spec.TargetName, ownName(v))
	if err := cmp.Or(checkLink(s.view(), &link), checkSource(v, &link)); err != nil {
		return err
	}
	if old := v.Links.Primary(); old != nil && old.Name == link.Name && old.Spec.Users != link.Spec.Users {
		return rejected(&link, "it exists with another definition (to change whether users follow it, drop it first)")
	}
	conn, err := s.dial(ctx, &link.Spec.Source)
	if err != nil {
		return err
	}
	defer conn.Close()
	var reply api.PullReply
	call := func(action api.PullAction) error {
		pull := &api.PullRequest{Protocol: api.LinkProtocol, Action: action, Cluster: v.ClusterID, Source: link.Cluster, Link: link.Name, Spec: link.Spec}
		pull.Spec.Source = api.LinkSource{}
		if err := conn.Call(ctx, api.KindPull, pull, &reply); err != nil {
			return sourceError(&link, err)
		}
		link.Cluster, link.Spec.SourceName = reply.Cluster, reply.ClusterName
		return cmp.Or(checkName("cluster ID", reply.Cluster), checkName("cluster", reply.ClusterName))
	}
	link.Spec.Exact = coversEverything(&link.Spec)
	if err := call(api.PullCheck); err != nil {
		return err
	}
	why, err := s.whyNotExact(ctx, v, &link, &reply)
	if err != nil {
		return err
	}
	if link.Spec.Exact = why == ""; why != "" && (link.Spec.Users || link.Retries > 0) {
		return rejected(&link, "that needs an exact standby, and %s", why)
	}
	if link.Spec.Exact && isFormerCopy(&v.Links, link.Cluster) {
		link.Retries = 1
	}
	if _, err := s.add(ctx, link, true); err != nil {
		return err
	}
	if !link.Spec.Exact {
		if err := s.checkJoining(ctx, v, &link, &reply); err != nil {
			return err
		}
	}
	if err := call(api.PullOpen); err != nil {
		return err
	}
	if err := s.noteOpened(ctx, &link, reply.Through); err != nil {
		return err
	}
	if _, err := s.add(ctx, link, false); err != nil || !link.Spec.Exact || mutant.On(mutant.StandbyBeginsEarly) {
		return err
	}
	return s.awaitNames(ctx)
}

// awaitNames waits for the drops and renames that have begun. A former primary may have accepted them just before it
// became a standby.
func (s *Service) awaitNames(ctx context.Context) error {
	_, err := s.e.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		for c := range v.Collections.Unsettled() {
			if c.Renaming != nil || isEnding(c) {
				return false
			}
		}
		return true
	})
	if err != nil {
		return api.Refuse(api.CodeOutcomeUnknown, "the link exists, but a drop or rename has not ended in time (repeat the request)")
	}
	return nil
}

func coversEverything(spec *api.LinkSpec) bool {
	isFiltered := slices.ContainsFunc(spec.Collections, func(c api.LinkCollection) bool { return len(c.Filter) > 0 })
	return spec.Standby && spec.All && !spec.NoDefinitions && !isFiltered
}

// whyNotExact returns why a link has to merge, or "".
func (s *Service) whyNotExact(ctx context.Context, v *placement.View, link *placement.Link, source *api.PullReply) (string, error) {
	switch {
	case !coversEverything(&link.Spec):
		return "the link is not that of a standby with all collections, documents and definitions", nil
	case v.Level < placement.Level5 || !source.Exact:
		return "both clusters need cluster level 5 (upgrade all nodes, then run idb cluster finalize)", nil
	case link.Spec.Users && len(v.Users) == 0:
		return "this cluster needs an administrator before it can follow the source's users (see idb user create)", nil
	}
	mayReplace := link.Retries > 0 || source.Received != 0 || isFormerCopy(&v.Links, link.Cluster)
	for i := range v.Links.All {
		other := &v.Links.All[i]
		isSame := other.Name == link.Name && !other.Outgoing
		switch {
		case !other.Exists():
		case isSame && other.Spec.Exact:
			mayReplace = mayReplace || other.Cluster == link.Cluster
		case isSame && link.Retries == 0:
			return "the link exists as one that merges (convert it with idb link reseed)", nil
		case isSame || other.State == placement.LinkPromoted:
		case !other.Outgoing:
			return "this cluster is also the target of link " + other.Name + " (drop it first)", nil
		case other.Merges() && other.Cluster == link.Cluster:
			return "the source pulls from this cluster (first run idb link drop " + other.Name + " there)", nil
		}
	}
	if mayReplace {
		return "", nil
	}
	if isEmpty, err := s.isEmpty(ctx, v); err != nil || isEmpty {
		return "", err
	}
	return "this cluster has documents of its own (drop their collections first)", nil
}

// isFormerCopy reports whether the cluster has dropped its exact link from a source, and has had no other writer since.
// Whatever admits one clears Spec.Standby of the dropped link.
func isFormerCopy(all *placement.Links, source string) bool {
	return slices.ContainsFunc(all.All, func(l placement.Link) bool {
		return l.State == placement.LinkDropped && !l.Outgoing && l.Spec.Exact && l.Spec.Standby && l.Cluster == source
	})
}

func forgetFormerCopies(all *placement.Links) {
	for i := range all.All {
		if link := &all.All[i]; link.State == placement.LinkDropped && link.Spec.Exact {
			link.Spec.Standby = false
		}
	}
}

// hasJoined reports whether the target of an exact link has kept its own writes aside, and accepted none since.
func (s *Service) hasJoined(ctx context.Context, link *placement.Link) (bool, error) {
	p, _, err := s.loadProgress(ctx)
	pull := p.Pulls[linkPrefix(link)]
	return pull.Generation > 0 && pull.PromotedAt == 0, err
}

// reseed has a standby copy everything again, and waits until its job has begun.
func (s *Service) reseed(ctx context.Context, v *placement.View, name string) error {
	link, err := incoming(&v.Links, name)
	switch {
	case err != nil:
		return err
	case !v.Links.Standby || link.State == placement.LinkPromoting || link.State == placement.LinkPromoted:
		return rejected(link, "only a standby can be reseeded (idb link create --standby makes this cluster one)")
	case !link.Spec.Exact:
		return s.create(ctx, v, placement.Link{Name: name, Cluster: link.Cluster, Spec: link.Spec, Retries: 1})
	case link.State == placement.LinkPaused:
		return rejected(link, "it is paused (resume it first)")
	}
	if joined, err := s.hasJoined(ctx, link); !joined {
		return cmp.Or(err, rejected(link, "its first copy has not begun (see idb link status)"))
	}
	return s.retry(ctx, name)
}

// sourceError names the source in its error. Codes of the connection must not look like this cluster's.
func sourceError(link *placement.Link, err error) error {
	code, advice := router.CodeOf(err), ""
	if code == api.CodeUnsupported {
		advice = " (its version does not support links)"
	} else if strings.Contains(err.Error(), "requires a client certificate") {
		advice = " (a link gets its certificate from --target-cert, and the other direction from --source-cert)"
	}
	if code != api.CodeLinkRejected {
		code = api.CodeLinkConnection
	}
	return api.Refuse(code, "link %s: the source at %s: %v%s", link.Name, strings.Join(link.Spec.Source.Addresses, ", "), err, advice)
}

// add adds one end of a link, and waits until its collections are captured. A dry run returns the view
// that would result.
func (s *Service) add(ctx context.Context, link placement.Link, dryRun bool) (*placement.View, error) {
	v, err := s.refresh(ctx)
	if err != nil {
		return nil, err
	}
	link.ID = s.e.NewRequestID()
	link.ID.Time = max(link.ID.Time, v.Journal.Latest()) // see copyDroppedAt
	change := func(all *placement.Links) error { return s.addLink(v, all, link) }
	command, err := s.edit(v, "", "", change)
	if err != nil {
		return nil, err
	}
	if preview, result := v.Preview(command); dryRun || result.Err() != nil {
		return preview, result.Err()
	}
	if v, err = s.update(ctx, "create link", link.Name+" with cluster "+link.Cluster, change); err != nil {
		return nil, err
	}
	// Later writes must count as writes: a counter would take an increment for its value before the link.
	return v, s.awaitRunner(ctx, v.Links.Version)
}

// replaceForStandby removes the link that a new one replaces: one that a promotion has ended, or the merging link of
// a standby that is converted. It rejects a link that an exact standby cannot have.
func replaceForStandby(all *placement.Links, link *placement.Link) error {
	all.All = slices.DeleteFunc(all.All, func(old placement.Link) bool {
		if !old.Exists() || old.Name != link.Name || old.Outgoing != link.Outgoing || old.Outgoing && old.Cluster != link.Cluster {
			return false
		}
		if old.State == placement.LinkPromoted && old.Cluster == link.Cluster && link.Spec.Exact {
			link.ID, link.Retries = old.ID, old.Retries // its progress says when the cluster was promoted
		}
		return old.State == placement.LinkPromoted || old.Merges() && link.Retries > 0
	})
	if !link.Outgoing {
		forgetFormerCopies(all)
	}
	switch primary := all.Primary(); {
	case primary == nil:
	case link.Outgoing && link.Cluster == primary.Cluster:
		return rejected(link, "cluster %s is a standby of the target (promote it first)", all.Name)
	case !link.Outgoing && link.Name != primary.Name:
		return rejected(link, "this cluster is the exact standby of link %s, and can have no other source", primary.Name)
	}
	for i := range all.All {
		if old := &all.All[i]; link.Spec.Exact && !link.Outgoing && old.Outgoing && old.Exists() && old.Spec.Exact && old.Cluster == link.Cluster {
			old.State = placement.LinkPromoted
		}
	}
	return nil
}
