package links

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/session"
)

const password = "a secret of the link"

// world has in-memory clusters in virtual time. The address of each is its name.
type world struct {
	t        *testing.T
	clusters map[string]*cluster
	cut      atomic.Bool // no cluster reaches another

	onReply func(*api.PullRequest, *api.PullReply) // may change a reply; set before the first link
}

type cluster struct {
	*routertest.FakeCluster
	*Service
	t    *testing.T
	name string
	stop func()      // ends its jobs
	slow atomic.Bool // its shard groups take seconds to learn of a new index
}

func inWorld(t *testing.T, names string, test func(t *testing.T, w *world, c ...*cluster)) {
	t.Parallel()
	routertest.InVirtualTime(t, func(t *testing.T) {
		w := &world{t: t, clusters: map[string]*cluster{}}
		var all []*cluster
		for name := range strings.FieldsSeq(names) {
			c := &cluster{FakeCluster: routertest.NewClusterWithID(t, "id-"+name, 1, 2), t: t, name: name}
			c.Service, _ = engine.ServiceOf[*Service](routertest.Component[*engine.Engine](c.Nodes["n1"].Router))
			c.dial = w.dial
			w.clusters[name], all = c, append(all, c)
		}
		for _, c := range all {
			c.start()
			defer func() { c.stop() }()
		}
		test(t, w, all...)
	})
}

// start runs the jobs, and does what the leaders of shard groups do after a change of the catalog.
func (c *cluster) start() {
	ctx, cancel := context.WithCancel(c.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { c.e.Jobs.Run(ctx) })
	wg.Go(func() {
		for ctx.Err() == nil {
			changed := c.e.Opts.Placement.Changed()
			if c.slow.Load() && !router.Pause(ctx, 3*time.Second) {
				return
			}
			c.ReconcileIndexes(c.t)
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	})
	c.stop = func() {
		cancel()
		wg.Wait()
	}
}

type conn struct {
	w    *world
	user *engine.Session
	to   *cluster
}

func (w *world) dial(ctx context.Context, source *api.LinkSource) (Conn, error) {
	to := w.clusters[source.Addresses[0]]
	if to == nil || w.cut.Load() {
		return nil, api.Refuse(api.CodeLinkConnection, "%s is unreachable", source.Addresses[0])
	}
	return conn{w, to.e.SessionOf(auth.As(ctx, auth.Identity{User: source.User})), to}, nil
}

func (c conn) Close() {}

func (c conn) Call(ctx context.Context, _ api.Kind, req, reply api.Message) error {
	var pull api.PullRequest
	if err := api.Decode(api.Append(nil, req), &pull); err != nil {
		return err
	}
	if !router.Pause(ctx, 40*time.Millisecond) || c.w.cut.Load() {
		return errors.New("the request was lost")
	}
	response, e := c.to.Pull(ctx, c.user, &pull)
	if !router.Pause(ctx, 40*time.Millisecond) || c.w.cut.Load() {
		return errors.New("the response was lost")
	}
	if e != nil {
		return e
	}
	if c.w.onReply != nil {
		c.w.onReply(&pull, response)
	}
	return api.Decode(api.Append(nil, response), reply)
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if e, ok := err.(*api.Error); err != nil && (!ok || e != nil) {
		c.t.Fatalf("%s: %v", c.name, err)
	}
}

// fails checks the code and a part of the message of an error.
func (c *cluster) fails(err error, code api.Code, text string) {
	c.t.Helper()
	if e, _ := errors.AsType[*api.Error](err); e == nil || e.Code != code || !strings.Contains(e.Message, text) {
		c.t.Errorf("%s: got %#v, want code %d with %q", c.name, e, code, text)
	}
}

func (c *cluster) Links(ctx context.Context, user *engine.Session, req *api.LinksRequest) (*api.LinksReply, *api.Error) {
	return engine.Do[*api.LinksReply](ctx, user, api.KindLinks, req)
}

func (c *cluster) Pull(ctx context.Context, user *engine.Session, req *api.PullRequest) (*api.PullReply, *api.Error) {
	return engine.Do[*api.PullReply](ctx, user, api.KindPull, req)
}

func (c *cluster) do(req api.LinksRequest) *api.LinksReply {
	c.t.Helper()
	reply, e := c.Links(c.t.Context(), c.node, &req)
	c.must(e)
	return reply
}

func (c *cluster) try(req api.LinksRequest) *api.Error {
	_, e := c.Links(c.t.Context(), c.node, &req)
	return e
}

// request returns the request for a link that has the name of its source.
func (c *cluster) request(source *cluster, spec api.LinkSpec) api.LinksRequest {
	spec.Source = api.LinkSource{Addresses: []string{source.name}, User: "link", Password: password}
	spec.SourceName, spec.TargetName = source.name, c.name
	return api.LinksRequest{Action: api.LinksCreate, Name: source.name, Spec: spec}
}

func (c *cluster) pullFrom(source *cluster, spec api.LinkSpec) {
	c.t.Helper()
	c.do(c.request(source, spec))
}

func twoWay(a, b *cluster, spec api.LinkSpec) {
	a.t.Helper()
	a.pullFrom(b, spec)
	b.pullFrom(a, spec)
}

func items(c api.LinkCollection) api.LinkSpec {
	c.Name = "items"
	return api.LinkSpec{Collections: []api.LinkCollection{c}}
}

func (c *cluster) status(source *cluster) api.LinkInfo {
	c.t.Helper()
	return c.do(api.LinksRequest{Name: source.name}).Links[0]
}

// settle waits until every link has applied what its source has, often enough for forwarded changes.
func (w *world) settle() {
	w.t.Helper()
	for range w.clusters {
		times := map[string]uint64{}
		for name, c := range w.clusters {
			times[name] = c.do(api.LinksRequest{}).Time
		}
		for _, c := range w.clusters {
			for _, link := range c.do(api.LinksRequest{}).Links {
				c.await(link.Name+" is applied", func() bool {
					now := c.status(w.clusters[link.Name])
					return now.State == api.LinkPaused || now.Applied >= times[link.Name]
				})
			}
		}
	}
}

func (c *cluster) await(what string, ok func() bool) {
	c.t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(250 * time.Millisecond) {
		if time.Now().After(end) {
			c.t.Fatalf("%s: waited in vain until %s: %+v", c.name, what, c.do(api.LinksRequest{}))
		}
	}
}

// transact commits writes of the form "COLLECTION/ID BODY". A body with an operator is an upsert, and none a delete.
func (c *cluster) transact(writes ...string) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), 30*time.Second)
	defer cancel()
	return c.node.Transact(ctx, session.Options{}, func(tx *session.Tx) error {
		for _, write := range writes {
			path, body, _ := strings.Cut(write, " ")
			collection, id, _ := strings.Cut(path, "/")
			item := writeOf(id, routertest.Value(c.t, body))
			if strings.HasPrefix(body, `{"$`) {
				item.Op = api.OpUpsert
			}
			if _, err := tx.Write(ctx, collection, item); err != nil {
				return err
			}
		}
		return nil
	})
}

