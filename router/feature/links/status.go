package links

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

const listedRecords = 100

// list describes the links from their stored records, so every node gives the same result.
func (s *Service) list(ctx context.Context, v *placement.View, name string) (reply *api.LinksReply, err error) {
	reply = &api.LinksReply{Cluster: v.ClusterID, ClusterName: v.Links.Name, Standby: v.Links.Standby}
	if v.Links.Version == 0 {
		return reply, nil
	}
	p, _, err := s.loadProgress(ctx)
	if err != nil {
		return nil, err
	}
	if reply.Time, err = s.snapshot(ctx); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(v.Links.All, func(l placement.Link) bool { return l.Spec.Exact && l.Outgoing }) {
		reply.Time = max(reply.Time, v.Journal.Latest(), v.LastRevision()) // those come from the clocks of clients
	}
	if reply.ConflictCount, err = s.count(ctx, conflictPrefix); err != nil {
		return nil, err
	}
	for i := range v.Links.All {
		switch link := &v.Links.All[i]; {
		case link.State == placement.LinkForgotten || link.Outgoing && link.State == placement.LinkPromoted || name != "" && link.Name != name:
		case link.Outgoing || !link.Exists():
			peer, err := s.describePeer(ctx, link)
			if err != nil {
				return nil, err
			}
			reply.Peers = append(reply.Peers, peer)
		default:
			info, err := s.describeLink(ctx, link, p.Pulls[linkPrefix(link)])
			if err != nil {
				return nil, err
			}
			reply.Links = append(reply.Links, info)
		}
	}
	return reply, nil
}

func (s *Service) describeLink(ctx context.Context, link *placement.Link, p pullProgress) (info api.LinkInfo, err error) {
	info = api.LinkInfo{
		Name: link.Name, SourceCluster: link.Cluster, Addresses: link.Spec.Source.Addresses, Spec: link.Spec,
		Error: p.Error, ErrorCode: uint32(p.Code), Warnings: p.Warnings,
		Applied: p.Applied, LagMillis: p.LagMillis, Received: p.Received, Changes: p.Changes, Resyncs: p.Resyncs,
	}
	info.Spec.Source = api.LinkSource{}
	if p.Oversize {
		info.Warnings = append(slices.Clip(info.Warnings), "the source has documents that are too large to replicate")
	}
	wasExact := func(other placement.Link) bool { return other.Spec.Exact }
	if !link.Spec.Exact && coversEverything(&link.Spec) && slices.ContainsFunc(s.view().Links.All, wasExact) {
		info.Warnings = append(slices.Clip(info.Warnings), "this standby keeps its earlier documents, also those that the source has deleted (run idb link reseed)")
	}
	switch {
	case link.State == placement.LinkPaused:
		info.State, info.Error, info.ErrorCode = api.LinkPaused, "", 0
	case link.State == placement.LinkPromoting:
		info.State = api.LinkPromoting
	case link.State == placement.LinkPromoted:
		info.State, info.Error, info.ErrorCode, info.Warnings = api.LinkPromoted, "", 0, nil
	case p.Error != "":
		info.State = api.LinkFailing
	case p.Resyncing:
		info.State = api.LinkResync
	case p.Applied == 0 || p.PromotedAt != 0:
		info.State = api.LinkSnapshot
	default:
		info.State = api.LinkStreaming
	}
	// An idle link stores its progress after each wait.
	if silence := elapsed(max(p.Contact, link.ID.Time), s.now()); info.State != api.LinkStreaming || silence > 2*maxWait {
		info.LagMillis += uint64(silence.Milliseconds())
	}
	// A standby stores no progress while it waits for a change of its catalog, such as the build of an index.
	if p.Backlog && p.Applied != 0 {
		behind := elapsed(p.Applied, s.now())
		info.LagMillis = max(info.LagMillis, uint64(behind.Milliseconds()))
	}
	if info.State == api.LinkPromoted {
		info.Applied, info.LagMillis = p.Has, 0
		returned, err := s.hasReturned(ctx, link, p)
		if err != nil {
			return info, err
		}
		if returned { // the source has kept its last writes aside, and accepts no more
			info.Applied = max(p.Has, s.now())
		}
	}
	if link.Spec.Exact {
		info.Parked, err = s.count(ctx, asidePrefix(link.Name)+"parked/")
	} else if p.Parked > 0 {
		info.Parked, err = s.count(ctx, linkPrefix(link)+"parked/")
	}
	return info, err
}

func (s *Service) describePeer(ctx context.Context, link *placement.Link) (api.LinkPeer, error) {
	var record peerRecord
	_, err := s.load(ctx, linkPrefix(link)+"peer", &record)
	peer := api.LinkPeer{Link: link.Name, Cluster: link.Cluster, ClusterName: link.ClusterName(), Passed: record.Passed, Contact: record.Contact}
	switch {
	case !link.Exists():
		peer.State = api.LinkDropped
	case record.isAway(link, s.now()):
		peer.State = api.LinkAway
	default:
		peer.State = api.LinkStreaming
	}
	return peer, err
}

// count counts the documents of api.LinkRecords that have a prefix.
func (s *Service) count(ctx context.Context, prefix string) (uint64, error) {
	reply, e := s.node.Count(ctx, &api.CountRequest{Collection: api.LinkRecords, Prefix: prefix})
	switch {
	case e == nil:
		return reply.Count, nil
	case e.Code == api.CodeCollectionNotFound:
		return 0, nil
	}
	return 0, e
}

// listRecords returns a page of api.LinkRecords. after and next are IDs without the prefix.
func (s *Service) listRecords(ctx context.Context, prefix, after string) (docs []api.Document, next string, err error) {
	if len(after) > 100 || strings.Trim(after, "0123456789abcdef/") != "" {
		return nil, "", api.Refuse(api.CodeBadCursor, "%.100q does not continue this list", after)
	}
	filter := encode(map[string]any{"_id": map[string]any{"$gt": prefix + after}})
	page, err := s.db.Find(ctx, &api.FindRequest{Collection: api.LinkRecords, Prefix: prefix, Filter: filter, Limit: listedRecords, MaxBytes: maxBytes})
	if router.CodeOf(err) == api.CodeCollectionNotFound {
		return nil, "", nil
	}
	if n := len(page.Docs); n == listedRecords || n > 0 && len(page.Cursor) > 0 {
		next = strings.TrimPrefix(page.Docs[n-1].ID, prefix)
	}
	return page.Docs, next, err
}
