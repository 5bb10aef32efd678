package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/oversight"
)

func (a *app) accessCommands() []*cli.Command {
	return []*cli.Command{
		{
			Name:  "access",
			Usage: "explain and test permissions and policies",
			Description: `Explains and tests permissions and access policies.

Examples:
  idb access why reports write orders`,
			Subcommands: []*cli.Command{{
				Name: "why", ArgsUsage: "USER OPERATION [COLLECTION[/ID]]", Usage: "show which grant allows an operation, or what is missing",
				Description: `Shows whether a user may perform an operation, and which grant allows it or which
permission is missing. If the collection has an access policy, it also shows the rules
that apply. OPERATION is insert, update, replace or delete, a permission (read, write,
manage, operate, users, monitor, audit), or a request type as the metrics name it: find,
scan, create_index, settings and so on.

Any user can check their own permissions. For an OpenID Connect user, pass the token's
groups with --group, and its claims with --claims. With --role, the user need not exist.

Exit code 0: allowed. 1: denied.

Examples:
  idb access why reports find orders
  idb access why reports write orders/US/00017
  idb access why corp:ada@example.com settings --group operators
  idb access why ada read tasks --role reader --document '{"owner":"bob"}'`,
				Flags: clientFlags(
					&cli.StringSliceFlag{Name: "group", Usage: "`GROUP`: a group in the OpenID Connect user's token (repeatable)"},
					&cli.StringSliceFlag{Name: "role", Usage: "`ROLE`: assume this role in place of the user's (repeatable)"},
					&cli.StringFlag{Name: "claims", Usage: "`JSON`: the claims of the user's token"},
					&cli.StringFlag{Name: "document", Usage: "`JSON`: the inserted document, or one in place of the stored one"},
					&cli.StringFlag{Name: "change", Usage: "`JSON`: the update, or the replacement"},
				),
				Action: a.accessWhy,
			}, a.accessTestCommand()},
		},
		{
			Name:  "provider",
			Usage: "manage OpenID Connect (OIDC) identity providers",
			Description: `Users of an OpenID Connect provider authenticate with its tokens: the CLI with
IDB_TOKEN_FILE, programs with token_file in the address, HTTP requests with
"Authorization: Bearer", and MongoDB drivers with MONGODB-OIDC. Their user name in the
cluster is PROVIDER:USER. Their groups at the provider determine their roles.

Examples:
  idb provider set corp --issuer https://login.example.com --audience idb \
      --role staff=reader --role dba=admin
  IDB_TOKEN_FILE=token.txt idb find orders '{}'`,
			Subcommands: []*cli.Command{
				{
					Name: "set", ArgsUsage: "NAME", Usage: "create or replace a provider",
					Description: `Creates a provider, or replaces its whole configuration. --role assigns a role to the
members of a group. The group * matches all of the provider's users.

With --user email, a token must have the claim email_verified set to true. A claim can
be nested, as in --groups realm_access.roles.

--client-id enables idb login, the dashboard's login and MongoDB's interactive login.
With --scim, the provider manages users and groups at /scim/v2/NAME on the HTTP port. Only
its active users can log in, and the groups in tokens count only if --groups is given.

Nodes find the signing keys through ISSUER/.well-known/openid-configuration and cache
them for at most 5 minutes. The provider's TLS certificate must be issued by a
certificate authority that the nodes' operating system trusts.

Examples:
  idb provider set corp --issuer https://login.example.com --audience idb \
      --role staff=reader --role dba=admin
  idb provider set ci --issuer https://token.actions.githubusercontent.com \
      --audience idb --groups repository --role acme/shop=writer`,
					Flags: clientFlags(
						&cli.StringFlag{Name: "issuer", Usage: "`URL`: the issuer, exactly as in the tokens' iss claim", Required: true},
						&cli.StringFlag{Name: "audience", Usage: "`ID`: required audience of tokens, usually the cluster's client ID", Required: true},
						&cli.StringFlag{Name: "user", Usage: "`CLAIM`: claim that holds the user name", Value: "sub"},
						&cli.StringFlag{Name: "groups", Usage: "`CLAIM`: claim that lists the user's groups", Value: "groups"},
						&cli.StringSliceFlag{Name: "role", Usage: "`GROUP=ROLE`: assign a role to a group's members (repeatable)"},
						&cli.StringFlag{Name: "client-id", Usage: "`ID`: the public client for interactive logins"},
						&cli.StringSliceFlag{Name: "scope", Usage: "`SCOPE`: a scope that interactive logins request beside openid (repeatable)"},
						&cli.StringFlag{Name: "scim", Usage: "`ATTRIBUTE`: enable SCIM; userName or externalId, whichever equals the --user claim"},
					),
					Action: a.providerSet,
				},
				{
					Name: "list", Usage: "list providers and their role mappings",
					Description: `Prints one role mapping per line.

Examples:
  idb provider list
  idb provider list -o json`,
					Flags:  clientFlags(outputFlag("table")),
					Action: a.onDB(a.providerList),
				},
				{
					Name: "drop", ArgsUsage: "NAME", Usage: "remove a provider",
					Description: `Removes a provider. Clients that authenticated with its tokens lose access at once.

Examples:
  idb provider drop corp`,
					Flags:  clientFlags(),
					Action: a.withName((*client.DB).DropProvider),
				},
			},
		},
	}
}

