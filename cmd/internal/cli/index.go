package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) indexCommands() []*cli.Command {
	return []*cli.Command{{
		Name:  "index",
		Usage: "create, list, hide and drop indexes",
		Description: `An index lets a query find documents without a collection scan. docs/indexes.md
explains which queries an index supports, and idb find --explain shows the plan that
a query used.

Examples:
  idb index create cities country,-population
  idb index status cities
  idb index drop cities country_1_population_-1`,
		Subcommands: append([]*cli.Command{
			{
				Name: "create", ArgsUsage: "COLLECTION FIELDS",
				Usage: "create an index",
				Description: `Creates an index on one or more comma-separated fields. Prefix a field with "-" for
descending order. The collection is created if it does not exist. The index is built
in the background without blocking reads or writes, and queries use it once it is
complete. --wait blocks until then.

  --unique      rejects duplicate values; the build fails if duplicates exist
  --ttl         deletes a document this long after the date in the indexed field
  --global      routes a lookup of the first field to one shard group instead
                of all; writes that change the value cost more
  --include     stores extra fields, so that covered queries read no documents
  --where       creates a partial index; the filter compares fields with
                constants: $eq $gt $gte $lt $lte $in $type {"$exists":true}
                $and $or
  --collation   applies only to queries that use the same collation
  --text        creates a text index for $text (docs/text-search.md)
  --search      creates a search index for $search; FIELDS are strings, $** for
                all fields, or a definition in JSON
  --geo         creates a geospatial (2dsphere) index; the last field has GeoJSON
                or [longitude, latitude]
  --vector      creates a vector search index on one field; --include names the
                fields that filters read (docs/vector-search.md)
  FIELD:hashed  creates a hashed index, which supports only equality
  $**           creates a wildcard index on all paths, or on those below a field

Examples:
  idb index create cities country,-population
  idb index create users address.city --name by-city --wait 5m
  idb index create orders due --where '{"status":"open"}'
  idb index create cities country --include population,region
  idb index create users phone --sparse
  idb index create users email --unique --sparse --wait 5m
  idb index create orders customer,-created --global
  idb index create sessions seen --ttl 30m
  idb index create users name --collation '{"locale":"en","strength":2}'
  idb index create users token:hashed
  idb index create cities name --text --language none --wait 5m
  idb index create articles title,body --search --language english --wait 5m
  idb index create cities location --geo
  idb index create articles embedding --vector 3 --include year --wait 5m
  idb index create products 'specs.$**'`,
				Flags: clientFlags(append(append(textIndexFlags(), vectorIndexFlags()...),
					&cli.StringFlag{Name: "name", Usage: "`NAME` of the index", DefaultText: "derived from the fields"},
					&cli.StringFlag{Name: "include", Usage: "`FIELDS`: additional comma-separated fields to store in the index", DefaultText: "none"},
					&cli.BoolFlag{Name: "sparse", Usage: "omit documents that have none of the indexed fields"},
					&cli.StringFlag{Name: "where", Usage: "`FILTER`: index only the documents that match this JSON filter"},
					&cli.BoolFlag{Name: "unique", Aliases: []string{"no-duplicates"}, Usage: "reject duplicate values; a missing field counts as null"},
					&cli.BoolFlag{Name: "global", Usage: "partition the index by its first field"},
					&cli.DurationFlag{Name: "ttl", Aliases: []string{"expire-after"}, Usage: "`DURATION`: delete documents this long after the date in the field", DefaultText: "never"},
					&cli.StringFlag{Name: "collation", Usage: "`JSON`: string collation", DefaultText: "inherited"},
					&cli.StringFlag{Name: "project", Usage: "`JSON`: paths that a wildcard index includes or excludes", DefaultText: "all"},
					&cli.BoolFlag{Name: "geo", Usage: "index the last field as a location on the earth"},
					&cli.BoolFlag{Name: "hidden", Usage: "maintain the index, but hide it from the query planner"},
					&cli.DurationFlag{Name: "wait", Usage: "`DURATION`: wait for the build; exit with 7 on timeout", DefaultText: "no wait"},
				)...),
				Action: a.indexCreate,
			},
			{
				Name: "list", ArgsUsage: "COLLECTION",
				Usage: "list the indexes of a collection",
				Description: `Lists the indexes of a collection. With -o json, prints one index per line.

Examples:
  idb index list cities`,
				Flags:  clientFlags(outputFlag("table")),
				Action: a.printIndexes((*client.Collection).Indexes, indexTable),
			},
			{
				Name: "status", ArgsUsage: "COLLECTION",
				Usage: "show index build progress",
				Description: `Shows how many documents each index covers in each shard group. An index that is
marked "arrays", "long values" or "many values" cannot be used for sorting in that
group, because a document has several entries or a truncated key.

Examples:
  idb index status cities`,
				Flags:  clientFlags(outputFlag("table")),
				Action: a.printIndexes((*client.Collection).IndexStatus, progressTable),
			},
			{
				Name: "hide", ArgsUsage: "COLLECTION INDEX",
				Usage: "hide an index from the query planner",
				Description: `Hides an index from the query planner, so that you can measure the effect of
dropping it. The index is still maintained, and --off makes it available again
immediately.

Examples:
  idb index hide cities country_1
  idb index hide cities country_1 --off`,
				Flags:  clientFlags(&cli.BoolFlag{Name: "off", Usage: "unhide the index"}),
				Action: a.onDB(a.indexHide),
			},
			{
				Name: "expire", ArgsUsage: "COLLECTION INDEX DURATION",
				Usage: "set the TTL of an index",
				Description: `Sets how long after the date in the indexed field a document is deleted. A regular
index becomes a TTL index.

Examples:
  idb index expire sessions seen_1 2h`,
				Flags:  clientFlags(),
				Action: a.indexExpire,
			},
			{
				Name: "global", ArgsUsage: "COLLECTION INDEX",
				Usage: "make an index global, or local again",
				Description: `Makes an index global: a query for one value of its first field then reads one
shard group's entries, and only the groups that hold the documents. Writes that
change an indexed value cost more. Queries use the index throughout the change.

Examples:
  idb index global cities country_1 --wait 5m
  idb index global cities country_1 --off`,
				Flags: clientFlags(
					&cli.BoolFlag{Name: "off", Usage: "make the index local"},
					&cli.DurationFlag{Name: "wait", Usage: "`DURATION`: wait for the build; exit with 7 on timeout", DefaultText: "no wait"},
				),
				Action: a.indexGlobal,
			},
			{
				Name: "drop", ArgsUsage: "COLLECTION INDEX",
				Usage: "drop an index",
				Description: `Drops an index. The documents are not affected.

Examples:
  idb index drop cities country_1`,
				Flags:  clientFlags(),
				Action: a.onDB(a.indexDrop),
			},
		}, a.indexAdviceCommands()...),
	}}
}

