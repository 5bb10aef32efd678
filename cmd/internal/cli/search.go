package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// searchResults is how many results idb search prints by default.
const searchResults = 10

func (a *app) searchCommand() *cli.Command {
	return &cli.Command{
		Name: "search", ArgsUsage: "COLLECTION [QUERY]",
		Usage: "search documents by text or by vector",
		Description: `Prints the documents that match a query best, each with its _score. The collection
needs a search index or a text index (see docs/text-search.md). Without --index, the
command prefers the search index "default", then another one, then the text index.

With a search index, QUERY is words, which are ranked by BM25, or the JSON of a $search
stage. With a text index, it has MongoDB's $text syntax: words, "phrases" and -negations.

--vector searches a vector index instead (see docs/vector-search.md). With both QUERY
and --vector, the command fuses the ranks of both searches.

Examples:
  idb search articles --vector '[0.1,0.5,-0.2]' --limit 5
  idb search cities "santa cruz" --fields name,country
  idb search articles "cofee grinder" --path title,body --fuzzy --highlight
  idb search articles '{"phrase":{"path":"body","query":"cold brew"}}' --limit 3
  idb search articles espresso --filter '{"year":{"$gte":2020}}'`,
		Flags: clientFlags(append(vectorSearchFlags(),
			&cli.StringFlag{Name: "index", Usage: "`NAME` of the index to search", DefaultText: "automatic"},
			&cli.StringFlag{Name: "path", Usage: "`FIELDS`: comma-separated fields to search", DefaultText: "all indexed"},
			&cli.BoolFlag{Name: "fuzzy", Usage: "also match words that differ in one character"},
			&cli.BoolFlag{Name: "highlight", Usage: "add the matching passages as _highlights"},
			&cli.StringFlag{Name: "filter", Usage: "`FILTER`: return only the documents that match this JSON filter"},
			&cli.StringFlag{Name: "fields", Usage: "`FIELDS`: projection, such as name,address.city", DefaultText: "all"},
			&cli.UintFlag{Name: "skip", Usage: "`N`: number of results to skip"},
			&cli.UintFlag{Name: "limit", Usage: "`N`: maximum number of results; 0 for all", Value: searchResults},
			prefixFlag(), outputFlag("json", "table"), atFlag(), snapshotFlag(), staleFlag(), costFlag(), maxCostFlag(), explainFlag(),
		)...),
		Action: a.search,
	}
}

func (a *app) search(c *cli.Context) error {
	filter, err := queryWord(c.String("filter"), "--filter", `'{"year":2020}'`)
	if err != nil {
		return err
	}
	opts, cost, err := queryOptions(c)
	if err != nil {
		return err
	}
	hasWords := strings.TrimSpace(c.Args().Get(1)) != ""
	similar, err := vectorQuery(c, hasWords)
	if err != nil {
		return err
	}
	if !hasWords && similar == nil {
		return exit.Usagef("%s: the query is missing", c.Command.HelpName)
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		coll := db.Collection(c.Args().First())
		opts = append(byServers(c, db, opts), client.Limit(int(min(c.Uint("limit"), 1<<31-1))))
		var search []client.ReadOption
		if !hasWords {
			search = append(search, client.Similar(*similar))
		} else if text, err := textSearch(ctx, c, coll, filter); err != nil {
			return err
		} else if similar != nil {
			similar.Filter = filter
			return a.hybridSearch(ctx, c, coll, text.stages, *similar, opts)
		} else {
			filter, search = text.filter, text.options
		}
		results := &documentPrinter{app: a, asTable: c.String("output") == "table"}
		for d, err := range coll.Find(ctx, filter, slices.Concat(opts, a.indexOptions(c), search)...) {
			if err == nil {
				err = results.printScored(d)
			}
			if err != nil {
				return err
			}
		}
		return cmp.Or(results.flush(), a.reportQuery(c, cost))
	})
}

