package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/catalog"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// This file applies MongoDB's definitions of indexes and views, for imports.

func listIndexes(ctx context.Context, coll *client.Collection) (all []api.IndexInfo, err error) {
	infos, err := coll.Indexes(ctx)
	for i := range infos {
		all = append(all, infos[i].Wire())
	}
	return all, err
}

// warnOfByteIndexes names the indexes that will go on comparing bytes when a collection gets its default collation,
// except those that the import defines. A failure to read them does not stop the import.
func warnOfByteIndexes(ctx context.Context, coll *client.Collection, imported func(*api.IndexInfo) bool, say func(string, ...any)) {
	policies, err := coll.Policies(ctx)
	if err != nil || api.FindPolicy(policies, api.PolicyCollation) != nil {
		return
	}
	indexes, _ := listIndexes(ctx, coll)
	for _, x := range indexes {
		if x.Spec.Kind != "" || len(x.Spec.Collation) > 0 || x.Spec.IsAutomatic() || imported(&x) {
			continue
		}
		say("%s: warning: the index %s does not get the default collation, so queries of strings cannot use it (drop it and create it again)",
			coll.Name(), display.Printable(x.Spec.Name))
	}
}

// addIndexes creates the defined indexes that a collection lacks, and waits for their builds. problems
// names those that cannot be created.
func addIndexes(ctx context.Context, coll *client.Collection, defined []doc.Raw) (problems []error, err error) {
	if len(defined) == 0 {
		return nil, nil
	}
	have, err := listIndexes(ctx, coll)
	if err != nil && !exit.HasCode(err, api.CodeCollectionNotFound) {
		return nil, err
	}
	for _, d := range defined {
		clustered, _ := doc.Field(d, "clustered")
		if isClustered, _ := clustered.Bool(); isClustered || indexName(d) == "_id_" {
			continue
		}
		planned, _, err := mongodb.PlanIndex(have, d, true)
		if err == nil && planned != nil {
			x := client.IndexOf(*planned)
			x.Version = planned.Spec.Version
			if err = buildIndex(ctx, coll, x); errors.Is(err, client.ErrDuplicate) {
				err = errors.Join(err, coll.DropIndex(ctx, x.Name))
			}
		}
		if ctx.Err() != nil {
			return problems, err
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("index %s was not created: %w", indexName(d), err))
		}
	}
	return problems, nil
}

// buildIndex creates an index and waits for its build, which continues while the servers are unavailable.
func buildIndex(ctx context.Context, coll *client.Collection, x client.Index) error {
	const attempts = 10
	if _, err := coll.CreateIndex(ctx, x); err != nil {
		return err
	}
	for n := 1; ; n++ {
		if err := coll.AwaitIndex(ctx, x.Name); n == attempts || !errors.Is(err, client.ErrUnavailable) || ctx.Err() != nil {
			return err
		}
	}
}

// reduceIndexes drops the indexes whose definitions are not among those given, and sets the TTL of those
// that differ in nothing else. It builds nothing, and leaves indexes without a definition alone.
func reduceIndexes(ctx context.Context, coll *client.Collection, defined []doc.Raw) error {
	have, err := listIndexes(ctx, coll)
	for i := 0; i < len(have) && err == nil; i++ {
		x := &have[i]
		old := catalog.WithOption(catalog.Definition(x), "global", nil) // which needs no new index
		var wanted doc.Raw
		if at := slices.IndexFunc(defined, func(d doc.Raw) bool { return indexName(d) == indexName(old) }); at >= 0 {
			if planned, _, _ := mongodb.PlanIndex(nil, defined[at], true); planned != nil { // addIndexes reports an invalid one
				wanted = catalog.WithOption(planned.Definition, "global", nil)
			}
		}
		switch ttl := client.IndexOf(catalog.Index(wanted)); {
		case !catalog.Defined(x), wanted != nil && doc.CompareOrdered(wanted, old) == 0:
		case ttl.Expire && !x.Unbuilt && doc.CompareOrdered(withoutTTL(wanted), withoutTTL(old)) == 0:
			err = coll.ExpireIndex(ctx, x.Spec.Name, ttl.ExpireAfter)
		default:
			err = coll.DropIndex(ctx, x.Spec.Name)
		}
	}
	if exit.HasCode(err, api.CodeCollectionNotFound) {
		return nil
	}
	return err
}

// withoutTTL returns an index definition that deletes no documents.
func withoutTTL(index doc.Raw) doc.Raw { return catalog.WithOption(index, "expireAfterSeconds", nil) }

// importedView converts the options that listCollections reports for a view.
func importedView(name string, options doc.Raw) client.View {
	v := client.ViewOf(catalog.View(name, options))
	db, _ := catalog.Namespace(name)
	v.On = catalog.Name(db, v.On)
	return v
}