func (a *app) indexCreate(c *cli.Context) error {
	where, err := queryWord(c.String("where"), "--where", `'{"status":"open"}'`)
	if err != nil {
		return err
	}
	collation, err := queryWord(c.String("collation"), "--collation", `'{"locale":"en"}'`)
	if err != nil {
		return err
	}
	project, err := queryWord(c.String("project"), "--project", `'{"specs":1}'`)
	if err != nil {
		return err
	}
	x := client.Index{
		Name: c.String("name"), Fields: strings.Split(c.Args().Get(1), ","), Sparse: c.Bool("sparse"), Where: where, Hidden: c.Bool("hidden"),
		Unique: c.Bool("unique"), Global: c.Bool("global"), Expire: c.IsSet("ttl"), ExpireAfter: c.Duration("ttl"), Collation: collation, Project: project,
	}
	if c.IsSet("include") {
		x.Include = strings.Split(c.String("include"), ",")
	}
	if err := applyTextIndexFlags(c, &x); err != nil {
		return err
	}
	if c.Bool("geo") && x.Kind != "" {
		return exit.Usagef("%s: --geo cannot be combined with another type of index", c.Command.HelpName)
	}
	if c.Bool("geo") {
		x.Kind = client.Geo2dsphere
	}
	if err := applyVectorIndexFlags(c, &x); err != nil {
		return err
	}
	act := a.withDB
	if c.IsSet("wait") {
		act = a.withStream
	}
	return act(c, func(ctx context.Context, db *client.DB) error {
		users := db.Collection(c.Args().First())
		info, err := users.CreateIndex(ctx, x)
		if err != nil {
			return err
		}
		if c.IsSet("wait") {
			ctx, cancel := context.WithTimeout(ctx, c.Duration("wait"))
			defer cancel()
			if err := users.AwaitIndex(ctx, info.Name); err != nil {
				return err
			}
			info.Building = 0
		} else if info.Building > 0 {
			a.say("the index is building in the background (see idb index status %s)", c.Args().First())
		}
		return a.line(newIndexView(&info))
	})
}

