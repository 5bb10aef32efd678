package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) schemaCommand() *cli.Command {
	rules := func(more ...cli.Flag) []cli.Flag {
		return clientFlags(append(more,
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: read the schema from a file; - is standard input"},
			&cli.BoolFlag{Name: "validator", Usage: "the schema is a MongoDB validator: a filter, which may have $jsonSchema"},
		)...)
	}
	return &cli.Command{
		Name:  "schema",
		Usage: "validate the documents of a collection",
		Description: `A schema says what the documents of a collection look like. Every write must
satisfy it. It is a JSON Schema 2020-12, or a MongoDB validator.

Examples:
  idb schema get users`,
		Subcommands: []*cli.Command{
			{
				Name: "set", ArgsUsage: "COLLECTION [SCHEMA]",
				Usage: "set or replace the schema of a collection",
				Description: `Sets the schema. Once the command has returned, no write that violates it commits.
Stored documents are not checked; idb schema check does that.

Examples:
  idb schema set members '{"required":["email"],"properties":{"age":{"minimum":0}}}'
  idb schema set members --validator '{"age":{"$gte":0}}' --level moderate`,
				Flags: rules(
					&cli.StringFlag{Name: "level", Usage: "`LEVEL`: strict, moderate (invalid documents can be updated) or off", DefaultText: "strict"},
					&cli.StringFlag{Name: "action", Usage: "`ACTION`: for an invalid write: error, or warn in the log", DefaultText: "error"},
					&cli.Uint64Flag{Name: "if-version", Usage: "`N`: only if the schema is at this version; 0: only if there is none"},
				),
				Action: a.schemaSet,
			},
			{
				Name: "get", ArgsUsage: "COLLECTION",
				Usage: "print the schema of a collection",
				Description: `Prints the schema as idb schema set reads it. -o json adds its version, level and action.

Examples:
  idb schema get members
  idb schema get members --version 1 -o json`,
				Flags:  clientFlags(&cli.Uint64Flag{Name: "version", Usage: "`N`: print an earlier version"}, outputFlag("text")),
				Action: a.onDB(a.schemaGet),
			},
			{
				Name: "history", ArgsUsage: "COLLECTION",
				Usage: "list the versions of a collection's schema",
				Description: `Lists the current version and up to 20 earlier ones.

Examples:
  idb schema history members`,
				Flags:  clientFlags(outputFlag("table")),
				Action: a.onDB(a.schemaHistory),
			},
			{
				Name: "check", ArgsUsage: "COLLECTION [SCHEMA]",
				Usage: "list the documents that violate a schema",
				Description: `Checks the stored documents against a proposed schema, or against the collection's own.
Lists those that fail, and counts them for each rule. Nothing is changed. The exit
code is 5 if any document fails.

Examples:
  idb schema check members
  idb schema check members '{"properties":{"name":{"type":"string"}}}' -o json`,
				Flags:  rules(&cli.IntFlag{Name: "limit", Usage: "`N`: list at most this many documents; all are counted", Value: 1000}, outputFlag("table")),
				Action: a.schemaCheck,
			},
			a.schemaInferCommand(),
			a.schemaTypesCommand(),
			{
				Name: "remove", ArgsUsage: "COLLECTION",
				Usage: "remove the schema of a collection",
				Description: `Removes the schema. Its earlier versions stay in the history.

Examples:
  idb schema remove members`,
				Flags: clientFlags(),
				Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
					return db.Collection(c.Args().First()).RemoveSchema(ctx)
				}),
			},
		},
	}
}

// givenSchema reads the schema that the command line has.
func (a *app) givenSchema(c *cli.Context) (s client.Schema, err error) {
	raw, err := a.input(c, c.Args().Get(1))
	if c.Bool("validator") {
		return client.Schema{Validator: raw}, err
	}
	for _, name := range []string{"$jsonSchema", "$and", "$or", "$nor", "$expr"} {
		if _, ok := doc.Field(raw, name); ok {
			return s, exit.Usagef("%s: %s belongs to a MongoDB validator (add --validator)", c.Command.HelpName, name)
		}
	}
	return client.Schema{JSONSchema: raw}, err
}

