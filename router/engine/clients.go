package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

// maxClientRows bounds each list of a NodeClients.
const maxClientRows = 500

// Connection describes an open connection of a client.
type Connection struct {
	User     string `json:"user" doc:"Empty without a login"`
	Protocol string `json:"protocol" enum:"native,mongodb"`
	Program  string `json:"program" doc:"The name that the client gives itself"`
	Address  string `json:"address"`
}

// ClientSession is the connections of one user and program from one host.
type ClientSession struct {
	Connection
	Connections int `json:"connections"`
}

// LiveQueryShape is the live queries of one user whose filters differ only in their values.
type LiveQueryShape struct {
	User          string `json:"user"`
	Collection    string `json:"collection"`
	Filter        string `json:"filter" doc:"Without its values"`
	Subscriptions int    `json:"subscriptions"`
}

// NodeClients lists the sessions and the live queries of a node, the largest first.
type NodeClients struct {
	Node        string           `json:"node"`
	Error       string           `json:"error,omitzero" doc:"Why the node has not reported"`
	Sessions    []ClientSession  `json:"sessions,omitempty"`
	LiveQueries []LiveQueryShape `json:"liveQueries,omitempty"`
	Omitted     int              `json:"omitted,omitzero" doc:"Rows beyond the first 500 of each list"`
}

// Clients lists the clients of all nodes. It needs the same permission as the list of running queries.
func (s *Session) Clients(ctx context.Context) ([]NodeClients, *api.Error) {
	if e := s.Authorize(api.KindRunning, &api.RunningRequest{}); e != nil {
		return nil, e
	}
	v, e := s.e.ReadyView()
	if e != nil {
		return nil, e
	}
	ctx, cancel := context.WithTimeout(ctx, observationsTimeout)
	defer cancel()
	all := make([]NodeClients, len(v.Nodes))
	s.e.Parallel(len(all), func(i int) { all[i] = s.e.clientsAt(ctx, v.Nodes[i].ID) })
	return all, nil
}

func (r *Engine) clientsAt(ctx context.Context, node placement.NodeID) NodeClients {
	if node == r.Opts.Self {
		return r.localClients()
	}
	var clients NodeClients
	body, err := r.Opts.Peers.Call(ctx, node, api.KindClients, nil)
	if err == nil {
		err = json.Unmarshal(body, &clients)
	}
	if err != nil {
		return NodeClients{Node: string(node), Error: err.Error()}
	}
	return clients
}

func (r *Engine) serveClients(context.Context, []byte) ([]byte, error) {
	return json.Marshal(r.localClients())
}

func (r *Engine) localClients() NodeClients {
	out := NodeClients{Node: string(r.Opts.Self)}
	sessions, shapes := r.countConnections(), r.countSubscriptions()
	for _, c := range mostFrequent(sessions) {
		out.Sessions = append(out.Sessions, ClientSession{c, sessions[c]})
	}
	for _, shape := range mostFrequent(shapes) {
		shape.Subscriptions = shapes[shape]
		out.LiveQueries = append(out.LiveQueries, shape)
	}
	out.Omitted = len(sessions) - len(out.Sessions) + len(shapes) - len(out.LiveQueries)
	return out
}

func (r *Engine) countConnections() map[Connection]int {
	if r.connections == nil {
		return nil
	}
	counts := map[Connection]int{}
	for _, c := range r.connections() {
		if host, _, err := net.SplitHostPort(c.Address); err == nil {
			c.Address = host
		}
		c.Program = fmt.Sprintf("%.128s", c.Program)
		counts[c]++
	}
	return counts
}

func (r *Engine) countSubscriptions() map[LiveQueryShape]int {
	counts := map[LiveQueryShape]int{}
	for find, subscribers := range r.Live.Subscribers() {
		shape := LiveQueryShape{Collection: find.Collection, Filter: query.Shape(find.Filter)}
		for _, access := range subscribers {
			shape.User = r.Auth.ScopeOf(access.(liveAccess).s.caller).User()
			counts[shape]++
		}
	}
	return counts
}

// mostFrequent returns up to maxClientRows keys, by descending count.
func mostFrequent[K comparable](counts map[K]int) []K {
	keys := slices.SortedFunc(maps.Keys(counts), func(a, b K) int { return cmp.Compare(counts[b], counts[a]) })
	return keys[:min(len(keys), maxClientRows)]
}
