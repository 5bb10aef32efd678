package links

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
)

const (
	// verifyPage is how many documents one request compares, and digestBytes how much it reads for them.
	verifyPage  = api.MaxItems / 2
	digestBytes = 64 << 20
	// settleTime bounds the wait for the changes in flight, and settlePoll is the pause between two checks.
	settleTime = 10 * time.Second
	settlePoll = 50 * time.Millisecond
)

// verification compares the two sides of a link, at its target.
//
// Under load, documents differ while their changes are in flight. So a difference counts only if neither
// version changes during two complete exchanges. One is not enough: a document may arrive and be deleted
// meanwhile, and only the second exchange takes that delete to the other side.
type verification struct {
	*Service
	name   string
	source Conn
	base   api.LinkDigestsRequest
}

// versionPair has the digests of a document on both sides. A zero digest means that it does not exist.
type versionPair struct{ source, target api.DocumentDigest }

// difference returns the kind of difference, or nothing if both sides are equal.
func (p versionPair) difference() string {
	switch {
	case p.source.Time != 0 && p.target.Time == 0:
		return api.LinkMissing
	case p.source.Time == 0 && mutant.On(mutant.LinkExtraUnseen):
	case p.source.Time == 0 && p.target.Time != 0:
		return api.LinkExtra
	case p.source.Digest != p.target.Digest:
		return api.LinkDifferent
	}
	return ""
}

// digestPage has both sides of a range of IDs.
type digestPage struct {
	pairs map[string]versionPair
	end   string // the last ID of the range; empty: it ends with the collection
}

func (p *digestPage) covers(id string) bool { return p.end == "" || id <= p.end }

func (s *Service) verify(ctx context.Context, user *engine.Session, req *api.LinkVerifyRequest) (*api.LinkVerifyReply, error) {
	conn, spec, err := s.Connect(ctx, req.Name)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if spec.Exact && s.view().Links.Primary() == nil {
		return nil, api.Refuse(api.CodeLinkRejected, "link %s has ended with a promotion (verify at the standby)", req.Name)
	}
	spec.Source = api.LinkSource{}
	v := &verification{Service: s, name: req.Name, source: conn, base: api.LinkDigestsRequest{Spec: *spec}}
	_, source, err := v.positions(ctx)
	if err != nil {
		return nil, err
	}
	from, after, _ := strings.Cut(string(req.Cursor), "\x00")
	names := append(source.Collections, s.Collections(s.view(), spec)...)
	names = slices.DeleteFunc(names, func(name string) bool { return name < from })
	slices.Sort(names)
	if names = slices.Compact(names); len(names) == 0 {
		return &api.LinkVerifyReply{}, nil
	}
	// The result names documents, so a permission that a policy or a prefix narrows is not enough.
	if scope := s.e.Auth.ScopeOf(user.Principal()); !scope.Has(api.RightRead, names[0]) || scope.Restricted(names[0]) {
		return nil, auth.Denial(scope.User(), api.RightRead, names[0])
	}
	if v.base.Collection = names[0]; names[0] == from {
		v.base.After = after
	}
	reply, end, err := v.compare(ctx)
	switch {
	case err != nil:
		return nil, err
	case end != "":
		reply.Cursor = []byte(names[0] + "\x00" + end)
	case len(names) > 1:
		reply.Cursor = []byte(names[1])
	}
	return reply, nil
}

