package httpapi

import (
	"context"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
)

// linkRoutes need no idempotency key, because every action on links can be repeated.
func linkRoutes() []*route {
	const linkPath, conflictPath = "/v1/links/{name}", "/v1/conflicts/{id}"
	return []*route{
		endpoint("GET /v1/links", "listLinks", "List the links into this cluster, and the clusters that pull from it", clusterLinks(api.LinksList)),
		endpoint("PUT "+linkPath, "createLink", "Create a link, or replace the addresses and credentials of an equal one", createLink),
		endpoint("DELETE "+linkPath, "dropLink", "Drop a link", changeLink(api.LinksDrop)),
		endpoint("POST "+linkPath+"/pause", "pauseLink", "Pause a link", changeLink(api.LinksPause)),
		endpoint("POST "+linkPath+"/resume", "resumeLink", "Resume a link", changeLink(api.LinksResume)),
		endpoint("GET "+linkPath+"/parked", "listParked", "List a page of the changes that this cluster has rejected", listParked),
		endpoint("POST "+linkPath+"/parked/retry", "retryParked", "Apply the parked changes that are now accepted", changeLink(api.LinksRetry)),
		endpoint("DELETE "+linkPath+"/parked", "discardParked", "Delete the writes that a former primary has kept aside", changeLink(api.LinksDiscard)),
		endpoint("POST "+linkPath+"/reseed", "reseedLink", "Have a standby copy everything again", changeLink(api.LinksReseed)),
		endpoint("GET "+linkPath+"/differences", "verifyLink", "Compare a page of documents with the source", verifyLink),
		endpoint("DELETE /v1/link-peers/{name}", "forgetCluster", "Stop keeping tombstones for another cluster, for good", changeLink(api.LinksForget)),
		endpoint("POST /v1/standby/promote", "promote", "Make a standby writable", clusterLinks(api.LinksPromote)),
		endpoint("POST /v1/standby/demote", "demote", "Make the cluster a read-only standby", clusterLinks(api.LinksDemote)),
		endpoint("GET /v1/conflicts", "listConflicts", "List a page of the conflicts between linked clusters", listConflicts),
		endpoint("GET "+conflictPath, "getConflict", "Show both sides of a conflict", getConflict),
		endpoint("POST "+conflictPath+"/resolve", "resolveConflict", "Keep one side of a conflict", resolveConflict).returns(http.StatusNoContent),
	}
}

// operate is engine.Do with an ordinary error.
func operate[Reply api.Message](ctx context.Context, c *call, kind api.Kind, req api.Message) (Reply, error) {
	reply, e := engine.Do[Reply](ctx, c.session, kind, req)
	return reply, router.AsError(e)
}

type linkStatus struct {
	Cluster     string         `json:"cluster"`
	ClusterName string         `json:"clusterName"`
	Standby     bool           `json:"standby"`
	Time        timestamp      `json:"time" doc:"Follows every acknowledged write; compare it with applied at a link's target"`
	Links       []api.LinkInfo `json:"links"`
	Peers       []api.LinkPeer `json:"peers"`
	Conflicts   uint64         `json:"conflictCount"`
}

func (c *call) linkStatus(ctx context.Context, req api.LinksRequest) (*linkStatus, error) {
	r, err := operate[*api.LinksReply](ctx, c, api.KindLinks, &req)
	if err != nil {
		return nil, err
	}
	links, peers := append([]api.LinkInfo{}, r.Links...), append([]api.LinkPeer{}, r.Peers...)
	return &linkStatus{r.Cluster, r.ClusterName, r.Standby, timestamp(r.Time), links, peers, r.ConflictCount}, nil
}

func clusterLinks(action api.LinksAction) func(context.Context, *call, *struct{}) (*linkStatus, error) {
	return func(ctx context.Context, c *call, _ *struct{}) (*linkStatus, error) {
		return c.linkStatus(ctx, api.LinksRequest{Action: action})
	}
}

type atLink struct {
	Name string `path:"name" example:"eu"`
}

