package cli

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) keyCommand() *cli.Command {
	return &cli.Command{
		Name:  "key",
		Usage: "manage API keys",
		Description: `An API key lets a program log in with the permissions of one role. HTTP requests send it as
"Authorization: Bearer KEY", and the CLI reads it from IDB_TOKEN_FILE. Managing keys needs
the users permission.

Examples:
  idb key list`,
		Subcommands: []*cli.Command{
			{
				Name: "create", ArgsUsage: "NAME", Usage: "create a key and print it",
				Description: `Creates an API key and prints it. The cluster stores only its hash, so it cannot be shown
again. The cluster must have a user.

Examples:
  idb key create shop --role writer --expires 90d > shop.key`,
				Flags: clientFlags(
					&cli.StringFlag{Name: "role", Usage: "`ROLE`: the role whose permissions the key has", Required: true},
					&cli.StringFlag{Name: "expires", Usage: "`DURATION`: how long the key is valid, such as 12h or 90d", DefaultText: "forever"},
				),
				Action: a.keyCreate,
			},
			{
				Name: "list", Usage: "list keys with their roles and expiry",
				Description: `Lists the API keys, including expired ones.

Examples:
  idb key list -o json`,
				Flags:  clientFlags(outputFlag("table")),
				Action: a.onDB(a.keyList),
			},
			{
				Name: "revoke", ArgsUsage: "NAME", Usage: "remove a key",
				Description: `Removes an API key. Clients that have logged in with it lose access at once.

Examples:
  idb key revoke shop`,
				Flags:  clientFlags(),
				Action: a.withName((*client.DB).RevokeKey),
			},
		},
	}
}

func (a *app) keyCreate(c *cli.Context) error {
	var expires time.Time
	if text := c.String("expires"); c.IsSet("expires") {
		lifetime, ok := parseLifetime(text)
		if !ok {
			return exit.Usagef("--expires %q: expected a duration of at least 1s, such as 12h or 90d", text)
		}
		expires = time.Now().Add(lifetime)
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		key, err := db.CreateKey(ctx, c.Args().First(), c.String("role"), expires)
		if err == nil {
			_, err = fmt.Fprintln(a.out, key)
		}
		return err
	})
}

// parseLifetime reads a duration, or a number of days.
func parseLifetime(text string) (time.Duration, bool) {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		days, err := strconv.ParseUint(number, 10, 16)
		return time.Duration(days) * 24 * time.Hour, err == nil && days > 0
	}
	d, err := time.ParseDuration(text)
	return d, err == nil && d >= time.Second
}

func (a *app) keyList(ctx context.Context, c *cli.Context, db *client.DB) error {
	keys, err := db.Keys(ctx)
	if err != nil {
		return err
	}
	var rows [][]string
	var lines []any
	for _, k := range keys {
		expires, line := "never", map[string]any{"name": k.Name, "role": k.Role, "expires": nil}
		if !k.Expires.IsZero() {
			expires = k.Expires.UTC().Format(time.RFC3339)
			if line["expires"] = expires; k.Expires.Before(time.Now()) {
				expires += " (expired)"
			}
		}
		rows, lines = append(rows, []string{k.Name, k.Role, expires}), append(lines, line)
	}
	return printList(a, c, lines, table{head: []string{"KEY", "ROLE", "EXPIRES"}, rows: rows})
}
