package cli

import "github.com/urfave/cli/v2"

// operateCommands are those for who runs a cluster: what it does, and what support needs.
func (a *app) operateCommands() []*cli.Command {
	return []*cli.Command{a.topCommand(), a.debugCommand(), a.recordCommand(), a.replayCommand(), a.upgradeCommand(), a.encryptionCommand()}
}