func changeLink(action api.LinksAction) func(context.Context, *call, *atLink) (*linkStatus, error) {
	return func(ctx context.Context, c *call, in *atLink) (*linkStatus, error) {
		return c.linkStatus(ctx, api.LinksRequest{Action: action, Name: in.Name})
	}
}

type linkedCollection struct {
	Name   collectionName `json:"name" example:"books"`
	Filter object         `json:"filter,omitzero"`
	Rules  []string       `json:"rules,omitzero" doc:"RULE for the collection, or PATH=RULE"`
	Owner  string         `json:"owner,omitzero" doc:"The only cluster that may write"`
}

type createLinkRequest struct {
	atLink
	Addresses         []string           `json:"addresses" doc:"Client addresses of the source's nodes"`
	User              string             `json:"user,omitzero" doc:"At the source, with the replicate permission"`
	Password          string             `json:"password,omitzero"`
	TLS               bool               `json:"tls,omitzero"`
	CA                string             `json:"ca,omitzero" doc:"PEM certificates that replace the system's"`
	ServerName        string             `json:"serverName,omitzero"`
	Cert              string             `json:"cert,omitzero" doc:"PEM client certificate that this cluster presents"`
	Key               string             `json:"key,omitzero" doc:"PEM key of that certificate"`
	SourceName        string             `json:"sourceName,omitzero"`
	TargetName        string             `json:"targetName,omitzero"`
	All               bool               `json:"all,omitzero" doc:"Link every collection, including future ones"`
	Collections       []linkedCollection `json:"collections,omitzero"`
	Standby           bool               `json:"standby,omitzero" doc:"Make this cluster read-only"`
	Users             bool               `json:"users,omitzero" doc:"The standby follows the source's users and roles; user needs the users permission"`
	NoDefinitions     bool               `json:"noDefinitions,omitzero" doc:"Indexes and schemas do not follow the link"`
	MaxAbsenceSeconds uint32             `json:"maxAbsenceSeconds,omitzero" doc:"Seven days by default"`
}

func createLink(ctx context.Context, c *call, in *createLinkRequest) (*linkStatus, error) {
	spec := api.LinkSpec{
		Source: api.LinkSource{
			Addresses: in.Addresses, User: in.User, Password: in.Password, TLS: in.TLS, CA: in.CA, ServerName: in.ServerName, Cert: in.Cert, Key: in.Key,
		},
		SourceName: in.SourceName, TargetName: in.TargetName,
		All: in.All, Standby: in.Standby, Users: in.Users, NoDefinitions: in.NoDefinitions, MaxAbsenceSeconds: in.MaxAbsenceSeconds,
	}
	for _, l := range in.Collections {
		spec.Collections = append(spec.Collections, api.LinkCollection{Name: string(l.Name), Filter: l.Filter, Rules: l.Rules, Owner: l.Owner})
	}
	return c.linkStatus(ctx, api.LinksRequest{Action: api.LinksCreate, Name: in.Name, Spec: spec})
}

type linkPageRequest struct {
	atLink
	Cursor cursor `json:"cursor,omitzero" doc:"From the previous page"`
}

type parkedChange struct {
	Transaction uint64     `json:"transaction"`
	Collection  string     `json:"collection"`
	ID          documentID `json:"id"`
	Document    object     `json:"document,omitempty" doc:"Missing for a delete"`
	Reason      string     `json:"reason"`
}

type parkedPage struct {
	Parked []parkedChange `json:"parked"`
	Cursor cursor         `json:"cursor,omitempty" doc:"Missing on the last page"`
}

func listParked(ctx context.Context, c *call, in *linkPageRequest) (*parkedPage, error) {
	r, err := operate[*api.LinksReply](ctx, c, api.KindLinks, &api.LinksRequest{Action: api.LinksParked, Name: in.Name, After: string(in.Cursor)})
	if err != nil {
		return nil, err
	}
	page := &parkedPage{[]parkedChange{}, cursor(r.Next)}
	for _, p := range r.Parked {
		page.Parked = append(page.Parked, parkedChange{p.Transaction, p.Collection, documentID(p.Document), p.Body, p.Reason})
	}
	return page, nil
}