// indexView is an index as JSON.
type indexView struct {
	Name      string          `json:"name"`
	Fields    []string        `json:"fields"`
	Include   []string        `json:"include,omitempty"`
	Sparse    bool            `json:"sparse,omitempty"`
	Where     json.RawMessage `json:"where,omitempty"`
	Hidden    bool            `json:"hidden,omitempty"`
	Unique    bool            `json:"unique,omitempty"`
	Global    bool            `json:"global,omitempty"`
	Expires   string          `json:"expireAfter,omitempty"`
	Collation json.RawMessage `json:"collation,omitempty"`
	Project   json.RawMessage `json:"project,omitempty"`
	Kind      string          `json:"kind,omitempty"`
	Options   json.RawMessage `json:"options,omitempty"`
	Failed    string          `json:"failed,omitempty"`
	Automatic bool            `json:"automatic,omitempty"`
	Unbuilt   bool            `json:"unbuilt,omitempty"`
	CreatedAt string          `json:"createdAt"`
	Complete  bool            `json:"complete"` // no build is running, and none has failed
	Groups    []groupProgress `json:"groups,omitempty"`

	progress []client.IndexProgress
}

// groupProgress is how far a shard group is, as JSON.
type groupProgress struct {
	Group     string `json:"group"`
	Complete  bool   `json:"complete"`
	Documents uint64 `json:"documents"`
	Done      uint64 `json:"done"`
	Has       string `json:"has,omitempty"` // what keeps the index from serving sorts
	Error     string `json:"error,omitempty"`
}

func newIndexView(i *client.IndexInfo) indexView {
	v := indexView{Name: i.Name, Fields: i.Fields, Include: i.Include, Sparse: i.Sparse, Hidden: i.Hidden, Unique: i.Unique, Global: i.Global, Failed: i.Failed, CreatedAt: timeText(i.CreatedAt), Complete: i.Building == 0 && i.Failed == "", progress: i.Groups}
	for _, g := range i.Groups {
		v.Groups = append(v.Groups, groupProgress{fmt.Sprintf("g%d", g.Group), g.Built, g.Documents, g.Done, traitsText(g.Traits), g.Error})
	}
	if i.Expire {
		v.Expires = i.ExpireAfter.String()
	}
	v.Where, v.Collation, v.Project, v.Unbuilt = display.JSON(i.Where), display.JSON(i.Collation), display.JSON(i.Project), i.Unbuilt
	v.Kind, v.Options, v.Automatic = i.Kind, display.JSON(i.Options), i.Automatic
	return v
}

func (v *indexView) optionsText() string {
	var out []string
	add := func(has bool, text string) {
		if has {
			out = append(out, text)
		}
	}
	add(v.Automatic, "automatic")
	add(v.Kind != "", strings.TrimSpace(v.Kind+" "+string(v.Options)))
	add(len(v.Include) > 0, "--include "+strings.Join(v.Include, ","))
	add(v.Unique, "--unique")
	add(v.Global, "--global")
	add(v.Expires != "", "--expire-after "+v.Expires)
	add(v.Collation != nil, "--collation "+string(v.Collation))
	add(v.Project != nil, "--project "+string(v.Project))
	add(v.Sparse, "--sparse")
	add(v.Where != nil, "--where "+string(v.Where))
	add(v.Hidden, "--hidden")
	return orDash(strings.Join(out, " "))
}

// printIndexes returns an action that prints a table of indexes, or a line of JSON for each.
func (a *app) printIndexes(
	list func(*client.Collection, context.Context) ([]client.IndexInfo, error), rows func([]indexView) table,
) cli.ActionFunc {
	return a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
		infos, err := list(db.Collection(c.Args().First()), ctx)
		if err != nil {
			return err
		}
		views := make([]indexView, len(infos))
		for i := range infos {
			views[i] = newIndexView(&infos[i])
		}
		return printList(a, c, views, rows(views))
	})
}

