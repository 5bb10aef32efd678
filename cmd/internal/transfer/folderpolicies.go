package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/validator"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/feature"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// This file gives imported collections their schemas and other policies.

// filePolicy is a policy that MongoDB's options cannot express, in a metadata file. Body is idb's JSON.
type filePolicy struct {
	Kind string `json:"kind" idb:"kind"`
	Body string `json:"body" idb:"body"`
}

// policiesOf returns the policies that MongoDB's options of a collection stand for.
func policiesOf(options doc.Raw) (all []api.Policy) {
	for _, p := range mongodb.Policies(options) {
		all = append(all, api.Policy{Kind: p.Kind, Body: p.Body})
	}
	if body := validator.MongoOptions(options); body != nil {
		all = append(all, api.Policy{Kind: api.PolicySchema, Body: jsonschema.WithPaths(body)})
	}
	return all
}

// parsePolicies reads the policies of a metadata file.
func parsePolicies(file doc.Raw) (all []api.Policy, err error) {
	options, _ := doc.Field(file, "options")
	all = policiesOf(options)
	var others []filePolicy
	if list, ok := doc.Field(file, "idbPolicies"); ok {
		err = list.Decode(&others)
	}
	for i := 0; i < len(others) && err == nil; i++ {
		all = append(all, api.Policy{Kind: others[i].Kind})
		all[len(all)-1].Body, err = doc.Form2.FromJSON([]byte(others[i].Body))
	}
	if err != nil {
		return nil, fmt.Errorf("idbPolicies: %w", err)
	}
	return all, nil
}

// define makes the changes of an import's plan that precede or follow the documents of a file. It returns a message
// for each part that the collection lacks afterwards.
func (m *Importer) define(ctx context.Context, meta *dumpMetadata, changes []definition.Change) (missing []string, err error) {
	for _, x := range changes {
		switch x.Action {
		case api.AlterCreate: // load has created the collection, unless it existed
			err = m.checkOptions(ctx, x.Name, x.Options)
		case api.AlterCreateIndex:
			err = m.createIndex(ctx, x.Name, meta, &x.Index)
		case api.AlterSetPolicy:
			_ = m.setPolicy(ctx, x) // setPolicies tries again, and reports a failure
			m.policies = append(m.policies, x)
		case definition.SetAudit:
			err = m.setAudit(ctx, x)
		}
		if ctx.Err() != nil {
			return missing, ctx.Err()
		}
		if err != nil {
			missing, err = append(missing, exit.OneLine(err)), nil
		}
	}
	return missing, nil
}

func (m *Importer) checkOptions(ctx context.Context, collection string, want client.CollectionOptions) error {
	if want.Equal(client.CollectionOptions{}) {
		return nil
	}
	info, err := m.db.DescribeCollection(ctx, collection)
	if err == nil && !hasOptions(info.Options, want) {
		return errors.New("the exported options were not applied (drop the collection and import again to get them)")
	}
	return err
}

// setAudit adds the exported auditing to the collection's own. As in a restore, a user who may not is only told.
func (m *Importer) setAudit(ctx context.Context, x definition.Change) error {
	info, err := m.db.DescribeCollection(ctx, x.Name)
	if err == nil && x.Audited&^info.Audited != 0 {
		err = m.db.SetAudit(ctx, x.Name, info.Audited|x.Audited)
	}
	if exit.HasCode(err, api.CodeNotAllowed) {
		m.say("%s: auditing was not imported, because this user may not turn it on (idb audit on %[1]s)", x.Name)
		return nil
	}
	if err != nil {
		return fmt.Errorf("auditing was not imported: %w", err)
	}
	return nil
}

