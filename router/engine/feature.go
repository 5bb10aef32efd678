package engine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/sample"
	"github.com/impossibledb/idb/txn/hlc"
)

// Feature is everything that a package adds to a node. Its registration fails if a required property is unset.
type Feature struct {
	Name string
	// Policies are its kinds of policies. Clients that copy collections need them too, so they have no state.
	Policies []PolicyKind
	// Samples put it into the compatibility matrix. It needs one if it has a policy that acts.
	Samples []sample.Sample
	// Start returns its parts for an engine that does not serve yet. It must start no goroutine.
	Start func(*Engine) Parts
}

// Parts are what a feature adds to one engine. Each is optional.
type Parts struct {
	// Service is the feature's state, which ServiceOf finds by its type.
	Service    any
	Operations []Operation
	// Alters serve further actions of an AlterRequest. The session has the manage permission.
	Alters map[api.AlterAction]AlterFunc
	Jobs   []JobKind
	Tasks  []TaskKind
	Hooks  []StagedHook

	// RejectOut returns why $out must not replace a collection, or nil.
	RejectOut func(v *placement.View, target string) *api.Error
	// ReservesLabel reports whether only the feature's own transactions may have a label.
	ReservesLabel func(label string) bool
	// Reads returns the collections that the feature reads, so that insights do not call them unused.
	Reads func(*placement.View) []string
	// Arrived returns a timestamp up to which all documents that another cluster has created are here, or hlc.Max.
	Arrived func(context.Context) (hlc.Timestamp, error)
	// Sweep drops what the feature no longer needs. Every node calls it now and then.
	Sweep func(context.Context)
}

// AlterFunc serves one action of an AlterRequest.
type AlterFunc func(context.Context, *Session, *api.AlterRequest) (*api.Descriptor, *api.Error)

// TaskKind is a kind of job that the catalog calls for, as a sink does.
type TaskKind struct {
	// Name begins the IDs of its jobs, so a submitted job's ID cannot begin with it.
	Name string
	List func(*placement.View) []jobs.Job
	// Unreserved allows such IDs, because a release has accepted them.
	Unreserved bool
}

// Stage is a hook's place in the order of hooks.
type Stage int

// The stages, in order.
const (
	StageCustom   Stage = iota + 1 // code of users, which may change the document
	StageDerive                    // computes fields
	StageProtect                   // rejects all writes to a collection
	StageValidate                  // checks the document
	StageFinish                    // adds fields that validation must not see
)

// StagedHook is a hook with its stage.
type StagedHook struct {
	Stage Stage
	hook.Hook
}

// registry has what the features have added to an engine. It does not change once the engine serves.
type registry struct {
	parts       []Parts
	operations  map[api.Kind]Operation
	alters      map[api.AlterAction]AlterFunc
	policies    map[string]PolicyKind
	copyRules   definition.Rules
	jobKinds    map[string]JobKind
	reservedIDs []string // begin the IDs of jobs that are not submitted
	hooks       []StagedHook
}

func newRegistry() registry {
	return registry{
		operations: map[api.Kind]Operation{}, alters: map[api.AlterAction]AlterFunc{},
		policies: map[string]PolicyKind{}, copyRules: definition.Rules{}, jobKinds: map[string]JobKind{},
		reservedIDs: []string{"index", "ttl", "move", "merge", "out", "update", "delete"},
	}
}

// withCore returns the engine's own feature, and then the others.
func withCore(features []Feature) []Feature {
	core := Feature{Name: "engine", Policies: corePolicies(), Samples: sample.Core(), Start: (*Engine).coreParts}
	return append([]Feature{core}, features...)
}

// CopyRules returns the rules of the engine's kinds of policies, and of those of some features.
func CopyRules(features []Feature) definition.Rules {
	rules := definition.Rules{}
	for _, f := range withCore(features) {
		for _, p := range f.Policies {
			rules[p.Name] = p.Copies
		}
	}
	return rules
}

// CopyRules returns the rules of the registered kinds of policies. They must not be changed.
func (r *Engine) CopyRules() definition.Rules { return r.copyRules }

// Samples returns the engine's samples, and those of some features.
func Samples(features []Feature) (all []sample.Sample) {
	for _, f := range withCore(features) {
		all = append(all, f.Samples...)
	}
	return all
}

// ServiceOf returns the state of the feature whose Service has the type T.
func ServiceOf[T any](e *Engine) (service T, ok bool) {
	for i := range e.parts {
		if service, ok = e.parts[i].Service.(T); ok {
			break
		}
	}
	return service, ok
}

// Register validates a feature, and adds it to an engine that does not serve yet.
func (r *Engine) Register(f Feature) error {
	if err := r.add(f); err != nil {
		return fmt.Errorf("feature %q: %w", f.Name, err)
	}
	return nil
}

func (r *Engine) add(f Feature) error {
	acts := slices.ContainsFunc(f.Policies, func(p PolicyKind) bool { return !p.Inert })
	switch {
	case f.Name == "" || f.Start == nil:
		return errors.New("it needs Name and Start")
	case acts && len(f.Samples) == 0:
		return errors.New("it has a policy, so it needs Samples")
	}
	var errs []error
	for _, s := range f.Samples {
		errs = append(errs, s.Check())
	}
	for _, p := range f.Policies {
		errs = append(errs, r.addPolicy(p))
	}

	parts := f.Start(r)
	r.parts = append(r.parts, parts)
	for _, op := range parts.Operations {
		errs = append(errs, r.addOperation(op))
	}
	for action := range parts.Alters {
		if r.alters[action] != nil {
			errs = append(errs, fmt.Errorf("catalog change %d is registered twice", action))
		}
	}
	maps.Copy(r.alters, parts.Alters)
	for _, kind := range parts.Jobs {
		errs = append(errs, r.addJob(kind))
	}
	for _, kind := range parts.Tasks {
		errs = append(errs, r.addTask(kind))
	}
	for _, h := range parts.Hooks {
		errs = append(errs, r.addHook(h))
	}
	return errors.Join(errs...)
}

func (r *Engine) addTask(kind TaskKind) error {
	if kind.Name == "" || kind.List == nil {
		return fmt.Errorf("task %q needs Name and List", kind.Name)
	}
	r.Jobs.Register(kind.Name, kind.List)
	if !kind.Unreserved {
		r.reservedIDs = append(r.reservedIDs, kind.Name)
	}
	return nil
}

func (r *Engine) addHook(h StagedHook) error {
	if h.Stage == 0 || h.Hook == nil {
		return fmt.Errorf("hook %T needs a Stage", h.Hook)
	}
	r.hooks = append(r.hooks, h)
	slices.SortStableFunc(r.hooks, func(a, b StagedHook) int { return int(a.Stage - b.Stage) })
	r.Commits.Hooks = r.HooksFrom(StageCustom)
	return nil
}

// HooksFrom returns the hooks of a stage and of the later ones.
func (r *Engine) HooksFrom(first Stage) (hooks hook.Chain) {
	for _, h := range r.hooks {
		if h.Stage >= first {
			hooks = append(hooks, h.Hook)
		}
	}
	return hooks
}
