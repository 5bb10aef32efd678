package links

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
)

// closeTimeout bounds the attempt to tell a source that its link was dropped.
const closeTimeout = 3 * time.Second

func authorize(user *engine.Session, action api.LinksAction) error {
	switch action {
	case api.LinksList:
		return user.Require(api.RightOperate|api.RightMonitor, "")
	case api.LinksConflicts, api.LinksResolve: // they need permissions on the collection
		return nil
	case api.LinksCreate, api.LinksReseed: // a link writes to any collection, and makes the nodes connect to any address
		return cmp.Or(user.Require(api.RightUsers, ""), user.Require(api.RightOperate, ""))
	}
	return user.Require(api.RightOperate, "")
}

func (s *Service) administer(ctx context.Context, user *engine.Session, req *api.LinksRequest) (*api.LinksReply, error) {
	if err := authorize(user, req.Action); err != nil {
		return nil, err
	}
	ctx, cancel := s.e.WithDeadline(ctx)
	defer cancel()
	v, err := s.refresh(ctx)
	if err != nil {
		return nil, err
	}
	switch req.Action {
	case api.LinksList:
		if req.Name != "" && !slices.ContainsFunc(v.Links.All, func(l placement.Link) bool { return l.Name == req.Name && l.Exists() }) {
			return nil, api.Refuse(api.CodeLinkNotFound, "there is no link %.100q (see idb link list)", req.Name)
		}
		return s.list(ctx, v, req.Name)
	case api.LinksParked:
		prefix, err := parkedPrefix(&v.Links, req.Name)
		if err != nil {
			return nil, err
		}
		reply, err := s.listParked(ctx, user, prefix, req.After)
		if err != nil {
			return nil, err
		}
		return reply, recordReads(s, user, api.KindLinks, reply.Parked, func(c api.ParkedChange) string { return c.Collection })
	case api.LinksConflicts:
		reply, err := s.listConflicts(ctx, user, req)
		if err != nil {
			return nil, err
		}
		return reply, recordReads(s, user, api.KindLinks, reply.Conflicts, func(c api.Conflict) string { return c.Collection })
	case api.LinksResolve:
		return &api.LinksReply{}, s.resolve(ctx, user, req)
	case api.LinksCreate:
		err = s.create(ctx, v, placement.Link{Name: req.Name, Spec: req.Spec})
	case api.LinksReseed:
		err = s.reseed(ctx, v, req.Name)
	case api.LinksDiscard:
		err = s.discard(ctx, v, req.Name)
	case api.LinksDrop:
		err = s.drop(ctx, v, req.Name)
	case api.LinksPause:
		err = s.setState(ctx, "pause link", req.Name, placement.LinkPaused)
	case api.LinksResume:
		err = s.setState(ctx, "resume link", req.Name, placement.LinkActive)
	case api.LinksPromote:
		err = s.promote(ctx, v)
	case api.LinksDemote:
		err = s.setStandby(ctx, "demote cluster", true)
	case api.LinksRetry:
		err = s.retryMerging(ctx, v, req.Name)
	case api.LinksForget:
		err = s.forget(ctx, req.Name)
	default:
		err = api.Refuse(api.CodeBadRequest, "unknown action %d on links", req.Action)
	}
	if err != nil {
		return nil, err
	}
	return s.list(ctx, s.view(), "")
}

// edit returns the command for a change of the links.
func (s *Service) edit(v *placement.View, action, detail string, change func(*placement.Links) error) (placement.Command, error) {
	if v.Level < placement.Level4 {
		return placement.Command{}, api.Refuse(api.CodeUnsupported, "links need cluster level 4, and cluster %s has level %d (upgrade all nodes, then run idb cluster finalize)", v.ClusterID, v.Level)
	}
	set := &placement.SetLinks{Request: s.e.NewRequestID(), Action: action, Detail: detail, Links: v.Links}
	set.Links.All = slices.Clone(set.Links.All)
	return placement.Command{SetLinks: set}, change(&set.Links)
}

// update changes the links, and waits until the shard groups know which collections are read-only.
func (s *Service) update(ctx context.Context, action, detail string, change func(*placement.Links) error) (*placement.View, error) {
	ctx, cancel := s.e.WithDeadline(ctx)
	defer cancel()
	for {
		v, err := s.refresh(ctx)
		if err != nil {
			return nil, err
		}
		command, err := s.edit(v, action, detail, change)
		if err != nil {
			return nil, err
		}
		_, e := s.e.ProposeCatalog(ctx, router.Subject{}, command.SetLinks.Request, router.FixedCommand(command))
		if e == nil {
			return s.awaitFences(ctx, v.Links.Version+1)
		} else if e.Code != api.CodeVersionConflict {
			return nil, e
		}
	}
}

// changesLater reports whether a standby will get a change that has begun: a rename, a drop or a unique index.
func changesLater(c *placement.Collection) bool {
	isBuilding := func(x placement.Index) bool { return x.Spec.Unique && len(x.Building) > 0 }
	return c.Renaming != nil || isEnding(c) || !c.Dropping() && slices.ContainsFunc(c.Indexes, isBuilding)
}

// awaitFences includes, after a demotion, the changes that began before it.
func (s *Service) awaitFences(ctx context.Context, version uint64) (*placement.View, error) {
	v, err := s.e.Opts.Placement.WaitFor(ctx, func(v *placement.View) bool {
		isDemoted := v.Links.IsFrozen() && v.Links.Primary() == nil && !mutant.On(mutant.StandbyFenceEarly)
		for c := range v.Collections.Unsettled() {
			if isDemoted && changesLater(c) || len(c.Unheard) > 0 && !c.Dropping() {
				return false
			}
		}
		return v.Links.Version >= version
	})
	if err != nil {
		return nil, api.Refuse(api.CodeOutcomeUnknown, "the change of the links is committed, but some shard groups did not confirm it in time (repeat the request)")
	}
	return v, nil
}

