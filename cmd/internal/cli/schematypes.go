package cli

import (
	"cmp"
	"context"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/typegen"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) schemaInferCommand() *cli.Command {
	return &cli.Command{
		Name: "infer", ArgsUsage: "COLLECTION [FILTER]",
		Usage: "propose a schema from the documents of a collection",
		Description: `Reads the documents, or those that match a filter, and prints a JSON Schema that all
of them pass: types, required fields, enumerations and the ranges of numbers. Nothing
is changed. The schema describes today's data, so review it before you set it.

Examples:
  idb schema infer members
  idb schema infer members '{"age":{"$gte":18}}' --limit 1000`,
		Flags:  clientFlags(&cli.IntFlag{Name: "limit", Usage: "`N`: read only the first documents, in the order of their IDs", DefaultText: "all"}),
		Action: a.schemaInfer,
	}
}

func (a *app) schemaInfer(c *cli.Context) error {
	filter, err := filterWord(c, 1)
	if err != nil {
		return err
	}
	if c.IsSet("limit") && c.Int("limit") < 1 {
		return exit.Usagef("idb schema infer: --limit must be at least 1")
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		schema, n, err := db.Collection(c.Args().First()).InferSchema(ctx, filter, client.Limit(c.Int("limit")))
		if err != nil {
			return err
		}
		a.say("%s: inferred from %s", c.Args().First(), display.Plural(int(n), "document"))
		return a.printJSON(display.JSON(schema))
	})
}

func (a *app) schemaTypesCommand() *cli.Command {
	return &cli.Command{
		Name: "types", ArgsUsage: "[COLLECTION]",
		Usage: "generate Go, TypeScript, Python or Rust types from a schema",
		Description: `Prints a source file with the types of a collection's schema, or of a schema in a file.
The schema is a JSON Schema, or a MongoDB validator with $jsonSchema.

Examples:
  idb schema types users --language go --name User
  echo '{"properties":{"name":{"type":"string"}}}' | idb schema types --file - --language rust`,
		Flags: clientFlags(
			&cli.StringFlag{Name: "language", Aliases: []string{"lang"}, Usage: "`LANGUAGE`: " + strings.Join(typegen.Languages, ", "), Value: "go"},
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: read the schema from a file; - is standard input"},
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the document's type", DefaultText: "from the collection or the file"},
			&cli.StringFlag{Name: "package", Usage: "`NAME` of the Go package", DefaultText: "model"},
			&cli.BoolFlag{Name: "sdk", Usage: "use the value types of idb's SDKs instead of MongoDB's drivers"},
		),
		Action: a.schemaTypes,
	}
}

func (a *app) schemaTypes(c *cli.Context) error {
	generate := func(schema doc.Raw, name string) error {
		o := typegen.Options{Name: cmp.Or(c.String("name"), name), Package: c.String("package"), SDK: c.Bool("sdk")}
		source, err := typegen.Generate(schema, c.String("language"), o)
		if err != nil {
			return exit.Refusedf("%w", err)
		}
		_, err = a.out.Write(source)
		return err
	}
	switch name := c.Args().First(); {
	case c.IsSet("package") && c.String("language") != "go":
		return exit.Usagef("idb schema types: --package applies only to Go")
	case (name == "") == (c.String("file") == ""):
		return exit.Usagef("idb schema types: name either a collection or --file")
	case name != "":
		return a.withDB(c, func(ctx context.Context, db *client.DB) error {
			s, err := storedSchema(ctx, db.Collection(name), 0)
			if err != nil {
				return err
			}
			rules, ok := s.JSONSchema.(doc.Raw)
			if !ok {
				rules, _ = s.Validator.(doc.Raw)
			}
			return generate(rules, name[strings.LastIndex(name, ".")+1:])
		})
	}
	schema, err := a.input(c, "")
	if err != nil {
		return err
	}
	name, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(c.String("file")), "-"), ".")
	return generate(schema, name)
}
