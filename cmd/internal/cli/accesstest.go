package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) accessTestCommand() *cli.Command {
	return &cli.Command{
		Name: "test", ArgsUsage: "FILE", Usage: "check a table of expectations against permissions and policies",
		Description: `Asks the cluster for the decision on each test of a JSON file, and changes no data:

  {"collection": "tasks", "tests": [
    {"user": "ada", "roles": ["member"], "operation": "read",
     "document": {"owner": "ada", "notes": "x"}, "allowed": true, "fields": ["owner"]}]}

A test has an operation (read, insert, update, replace or delete) and the expected result, allowed.
It can have a name, user, roles, groups, claims, collection, id, document and change. For a read,
fields lists all visible top-level fields, and sees is the whole visible document.

Exit code 0: all tests pass. 1: some fail.

Examples:
  idb access test access.json`,
		Flags:  clientFlags(),
		Action: a.accessTest,
	}
}

// accessCase is one test of idb access test.
type accessCase struct {
	Name, User, Operation, Collection string
	Roles, Groups                     []string
	Claims, ID, Document, Change      jsonValue

	Allowed *bool
	Fields  []string
	Sees    jsonValue
}

// jsonValue is a value in canonical bytes that is read from Extended JSON.
type jsonValue doc.Raw

func (v *jsonValue) UnmarshalJSON(text []byte) error {
	raw, err := doc.Form2.FromJSON(text)
	*v = jsonValue(raw)
	return err
}

// decodeKnown decodes JSON, and rejects unknown keys: a misspelled expectation would always pass.
func decodeKnown(text []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(into)
	if bad, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s cannot be a JSON %s", cmp.Or(bad.Field, "it"), bad.Value)
	} else if err != nil {
		return trimPrefix(err, "json: ")
	}
	return nil
}

func parseAccessCases(raw doc.Raw) ([]accessCase, error) {
	var file struct {
		Collection string
		Tests      []json.RawMessage
	}
	if err := decodeKnown(display.JSON(raw), &file); err != nil {
		return nil, err
	}
	if len(file.Tests) == 0 {
		return nil, errors.New(`there are no tests (expected {"tests": […]})`)
	}
	cases := make([]accessCase, len(file.Tests))
	for i, text := range file.Tests {
		t := &cases[i]
		t.Collection = file.Collection
		err := decodeKnown(text, t)
		switch {
		case err != nil:
		case t.Allowed == nil || t.Operation == "" || t.Collection == "":
			err = errors.New("it needs a collection, an operation, and allowed: true or false")
		case (t.Fields != nil || t.Sees != nil) && (!*t.Allowed || t.Operation != api.AccessRead || t.ID == nil && t.Document == nil):
			err = errors.New("fields and sees need an allowed read of an id or a document")
		}
		if err != nil {
			return nil, fmt.Errorf("test %d: %w", i+1, err)
		}
	}
	return cases, nil
}

// run returns how the decision differs from the expectation, or "".
func (t *accessCase) run(ctx context.Context, db *client.DB) (miss string, err error) {
	q := client.AccessQuery{
		User: t.User, Roles: t.Roles, Groups: t.Groups, Claims: t.Claims,
		Operation: t.Operation, Collection: t.Collection, Document: t.Document, Change: t.Change,
	}
	if t.ID != nil {
		if q.ID, err = doc.IDOf(doc.Raw(t.ID)); err != nil {
			return "", exit.With(docExit(err), err)
		}
	}
	d, err := db.CheckAccess(ctx, q)
	if err != nil {
		return "", err
	}
	seen, fields := doc.Raw(d.Document), []string{}
	for it := seen.Iter(); it.Next(); {
		fields = append(fields, string(it.Key()))
	}
	slices.Sort(fields)
	slices.Sort(t.Fields)
	switch {
	case d.Allowed && !*t.Allowed:
		return "it is allowed", nil
	case !d.Allowed && *t.Allowed:
		return "it is denied: " + d.Reason, nil
	case t.Fields != nil && !slices.Equal(fields, t.Fields):
		return fmt.Sprintf("the visible fields are %q, expected %q", fields, t.Fields), nil
	case t.Sees != nil && doc.Compare(seen, doc.Raw(t.Sees)) != 0:
		return fmt.Sprintf("the user sees %s, expected %s", display.JSON(seen), display.JSON(doc.Raw(t.Sees))), nil
	}
	return "", nil
}

func (a *app) accessTest(c *cli.Context) error {
	file := c.Args().First()
	raw, err := a.inputFrom(c, "", file)
	if err != nil {
		return err
	}
	cases, err := parseAccessCases(raw)
	if err != nil {
		return exit.Refusedf("%s: %w", file, err)
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		failed := 0
		for i, t := range cases {
			name := fmt.Sprintf("test %d (%s)", i+1, cmp.Or(t.Name, t.Operation+" on "+t.Collection))
			miss, err := t.run(ctx, db)
			if err != nil {
				return fmt.Errorf("%s: %s: %w", file, name, err)
			}
			if miss != "" {
				failed++
				fmt.Fprintf(a.out, "FAIL %s: %s\n", name, miss)
			}
		}
		fmt.Fprintf(a.out, "%d passed, %d failed\n", len(cases)-failed, failed)
		if failed > 0 {
			return &exit.Said{Code: exit.Fault}
		}
		return nil
	})
}
