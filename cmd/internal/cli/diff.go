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
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) diffCommand() *cli.Command {
	return &cli.Command{
		Name: "diff", ArgsUsage: "FROM [TO]",
		Usage: "compare two points in time, two collections or two branches",
		Description: `Prints the options, indexes, schemas and documents that were added (+), removed (-) or
changed (~), with the fields that differ. FROM and TO are collections, or with --branches,
branches or databases. One collection is compared with itself at --from. One branch is
compared with its source at the time of the copy.

The exit code is 0 also if there are differences, unless --exit-code is given.

Examples:
  idb diff users --from 0s
  idb diff users trial.users
  idb diff --branches trial -o json`,
		Flags: clientFlags(
			&cli.StringFlag{Name: "from", Usage: "`TIME`: read FROM as of an RFC 3339 time, or a duration ago such as 10m", DefaultText: "now"},
			&cli.StringFlag{Name: "to", Usage: "`TIME`: read TO as of this time", DefaultText: "now"},
			&cli.BoolFlag{Name: "branches", Usage: "compare branches or databases"},
			&cli.BoolFlag{Name: "summary", Usage: "print only the number of differences"},
			&cli.BoolFlag{Name: "exit-code", Usage: "exit with 5 if there are differences"},
			outputFlag("text"),
		),
		Action: a.onStream(a.diff),
	}
}

// diffSides returns what the command line compares.
func (a *app) diffSides(ctx context.Context, c *cli.Context, db *client.DB) (from, to client.DiffSide, err error) {
	if from.At, err = a.timestampOf(c, db, "from"); err != nil {
		return from, to, err
	}
	if to.At, err = a.timestampOf(c, db, "to"); err != nil {
		return from, to, err
	}
	first, second := c.Args().First(), c.Args().Get(c.NArg()-1)
	alone := c.NArg() == 1 && from.At == 0
	switch {
	case !c.Bool("branches") && alone:
		err = exit.Usagef("idb diff: give a second collection, or the earlier time with --from")
	case !c.Bool("branches"):
		from.Collection, to.Collection = first, second
	case alone:
		var b client.Branch
		b, err = db.Branch(ctx, first)
		from, to.Database = client.DiffSide{Database: b.Source, At: b.At}, first
	default:
		from.Database, to.Database = first, second
	}
	return from, to, err
}

func (a *app) diff(ctx context.Context, c *cli.Context, db *client.DB) error {
	from, to, err := a.diffSides(ctx, c, db)
	if err != nil {
		return err
	}
	counts, asJSON := map[string]int64{"added": 0, "removed": 0, "changed": 0}, c.String("output") == "json"
	for d, err := range db.Diff(ctx, from, to) {
		if err != nil {
			return err
		}
		switch counts[d.Change()]++; {
		case c.Bool("summary"):
		case asJSON:
			err = a.line(newDifferenceView(d))
		default:
			_, err = a.out.WriteString(differenceText(d))
		}
		if err != nil {
			return err
		}
	}
	summary := fmt.Sprintf("%s added, %s removed, %s changed", display.Thousands(counts["added"]), display.Thousands(counts["removed"]), display.Thousands(counts["changed"]))
	switch {
	case !c.Bool("summary"):
		err = a.out.Flush()
		a.say("%s", summary)
	case asJSON:
		err = a.line(counts)
	default:
		_, err = fmt.Fprintln(a.out, summary)
	}
	if err == nil && c.Bool("exit-code") && counts["added"]+counts["removed"]+counts["changed"] > 0 {
		return &exit.Said{Code: exit.Conflict}
	}
	return err
}

// differenceText is a line for a difference, and an indented one for each changed field.
func differenceText(d *client.Difference) string {
	subject := display.Printable(d.Collection)
	switch d.Kind {
	case client.DiffDocument:
		subject += "/" + display.Printable(doc.FormatID(d.ID))
	case client.DiffIndex:
		subject += " index " + display.Printable(d.ID)
	default:
		subject += " " + d.Kind
	}
	if d.Old == nil || d.New == nil {
		line := changeText(subject, d.Old, d.New)
		if d.Kind == client.DiffCollection {
			line = strings.TrimSuffix(line, ": {}")
		}
		return line + "\n"
	}
	var b strings.Builder
	b.WriteString("~ " + subject + "\n")
	for _, f := range d.Fields() {
		b.WriteString("    " + changeText(display.Printable(cmp.Or(f.Path, "(field order)")), f.Old, f.New) + "\n")
	}
	return b.String()
}

func changeText(subject string, old, now doc.Raw) string {
	switch {
	case old == nil:
		return fmt.Sprintf("+ %s: %s", subject, valueJSON(now))
	case now == nil:
		return fmt.Sprintf("- %s: %s", subject, valueJSON(old))
	}
	return fmt.Sprintf("~ %s: %s -> %s", subject, valueJSON(old), valueJSON(now))
}

// valueJSON returns nil for a value that is missing or was deleted.
func valueJSON(v doc.Raw) json.RawMessage {
	if len(v) == 0 {
		return nil
	}
	return doc.Form2.AppendJSON(nil, v)
}

// changeView is a changed field as JSON.
type changeView struct {
	Path string          `json:"path"`
	Old  json.RawMessage `json:"old,omitempty"`
	New  json.RawMessage `json:"new,omitempty"`
}

// differenceView is a difference as JSON. It has either Fields, or the value that was added or removed.
type differenceView struct {
	Collection string          `json:"collection"`
	Kind       string          `json:"kind"`
	Change     string          `json:"change"`
	ID         json.RawMessage `json:"id,omitempty"`
	Old        json.RawMessage `json:"old,omitempty"`
	New        json.RawMessage `json:"new,omitempty"`
	Fields     []changeView    `json:"fields,omitempty"`
}

func newDifferenceView(d *client.Difference) differenceView {
	v := differenceView{Collection: d.Collection, Kind: d.Kind, Change: d.Change()}
	if d.ID != "" {
		id, _ := doc.IDValue(d.ID) // the server has checked it
		v.ID = valueJSON(id)
	}
	switch {
	case d.Kind == client.DiffCollection:
	case d.Old == nil || d.New == nil:
		v.Old, v.New = valueJSON(d.Old), valueJSON(d.New)
	default:
		for _, f := range d.Fields() {
			v.Fields = append(v.Fields, changeView{f.Path, valueJSON(f.Old), valueJSON(f.New)})
		}
	}
	return v
}
