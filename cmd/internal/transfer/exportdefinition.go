package transfer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/validator"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// describe returns a collection's definition at a time, or now if at is zero.
func (e *Exporter) describe(ctx context.Context, name string, at client.Timestamp) (d api.Descriptor, err error) {
	all, err := e.DB.Describe(ctx, api.DescribeRequest{Name: name, Indexes: true, Policies: true, AtTime: uint64(at)})
	switch {
	case at != 0 && exit.HasCode(err, api.CodeHistoryExpired):
		e.say("%s: the definition of that time is no longer kept; the export has the current one", name)
		return e.describe(ctx, name, 0)
	case exit.HasCode(err, api.CodeUnsupported): // the server predates descriptors
		if d.Collection, err = e.DB.DescribeCollection(ctx, name); err == nil {
			d.Indexes, err = listIndexes(ctx, e.DB.Collection(name))
		}
	case len(all) > 0:
		d = all[0]
	}
	return d, err
}

// checkNames returns an error if an exported name no longer has the collection that it had at the export's time.
// Documents are read by the names of that time, but definitions by today's.
func (e *Exporter) checkNames(ctx context.Context, exported func(name string) bool) error {
	if e.At == 0 {
		return nil
	}
	at := uint64(e.At)
	held, err := e.DB.Hold(ctx, client.HoldRequest{Hold: e.DB.NewRequestID(), Seconds: 1, Owner: "idb export", Since: at})
	if err == nil && held.CatalogFrom > at {
		err = errors.New("the cluster has no record of that time")
	}
	if err != nil {
		e.say("not checked whether collections were dropped, renamed or replaced since: %s", exit.OneLine(err))
		return ctx.Err()
	}
	var changed []string
	later := api.ChangesAfter(held.Catalog, at)
	for _, c := range later {
		if c.Collection.CreatedAt > at || c.What != api.CatalogDropped && c.From == "" {
			continue
		}
		if name, _ := api.NameBefore(later, c.Collection.ID); name != "" && exported(name) && !slices.Contains(changed, name) {
			changed = append(changed, name)
		}
	}
	if len(changed) == 0 {
		return nil
	}
	const text = "dropped, renamed or replaced since that time; the export lacks it, or lacks its indexes and policies"
	return exit.With(exit.Incomplete, fmt.Errorf("%s: %s (restore a backup with --at)", strings.Join(changed, ", "), text))
}

// ignoredByMongoDB names the rules and indexes of a collection that MongoDB has no equivalent for.
func ignoredByMongoDB(d *api.Descriptor) (names []string) {
	for _, p := range d.Policies {
		switch {
		case p.Kind == api.PolicySchema && !isMongoValidator(p.Body):
			names = append(names, "JSON Schema")
		case p.Kind == api.PolicyReferences:
			names = append(names, "references")
		case p.Kind == api.PolicyAccess:
			names = append(names, "access policy")
		}
	}
	for _, x := range d.Indexes {
		if x.Failed == "" && x.Spec.Name != api.CollatedIDIndex && !catalog.IsListed(&x.Spec) {
			names = append(names, "index "+x.Spec.Name)
		}
	}
	return names
}

// writeMetadata writes a collection's definition next to its data file, where mongorestore and idb import look for
// it. A pipe or a device gets none.
func (e *exportRun) writeMetadata(ctx context.Context, path string, d *api.Descriptor) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	collection, o := e.coll.Name(), d.Collection.Options
	if d.Redacted {
		return api.Refuse(api.CodeNotAllowed, "%s: its indexes and policies need the permission read or manage", collection)
	}
	file := metadataFile{Type: "collection", Own: new(backup.OptionsOf(o)), Audited: d.Collection.Audited}
	var defined []doc.Raw
	for _, x := range d.Indexes {
		switch {
		case x.Failed != "":
			e.report("%s: index %s is skipped because its build failed", collection, x.Spec.Name)
		case x.Spec.Name == api.CollatedIDIndex && x.Spec.Collation != nil: // the default collation creates it
		case !catalog.IsListed(&x.Spec): // MongoDB's tools do not know it
			file.Native = append(file.Native, nativeIndexOf(client.IndexOf(x)))
		default:
			index := catalog.WithoutImpliedUnique(catalog.Definition(&x))
			defined = append(defined, index)
			// The import would take a definition that equals a unique field for that field, so such an index goes as a native one.
			if !catalog.Defined(&x) || slices.ContainsFunc(o.Unique, func(u client.Unique) bool { return describesUniqueField(index, u) }) {
				file.Native = append(file.Native, nativeIndexOf(client.IndexOf(x)))
			}
		}
	}
	unique, err := uniqueFieldIndexes(o.Unique, defined, definition.PolicyBody(d, api.PolicyCollation))
	if err != nil {
		return err
	}
	options := doc.EmptyMap()
	for _, p := range d.Policies {
		switch {
		case p.Kind == api.PolicySchema && isMongoValidator(p.Body):
			for it := validator.MongoOptions(p.Body).Iter(); it.Next(); {
				options = catalog.WithOption(options, string(it.Key()), it.Value())
			}
		case p.Kind == api.PolicyMongoOptions:
			options = mongodb.WithListedOnly(options, p.Body)
		case p.Kind == api.PolicyCollation:
			options = catalog.WithOption(options, "collation", p.Body)
		default:
			file.Policies = append(file.Policies, filePolicy{p.Kind, string(display.JSON(doc.Raw(p.Body)))})
		}
	}
	if e.Format == FormatBSON && d.Policy(api.PolicyTimeSeries) != nil {
		e.report("%s: warning: mongorestore restores this time series as an ordinary collection", collection)
	}
	if ignored := ignoredByMongoDB(d); e.Format == FormatBSON && len(ignored) > 0 {
		e.report("%s: warning: mongorestore omits its %s, which only idb import restores",
			collection, strings.Join(ignored, ", "))
	}
	name := metadataPath(path)
	if strings.HasSuffix(path, ".gz") {
		name += ".gz"
	}
	return writeMetadataFile(ctx, name, file, collection, options, append(unique, defined...))
}

// isMongoValidator reports whether MongoDB's options say all that a schema policy does.
func isMongoValidator(body doc.Raw) bool {
	return jsonschema.LiteralName(body) == "" && validator.MongoOptions(body).Equal(jsonschema.WithoutPaths(body))
}
