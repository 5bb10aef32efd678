package plugins

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/feature/plugins/wasm"
	"github.com/impossibledb/idb/txn/hlc"
)

// The documents of api.PluginRecords. TIME is when the upload or the trigger began.
//
//	TIME/module/HASH/OFFSET   a chunk of a module
//	TIME/trigger/HASH/        a position

const (
	// changeTimeout bounds a change of a plugin. After orphanAge, its upload can no longer enter the catalog.
	changeTimeout, orphanAge = 5 * time.Minute, time.Hour
	chunksAtOnce             = 64
)

// module is the code of a release at this node.
type module struct {
	done     chan struct{}
	compiled atomic.Pointer[wasm.Module]
	err      error // valid after done
}

func hashOf(code []byte) string {
	sum := sha256.Sum256(code)
	return hex.EncodeToString(sum[:])
}

// load returns the compiled module of a release.
func (s *Service) load(ctx context.Context, r *api.PluginRelease) (*wasm.Module, error) {
	m := s.startLoading(r)
	select {
	case <-m.done:
		if e, ok := errors.AsType[*api.Error](m.err); ok {
			return nil, new(*e) // callers amend errors
		}
		return m.compiled.Load(), m.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// startLoading loads a module in the background, so that a request with a short deadline does not abandon it.
func (s *Service) startLoading(r *api.PluginRelease) *module {
	s.mu.Lock()
	defer s.mu.Unlock()
	prefix := r.ModulePrefix()
	if m := s.modules[prefix]; m != nil {
		return m
	}
	m := &module{done: make(chan struct{})}
	started := s.e.Go(func(ctx context.Context) {
		defer close(m.done)
		var compiled *wasm.Module
		err := s.e.Guard("loading a plugin", func() (err error) {
			compiled, err = s.fetch(ctx, r)
			return err
		})
		s.mu.Lock()
		defer s.mu.Unlock()
		if m.compiled.Store(compiled); err != nil {
			m.err = err
			delete(s.modules, prefix)
		}
	})
	if !started {
		m.err = api.Refuse(api.CodeShuttingDown, "the node is shutting down")
		close(m.done)
		return m
	}
	s.modules[prefix] = m
	return m
}

func (s *Service) fetch(ctx context.Context, r *api.PluginRelease) (*wasm.Module, error) {
	chunks, err := s.node.Backend().Get(ctx, api.PluginRecords, r.ModuleIDs(), 0)
	if err != nil {
		return nil, err
	}
	code := make([]byte, 0, r.ModuleBytes)
	for _, chunk := range chunks {
		if chunk != nil {
			data, _ := doc.Field(chunk.Body, "data")
			b, _ := data.Bytes()
			code = append(code, b...)
		}
	}
	name := r.Manifest.Name
	if hashOf(code) != r.ModuleHash {
		if v, err := s.refresh(ctx); err != nil || !usedPrefixes(v.Plugins...)[r.ModulePrefix()] {
			return nil, api.Refuse(api.CodeUnavailable, "plugin %s was replaced during the request (retry)", name)
		}
		return nil, api.Refuse(api.CodePluginFailed, "plugin %s: its stored module is damaged (remove the plugin, and install it again)", name)
	}
	compiled, err := s.runtime.CompileInstalled(ctx, code)
	if failure, ok := errors.AsType[*wasm.Error](err); ok {
		return nil, api.Refuse(api.CodePluginFailed, "plugin %s: %v", name, failure)
	} else if err != nil {
		return nil, api.Refuse(api.CodeShuttingDown, "the node is shutting down")
	}
	return compiled, nil
}

// compile checks that a module implements its manifest.
func (s *Service) compile(ctx context.Context, m *api.PluginManifest, code []byte) (*wasm.Module, error) {
	compiled, err := s.runtime.Compile(ctx, code)
	var implemented []wasm.Handler
	if err == nil {
		implemented, err = compiled.Handlers(ctx)
	}
	if failure, ok := errors.AsType[*wasm.Error](err); ok && failure.Reason == wasm.Busy {
		err = api.Refuse(api.CodeOverloaded, "plugin %s: %v", m.Name, failure)
	} else if ok {
		err = api.Refuse(api.CodeBadPlugin, "plugin %s: %v", m.Name, failure)
	}
	for point, h := range m.Handlers() {
		if err == nil && !slices.Contains(implemented, wasm.Handler{Kind: wasm.Kind(point), Name: h.Name}) {
			err = api.Refuse(api.CodeBadPlugin, "plugin %s: the manifest declares the %s %s, which the module does not implement", m.Name, point, h.Name)
		}
	}
	if err != nil && compiled != nil {
		compiled.Close()
	}
	return compiled, err
}

// upload stores the module of a release.
func (s *Service) upload(ctx context.Context, r *api.PluginRelease, code []byte) error {
	if err := s.node.Database().EnsureCollection(ctx, api.PluginRecords, api.CollectionOptions{RetentionSeconds: 60}); err != nil {
		return err
	}
	r.StoredAt = s.now()
	ids := r.ModuleIDs()
	var items []api.WriteItem
	for chunk := range slices.Chunk(code, api.PluginChunkBytes) {
		items = append(items, api.WriteItem{Op: api.OpPut, ID: ids[len(items)], Body: object(field{"data", doc.AppendBytes(nil, chunk)})})
	}
	return s.writeRecords(ctx, items)
}

func (s *Service) writeRecords(ctx context.Context, items []api.WriteItem) error {
	for some := range slices.Chunk(items, chunksAtOnce) {
		results, err := s.node.Database().WriteEach(ctx, api.PluginRecords, some...)
		if err != nil {
			return err
		}
		for _, r := range results {
			if r.Error != nil && r.Error.Code != api.CodeNotFound {
				return r.Error
			}
			s.e.Opts.Clock.Observe(hlc.Timestamp(r.Time))
		}
	}
	return nil
}

// usedPrefixes returns the prefixes of the records that some plugins use.
func usedPrefixes(all ...*placement.Plugin) map[string]bool {
	used := map[string]bool{}
	for _, p := range all {
		if used[p.Current.ModulePrefix()] = true; p.Previous != nil {
			used[p.Previous.ModulePrefix()] = true
		}
		for _, f := range p.Feeds {
			used[positionID(p.Name, f)] = true
		}
	}
	return used
}

// sweep deletes the records of some former states of a plugin that the catalog no longer has. They never return to
// it. Any other unused record may belong to a change in progress, until this node has seen it for orphanAge.
func (s *Service) sweep(ctx context.Context, v *placement.View, former ...*placement.Plugin) {
	used, obsolete, orphans := usedPrefixes(v.Plugins...), usedPrefixes(former...), map[string]time.Time{}
	var items []api.WriteItem
	var failed error
	seen, _ := s.orphans.Load().(map[string]time.Time)
	for d, err := range s.node.Backend().Scan(ctx, api.ScanRequest{Collection: api.PluginRecords, NoBody: true}) {
		if failed = err; err != nil {
			break
		}
		prefix := d.ID[:strings.LastIndexByte(d.ID, '/')+1]
		switch since, known := seen[prefix]; {
		case used[prefix]:
		case obsolete[prefix] || known && time.Since(since) > orphanAge:
			items = append(items, api.WriteItem{Op: api.OpDelete, ID: d.ID})
		default:
			orphans[prefix] = cmp.Or(since, time.Now())
		}
	}
	s.orphans.Store(orphans)
	if err := cmp.Or(failed, s.writeRecords(ctx, items)); err != nil {
		s.e.Log.Warn("unused records of plugins remain until a later change", "error", err)
	}
}
