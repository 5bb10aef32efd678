package engine

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/fsm/validator"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/expand"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/txn/hlc"
)

// checkSchema validates a policy of the kind api.PolicySchema.
func checkSchema(_ context.Context, _ *Session, v *placement.View, collection string, body doc.Raw) *api.Error {
	if len(body) == 0 {
		return nil
	}
	if schema, _ := doc.Field(body, validator.FieldJSONSchema); query.IsDraft7(schema) && v.Level < placement.Level5 {
		return api.Refuse(api.CodeBadPolicy, "%s: a draft-07 schema needs cluster level 5 (idb cluster finalize)", collection)
	}
	_, err := validator.Parse(body)
	if err == nil {
		return nil
	}
	e := api.Refuse(api.CodeBadPolicy, "%s: the schema is invalid: %v", collection, err)
	e.Mongo = exec.MongoCode(err)
	return e
}

// forLevel returns a policy as all nodes of a cluster can read it. Below level 5, a dotted name is no path.
func forLevel(level placement.Level, change api.PolicyChange) api.PolicyChange {
	if change.Kind == api.PolicySchema && level < placement.Level5 {
		change.Body = jsonschema.WithoutPaths(change.Body)
	}
	return change
}

// parseValidator compiles the schema of a collection, which compares strings by its default collation.
func parseValidator(c *placement.Collection, body doc.Raw) (*validator.Validator, error) {
	if p := c.Policy(api.PolicyCollation); p != nil {
		return validator.ParseCollated(body, p.Body)
	}
	return validator.Parse(body)
}

// schemaHook rejects the documents that violate their collection's schema.
type schemaHook struct {
	r          *router.Router
	validators *hook.Cache[validator.Validator]

	warnings   atomic.Uint64 // since the last line in the log
	nextWarned atomic.Uint64 // the hlc.Timestamp before which no further line is logged
}

func (h *schemaHook) Applies(c *placement.Collection) bool { return c.Policy(api.PolicySchema) != nil }

func (*schemaHook) Sees(o hook.Origin) bool { return o != hook.Restore }

// Passes implements hook.Precheck: a valid document is accepted at every level.
func (h *schemaHook) Passes(ctx context.Context, c *placement.Collection, id string, body doc.Raw) bool {
	v, err := h.validators.Get(c)
	if err != nil {
		return false
	}
	if body == nil || v.Off {
		return true
	}
	ok, _ := v.Valid(ctx, id, body)
	return ok
}

func (h *schemaHook) Before(ctx context.Context, c *hook.Change) error {
	v, err := h.validators.Get(c.Collection)
	if err != nil || c.New == nil || c.Bypass || v.Off {
		return err
	}
	if ok, err := v.Valid(ctx, c.ID, c.New); ok || err != nil {
		return err
	}
	if v.Moderate && c.Old != nil {
		if ok, err := v.Valid(ctx, c.ID, expand.Unmarked(c.Old)); !ok {
			return err
		}
	}
	if v.Warn && !h.mayWarn() {
		return nil
	}
	why, err := v.Explain(ctx, c.ID, c.New)
	if err != nil {
		return err
	}
	if !v.Warn {
		return &api.Error{Code: api.CodeWriteRejected, Message: why.String(), Validation: why}
	}
	var rules []string // paths and values are contents of the document
	for _, violation := range why.Violations {
		rules = append(rules, violation.Location)
	}
	h.r.Log.Warn("a document violates the schema", "collection", c.Collection.Name, "id", router.ShowID(c.ID), "rules", slices.Compact(rules), "violations_since_last_warning", h.warnings.Swap(0))
	return nil
}

// mayWarn counts a violation, and reports whether it is logged: at most one a second is.
func (h *schemaHook) mayWarn() bool {
	h.warnings.Add(1)
	now, next := h.r.Opts.Clock.Now(), h.nextWarned.Load()
	return now >= hlc.Timestamp(next) && h.nextWarned.CompareAndSwap(next, uint64(now.Add(time.Second)))
}

// validationKey has a validationMode in the context of a request.
type validationKey struct{}

// validationMode is how the writes that the engine derives from a request are validated.
type validationMode int

const (
	validateBypass validationMode = iota + 1 // not at all
	validateEarly                            // also when they are buffered in a transaction
)

// BypassValidation returns a context whose statements and pipelines skip the schemas of the collections that
// they write. Where there is a schema, that needs the manage permission.
func (s *Session) BypassValidation(ctx context.Context) (context.Context, error) {
	if _, e := s.e.CurrentView(ctx, "the catalog"); e != nil {
		return ctx, e
	}
	return context.WithValue(ctx, validationKey{}, validateBypass), nil
}

// validating returns the context of a batch. In a transaction, MongoDB rejects the statement and not the commit.
func (b *batch) validating(ctx context.Context) context.Context {
	if b.Tx == nil || ctx.Value(validationKey{}) != nil {
		return ctx
	}
	return context.WithValue(ctx, validationKey{}, validateEarly)
}

// Inspect implements session.Inspector. The commit validates the document in any case.
func (b *backend) Inspect(ctx context.Context, collection string, item *api.WriteItem) error {
	mode := ctx.Value(validationKey{})
	if mode == nil || item.Op == api.OpDelete {
		return nil
	}
	e := b.s.e
	c, ok := e.Opts.Placement.View().Collection(collection)
	if !ok || !e.schemas.Applies(c) {
		return nil
	}
	if mode == validateBypass {
		item.BypassValidation = true
		return nil
	}
	// Another hook may change the document, and a moderate schema needs the stored one.
	v, err := e.schemas.validators.Get(c)
	if err != nil || v.Warn || item.Op != api.OpInsert && (item.Op != api.OpPut || v.Moderate) || len(e.Commits.Hooks.For(c, hook.User)) > 1 {
		return err
	}
	scope := e.Auth.ScopeOf(b.s.caller)
	if scope.Rules(collection).ConcealsFields() { // the body lacks stored fields
		return nil
	}
	rejection, err := hook.Chain{e.schemas}.Run(ctx, &hook.Change{Collection: c, ID: item.ID, New: item.Body}, doc.Limits{})
	if rejection == nil {
		return err
	}
	rejection = e.Commits.Rejected(ctx, c, item.ID, rejection)
	return auth.RedactValidation(scope, collection, item.ID, rejection)
}

// maxExplained is how many rejections of one batch keep their details, which are much larger than a message.
const maxExplained = 200

// bounded returns the error of a statement as the batch keeps it.
func (b *batch) bounded(err error) error {
	if e, ok := err.(*api.Error); ok && e.Validation != nil {
		if b.explained++; b.explained > maxExplained {
			return &api.Error{Code: e.Code, Message: e.Message}
		}
	}
	return err
}