// searchedIndex returns the text or search index that --index names, or the preferred one.
func searchedIndex(ctx context.Context, c *cli.Context, coll *client.Collection) (*client.IndexInfo, error) {
	all, err := coll.Indexes(ctx)
	if err != nil {
		return nil, err
	}
	name := c.String("index")
	all = slices.DeleteFunc(all, func(x client.IndexInfo) bool {
		return x.Kind != api.TextIndex && x.Kind != api.SearchIndex || name != "" && x.Name != name || name == "" && x.Hidden
	})
	for _, prefer := range []func(client.IndexInfo) bool{
		func(x client.IndexInfo) bool { return x.Name == "default" && x.Building == 0 },
		func(x client.IndexInfo) bool { return x.Kind == api.SearchIndex && x.Building == 0 },
		func(x client.IndexInfo) bool { return x.Building == 0 },
		func(client.IndexInfo) bool { return true },
	} {
		if i := slices.IndexFunc(all, prefer); i >= 0 {
			return &all[i], nil
		}
	}
	return nil, exit.With(exit.NotFound, fmt.Errorf("%s has no text or search index%s (create one with idb index create --search or --text)", c.Args().First(), strings.TrimSuffix(" "+name, " ")))
}

// textQuery is a search for words: the filter and the options of a find, or the stages of a pipeline.
type textQuery struct {
	filter  any
	options []client.ReadOption
	stages  []client.D
}

func searchQuery(spec doc.Ordered, filter any) *textQuery {
	q := &textQuery{filter, []client.ReadOption{client.Search(spec)}, []client.D{{"$search": spec}}}
	if filter != nil {
		q.stages = append(q.stages, client.D{"$match": filter})
	}
	return q
}

// textSearch returns the search for the command's words.
func textSearch(ctx context.Context, c *cli.Context, coll *client.Collection, filter any) (*textQuery, error) {
	x, err := searchedIndex(ctx, c, coll)
	if err != nil {
		return nil, err
	}
	words := c.Args().Get(1)
	isJSON := strings.HasPrefix(strings.TrimSpace(words), "{")
	if (isJSON || x.Kind == api.TextIndex) && (c.IsSet("path") || c.Bool("fuzzy") || c.Bool("highlight")) || isJSON && x.Kind == api.TextIndex {
		return nil, exit.Usagef("%s: --path, --fuzzy and --highlight need a search index and a query of words, and a JSON query needs a search index", c.Command.HelpName)
	}
	if x.Kind == api.TextIndex {
		text := client.Text(words)
		if filter != nil {
			text["$and"] = []any{filter}
		}
		stages := []client.D{{"$match": text}, {"$sort": client.D{"score": client.D{"$meta": "textScore"}}}}
		return &textQuery{text, []client.ReadOption{client.ByTextScore(), client.Hint(x.Name)}, stages}, nil
	}
	spec := doc.Ordered{{Name: "index", Value: x.Name}}
	if isJSON {
		stage, err := queryWord(words, "the query", "")
		if err != nil {
			return nil, err
		}
		for it := stage.(doc.Raw).Iter(); it.Next(); {
			if name := string(it.Key()); name == "index" {
				spec[0].Value = it.Value()
			} else {
				spec = append(spec, doc.E{Name: name, Value: it.Value()})
			}
		}
		return searchQuery(spec, filter), nil
	}
	text := client.D{"query": words, "path": client.D{"wildcard": "*"}}
	if c.IsSet("path") {
		text["path"] = strings.Split(c.String("path"), ",")
	}
	if c.Bool("fuzzy") {
		text["fuzzy"] = client.D{"maxEdits": 1}
	}
	if c.Bool("highlight") {
		spec = append(spec, doc.E{Name: "highlight", Value: client.D{"path": text["path"]}})
	}
	return searchQuery(append(spec, doc.E{Name: "text", Value: text}), filter), nil
}