// write commits each write by itself.
func (c *cluster) write(writes ...string) {
	c.t.Helper()
	for _, write := range writes {
		c.must(c.transact(write))
	}
}

func (c *cluster) alter(req api.AlterRequest) *api.Error {
	_, e := c.node.Alter(c.t.Context(), &req)
	return e
}

func (c *cluster) setSchema(collection, schema string) {
	c.t.Helper()
	c.must(c.alter(api.AlterRequest{Name: collection, Action: api.AlterSetPolicy, Policy: api.PolicyChange{Kind: api.PolicySchema, Body: routertest.Value(c.t, schema)}}))
}

func uniqueIndex(collection, field string) api.AlterRequest {
	spec := routertest.By(field)
	spec.Unique = true
	return api.AlterRequest{Name: collection, Action: api.AlterCreateIndex, Index: api.IndexInfo{Spec: spec}}
}

func (c *cluster) bodies(collection string) map[string]string {
	c.t.Helper()
	all := map[string]string{}
	for d, err := range c.db.Scan(c.t.Context(), api.ScanRequest{Collection: collection}) {
		if router.CodeOf(err) == api.CodeCollectionNotFound {
			break
		}
		c.must(err)
		all[d.ID] = string(doc.Form2.AppendJSON(nil, d.Body))
	}
	return all
}

// has checks all documents of a collection, each given as "ID BODY".
func (c *cluster) has(collection string, docs ...string) {
	c.t.Helper()
	want := map[string]string{}
	for _, d := range docs {
		id, body, _ := strings.Cut(d, " ")
		want[id] = body
	}
	if got := c.bodies(collection); !maps.Equal(got, want) {
		c.t.Errorf("%s has in %s %.2000s, want %v", c.name, collection, fmt.Sprint(got), want)
	}
}
