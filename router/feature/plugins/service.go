package plugins

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/feature/plugins/wasm"
)

// Dialer makes the connections of triggers.
type Dialer func(ctx context.Context, network, address string) (net.Conn, error)

// Service is the part of a node that administers and runs plugins.
type Service struct {
	e         *engine.Engine
	node      *engine.Session // has all permissions
	runtime   *wasm.Runtime
	transport *http.Transport

	prepared sync.Map     // of *plugin, by revision
	orphans  atomic.Value // of map[string]time.Time: when sweep first saw a prefix unused

	mu         sync.Mutex
	modules    map[string]*module   // guarded by mu; by api.PluginRelease.ModulePrefix
	activities map[string]*activity // guarded by mu; by name
}

// Run loads the modules of enabled plugins before their first call, and frees what the catalog no longer has.
// When ctx ends, it frees everything.
func (s *Service) Run(ctx context.Context) {
	defer s.transport.CloseIdleConnections()
	defer s.runtime.Close()
	for catalog := uint64(0); ; {
		changed := s.e.Opts.Placement.Changed()
		if v := s.view(); v.Catalog != catalog {
			catalog = v.Catalog
			s.prune()
			for _, p := range v.Plugins {
				if !p.Disabled {
					s.startLoading(&p.Current)
				}
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// prune keeps the previous module of a plugin, which running queries may still use.
func (s *Service) prune() {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.view()
	used := usedPrefixes(v.Plugins...)
	for prefix, m := range s.modules {
		if !used[prefix] && m.compiled.Load() != nil {
			m.compiled.Load().Close()
			delete(s.modules, prefix)
		}
	}
	for name := range s.activities {
		if v.Plugin(name) == nil {
			delete(s.activities, name)
		}
	}
	for revision, p := range s.prepared.Range {
		if v.Plugin(p.(*plugin).Name) != p.(*plugin).Plugin {
			s.prepared.Delete(revision)
		}
	}
}

func (s *Service) view() *placement.View { return s.e.Opts.Placement.View() }

func (s *Service) now() uint64 { return uint64(s.e.Opts.Clock.Now()) }

// plugin is one revision of a plugin, prepared for calls.
type plugin struct {
	*placement.Plugin
	s        *Service
	settings doc.Raw
	activity *activity
	module   atomic.Pointer[wasm.Module] // nil until the first call
}

func (s *Service) prepare(entry *placement.Plugin) *plugin {
	if p, ok := s.prepared.Load(entry.Revision); ok {
		return p.(*plugin)
	}
	values := doc.D{}
	for _, setting := range entry.Current.Manifest.Settings {
		if value, _ := setting.Value(entry.Current.Settings); value != nil { // the installation has checked it
			values[setting.Name] = value
		}
	}
	p := &plugin{Plugin: entry, s: s, settings: encode(values), activity: s.activityOf(entry.Name)}
	s.prepared.Store(entry.Revision, p)
	return p
}

// find returns the function or procedure PLUGIN.NAME. It consults the placement group before it fails.
func (s *Service) find(ctx context.Context, point, fullName, pool string) (*handler, error) {
	lookup := func(v *placement.View) (*handler, error) {
		pluginName, name, _ := strings.Cut(fullName, ".")
		p := v.Plugin(pluginName)
		switch {
		case p == nil:
			return nil, placement.PluginNotFound(pluginName)
		case p.Disabled:
			return nil, api.Refuse(api.CodePluginDisabled, "plugin %s is disabled (idb plugin enable %[1]s)", p.Name)
		}
		for at, h := range p.Current.Manifest.Handlers() {
			if at == point && h.Name == name {
				return s.prepare(p).handler(point, name, pool), nil
			}
		}
		return nil, api.Refuse(api.CodePluginNotFound, "plugin %s has no %s %.100q (see idb plugin show %[1]s)", p.Name, point, name)
	}
	if h, err := lookup(s.view()); err == nil {
		return h, nil
	}
	v, err := s.refresh(ctx)
	if err != nil {
		return nil, err
	}
	return lookup(v)
}

// mayExecute checks the permission to call PLUGIN.NAME.
func mayExecute(scope auth.Scope, fullName string) error {
	name, _, _ := strings.Cut(fullName, ".")
	if !scope.MayExecute(name) {
		return auth.Denial(scope.User(), api.RightExecute, "plugin "+strconv.Quote(name[:min(len(name), 100)]))
	}
	return nil
}

// poolOf separates the instances of callers with different permissions, because an instance can remember what
// it has seen. Any change of the catalog may have changed them.
func (s *Service) poolOf(scope auth.Scope) string {
	subject := scope.Subject()
	if subject == nil {
		return ""
	}
	return strconv.FormatUint(s.view().Catalog, 10) + " " + string(subject.Encode())
}

// handler is an entry point of a plugin for one kind of caller. It is safe for concurrent use.
type handler struct {
	*plugin
	call     wasm.Call
	counters *counters
}

func (p *plugin) handler(point, name, pool string) *handler {
	h := &handler{plugin: p, counters: p.activity.counters[point]}
	h.call = wasm.Call{Kind: wasm.Kind(point), Name: name, Settings: p.settings, Pool: point + strconv.FormatUint(p.Revision, 10) + " " + pool}
	h.call.Log = func(line string) { h.log(line, false) }
	return h
}

func (h *handler) String() string { return string(h.call.Kind) + " " + h.call.Name }

// run calls the guest. Its errors are *api.Error, or those of ctx. A nil host denies all requests.
func (h *handler) run(ctx context.Context, input doc.Raw, host *host) (doc.Raw, error) {
	module := h.module.Load()
	if module == nil {
		var err error
		if module, err = h.s.load(ctx, &h.Current); err != nil {
			return nil, err
		}
		h.module.Store(module)
	}
	call := h.call
	if call.Input = input; host != nil {
		call.Host = host.serve
	}
	result, err := module.Call(ctx, &call)
	h.counters.calls.Add(1)
	h.counters.fuel.Add(uint64(result.Fuel))
	if err == nil {
		return result.Value, nil
	}
	failure, _ := errors.AsType[*wasm.Error](err)
	switch {
	case errors.Is(err, wasm.ErrClosed):
		return nil, api.Refuse(api.CodeUnavailable, "plugin %s was replaced during the request (retry)", h.Name)
	case failure == nil:
		return nil, err
	case failure.Reason == wasm.Busy:
		return nil, api.Refuse(api.CodeOverloaded, "plugin %s: %v", h.Name, failure)
	case failure.Reason == wasm.Rejected:
		h.counters.rejections.Add(1)
		return nil, api.Refuse(api.CodePluginRejected, "plugin %s: %v", h.Name, failure)
	}
	return nil, h.fail("%v", failure)
}

func encode(v any) doc.Raw {
	b, _ := doc.Form2.Marshal(v) // its strings are valid UTF-8, and its numbers below 2^63
	return b
}

// object encodes fields whose values are encoded already. A missing value is null.
func object(fields ...field) doc.Raw {
	size := 1
	for _, f := range fields {
		size += len(f.name) + len(f.value) + 2
	}
	b := doc.AppendMapHead(make([]byte, 0, size), len(fields))
	for _, f := range fields {
		if b = append(doc.AppendString(b, f.name), f.value...); len(f.value) == 0 {
			b = doc.AppendNull(b)
		}
	}
	return b
}

type field struct {
	name  string
	value doc.Raw
}

func text(s string) doc.Raw { return doc.AppendString(nil, s) }

func idValue(id string) doc.Raw {
	v, _ := doc.IDValue(id) // the engine has checked it
	return v
}

// refresh returns a view with every acknowledged change of the catalog.
func (s *Service) refresh(ctx context.Context) (*placement.View, error) {
	v, e := s.e.CurrentView(ctx, "")
	return v, router.AsError(e)
}
