package links

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/session"
)

// Conn is an authenticated connection to a node of another cluster.
type Conn interface {
	Call(ctx context.Context, kind api.Kind, req, reply api.Message) error
	Close()
}

// Dialer connects to the source of a link. Its errors must not contain the password.
type Dialer func(context.Context, *api.LinkSource) (Conn, error)

// Service is the part of a node that administers, serves and runs links.
type Service struct {
	e    *engine.Engine
	dial Dialer
	node *engine.Session // has all permissions
	db   session.Backend // of node

	period atomic.Pointer[catalogPeriod] // that a standby has needed last
}

// Connect connects to the source of a link, and returns the link's definition. It checks no permissions.
func (s *Service) Connect(ctx context.Context, name string) (Conn, *api.LinkSpec, error) {
	v, err := s.refresh(ctx)
	if err != nil {
		return nil, nil, err
	}
	link, err := incoming(&v.Links, name)
	if err != nil {
		return nil, nil, err
	}
	spec := link.Spec
	conn, err := s.dial(ctx, &spec.Source)
	return conn, &spec, err
}

// Collections returns the sorted names of the existing collections that a link replicates.
func (s *Service) Collections(v *placement.View, spec *api.LinkSpec) (names []string) {
	link := placement.Link{Spec: *spec}
	for c := range v.Collections.Prefixed("") {
		_, covered := link.Settings(c.Name)
		if spec.Exact && s.mirrors(c) || !spec.Exact && covered && whyNotReplicated(s.e.CopyRules(), c) == "" {
			names = append(names, c.Name)
		}
	}
	return names
}

// whyNotReplicated returns the kind of a collection that no link replicates, or "".
func whyNotReplicated(rules definition.Rules, c *placement.Collection) string {
	return rules.Excluded(c.Policies, definition.Link)
}

func (s *Service) view() *placement.View { return s.e.Opts.Placement.View() }

func (s *Service) now() uint64 { return uint64(s.e.Opts.Clock.Now()) }

// snapshot returns a timestamp that follows every acknowledged write.
func (s *Service) snapshot(ctx context.Context) (uint64, error) {
	at, e := s.e.Feeds.Now(ctx)
	return uint64(at), router.AsError(e)
}

// scanPage returns one response of a scan, and the cursor of the next.
func (s *Service) scanPage(ctx context.Context, req api.ScanRequest) (docs []api.Document, cursor []byte, err error) {
	req.Limit, req.MaxBytes = batchDocs, batchBytes
	page, e := s.node.ScanPage(ctx, req)
	if e != nil {
		return nil, nil, e
	}
	return page.Docs, page.Cursor, nil
}

// recordReads records the read of each audited collection that has one of some items.
func recordReads[T any](s *Service, user *engine.Session, kind api.Kind, items []T, collection func(T) string) error {
	recorded := map[string]bool{"": true}
	for _, item := range items {
		if name := collection(item); !recorded[name] {
			recorded[name] = true
			if e := s.e.Auth.RecordRead(user.Principal(), kind, &api.WatchRequest{Collection: name}); e != nil {
				return e
			}
		}
	}
	return nil
}

// incoming returns the link of a name by which this cluster pulls.
func incoming(all *placement.Links, name string) (*placement.Link, error) {
	i := slices.IndexFunc(all.All, func(l placement.Link) bool { return !l.Outgoing && l.Exists() && l.Name == name })
	if i < 0 {
		return nil, api.Refuse(api.CodeLinkNotFound, "this cluster is not the target of a link %.100q (see idb link list)", name)
	}
	return &all.All[i], nil
}

// refresh returns a view with every acknowledged change of the catalog.
func (s *Service) refresh(ctx context.Context) (*placement.View, error) {
	v, e := s.e.CurrentView(ctx, "")
	return v, router.AsError(e)
}