// compare compares one page, and returns its last ID unless the collection ends with it.
func (v *verification) compare(ctx context.Context) (reply *api.LinkVerifyReply, end string, err error) {
	first, err := v.read(ctx, verifyPage)
	if err != nil {
		return nil, "", err
	}
	reply = &api.LinkVerifyReply{Compared: uint64(len(first.pairs))}
	suspects := first.pairs
	maps.DeleteFunc(suspects, func(_ string, p versionPair) bool { return p.difference() == "" })
	for exchange := 0; exchange < 2 && len(suspects) > 0; exchange++ {
		if err := v.settle(ctx); err != nil {
			return nil, "", err
		}
		again, err := v.read(ctx, 2*verifyPage) // the range may have grown
		if err != nil {
			return nil, "", err
		}
		for id, before := range suspects {
			now := again.pairs[id]
			if now == before {
				continue
			}
			delete(suspects, id)
			if !again.covers(id) || now.difference() != "" {
				reply.Compared--
				reply.Changing++
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(suspects)) {
		reply.Differences = append(reply.Differences, api.LinkDifference{Collection: v.base.Collection, Document: id, Kind: suspects[id].difference()})
	}
	return reply, first.end, nil
}

// read returns the digests of the range that both sides have reported completely.
func (v *verification) read(ctx context.Context, limit uint32) (*digestPage, error) {
	req := v.base
	req.Limit = limit
	var source api.LinkDigestsReply
	if err := v.source.Call(ctx, api.KindLinkDigests, &req, &source); err != nil {
		return nil, err
	}
	target, err := v.readDigests(ctx, &req)
	if err != nil {
		return nil, err
	}
	page := &digestPage{pairs: map[string]versionPair{}}
	for _, side := range []*api.LinkDigestsReply{&source, target} {
		if n := len(side.Documents); side.More && n > 0 && page.covers(side.Documents[n-1].Document) {
			page.end = side.Documents[n-1].Document
		}
	}
	for _, d := range source.Documents {
		page.pairs[d.Document] = versionPair{source: d}
	}
	for _, d := range target.Documents {
		page.pairs[d.Document] = versionPair{page.pairs[d.Document].source, d}
	}
	maps.DeleteFunc(page.pairs, func(id string, _ versionPair) bool { return !page.covers(id) })
	return page, nil
}

// positions returns the time of each side, and how far it has applied the other's writes.
func (v *verification) positions(ctx context.Context) (*api.LinksReply, *api.LinkDigestsReply, error) {
	own, e := v.administer(ctx, v.node, &api.LinksRequest{Name: v.name})
	if e != nil {
		return nil, nil, e
	}
	if len(own.Links) == 0 {
		return nil, nil, api.Refuse(api.CodeLinkNotFound, "there is no link %.100q", v.name)
	}
	var source api.LinkDigestsReply
	err := v.source.Call(ctx, api.KindLinkDigests, &api.LinkDigestsRequest{Cluster: own.Cluster, Spec: v.base.Spec}, &source)
	if err == nil && source.Cluster != own.Links[0].SourceCluster {
		err = api.Refuse(api.CodeLinkConnection, "the address of link %s leads to cluster %s, not to %s", v.name, source.Cluster, own.Links[0].SourceCluster)
	}
	return own, &source, err
}

// settle waits until each side has applied what the other had acknowledged before the call.
func (v *verification) settle(ctx context.Context) error {
	own, source, err := v.positions(ctx)
	if err != nil {
		return err
	}
	ownTime, sourceTime := own.Time, source.Time
	for deadline := time.Now().Add(settleTime); ; {
		link := &own.Links[0]
		switch {
		case link.Applied >= sourceTime && (!source.Pulls || source.Applied >= ownTime):
			return nil
		case link.State == api.LinkPaused || time.Now().After(deadline) || !router.Pause(ctx, settlePoll):
			return api.Refuse(api.CodeLinkRejected, "cannot verify link %s (%s): it, or the link in the other direction, is paused or more than %v behind", v.name, link.State, settleTime)
		}
		if own, source, err = v.positions(ctx); err != nil {
			return err
		}
	}
}

func (s *Service) digests(ctx context.Context, user *engine.Session, req *api.LinkDigestsRequest) (*api.LinkDigestsReply, error) {
	if err := mayReplicate(user, &req.Spec); err != nil {
		return nil, err
	}
	linked := s.Collections(s.view(), &req.Spec)
	if req.Collection != "" {
		if !slices.Contains(linked, req.Collection) {
			return &api.LinkDigestsReply{}, nil
		}
		return s.readDigests(ctx, req)
	}
	status, e := s.administer(ctx, s.node, &api.LinksRequest{})
	if e != nil {
		return nil, e
	}
	reply := &api.LinkDigestsReply{Cluster: status.Cluster, Collections: linked, Time: status.Time}
	for _, link := range status.Links {
		if link.SourceCluster == req.Cluster && link.State != api.LinkPromoted && (!reply.Pulls || link.Applied < reply.Applied) {
			reply.Pulls, reply.Applied = true, link.Applied
		}
	}
	return reply, nil
}

// readDigests reads the next documents that match the link's filter. A missing collection has none.
func (s *Service) readDigests(ctx context.Context, req *api.LinkDigestsRequest) (*api.LinkDigestsReply, error) {
	find := api.FindRequest{Collection: req.Collection, After: req.After, ByID: true}
	for _, c := range req.Spec.Collections {
		if c.Name == req.Collection {
			find.Filter = c.Filter
		}
	}
	reply, size := &api.LinkDigestsReply{More: true}, 0
	add := func(part api.Message) error {
		for _, d := range part.(*api.FindPage).Docs {
			sum := sha256.Sum256(d.Body)
			digest := binary.BigEndian.Uint64(sum[:])
			if req.Spec.Exact {
				digest ^= d.CreatedAt // the insertion order
			}
			size += len(d.Body)
			reply.Documents = append(reply.Documents, api.DocumentDigest{Document: strings.Clone(d.ID), Time: d.UpdatedAt, Digest: digest})
		}
		return nil
	}
	limit := int(min(max(req.Limit, 1), api.MaxItems))
	for reply.More && len(reply.Documents) < limit && size < digestBytes {
		next := find
		next.MaxDocs = uint32(limit - len(reply.Documents))
		page, e := s.node.Find(ctx, &next, add)
		if e != nil && e.Code == api.CodeCollectionNotFound {
			return &api.LinkDigestsReply{}, nil
		}
		if e != nil {
			return nil, e
		}
		_ = add(page) // it cannot fail
		find.Cursor, reply.More = page.Cursor, len(page.Cursor) > 0
	}
	return reply, nil
}