func indexTable(views []indexView) table {
	t := table{head: []string{"NAME", "FIELDS", "STATE", "OPTIONS"}}
	for i := range views {
		state := "complete"
		switch {
		case views[i].Failed != "":
			state = "failed: " + views[i].Failed
		case views[i].Unbuilt:
			state = "not built"
		case !views[i].Complete:
			state = "building"
		}
		t.rows = append(t.rows, []string{views[i].Name, strings.Join(views[i].Fields, ","), state, views[i].optionsText()})
	}
	return t
}

func progressTable(views []indexView) table {
	t := table{head: []string{"NAME", "GROUP", "STATE", "DOCUMENTS", "NOTES"}, right: map[int]bool{3: true}}
	for i := range views {
		for _, g := range views[i].progress {
			state, documents := "complete", display.Thousands(int64(g.Documents))
			if !g.Built {
				state, documents = "building", display.Thousands(int64(g.Done))+" of "+documents
			}
			if !g.Built && views[i].Failed != "" {
				state, documents = "failed", "-"
			}
			if g.Error != "" {
				state, documents = g.Error, "?"
			}
			t.rows = append(t.rows, []string{views[i].Name, fmt.Sprintf("g%d", g.Group), state, documents, orDash(traitsText(g.Traits))})
		}
	}
	return t
}

// traitsText says what keeps an index from serving sorts.
func traitsText(traits uint32) string {
	var out []string
	for i, text := range []string{"arrays", "long values", "many values"} {
		if traits>>i&1 == 1 {
			out = append(out, text)
		}
	}
	return strings.Join(out, ", ")
}

func (a *app) indexHide(ctx context.Context, c *cli.Context, db *client.DB) error {
	name, hidden := c.Args().Get(1), !c.Bool("off")
	if err := db.Collection(c.Args().First()).HideIndex(ctx, name, hidden); err != nil {
		return err
	}
	if hidden {
		a.say("index %s is hidden from queries and is still maintained", name)
	} else {
		a.say("index %s is visible to queries", name)
	}
	return nil
}

func (a *app) indexGlobal(c *cli.Context) error {
	name, act := c.Args().Get(1), a.withDB
	if c.IsSet("wait") {
		act = a.withStream
	}
	return act(c, func(ctx context.Context, db *client.DB) error {
		coll := db.Collection(c.Args().First())
		if c.IsSet("wait") {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, c.Duration("wait"))
			defer cancel()
		}
		err := coll.SetIndexGlobal(ctx, name, !c.Bool("off"))
		switch {
		case err != nil || c.Bool("off"):
			return a.sayDone(err, "index %s is local", name)
		case !c.IsSet("wait"):
			return a.sayDone(nil, "index %s is becoming global (see idb index status %s)", name, c.Args().First())
		}
		return a.sayDone(awaitGlobal(ctx, coll, name), "index %s is global", name)
	})
}

// awaitGlobal waits for the global entries of an index.
func awaitGlobal(ctx context.Context, coll *client.Collection, name string) error {
	if err := coll.AwaitIndex(ctx, name); err != nil {
		return err
	}
	all, err := coll.Indexes(ctx)
	if err == nil && !slices.ContainsFunc(all, func(x client.IndexInfo) bool { return x.Name == name && x.Global }) {
		return api.StaysLocal(coll.Name(), name)
	}
	return err
}

func (a *app) indexExpire(c *cli.Context) error {
	after, err := time.ParseDuration(c.Args().Get(2))
	if err != nil {
		return exit.Usagef("%q is not a duration (example: 30m)", c.Args().Get(2))
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		err := db.Collection(c.Args().First()).ExpireIndex(ctx, c.Args().Get(1), after)
		return a.sayDone(err, "documents now expire %v after the date in index %s", after, c.Args().Get(1))
	})
}

func (a *app) indexDrop(ctx context.Context, c *cli.Context, db *client.DB) error {
	err := db.Collection(c.Args().First()).DropIndex(ctx, c.Args().Get(1))
	return a.sayDone(err, "dropped index %s", c.Args().Get(1))
}
