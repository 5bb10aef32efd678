package cli

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) policyCommand() *cli.Command {
	return &cli.Command{
		Name:  "policy",
		Usage: "restrict roles to some documents and fields",
		Description: `An access policy has row and field rules for the roles that use a collection. It narrows
their permissions. idb access why explains it, and idb access test checks it.

Examples:
  idb policy get tasks`,
		Subcommands: []*cli.Command{
			{
				Name: "set", ArgsUsage: "COLLECTION [POLICY]",
				Usage: "set or replace the access policy of a collection",
				Description: `Sets the policy. It has a rule for each role, with the filters read, write, insert, update
and delete, and the lists of fields hidden, masked and readOnly. Users without a rule are
denied, unless they may manage the collection. An invalid policy is rejected, and the old one
stays. The command warns of gaps, such as users whom the policy does not bind.

Examples:
  idb policy set tasks '{"version":2,"roles":{"*":{"read":{"owner":"$$user.id"},"hidden":["notes"]}}}'`,
				Flags: clientFlags(
					&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE`: read the policy from a file; - is standard input"},
					&cli.Uint64Flag{Name: "if-version", Usage: "`N`: only if the policy is at this version; 0: only if there is none"},
				),
				Action: a.policySet,
			},
			{
				Name: "get", ArgsUsage: "COLLECTION",
				Usage: "print the access policy of a collection",
				Description: `Prints the policy as idb policy set reads it. -o json adds its version.

Examples:
  idb policy get tasks`,
				Flags:  clientFlags(outputFlag("text")),
				Action: a.onDB(a.policyGet),
			},
			{
				Name: "remove", ArgsUsage: "COLLECTION",
				Usage: "remove the access policy of a collection",
				Description: `Removes the policy. Permissions alone then decide, so users see all documents and fields.
A name keeps its policy when its collection is dropped or renamed; this removes that one too.

Examples:
  idb policy remove tasks`,
				Flags: clientFlags(),
				Action: a.onDB(func(ctx context.Context, c *cli.Context, db *client.DB) error {
					return db.Collection(c.Args().First()).RemoveAccessPolicy(ctx)
				}),
			},
		},
	}
}

func (a *app) policySet(c *cli.Context) error {
	body, err := a.input(c, c.Args().Get(1))
	if err != nil {
		return err
	}
	change := api.PolicyChange{Kind: api.PolicyAccess, Body: body, Conditional: c.IsSet("if-version"), IfVersion: c.Uint64("if-version")}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		p, err := db.Collection(c.Args().First()).SetPolicy(ctx, change)
		if err != nil {
			return err
		}
		a.say("%s: the access policy is at version %d", c.Args().First(), p.Version)
		if known, err := db.Access(ctx); err == nil && len(known.Users) == 0 {
			a.say("it has no effect until the cluster has users (idb user create)")
		}
		a.warnOfPolicy(ctx, db, c.Args().First())
		return nil
	})
}

func (a *app) policyGet(ctx context.Context, c *cli.Context, db *client.DB) error {
	policy, version, err := db.Collection(c.Args().First()).AccessPolicy(ctx)
	switch {
	case err != nil:
		return err
	case policy == nil:
		return exit.With(exit.NotFound, fmt.Errorf("%s has no access policy", c.Args().First()))
	case c.String("output") == "json":
		return a.line(map[string]any{"version": version, "policy": display.JSON(policy)})
	}
	return a.printJSON(display.JSON(policy))
}
