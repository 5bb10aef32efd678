package plugins

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

const (
	maxLogLines, maxLogLineBytes = 1000, 1000 // of each plugin at each node
	// peerTimeout bounds the wait for a node's logs, or for it to load a module.
	peerTimeout = 3 * time.Second
)

var points = []string{api.PluginFunction, api.PluginHook, api.PluginTrigger, api.PluginProcedure, api.PluginMerge}

// activity is what a plugin has done at this node, in all its versions. Only memory has it.
type activity struct {
	counters map[string]*counters // by extension point

	mu    sync.Mutex
	lines []api.PluginLogLine // guarded by mu; oldest first
}

type counters struct{ calls, rejections, failures, fuel atomic.Uint64 }

func (s *Service) activityOf(name string) *activity {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.activities[name] == nil {
		s.activities[name] = &activity{counters: map[string]*counters{}}
		for _, point := range points {
			s.activities[name].counters[point] = new(counters)
		}
	}
	return s.activities[name]
}

func (h *handler) log(message string, failure bool) {
	a := h.activity
	a.mu.Lock()
	defer a.mu.Unlock()
	line := api.PluginLogLine{Time: h.s.now(), Node: string(h.s.e.Opts.Self), Handler: h.String(), Failure: failure, Message: audit.Clean(message, maxLogLineBytes)}
	if a.lines = append(a.lines, line); len(a.lines) > maxLogLines {
		a.lines = a.lines[1:]
	}
}

// fail counts and logs a failure of the guest, and returns the error for its caller.
func (h *handler) fail(format string, args ...any) error {
	message := audit.Clean(fmt.Sprintf(format, args...), maxLogLineBytes)
	h.counters.failures.Add(1)
	h.log(message, true)
	return api.Refuse(api.CodePluginFailed, "plugin %s: the %s failed: %s", h.Name, h, message)
}

// Usage counts the calls of a plugin at one extension point, at this node.
type Usage struct {
	Plugin, Point                     string
	Calls, Rejections, Failures, Fuel uint64
}

// Usage returns the counters of the installed plugins.
func (s *Service) Usage() (all []Usage) {
	for _, p := range s.view().Plugins {
		for _, point := range points {
			if c := s.activityOf(p.Name).counters[point]; c.calls.Load() > 0 {
				all = append(all, Usage{p.Name, point, c.calls.Load(), c.rejections.Load(), c.failures.Load(), c.fuel.Load()})
			}
		}
	}
	return all
}

// servePeer serves api.KindPluginPeer. Any action but PluginsLogs waits for the catalog version in After, and
// then for the plugin's module.
func (s *Service) servePeer(ctx context.Context, body []byte) ([]byte, error) {
	var req api.PluginsRequest
	var reply api.PluginsReply
	if err := api.Decode(body, &req); err != nil {
		return nil, router.Malformed(err, "request about a plugin")
	}
	if req.Action == api.PluginsLogs {
		a := s.activityOf(req.Name)
		a.mu.Lock()
		defer a.mu.Unlock()
		reply.Logs = slices.DeleteFunc(slices.Clone(a.lines), func(line api.PluginLogLine) bool { return line.Time <= req.After })
		return api.Append(nil, &reply), nil
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	v, err := s.viewOf(ctx, req.After)
	if err == nil && v.Plugin(req.Name) != nil && !v.Plugin(req.Name).Disabled {
		_, err = s.load(ctx, &v.Plugin(req.Name).Current)
	}
	return api.Append(nil, &reply), err
}

// viewOf returns a view whose catalog is not older than a version.
func (s *Service) viewOf(ctx context.Context, catalog uint64) (*placement.View, error) {
	if v := s.view(); v.Catalog >= catalog {
		return v, nil
	}
	return s.refresh(ctx)
}

// askNodes sends a request to all nodes, and returns their log lines and the nodes that did not respond.
func (s *Service) askNodes(ctx context.Context, v *placement.View, req api.PluginsRequest) *api.PluginsReply {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	body, replies := api.Append(nil, &req), make([]api.PluginsReply, len(v.Nodes))
	s.e.Parallel(len(v.Nodes), func(i int) {
		var response []byte
		var err error
		if id := v.Nodes[i].ID; id == s.e.Opts.Self {
			response, err = s.servePeer(ctx, body)
		} else {
			response, err = s.e.Opts.Peers.Call(ctx, id, api.KindPluginPeer, body)
		}
		if err != nil || api.Decode(response, &replies[i]) != nil {
			replies[i] = api.PluginsReply{Missing: []string{string(v.Nodes[i].ID)}}
		}
	})
	all := new(api.PluginsReply)
	for _, r := range replies {
		all.Logs, all.Missing = append(all.Logs, r.Logs...), append(all.Missing, r.Missing...)
	}
	slices.SortStableFunc(all.Logs, func(a, b api.PluginLogLine) int { return cmp.Compare(a.Time, b.Time) })
	all.Logs = all.Logs[max(0, len(all.Logs)-10*maxLogLines):]
	return all
}
