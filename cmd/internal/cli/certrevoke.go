package cli

import (
	"context"
	"math/big"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) certRevokeCommand() *cli.Command {
	return &cli.Command{
		Name: "revoke", ArgsUsage: "[FILE]", Usage: "revoke a client certificate",
		Description: `Revokes the client certificate in FILE, or the one with a serial number. All nodes reject
it on all ports, and close its connections. This cannot be undone, but you can issue a new
certificate for the same name. It needs the users permission.

Examples:
  idb cert revoke certs/reports.pem
  idb cert revoke --serial 5c1f09e2d4a7`,
		Flags:  clientFlags(&cli.StringFlag{Name: "serial", Usage: "`HEX`: the certificate's serial number, in place of FILE"}),
		Action: a.certRevoke,
	}
}

func (a *app) certRevokedCommand() *cli.Command {
	return &cli.Command{
		Name: "revoked", Usage: "list the revoked client certificates",
		Description: `Prints the serial number of each revoked certificate, and its client if that is known.

Examples:
  idb cert revoked`,
		Flags:  clientFlags(outputFlag("table")),
		Action: a.onDB(a.certRevoked),
	}
}

func (a *app) certRevoke(c *cli.Context) error {
	r, err := revocationOf(c.Args().First(), c.String("serial"))
	if err != nil {
		return err
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		err := db.RevokeCertificate(ctx, r)
		return a.sayDone(err, "revoked the certificate with the serial number %s", r.Serial)
	})
}

func revocationOf(file, serial string) (api.Revocation, error) {
	if (file == "") == (serial == "") {
		return api.Revocation{}, exit.Usagef("idb cert revoke: specify either FILE or --serial")
	}
	if file == "" {
		n, ok := new(big.Int).SetString(strings.ReplaceAll(serial, ":", ""), 16)
		if !ok || n.Sign() < 0 {
			return api.Revocation{}, exit.Usagef("--serial %q: expected hexadecimal digits", serial)
		}
		return api.Revocation{Serial: n.Text(16)}, nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return api.Revocation{}, exit.Usagef("cannot read %s: %w", file, exit.Bare(err))
	}
	name, serial, err := certs.Pair{Cert: text}.Client()
	if err != nil {
		return api.Revocation{}, exit.Usagef("%s: %w", file, err)
	}
	return api.Revocation{Serial: serial, Client: name}, nil
}

func (a *app) certRevoked(ctx context.Context, c *cli.Context, db *client.DB) error {
	reply, err := db.Access(ctx)
	if err != nil {
		return err
	}
	var rows [][]string
	var lines []any
	for _, r := range reply.Revoked {
		rows = append(rows, []string{r.Serial, r.Client})
		lines = append(lines, map[string]any{"serial": r.Serial, "client": r.Client})
	}
	return printList(a, c, lines, table{head: []string{"SERIAL", "CLIENT"}, rows: rows})
}