func (a *app) schemaSet(c *cli.Context) error {
	s, err := a.givenSchema(c)
	if err != nil {
		return err
	}
	s.Level, s.Action = c.String("level"), c.String("action")
	return a.withDB(c, func(ctx context.Context, db *client.DB) (err error) {
		coll := db.Collection(c.Args().First())
		if c.IsSet("if-version") {
			s, err = coll.ReplaceSchema(ctx, c.Uint64("if-version"), s)
		} else {
			s, err = coll.SetSchema(ctx, s)
		}
		if err == nil {
			a.say("%s: the schema is at version %d", coll.Name(), s.Version)
			for _, warning := range s.Warnings() {
				a.say("warning: %s", warning)
			}
		}
		return err
	})
}

// schemaLine is a version of a schema in JSON.
type schemaLine struct {
	Version    uint64          `json:"version"`
	Time       time.Time       `json:"time"`
	Removed    bool            `json:"removed,omitempty"`
	Level      string          `json:"level,omitempty"`
	Action     string          `json:"action,omitempty"`
	JSONSchema json.RawMessage `json:"jsonSchema,omitempty"`
	Validator  json.RawMessage `json:"validator,omitempty"`
}

func schemaLineOf(s client.Schema) schemaLine {
	l := schemaLine{s.Version, s.Time.UTC(), s.Removed, s.Level, s.Action, display.JSON(s.JSONSchema), display.JSON(s.Validator)}
	if l.Level == "" && !s.Removed {
		l.Level = "strict"
	}
	if l.Action == "" && !s.Removed {
		l.Action = "error"
	}
	return l
}

// rules returns the JSON Schema or the validator.
func (l *schemaLine) rules() json.RawMessage {
	if l.JSONSchema == nil && l.Validator == nil {
		return json.RawMessage("{}")
	}
	return slices.Concat(l.JSONSchema, l.Validator)
}

// storedSchema returns a version of a collection's schema; 0: the current one.
func storedSchema(ctx context.Context, coll *client.Collection, version uint64) (client.Schema, error) {
	history, err := coll.SchemaHistory(ctx)
	if err != nil {
		return client.Schema{}, err
	}
	for i, s := range history {
		if !s.Removed && (s.Version == version || version == 0 && i == len(history)-1) {
			return s, nil
		}
	}
	if version != 0 {
		return client.Schema{}, exit.With(exit.NotFound, fmt.Errorf("%s has no schema of version %d (see idb schema history)", coll.Name(), version))
	}
	return client.Schema{}, exit.With(exit.NotFound, fmt.Errorf("%s has no schema", coll.Name()))
}

func (a *app) schemaGet(ctx context.Context, c *cli.Context, db *client.DB) error {
	s, err := storedSchema(ctx, db.Collection(c.Args().First()), c.Uint64("version"))
	if err != nil {
		return err
	}
	l := schemaLineOf(s)
	if c.String("output") == "json" {
		return a.line(l)
	}
	if l.JSONSchema == nil {
		a.say("this is a MongoDB validator (idb schema set --validator)")
	}
	return a.printJSON(l.rules())
}

func (a *app) schemaHistory(ctx context.Context, c *cli.Context, db *client.DB) error {
	history, err := db.Collection(c.Args().First()).SchemaHistory(ctx)
	if err != nil {
		return err
	}
	var lines []schemaLine
	t := table{head: []string{"VERSION", "TIME", "LEVEL", "ACTION", "SCHEMA"}}
	for _, s := range history {
		l, text := schemaLineOf(s), []rune("removed")
		if !s.Removed {
			text = []rune(string(l.rules()))
		}
		if len(text) > 60 {
			text = append(text[:60], '…')
		}
		lines = append(lines, l)
		t.rows = append(t.rows, []string{strconv.FormatUint(l.Version, 10), l.Time.Format(time.RFC3339), orDash(l.Level), orDash(l.Action), string(text)})
	}
	return printList(a, c, lines, t)
}