type linkDifference struct {
	Collection string     `json:"collection"`
	ID         documentID `json:"id"`
	Kind       string     `json:"kind" enum:"missing,extra,different"`
}

type linkComparison struct {
	Compared    uint64           `json:"compared"`
	Changing    uint64           `json:"changing" doc:"Documents that were not compared, because they kept changing"`
	Differences []linkDifference `json:"differences"`
	Cursor      cursor           `json:"cursor,omitempty" doc:"Missing on the last page"`
}

func verifyLink(ctx context.Context, c *call, in *linkPageRequest) (*linkComparison, error) {
	r, err := operate[*api.LinkVerifyReply](ctx, c, api.KindLinkVerify, &api.LinkVerifyRequest{Name: in.Name, Cursor: in.Cursor})
	if err != nil {
		return nil, err
	}
	page := &linkComparison{r.Compared, r.Changing, []linkDifference{}, r.Cursor}
	for _, d := range r.Differences {
		page.Differences = append(page.Differences, linkDifference{d.Collection, documentID(d.Document), d.Kind})
	}
	return page, nil
}

type conflictSide struct {
	Cluster string    `json:"cluster"`
	Time    timestamp `json:"time"`
	Value   value     `json:"value,omitempty" doc:"Missing if the write deleted it"`
}

type linkConflict struct {
	ID         string       `json:"id"`
	Collection string       `json:"collection"`
	Document   documentID   `json:"document"`
	Path       []string     `json:"path" doc:"Field names; empty for the whole document"`
	Time       timestamp    `json:"time"`
	Winner     conflictSide `json:"winner"`
	Loser      conflictSide `json:"loser"`
}

func conflictOf(c *api.Conflict) linkConflict {
	side := func(s api.ConflictSide) conflictSide { return conflictSide{s.Cluster, timestamp(s.Time), s.Value} }
	return linkConflict{c.ID, c.Collection, documentID(c.Document), append([]string{}, c.Path...), timestamp(c.Time), side(c.Winner), side(c.Loser)}
}

type listConflictsRequest struct {
	Collection collectionName `json:"collection,omitzero" example:"books"`
	Cursor     cursor         `json:"cursor,omitzero" doc:"From the previous page"`
}

type conflictPage struct {
	Conflicts []linkConflict `json:"conflicts"`
	Cursor    cursor         `json:"cursor,omitempty" doc:"Missing on the last page"`
}

func listConflicts(ctx context.Context, c *call, in *listConflictsRequest) (*conflictPage, error) {
	req := &api.LinksRequest{Action: api.LinksConflicts, Collection: string(in.Collection), After: string(in.Cursor)}
	r, err := operate[*api.LinksReply](ctx, c, api.KindLinks, req)
	if err != nil {
		return nil, err
	}
	page := &conflictPage{[]linkConflict{}, cursor(r.Next)}
	for i := range r.Conflicts {
		page.Conflicts = append(page.Conflicts, conflictOf(&r.Conflicts[i]))
	}
	return page, nil
}

type atConflict struct {
	ID string `path:"id"`
}

func getConflict(ctx context.Context, c *call, in *atConflict) (*linkConflict, error) {
	r, err := operate[*api.LinksReply](ctx, c, api.KindLinks, &api.LinksRequest{Action: api.LinksConflicts, Name: in.ID})
	switch {
	case err != nil:
		return nil, err
	case len(r.Conflicts) == 0:
		return nil, api.Refuse(api.CodeLinkNotFound, "there is no conflict %.100q", in.ID)
	}
	return new(conflictOf(&r.Conflicts[0])), nil
}

type resolveConflictRequest struct {
	atConflict
	Keep string `json:"keep" example:"loser" doc:"winner, loser, current, or the cluster of a side"`
}

func resolveConflict(ctx context.Context, c *call, in *resolveConflictRequest) (*noContent, error) {
	req := &api.LinksRequest{Action: api.LinksResolve, Name: in.ID, Keep: in.Keep}
	_, e := engine.Do[*api.LinksReply](ctx, c.session, api.KindLinks, req)
	return c.noContent(e)
}