// printScored prints a result of a search: its ID, its score, its fields and its highlights.
func (p *documentPrinter) printScored(d *client.Document) error {
	var fields doc.Ordered
	for it := d.Foreign().Iter(); it.Next(); {
		if name := string(it.Key()); name != "_score" && name != "_highlights" {
			fields = append(fields, doc.E{Name: name, Value: it.Value()})
		}
	}
	fields = slices.Insert(fields, min(1, len(fields)), doc.E{Name: "_score", Value: d.Score()})
	if highlights := d.Meta("searchHighlights"); highlights != nil {
		fields = append(fields, doc.E{Name: "_highlights", Value: highlights})
	}
	row, err := doc.Form2.Marshal(fields)
	switch {
	case err != nil:
	case !p.asTable:
		_, err = p.app.out.Write(append(doc.Form2.AppendJSON(nil, row), '\n'))
	default:
		if p.rows = append(p.rows, row); len(p.rows) == tableRows {
			err = p.flush()
		}
	}
	return err
}

func textIndexFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "text", Usage: "create a text index for $text"},
		&cli.BoolFlag{Name: "search", Usage: "create a search index for $search"},
		&cli.StringFlag{Name: "language", Usage: "`LANGUAGE` for stemming and stop words", DefaultText: "english for --text, else none"},
		&cli.StringFlag{Name: "options", Usage: "`JSON`: options of the index kind, such as {\"weights\":{\"title\":5}}", DefaultText: "none"},
	}
}

// applyTextIndexFlags makes an index a text or search index. The fields of a search index are strings, or all fields
// for $**, or its definition in JSON.
func applyTextIndexFlags(c *cli.Context, x *client.Index) error {
	options, err := queryWord(c.String("options"), "--options", `'{"weights":{"title":5}}'`)
	language, fields := c.String("language"), c.Args().Get(1)
	isJSON := strings.HasPrefix(strings.TrimSpace(fields), "{")
	with := func(name string, value any) {
		all := doc.Ordered{{Name: name, Value: value}}
		raw, _ := options.(doc.Raw)
		for it := raw.Iter(); it.Next(); {
			all = append(all, doc.E{Name: string(it.Key()), Value: it.Value()})
		}
		x.Options = all
	}
	if options != nil {
		x.Options = options
	}
	switch {
	case err != nil:
		return err
	case c.Bool("text") && c.Bool("search") || (c.Bool("text") || c.Bool("search")) && x.Kind != "":
		return exit.Usagef("%s: an index has only one kind", c.Command.HelpName)
	case c.Bool("text"):
		if x.Kind = api.TextIndex; language != "" {
			with("default_language", language)
		}
		return nil
	case language != "" && (isJSON || !c.Bool("search")):
		return exit.Usagef("%s: --language needs --text, or --search with a list of fields", c.Command.HelpName)
	case !c.Bool("search"):
		return nil
	case options != nil:
		return exit.Usagef("%s: a search index takes its definition in place of FIELDS, not --options", c.Command.HelpName)
	case isJSON:
		x.Options, err = queryWord(fields, "the definition", "")
	default:
		definition := client.D{"mappings": searchMappings(x.Fields)}
		if x.Options = definition; language != "" && language != "none" {
			definition["analyzer"] = "lucene." + language
		}
	}
	x.Name, x.Kind, x.Fields = cmp.Or(x.Name, "default"), api.SearchIndex, []string{"$**"}
	return err
}

// searchMappings maps some paths as strings.
func searchMappings(paths []string) client.D {
	mappings, fields, nested := client.D{}, client.D{}, map[string][]string{}
	for _, path := range paths {
		switch name, rest, isNested := strings.Cut(path, "."); {
		case path == "$**":
			mappings["dynamic"] = true
		case isNested:
			nested[name] = append(nested[name], rest)
		default:
			fields[name] = []client.D{{"type": "string"}}
		}
	}
	for name, paths := range nested {
		object := searchMappings(paths)
		types, _ := fields[name].([]client.D)
		object["type"], fields[name] = "document", append(types, object)
	}
	if len(fields) > 0 {
		mappings["fields"] = fields
	}
	return mappings
}
