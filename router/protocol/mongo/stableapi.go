package mongo

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/catalog"
)

func init() {
	register("validateDBMetadata", command{
		fields: shapes{"validateDBMetadata": anything, "apiParameters": object | required, "db": text, "collection": text},
		run:    runValidateDBMetadata,
	})
}

// stableCommands are those of version 1 of MongoDB's Stable API, and those of the handshake.
var stableCommands = strings.Fields(`abortTransaction aggregate authenticate bulkWrite collMod commitTransaction configureFailPoint
	count create createIndexes delete distinct drop dropDatabase dropIndexes endSessions explain find findAndModify getMore hello
	insert isMaster ismaster killCursors listCollections listDatabases listIndexes logout ping refreshSessions saslContinue
	saslStart update`)

// unstableStages are the stages that version 1 lacks.
var unstableStages = strings.Fields(`$currentOp $indexStats $listLocalSessions $listSearchIndexes $listSessions $planCacheStats
	$querySettings $search $searchMeta $vectorSearch`)

// checkAPIVersion checks the version that a client declares. With apiStrict it rejects what that version lacks.
func (c *call) checkAPIVersion() error {
	switch {
	case !c.has("apiVersion") && (c.has("apiStrict") || c.has("apiDeprecationErrors")):
		return refuse(4886600, "Provided apiStrict and/or apiDeprecationErrors without passing apiVersion")
	case c.has("apiVersion") && c.text("apiVersion") != "1":
		return refuse(codeAPIVersion, `API version must be "1"`)
	case !c.flag("apiStrict"):
		return nil
	}
	if feature := c.unstableFeature(); feature != "" {
		return refuse(codeAPIStrict, "Provided apiStrict:true, but %s is not in API Version 1", feature)
	}
	return nil
}

// unstableFeature names something in the command that version 1 lacks, or returns "".
func (c *call) unstableFeature() string {
	if !slices.Contains(stableCommands, c.of) {
		return "the command " + c.of
	}
	if c.flag("explain") && c.of == "aggregate" {
		return "the option explain"
	}
	for it := c.get("indexes").Iter(); it.Next(); {
		if isUnstableIndex(it.Value()) {
			return "a text or sparse index"
		}
	}
	return unstableStage(c.get("pipeline"))
}

func isUnstableIndex(definition doc.Raw) bool {
	return slices.Contains(kindsOf(definition), "text") || truth(fieldOf(definition, "sparse"))
}

// unstableStage names a stage of a pipeline, or of one nested in it, that version 1 lacks, or returns "".
func unstableStage(stages doc.Raw) string {
	for it := stages.Iter(); it.Next(); {
		stage := it.Value().Iter()
		if it.Value().Kind() != doc.KindMap || !stage.Next() {
			continue
		}
		name, spec := string(stage.Key()), stage.Value()
		switch {
		case slices.Contains(unstableStages, name):
			return name
		case name == "$collStats" && (spec.Len() != 1 || !named(spec, "count")):
			return "$collStats with other options than count"
		case name == "$changeStream" && named(spec, "showExpandedEvents"):
			return "$changeStream with showExpandedEvents"
		case name == "$lookup" || name == "$unionWith" || name == "$facet":
			for options := spec.Iter(); options.Next(); {
				if nested := unstableStage(options.Value()); nested != "" {
					return nested
				}
			}
		}
	}
	return ""
}

// runValidateDBMetadata lists the indexes and views that a version of the Stable API lacks.
func runValidateDBMetadata(ctx context.Context, c *call, r *reply) error {
	wanted, err := fieldsOf("apiParameters", c.get("apiParameters"), shapes{"version": text | required, "strict": boolean | own, "deprecationErrors": boolean | own})
	if err != nil {
		return err
	}
	db, only := c.text("db"), c.text("collection")
	switch {
	case c.has("db") && db == "":
		return refuse(28539, "db cannot be an empty string")
	case strings.ContainsAny(db, `/\ "`):
		return refuse(13280, "Invalid database name: '%s'", db)
	case c.has("db") && checkDatabase(strings.NewReplacer("$", "_", "#", "_").Replace(db)) != nil:
		return refuse(codeInvalidNamespace, "Invalid database name: '%s'", db)
	case c.has("collection") && (only == "" || only[0] == '.' || strings.Contains(only, "\x00")):
		return refuse(codeInvalidNamespace, "Invalid collection name: '%s'", only)
	}
	var list []api.Descriptor
	if wanted.text("version") == "1" && wanted.flag("strict") {
		if list, err = c.listed(ctx, db, api.DescribeRequest{Indexes: true}); err != nil {
			return err
		}
	}
	found := []any{}
	for _, d := range list {
		of, name := catalog.Namespace(d.Collection.Name)
		if only != "" && name != only {
			continue
		}
		var problems []string
		for _, index := range definitionsOf(d.Indexes) {
			if isUnstableIndex(index) {
				problems = append(problems, "The index with name "+indexName(index))
			}
		}
		if d.View != nil && unstableStage(d.View.Pipeline) != "" {
			problems = append(problems, unstableStage(d.View.Pipeline))
		}
		for _, problem := range problems {
			found = append(found, doc.Ordered{
				{Name: "ns", Value: of + "." + name}, {Name: "code", Value: codeAPIStrict}, {Name: "codeName", Value: CodeName(codeAPIStrict)},
				{Name: "errmsg", Value: problem + " is not allowed in API version 1."},
			})
		}
	}
	return r.fields(doc.Ordered{{Name: "apiVersionErrors", Value: found}})
}