func (a *app) schemaCheck(c *cli.Context) (err error) {
	var s client.Schema
	proposed := c.NArg() > 1 || c.IsSet("file") || c.Bool("validator")
	if proposed {
		if s, err = a.givenSchema(c); err != nil {
			return err
		}
	}
	if c.Int("limit") < 1 {
		return exit.Usagef("idb schema check: --limit must be at least 1")
	}
	const patience = time.Hour // it reads the whole collection
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		limit, err := a.timeout(c, patience)
		coll := db.Collection(c.Args().First())
		if err == nil && !proposed {
			s, err = storedSchema(ctx, coll, 0)
		}
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		report, err := coll.CheckSchema(ctx, s, c.Int("limit"))
		if err != nil {
			return err
		}
		if err := a.printSchemaReport(c, report); err != nil {
			return err
		}
		if report.Invalid == 0 {
			a.say("%s: all documents satisfy the schema", coll.Name())
			return nil
		}
		text := fmt.Sprintf("%s: the schema rejects %s", coll.Name(), display.Plural(int(report.Invalid), "document"))
		if report.Invalid > uint64(len(report.Documents)) {
			text += fmt.Sprintf("; the first %d are listed (raise --limit)", len(report.Documents))
		}
		return exit.With(exit.Conflict, errors.New(text))
	})
}

func (a *app) printSchemaReport(c *cli.Context, report *client.SchemaReport) error {
	type violation struct {
		Path      string          `json:"path"`
		Rule      string          `json:"rule"`
		Location  string          `json:"location"`
		Message   string          `json:"message"`
		Value     json.RawMessage `json:"value,omitempty"`
		Documents uint64          `json:"documents,omitempty"`
	}
	type document struct {
		ID         json.RawMessage `json:"_id"`
		Violations []violation     `json:"violations"`
		Omitted    uint32          `json:"omitted,omitempty"`
	}
	out := struct {
		Invalid   uint64      `json:"invalid"`
		Rules     []violation `json:"rules"`
		Documents []document  `json:"documents"`
	}{report.Invalid, []violation{}, []document{}}
	documents, rules := table{head: []string{"ID", "VIOLATION"}}, table{head: []string{"DOCUMENTS", "LOCATION", "RULE"}}
	for _, d := range report.Documents {
		id, _ := doc.IDValue(d.ID)
		line := document{ID: display.JSON(id), Omitted: d.Omitted}
		for _, v := range d.Violations {
			x := violation{Path: v.Path, Rule: v.Rule, Location: v.Location, Message: v.Message}
			if len(v.Value) > 0 {
				x.Value = display.JSON(doc.Raw(v.Value))
			}
			line.Violations, documents.rows = append(line.Violations, x), append(documents.rows, []string{doc.FormatID(d.ID), v.String()})
		}
		out.Documents = append(out.Documents, line)
	}
	for _, r := range report.Rules {
		out.Rules = append(out.Rules, violation{Path: r.Path, Rule: r.Rule, Location: r.Location, Message: r.Message, Documents: r.Documents})
		rules.rows = append(rules.rows, []string{display.Thousands(int64(r.Documents)), orDash(r.Location), (&client.Violation{Path: r.Path, Rule: r.Rule, Message: r.Message}).String()})
	}
	switch {
	case c.String("output") == "json":
		return a.line(out)
	case report.Invalid == 0:
		return nil
	}
	if err := a.printTable(documents); err != nil {
		return err
	}
	if _, err := a.out.WriteString("\n"); err != nil {
		return err
	}
	return a.printTable(rules)
}
