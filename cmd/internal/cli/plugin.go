package cli

import (
	"slices"

	"github.com/urfave/cli/v2"
)

func (a *app) pluginCommand() *cli.Command {
	return &cli.Command{
		Name:  "plugin",
		Usage: "write, publish, install and call plugins",
		Description: `A plugin is a WebAssembly module that adds functions, write hooks, triggers, stored
procedures or merge functions to a cluster. See docs/plugins.md and docs/writing-plugins.md.

Examples:
  idb plugin list`,
		Subcommands: slices.Concat(
			a.pluginProjectCommands(),
			a.pluginInstallCommands(),
			a.pluginManageCommands(),
		),
	}
}