// awaitRunner waits until the job runs a version of the links. An earlier runner can then commit nothing.
func (s *Service) awaitRunner(ctx context.Context, version uint64) error {
	return await(ctx, func() (bool, error) {
		p, _, err := s.loadProgress(ctx)
		return p.Version >= version, err
	})
}

func (s *Service) setState(ctx context.Context, action, name string, state placement.LinkState) error {
	v, err := s.update(ctx, action, name, func(all *placement.Links) error {
		link, err := incoming(all, name)
		if err == nil && link.State != placement.LinkPromoted { // it pulls nothing in either state
			link.State = state
		}
		return err
	})
	if err != nil || state != placement.LinkPaused {
		return err
	}
	return s.awaitRunner(ctx, v.Links.Version)
}

// drop ends a link at its target, or else at its source, whose target may be gone.
func (s *Service) drop(ctx context.Context, v *placement.View, name string) error {
	target, notIncoming := incoming(&v.Links, name)
	var isCopy bool
	var err error
	if notIncoming == nil && target.Spec.Exact {
		if isCopy, err = s.hasJoined(ctx, target); err != nil {
			return err
		}
	}
	var dropped []placement.Link
	_, err = s.update(ctx, "drop link", name, func(all *placement.Links) error {
		dropped = nil
		for i := range all.All {
			if link := &all.All[i]; link.Name == name && link.Exists() && link.Outgoing == (notIncoming != nil) {
				dropped = append(dropped, *link)
				link.State, link.Spec.Source = placement.LinkDropped, api.LinkSource{}
				if link.Spec.Exact {
					link.Spec.Standby = isCopy && all.Standby // see isFormerCopy
				}
			}
		}
		if len(dropped) == 0 && !slices.ContainsFunc(all.All, func(l placement.Link) bool { return l.Name == name }) {
			return notIncoming
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i := range dropped {
		s.release(ctx, v.ClusterID, &dropped[i])
	}
	return nil
}

// release frees what a dropped link has used. What fails expires, or is visible in the source's status.
func (s *Service) release(ctx context.Context, self string, link *placement.Link) {
	_ = s.deleteRecords(ctx, linkPrefix(link))
	if link.Outgoing {
		_ = s.changeLease(ctx, link, 0, 0)
		return
	}
	_ = s.deleteRecords(ctx, openedID(link))
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	if conn, err := s.dial(ctx, &link.Spec.Source); err == nil {
		defer conn.Close()
		req := &api.PullRequest{Protocol: api.LinkProtocol, Action: api.PullClose, Cluster: self, Source: link.Cluster, Link: link.Name}
		_ = conn.Call(ctx, api.KindPull, req, new(api.PullReply))
	}
}

func (s *Service) setStandby(ctx context.Context, action string, standby bool) error {
	_, err := s.update(ctx, action, "", func(all *placement.Links) error {
		if standby && !hasLinks(all) {
			return api.Refuse(api.CodeLinkNotFound, "a cluster without links cannot become a standby (see idb link create)")
		}
		if all.Standby = standby; !standby {
			forgetFormerCopies(all)
		}
		return nil
	})
	return err
}

// retryMerging rejects the retry of what an exact standby has kept aside.
func (s *Service) retryMerging(ctx context.Context, v *placement.View, name string) error {
	if !keepsAside(&v.Links, name) {
		return s.retry(ctx, name)
	}
	if kept, err := s.count(ctx, asidePrefix(name)); err != nil || kept == 0 {
		return err
	}
	return api.Refuse(api.CodeLinkRejected, "link %s: an exact standby never applies the writes that it has kept aside "+
		"(repeat those that you need at the primary, then run idb link parked --discard)", name)
}

func (s *Service) discard(ctx context.Context, v *placement.View, name string) error {
	if keepsAside(&v.Links, name) {
		_, err := s.update(ctx, "discard parked changes", name, func(*placement.Links) error { return nil }) // for the audit log
		if err != nil {
			return err
		}
		return s.deleteRecords(ctx, asidePrefix(name))
	}
	link, err := incoming(&v.Links, name)
	if err != nil {
		return err
	}
	return rejected(link, "its parked changes can only be retried, or the clusters would differ")
}

// retry has the job retry the parked changes, or reseed an exact standby, and waits for that.
func (s *Service) retry(ctx context.Context, name string) error {
	var link *placement.Link
	_, err := s.update(ctx, "retry link", name, func(all *placement.Links) (err error) {
		if link, err = incoming(all, name); err == nil {
			link.Retries++
		}
		return err
	})
	if err != nil {
		return err
	}
	return await(ctx, func() (bool, error) {
		p, _, err := s.loadProgress(ctx)
		return p.Pulls[linkPrefix(link)].Retries >= link.Retries, err
	})
}

func (s *Service) forget(ctx context.Context, cluster string) error {
	_, err := s.update(ctx, "forget cluster", cluster, func(all *placement.Links) error {
		err := error(api.Refuse(api.CodeLinkNotFound, "this cluster has never had a link with cluster %.100q (see idb link list)", cluster))
		for i := range all.All {
			switch link := &all.All[i]; {
			case link.ClusterName() != cluster && link.Cluster != cluster:
			case link.Exists():
				return api.Refuse(api.CodeLinkRejected, "cluster %s still has the link %s (drop it first)", cluster, link.Name)
			default:
				link.State, link.Spec.Collections, err = placement.LinkForgotten, nil, nil
			}
		}
		return err
	})
	return err
}