// setPolicies comes after all files: a dump may have documents from before its validator, and a policy may
// name another collection. An existing collection keeps its own policies.
func (m *Importer) setPolicies(ctx context.Context, jobs []importJob) error {
	missing := 0
	for _, p := range m.policies {
		if p.Policy.Kind == api.PolicyReferences {
			missing += m.addReferences(ctx, p, jobs)
			continue
		}
		err := m.setPolicy(ctx, p)
		if err == nil {
			err = awaitPolicy(ctx, m.db.Collection(p.Name), p.Policy.Kind)
		}
		if err != nil {
			missing++
			m.say("%s: the %s was not imported: %s", p.Name, policyName(p.Policy.Kind), exit.OneLine(err))
		}
	}
	missing += m.startExpiry(ctx)
	if missing > 0 {
		return exit.With(exit.Incomplete, fmt.Errorf("%s not imported", display.Plural(missing, "definition")))
	}
	return nil
}

func policyName(kind string) string {
	if kind == api.PolicySchema || kind == api.PolicyCollation {
		return kind
	}
	return kind + " policy"
}

// setPolicy sets a policy unless the collection has one of its kind, which must then be equal.
func (m *Importer) setPolicy(ctx context.Context, p definition.Change) error {
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	coll := m.db.Collection(p.Name)
	have, err := coll.Policies(ctx)
	switch old := api.FindPolicy(have, p.Policy.Kind); {
	case err != nil:
	case old == nil:
		p.Policy.Conditional = true
		_, err = coll.SetPolicy(ctx, p.Policy)
	case p.Policy.Kind == api.PolicyCollation && collation.Equal(old.Body, p.Policy.Body): // builds a failed index again
		_, err = coll.SetPolicy(ctx, api.PolicyChange{Kind: old.Kind, Body: old.Body})
	case doc.Compare(old.Body, p.Policy.Body) != 0:
		err = errors.New("the collection has a different one")
	}
	return err
}

// conversions names the policies that give a collection's documents another meaning, or replace them.
var conversions = map[string]string{
	api.PolicyMaterialized: "a materialized view",
	api.PolicyTimeSeries:   "a time series",
	api.PolicyStreams:      "a stream collection",
	api.PolicyCollation:    "a collection with a default collation",
}

// queuePolicies adds the last changes of a collection's plan to those of setPolicies. It leaves out a conversion, and
// says so, if the collection has documents that are not from the file.
func (m *Importer) queuePolicies(ctx context.Context, meta *dumpMetadata, changes []definition.Change, imported int64) (missing []string, err error) {
	for _, x := range changes {
		coll := m.db.Collection(x.Name)
		if what := conversions[x.Policy.Kind]; what != "" {
			have, err := coll.Policies(ctx)
			if err != nil {
				return missing, err
			}
			n, err := coll.Count(ctx)
			if err != nil {
				return missing, err
			}
			if api.FindPolicy(have, x.Policy.Kind) == nil && int64(n) > imported {
				missing = append(missing, "it has other documents, and so has not become "+what+" (import into an empty collection)")
				continue
			}
		}
		if x.Policy.Kind == api.PolicyTimeSeries && meta.timeIndex != nil { // it may delete documents
			if err := m.createIndex(ctx, x.Name, meta, meta.timeIndex); err != nil {
				missing = append(missing, exit.OneLine(err))
			}
		}
		m.policies = append(m.policies, x)
	}
	return missing, nil
}

// addReferences adds the references whose targets are part of the import, and returns how many are missing.
// Another collection of a target's name may be unrelated, and must not cascade its deletes to the imported one.
func (m *Importer) addReferences(ctx context.Context, p definition.Change, jobs []importJob) (missing int) {
	coll := m.db.Collection(p.Name)
	all, err := reference.Decode(p.Policy.Body)
	if err != nil {
		m.say("%s: the references were not imported: %v", p.Name, err)
		return 1
	}
	for _, r := range all {
		policies, err := coll.Policies(ctx)
		r.IgnorePolicy = !slices.Contains(reference.Checked(policies), r.Field) // the exported ones were set before
		switch old := reference.Find(reference.Of(policies), r.Field); {
		case err != nil:
		case r.State == reference.Failed:
			m.say("%s: the reference of %s is skipped because its check failed", p.Name, r.Field)
		case old != nil && (old.To != r.To || old.OnDelete != r.OnDelete):
			err = errors.New("the field has a different one")
		case old == nil && !slices.ContainsFunc(jobs, func(j importJob) bool { return j.collection == r.To }):
			err = fmt.Errorf("%s is not part of this import (add it with idb reference add --on-delete %s)", r.To, r.OnDelete)
		default:
			if err = coll.AddReference(ctx, r); err == nil {
				err = coll.AwaitReference(ctx, r.Field)
			}
		}
		if err != nil {
			missing++
			m.unprotected[r.To] = true
			m.say("%s: the reference of %s was not imported: %s", p.Name, r.Field, exit.OneLine(err))
		}
	}
	return missing
}

