package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// fusedResults is how many results of each search a hybrid search fuses, unless it is to print more.
const fusedResults = 100

func vectorIndexFlags() []cli.Flag {
	return []cli.Flag{
		&cli.UintFlag{Name: "vector", Usage: "`N`: create a vector search index for vectors of N dimensions", DefaultText: "none"},
		&cli.StringFlag{Name: "similarity", Usage: "`NAME`: with --vector, cosine, dotProduct or euclidean", DefaultText: client.Cosine},
	}
}

// applyVectorIndexFlags makes an index a vector search index. Its included fields become the filter fields.
func applyVectorIndexFlags(c *cli.Context, x *client.Index) error {
	switch {
	case !c.IsSet("vector") && c.IsSet("similarity"):
		return exit.Usagef("%s: --similarity needs --vector", c.Command.HelpName)
	case !c.IsSet("vector"):
		return nil
	case x.Kind != "" || x.Options != nil || len(x.Fields) != 1:
		return exit.Usagef("%s: --vector takes one field, and no other kind of index (name filter fields with --include)", c.Command.HelpName)
	}
	field := client.VectorField{Path: x.Fields[0], Dimensions: int(min(c.Uint("vector"), 1<<31-1)), Similarity: c.String("similarity")}
	vector := client.VectorIndex(cmp.Or(x.Name, field.Path+"_vector"), field, x.Include...)
	x.Name, x.Kind, x.Options, x.Fields, x.Include = vector.Name, vector.Kind, vector.Options, nil, nil
	return nil
}

func vectorSearchFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "vector", Usage: "`JSON`: find the documents that are most similar to this array of numbers"},
		&cli.StringFlag{Name: "vector-index", Usage: "`NAME` of the vector search index", DefaultText: "the only one"},
		&cli.StringFlag{Name: "vector-path", Usage: "`FIELD` that has the vectors", DefaultText: "the only one"},
		&cli.BoolFlag{Name: "exact", Usage: "with --vector, find the best documents with certainty"},
		&cli.UintFlag{Name: "candidates", Usage: "`N`: with --vector, how many estimates an approximate search keeps", DefaultText: "4 per result"},
	}
}

// vectorQuery reads the flags of a vector search. It returns nil without --vector.
func vectorQuery(c *cli.Context, hybrid bool) (*client.VectorQuery, error) {
	if !c.IsSet("vector") {
		return nil, rejectFlags(c, "--%s needs --vector", "vector-index", "vector-path", "exact", "candidates")
	}
	q := &client.VectorQuery{Index: c.String("vector-index"), Path: c.String("vector-path"), Exact: c.Bool("exact"), Candidates: int(min(c.Uint("candidates"), 1<<31-1))}
	var numbers []*float32 // null is no number
	err := json.Unmarshal([]byte(c.String("vector")), &numbers)
	for _, x := range numbers {
		if x != nil {
			q.Vector = append(q.Vector, *x)
		}
	}
	if err != nil || len(q.Vector) == 0 || len(q.Vector) < len(numbers) {
		return nil, exit.Refusedf("--vector is not a JSON array of 32-bit numbers (example: '[0.1,0.5,-0.2]')")
	}
	if hybrid {
		return q, rejectFlags(c, "--%s cannot be used in a hybrid search",
			"prefix", "snapshot", "stale", "cost", "max-cost")
	}
	q.Index = cmp.Or(q.Index, c.String("index"))
	return q, rejectFlags(c, "--%s needs a query of words", "path", "fuzzy", "highlight")
}

// hybridSearch prints the fusion of a vector search and the text search of some stages.
func (a *app) hybridSearch(ctx context.Context, c *cli.Context, coll *client.Collection, words []client.D, similar client.VectorQuery, opts []client.ReadOption) error {
	skip, limit := int(min(c.Uint("skip"), 1<<30)), int(min(c.Uint("limit"), 1<<30))
	depth := max(fusedResults, skip+limit)
	inputs := client.D{"words": append(words, client.D{"$limit": depth}), "similar": []client.D{similar.Stage(depth)}}
	stages := []client.D{{"$rankFusion": client.D{"input": client.D{"pipelines": inputs}}}, {"$skip": skip}, {"$limit": limit}}
	if fields := c.String("fields"); fields != "" {
		shown := client.D{}
		for field := range strings.SplitSeq(fields, ",") {
			path, omitted := strings.CutPrefix(field, "-")
			shown[path] = !omitted
		}
		stages = append(stages, client.D{"$project": shown})
	}
	first := doc.Ordered{{Name: doc.FieldID, Value: "$_id"}, {Name: "_score", Value: client.D{"$meta": "score"}}}
	last := client.D{"_score": client.D{"$meta": "score"}, "_highlights": client.D{"$meta": "searchHighlights"}}
	stages = append(stages, client.D{"$replaceWith": client.D{"$mergeObjects": []any{first, "$$ROOT", last}}},
		client.D{"$unset": []string{doc.FieldVersion, doc.FieldCreatedAt, doc.FieldUpdatedAt}})

	var runs []client.StageRun
	if c.Bool("explain") {
		opts = append(opts, client.StagesTo(&runs))
	}
	var all []client.Raw
	for r, err := range coll.Aggregate(ctx, stages, opts...) {
		if err != nil {
			return err
		}
		all = append(all, r)
	}
	if err := cmp.Or(a.columns(c.String("output"), all), a.out.Flush()); err != nil || !c.Bool("explain") {
		return err
	}
	_, err := fmt.Fprint(a.Err, stagesText(runs))
	return err
}
