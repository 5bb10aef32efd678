package node

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
)

// ownClients are the node's connections to its own client port, for the dashboard, scheduled backups and
// the balancer. There is one for each user and address, dialed on first use.
type ownClients struct {
	dial func(ctx context.Context, who ownClient) (*client.DB, error)
	view func() *placement.View

	mu     sync.Mutex
	open   map[ownClient]*openClient // guarded by mu
	closed bool                      // guarded by mu
}

type openClient struct {
	*client.DB
	used     time.Time // last
	requests uint64    // that it had sent when rest looked last
}

// ownClient says for whom a client is.
type ownClient struct {
	user     string
	all      bool   // it is for the node itself
	password string // of nodes when it dialed; empty: there were no users
	claims   string // those in the token of a provider's user, as text
	via      string // where the user is connected, for the audit log (auth.ViaOf)
}

// maxOwnClients is how many are kept; then the one goes that nobody has used for longest.
const maxOwnClients = 1000

// get returns the client of the user that the context names. The client tells the audit log where the
// user is connected.
func (o *ownClients) get(ctx context.Context) (*client.DB, error) {
	who := ownClient{via: auth.ViaOf(ctx)}
	user, all := auth.UserOf(ctx)
	v := o.view()
	who.user, who.all, who.password = user.User, all, v.NodeLogin.Password
	if c := user.Claims; c.Until != 0 {
		who.claims = fmt.Sprintf("%q%q", c.Groups, c.Values)
	}
	db, err := o.have(who, nil)
	if db != nil || err != nil {
		return db, err
	}
	if db, err = o.dial(ctx, who); err != nil {
		return nil, err
	}
	return o.have(who, db)
}

// have gives a user's client. dialed is one that is new; it is closed if there is another one already.
func (o *ownClients) have(who ownClient, dialed *client.DB) (*client.DB, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	have := o.open[who]
	if dialed != nil && (have != nil || o.closed) {
		_ = dialed.Close() // nobody uses it
	}
	switch {
	case o.closed:
		return nil, api.Refuse(api.CodeShuttingDown, "the node is shutting down")
	case have != nil:
		have.used = time.Now()
		return have.DB, nil
	case dialed == nil:
		return nil, nil
	case o.open == nil:
		o.open = map[ownClient]*openClient{}
	case len(o.open) >= maxOwnClients:
		oldest := slices.MinFunc(slices.Collect(maps.Keys(o.open)), func(a, b ownClient) int { return o.open[a].used.Compare(o.open[b].used) })
		_ = o.open[oldest].Close()
		delete(o.open, oldest)
	}
	o.open[who] = &openClient{DB: dialed, used: time.Now()}
	return dialed, nil
}

const (
	// ownIdle is how long an idle client is kept.
	ownIdle = time.Hour
	// ownLook is how often clients are looked at.
	ownLook = time.Minute
)

// rest closes the clients that nobody uses any more. Each has connections to all nodes, whose
// ports accept a limited number.
func (o *ownClients) rest(now time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for who, c := range o.open {
		if n := c.Stats().Requests; n != c.requests {
			c.requests, c.used = n, now
		}
		if now.Sub(c.used) > ownIdle {
			_ = c.Close() // nobody uses it
			delete(o.open, who)
		}
	}
}

// restOwn runs until ctx ends.
func (n *Node) restOwn(ctx context.Context) {
	for router.Pause(ctx, ownLook) {
		n.own.rest(time.Now())
	}
}

func (o *ownClients) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	for _, db := range o.open {
		_ = db.Close() // nobody uses it any more
	}
	clear(o.open)
}

// ownPatience is how long the node's own clients wait for a shard group without a leader. What they
// do may take hours.
const ownPatience = 20 * time.Second

// ownName begins the name of a node's own client.
const ownName = "node "

// dialOwn connects to this node, for a user or, with all, for the node itself.
func (n *Node) dialOwn(ctx context.Context, who ownClient) (*client.DB, error) {
	self := n.listeners.client.Addr().String()
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		if addr == self || addr == n.ClientAddr() {
			return n.inside.dial(ctx)
		}
		return n.cfg.Dial(ctx, addr)
	}
	options := []client.Option{client.WithName(ownName + n.cfg.ID + who.via), client.WithDialer(dial), client.WithPatience(ownPatience)}
	if who.password != "" && (who.all || who.user != "") {
		user, _ := auth.UserOf(ctx)
		// Cursors and transactions outlast the token with which they began.
		options = append(options, client.WithNode(who.password, who.user, user.Unexpiring().Claims))
	}
	return client.Dial(ctx, self, options...)
}