// awaitPolicy waits until a new policy acts: a default collation needs the index by which IDs are unique.
func awaitPolicy(ctx context.Context, coll *client.Collection, kind string) error {
	if kind != api.PolicyCollation {
		return nil
	}
	return coll.AwaitIndex(ctx, api.CollatedIDIndex)
}

// settlePolicies makes a collection's policies equal to the source's, and returns a message for each one that the
// target rejects. Without a validator there, a JSON Schema of the target stays.
func (m *liveCopy) settlePolicies(ctx context.Context, p *livePart, options doc.Raw) (problems []string, err error) {
	have := new(api.Descriptor)
	want := &api.Descriptor{Collection: api.CollectionInfo{Name: p.name}, Policies: policiesOf(options)}
	schema, err := m.store(p).Schema(ctx)
	if err != nil && !exit.HasCode(err, api.CodeUnsupported) {
		return nil, err
	}
	if schema != nil && schema.JSONSchema == nil {
		have.Policies = []api.Policy{{Kind: api.PolicySchema, Body: doc.AppendNull(nil)}} // any other replaces it
	}
	if want.Policy(api.PolicyCollation) != nil {
		warnOfByteIndexes(ctx, m.store(p), catalog.Defined, m.report) // the defined ones become the source's
	}
	plan := feature.CopyRules().Plan(have, want, definition.LiveImport)
	for _, omitted := range plan.Omitted {
		problems = append(problems, p.name+": "+omitted)
	}
	for _, x := range plan.All() {
		what := "option " + x.Policy.Kind
		if x.Policy.Kind == api.PolicySchema {
			what, p.store.bypass = "validator", true // the source has accepted its documents, perhaps before it had the validator
		}
		if _, err = m.store(p).SetPolicy(ctx, x.Policy); err == nil {
			err = awaitPolicy(ctx, m.store(p), x.Policy.Kind)
		}
		switch {
		case exit.HasCode(err, api.CodeCollectionExists), exit.HasCode(err, api.CodeBadCollection),
			exit.HasCode(err, api.CodeUnsupported), exit.HasCode(err, api.CodeBadPolicy), errors.Is(err, client.ErrDuplicate):
			problems = append(problems, fmt.Sprintf("%s: the %s was not imported: %s", p.name, what, exit.OneLine(err)))
		case err != nil:
			return nil, err
		}
	}
	return problems, nil
}

// checkSchema makes a dry run reject what the collection's schema would.
func (s *dryStore) checkSchema(ctx context.Context) error {
	all, err := s.coll.Policies(ctx)
	if p := api.FindPolicy(all, api.PolicySchema); p != nil && !s.bypass {
		s.schema, err = validator.Parse(p.Body)
	}
	if exit.HasCode(err, api.CodeCollectionNotFound) || exit.HasCode(err, api.CodeUnsupported) { // an older server has no schemas
		return nil
	}
	return err
}

// violation returns the error with which the schema would reject a new document, or nil.
func (s *dryStore) violation(ctx context.Context, item importItem) error {
	if s.schema == nil || s.schema.Off || s.schema.Warn {
		return nil
	}
	if ok, err := s.schema.Valid(ctx, item.id, item.body); ok || err != nil {
		return err
	}
	why, err := s.schema.Explain(ctx, item.id, item.body)
	if err != nil {
		return err
	}
	return &api.Error{Code: api.CodeWriteRejected, Message: why.String()}
}
