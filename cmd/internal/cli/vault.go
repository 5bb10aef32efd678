package cli

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) vaultCommand() *cli.Command {
	vault := &cli.StringFlag{Name: "vault", Value: "keyvault", Usage: "`NAME` of the key vault"}
	return &cli.Command{
		Name:  "vault",
		Usage: "create, export and import the key vault of field encryption",
		Description: `A key vault is a collection of wrapped data keys. It has no readable history, and feeds and
backups omit its keys, so a deleted key stays deleted. Export it whenever keys change.

Examples:
  idb vault create`,
		Subcommands: []*cli.Command{{
			Name:  "create",
			Usage: "create a key vault, or mark a collection as one",
			Description: `An existing collection keeps its documents. The mark cannot be removed.

Examples:
  idb vault create --vault encryption.__keyVault`,
			Flags: clientFlags(vault),
			Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
				return createVault(ctx, db.Collection(c.String("vault")))
			}),
		}, {
			Name: "export", ArgsUsage: "[FILE]",
			Usage: "write the current keys, still wrapped",
			Description: `Writes one key per line. An export keeps a key that is deleted later, so replace it then.

Examples:
  idb vault export keys.ndjson`,
			Flags:  clientFlags(vault),
			Action: a.onStream(a.vaultExport),
		}, {
			Name: "import", ArgsUsage: "FILE",
			Usage: "add the keys of an export (- is standard input)",
			Description: `Creates the key vault if it is missing. It never replaces a key.

Examples:
  idb vault import keys.ndjson`,
			Flags:  clientFlags(vault),
			Action: a.vaultImport,
		}},
	}
}

// createVault also creates the index by which the SDKs find a key.
func createVault(ctx context.Context, vault *client.Collection) error {
	err := vault.MarkKeyVault(ctx)
	if err == nil {
		_, err = vault.CreateIndex(ctx, client.Index{Fields: []string{"keyId"}})
	}
	return err
}

func isVault(ctx context.Context, c *client.Collection) (bool, error) {
	policies, err := c.Policies(ctx)
	return api.FindPolicy(policies, api.PolicyKeyVault) != nil, err
}

func (a *app) vaultExport(ctx context.Context, c *cli.Context, db *client.DB) error {
	vault := db.Collection(c.String("vault"))
	marked, err := isVault(ctx, vault)
	if err == nil && !marked {
		err = exit.Refusedf("%s is not a key vault (mark it with idb vault create)", vault.Name())
	}
	if err != nil {
		return err
	}
	return a.writeOutput(ctx, c.Args().First(), func(w io.Writer) error {
		for d, err := range vault.Scan(ctx) {
			if err == nil {
				_, err = w.Write(append(doc.Form2.AppendJSON(nil, d.Foreign()), '\n'))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func (a *app) vaultImport(c *cli.Context) error {
	path, in := c.Args().First(), a.In
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return exit.Refusedf("%s cannot be read: %w", path, exit.Bare(err))
		}
		defer f.Close()
		in = f
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		vault := db.Collection(c.String("vault"))
		if err := createVault(ctx, vault); err != nil {
			return err
		}
		var differing error
		lines, keys := bufio.NewScanner(in), 0
		lines.Buffer(nil, api.MaxFrameBytes)
		for n := 1; lines.Scan(); n++ {
			line := bytes.TrimSpace(bytes.TrimPrefix(lines.Bytes(), []byte("\ufeff")))
			if len(line) == 0 {
				continue
			}
			switch err := importKey(ctx, vault, line); {
			case errors.Is(err, client.ErrAlreadyExists):
				a.say("%s:%d: the vault has another key of this name, and keeps it", path, n)
				differing = exit.With(exit.Incomplete, errors.New("some keys were not imported"))
			case err != nil:
				return fmt.Errorf("%s:%d: %w", path, n, err)
			default:
				keys++
			}
		}
		a.say("%s: imported %s", vault.Name(), display.Plural(keys, "key"))
		return cmp.Or(lines.Err(), differing)
	})
}

// importKey inserts a key, unless the vault has an equal one.
func importKey(ctx context.Context, vault *client.Collection, line []byte) error {
	whole, err := doc.Form2.FromJSON(line)
	if err != nil {
		return exit.Refusedf("not a key that idb vault export has written: %w", err)
	}
	id, body, err := doc.SplitForeign(whole)
	if err != nil || id == "" {
		return exit.Refusedf("not a key that idb vault export has written: it needs an _id")
	}
	if _, err = vault.Insert(ctx, id, body); errors.Is(err, client.ErrAlreadyExists) {
		if d, getErr := vault.Get(ctx, id); getErr != nil || d.Body().Equal(body) {
			return getErr
		}
	}
	return err
}
