package plugins

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn/session"
)

// The extension points that run within a request: procedures, functions and write hooks.

func (s *Service) call(ctx context.Context, user *engine.Session, req *api.CallRequest) (*api.CallReply, error) {
	scope := s.e.Auth.ScopeOf(user.Principal())
	if err := mayExecute(scope, req.Name); err != nil {
		return nil, err
	}
	if len(req.Input) > 0 {
		if err := doc.Check(req.Input, doc.Limits{Form: doc.Form2}); err != nil {
			return nil, api.Refuse(api.CodeBadDocument, "the input of the procedure: %v", err)
		}
	}
	if s.view().Level < placement.Level4 {
		if v, err := s.refresh(ctx); err != nil || v.Level < placement.Level4 {
			return nil, cmp.Or(err, error(placement.PluginNotFound(req.Name)))
		}
	}
	ctx, cancel := s.e.WithDeadline(ctx)
	defer cancel()
	return user.TransactOnce(ctx, req, func(tx *session.Tx) (doc.Raw, error) {
		h, err := s.find(ctx, api.PluginProcedure, req.Name, s.poolOf(scope))
		if err != nil {
			return nil, err
		}
		result, err := h.run(ctx, req.Input, &host{h, tx})
		if len(result) > engine.MaxResultBytes {
			return nil, h.fail("its result has %d bytes, and the limit is %d", len(result), engine.MaxResultBytes)
		}
		return result, err
	})
}

// functions implements query.Functions for one caller.
type functions struct {
	s      *Service
	caller *auth.Principal
}

// Functions implements exec.Plugins.
func (s *Service) Functions(caller *auth.Principal) query.Functions { return functions{s, caller} }

func (f functions) Bind(name string) (query.Function, error) {
	scope := f.s.e.Auth.ScopeOf(f.caller)
	if err := mayExecute(scope, name); err != nil {
		return nil, err
	}
	return f.s.function(f.s.e.Background, name, f.s.poolOf(scope))
}

// functionToken lets another node run the functions that the gateway has authorized.
type functionToken struct {
	Catalog uint64 `json:"catalog"`
	Pool    []byte `json:"pool"`
}

// Token is nil in a cluster without plugins, whose nodes may be too old to read it.
func (f functions) Token() doc.Raw {
	v := f.s.view()
	if len(v.Plugins) == 0 {
		return nil
	}
	return encode(functionToken{v.Catalog, []byte(f.s.poolOf(f.s.e.Auth.ScopeOf(f.caller)))})
}

// Resolve implements query.Resolver.
func (s *Service) Resolve(ctx context.Context, raw doc.Raw, name string) (query.Function, error) {
	var token functionToken
	if err := raw.Decode(&token); err != nil {
		return nil, router.Malformed(err, "query")
	}
	if _, err := s.viewOf(ctx, token.Catalog); err != nil {
		return nil, err
	}
	return s.function(ctx, name, string(token.Pool))
}

func (s *Service) function(ctx context.Context, name, pool string) (query.Function, error) {
	h, err := s.find(ctx, api.PluginFunction, name, pool)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, args doc.Raw) (doc.Raw, error) { return h.run(ctx, args, nil) }, nil
}

// writeHook runs the hooks of all plugins: by the plugins' names, and then in the order of each manifest.
type writeHook struct{ s *Service }

func (writeHook) Applies(c *placement.Collection) bool {
	return c.Hooked && c.Policy(api.PolicyMaterialized) == nil
}

// Sees leaves out the writes that no plugin may change or reject.
func (writeHook) Sees(o hook.Origin) bool {
	return o != hook.Restore && o != hook.Erasure && !o.IsLink()
}

// Before uses the node's newest catalog, which is not older than the descriptor that the shard group checks.
func (w writeHook) Before(ctx context.Context, c *hook.Change) error {
	name, user, known := c.Collection.Name, c.Actor.User(), c.Guard.Known(c.New)
	body := known
	for _, p := range w.s.view().Plugins {
		if !slices.Contains(p.Hooked, name) {
			continue
		}
		m := &p.Current.Manifest
		for i := range m.Hooks {
			if !slices.Contains(m.Expand(m.Hooks[i].Collection, p.Current.Settings), name) {
				continue
			}
			h := w.s.prepare(p).handler(api.PluginHook, m.Hooks[i].Name, name+"\x00"+user+"\x00"+string(c.Guard.Reads()))
			input := object(field{"collection", text(name)}, field{"id", idValue(c.ID)}, field{"old", c.Guard.Visible.Body}, field{"new", body}, field{"user", text(user)})
			var err error
			if body, err = h.runHook(ctx, input, c.ID, body); err != nil {
				return err
			}
		}
	}
	if body.Equal(known) {
		return nil
	}
	whole, e := c.Guard.Complete(c.New, body)
	if e != nil {
		return hook.Reject("a plugin's change is not allowed: %s", e.Message)
	}
	c.New = whole
	return nil
}

// runHook returns the body after one hook. A nil body is a delete.
func (h *handler) runHook(ctx context.Context, input doc.Raw, id string, body doc.Raw) (doc.Raw, error) {
	result, err := h.run(ctx, input, nil)
	if e, ok := errors.AsType[*api.Error](err); ok && e.Code == api.CodePluginRejected {
		e.Code = api.CodeWriteRejected
	}
	switch {
	case err != nil || result.Kind() == doc.KindNull:
		return body, err
	case body == nil:
		return nil, h.fail("it returned a value for a delete")
	}
	return h.bodyOf(id, result)
}

// bodyOf checks a document that the guest wants to store under an ID.
func (h *handler) bodyOf(id string, document doc.Raw) (doc.Raw, error) {
	own, body, err := doc.SplitForeign(document)
	if err != nil {
		return nil, h.fail("its document is invalid: %v", err)
	}
	if own != "" && own != id {
		return nil, h.fail("its document for the ID %s has another _id", router.ShowID(id))
	}
	if e := router.CheckBody(id, body, h.s.e.Limits(h.s.view())); e != nil {
		return nil, h.fail("its document is invalid: %s", e.Message)
	}
	return body, nil
}

// Merge runs a merge function for package links. It logs why a conflict stays.
func (s *Service) Merge(ctx context.Context, p *placement.Plugin, name string, input doc.Raw) (doc.Raw, error) {
	h := s.prepare(p).handler(api.PluginMerge, name, "")
	merged, err := h.run(ctx, input, nil)
	if router.CodeOf(err) == api.CodePluginRejected {
		h.log(err.Error(), false)
	}
	return merged, err
}
