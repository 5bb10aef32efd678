package cli

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/starter"
)

func (a *app) starterCommand() *cli.Command {
	return &cli.Command{
		Name: "init", ArgsUsage: "[DIR]",
		Usage: "create a starter application",
		Description: `Writes a shared list with logins, membership rules, live queries and search to DIR, or
to the current directory. Choose Vite with React, Next.js or FastAPI. If a name that
the project needs is taken, nothing is written. See docs/tutorial.md.

The template better-auth is a sign-up server for these applications in production.
To initialize a cluster, use idb cluster init.

Examples:
  idb init
  idb init lists --template fastapi`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "template", Usage: "`NAME`: " + strings.Join(templateNames(), ", "), Value: starter.Templates[0].Name},
		},
		Action: a.writeStarter,
	}
}

func templateNames() (names []string) {
	for _, t := range starter.Templates {
		names = append(names, t.Name)
	}
	return names
}

func (a *app) writeStarter(c *cli.Context) error {
	i := slices.Index(templateNames(), c.String("template"))
	if i < 0 {
		return exit.Usagef("idb init: --template %q: choose one of %s", c.String("template"), strings.Join(templateNames(), ", "))
	}
	template := starter.Templates[i]
	dir, err := filepath.Abs(c.Args().First())
	if err != nil {
		return err
	}
	err = template.Write(dir)
	if errors.Is(err, starter.ErrConflict) {
		return exit.With(exit.Conflict, fmt.Errorf("%w (name a new directory: idb init DIR)", err))
	}
	if err != nil {
		return err
	}
	a.say("created the %s starter in %s; README.md describes it", template.Name, dir)
	if len(template.Commands) == 0 {
		return nil
	}
	a.say("")
	a.say("Set REPO to your clone of ImpossibleDB, where make sdk-packages builds the SDKs.")
	a.say("Then run these commands in the new project, and open http://localhost:3000:")
	a.say("")
	for _, command := range template.Commands {
		a.say("  %s", command)
	}
	return nil
}