func (a *app) providerSet(c *cli.Context) error {
	p := api.Provider{Name: c.Args().First(), Issuer: c.String("issuer"), Audience: c.String("audience"), User: c.String("user"), Groups: c.String("groups")}
	p.ClientID, p.Scopes, p.SCIM = c.String("client-id"), c.StringSlice("scope"), c.String("scim")
	if p.SCIM != "" && !c.IsSet("groups") {
		p.Groups = ""
	}
	for _, r := range c.StringSlice("role") {
		i := strings.LastIndexByte(r, '=')
		if i < 1 || i == len(r)-1 {
			return exit.Usagef("--role %q: expected GROUP=ROLE", r)
		}
		p.Roles = append(p.Roles, api.GroupRole{Group: r[:i], Role: r[i+1:]})
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error { return db.SetProvider(ctx, p) })
}

func (a *app) providerList(ctx context.Context, c *cli.Context, db *client.DB) error {
	reply, err := db.Access(ctx)
	if err != nil {
		return err
	}
	var rows [][]string
	var lines []any
	for _, p := range reply.Providers {
		roles := map[string][]string{}
		for _, r := range p.Roles {
			roles[r.Group] = append(roles[r.Group], r.Role)
			rows = append(rows, []string{p.Name, p.Issuer, p.Audience, r.Group, r.Role})
		}
		if len(p.Roles) == 0 {
			rows = append(rows, []string{p.Name, p.Issuer, p.Audience, "", ""})
		}
		lines = append(lines, map[string]any{
			"name": p.Name, "issuer": p.Issuer, "audience": p.Audience, "user": p.User, "groups": p.Groups, "roles": roles,
			"clientId": p.ClientID, "scopes": append([]string{}, p.Scopes...), "scim": p.SCIM,
		})
	}
	return printList(a, c, lines, table{head: []string{"PROVIDER", "ISSUER", "AUDIENCE", "GROUP", "ROLE"}, rows: rows})
}

func (a *app) accessWhy(c *cli.Context) (err error) {
	q := client.AccessQuery{User: c.Args().First(), Operation: c.Args().Get(1), Groups: c.StringSlice("group"), Roles: c.StringSlice("role")}
	if err := oversight.CheckOperation(q.Operation); err != nil {
		return exit.Usagef("%w", err)
	}
	if q.Collection, q.ID, _ = strings.Cut(c.Args().Get(2), "/"); q.ID != "" {
		if q.ID, err = readID(q.ID); err != nil {
			return err
		}
	}
	for flag, value := range map[string]*[]byte{"claims": &q.Claims, "document": &q.Document, "change": &q.Change} {
		if !c.IsSet(flag) {
			continue
		}
		if *value, err = doc.Form2.FromJSON([]byte(c.String(flag))); err != nil {
			return exit.Refusedf("--%s: %w", flag, err)
		}
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		allowed, text, err := oversight.Why(ctx, db, q)
		switch {
		case errors.Is(err, oversight.ErrOpen):
			a.say("%v", err)
			return nil
		case err != nil:
			return err
		}
		fmt.Fprintln(a.out, text)
		if !allowed {
			return &exit.Said{Code: exit.Fault}
		}
		return nil
	})
}
