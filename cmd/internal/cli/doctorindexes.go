package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/router/catalog"
)

// checkIndexes finds indexes that have no effect, those that a rebuild corrects, and schemas that check less than they seem to.
func checkIndexes(ctx context.Context, db *client.DB, collections []client.CollectionInfo) (all []finding, err error) {
	denied := 0
	for _, c := range collections {
		if c.Dropping || strings.HasPrefix(c.Name, "system.") {
			continue
		}
		built, err := db.Collection(c.Name).Indexes(ctx)
		var schema *client.Schema
		if err == nil {
			schema, err = db.Collection(c.Name).Schema(ctx)
		}
		if exit.HasCode(err, api.CodeNotAllowed) {
			denied++
		} else if err != nil && !errors.Is(err, client.ErrCollectionNotFound) && !exit.HasCode(err, api.CodeUnsupported) {
			return nil, err
		}
		all = append(all, judgeIndexes(c.Name, built)...)
		for _, warning := range cmp.Or(schema, &client.Schema{}).Warnings() {
			advice := "idb schema get " + display.ShellWord(c.Name) + ", then idb schema set"
			all = append(all, finding{fmt.Sprintf("in the schema of %s, %s", c.Name, warning), advice})
		}
	}
	if denied > 0 {
		all = append(all, finding{fmt.Sprintf("the indexes of %d of the collections were not fully checked: permission denied", denied), "run idb doctor as a user with the read permission"})
	}
	return all, nil
}

func judgeIndexes(collection string, built []client.IndexInfo) (all []finding) {
	for i := range built {
		spec := built[i].Wire().Spec
		if spec.Kind != "" && built[i].Failed != "" {
			all = append(all, finding{
				fmt.Sprintf("index %s of %s could not be built: %s", spec.Name, collection, built[i].Failed),
				"correct or delete such documents, then create the index again",
			})
		}
		if why := index.Outdated(&spec); why != "" && built[i].Failed == "" && !built[i].Unbuilt {
			all = append(all, finding{
				fmt.Sprintf("index %s of %s should be rebuilt: %s", spec.Name, collection, why),
				fmt.Sprintf("after idb cluster finalize: idb index drop %s %s, then create it again", display.ShellWord(collection), display.ShellWord(spec.Name)),
			})
		}
	}
	for _, x := range built {
		wanted := catalog.Index(x.Definition)
		isSet, _ := doc.Field(x.Definition, "unique")
		unique, _ := isSet.Bool()
		_, expires := doc.Field(x.Definition, "expireAfterSeconds")
		served := slices.ContainsFunc(built, func(other client.IndexInfo) bool {
			twin := other.Wire().Spec
			twin.Name = wanted.Spec.Name
			return !other.Unbuilt && twin.Equal(&wanted.Spec)
		})
		if !x.Unbuilt || served || wanted.Unbuilt && !unique && !expires { // no index has such a key
			continue
		}
		f := finding{
			fmt.Sprintf("index %s of %s is defined but not built", x.Name, collection),
			"after idb cluster finalize, run its createIndexes command again, or remove it with idb index drop",
		}
		switch {
		case unique:
			f.What += ": it does not reject duplicates"
		case expires:
			f.What += ": documents do not expire"
		}
		if wanted.Spec.Kind != "" && !unique && !expires {
			f.Do = "run idb cluster finalize, which builds it"
		} else if wanted.Unbuilt || wanted.Spec.Kind != "" && expires {
			f.Do = "remove it with dropIndexes, and create one without text, geospatial or hashed fields"
		}
		all = append(all, f)
	}
	return all
}
