package cli

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/crypt"
)

func (a *app) encryptionCommand() *cli.Command {
	return &cli.Command{
		Name:  "encryption",
		Usage: "show and rotate the keys that encrypt the nodes' files",
		Description: `A node encrypts its files if it is started with --encryption-key-file or
--encryption-key-command. See docs/encryption.md.

Examples:
  idb encryption status`,
		Subcommands: []*cli.Command{{
			Name:  "status",
			Usage: "show how many bytes of each node are under which key",
			Description: `Lists each node's data keys, with their age and the size of their files, and the size
of its files that are not encrypted. The exit code is 9 if a node did not respond.

Examples:
  idb encryption status
  idb encryption status -o json`,
			Flags:  clientFlags(outputFlag("table")),
			Action: a.onDB(a.encryptionStatus),
		}, {
			Name:  "rotate",
			Usage: "replace the data keys, and rewrite all files",
			Description: `Starts a job, and waits for it. One after the other, each encrypted node reloads its
master key, creates a data key, rewrites its files, and deletes its older data keys.
The cluster keeps serving. The job waits while a node is down, and Ctrl-C leaves it
running.

Examples:
  idb encryption rotate
  idb encryption rotate --no-wait`,
			Flags: submitFlags(),
			Action: func(c *cli.Context) error {
				return a.runJob(c, func(ctx context.Context, db *client.DB) (client.JobInfo, error) {
					return db.RotateKeys(ctx, c.String("job-id"))
				})
			},
		}},
	}
}

func (a *app) encryptionStatus(ctx context.Context, c *cli.Context, db *client.DB) error {
	nodes, err := db.EncryptionStatus(ctx)
	if err != nil {
		return err
	}
	var missing []string
	for _, n := range nodes {
		if n.Error != "" {
			missing = append(missing, n.Node+": "+n.Error)
		}
		if c.String("output") == "json" {
			err = errors.Join(err, a.line(n))
		}
	}
	if c.String("output") != "json" {
		err = a.printTable(encryptionTable(nodes, time.Now()))
	}
	if err == nil && len(missing) > 0 {
		err = exit.With(exit.Incomplete, errors.New("these nodes did not report: "+strings.Join(missing, "; ")))
	}
	return err
}

func encryptionTable(nodes []client.NodeEncryption, now time.Time) table {
	t := table{head: []string{"NODE", "DATA KEY", "STATE", "AGE", "SIZE", "MASTER KEY"}}
	for _, n := range nodes {
		switch {
		case n.Error != "":
			t.rows = append(t.rows, []string{n.Node, "-", "unknown", "-", "-", "-"})
		case !n.Enabled || n.PlainBytes > 0:
			t.rows = append(t.rows, []string{n.Node, "-", "not encrypted", "-", columnBytes(n.PlainBytes), "-"})
		}
		for _, key := range n.Keys {
			state := "old"
			if key.Active {
				state = "active"
			}
			age := secondsText(now.Sub(time.UnixMilli(int64(key.CreatedAt))))
			t.rows = append(t.rows, []string{n.Node, key.ID, state, age, columnBytes(key.Bytes), n.Source + " " + n.MasterKey})
		}
	}
	return t
}

// masterFileFlag and masterCommandFlag are for commands that open a data directory.
func masterFileFlag() cli.Flag {
	return &cli.StringFlag{Name: "encryption-key-file", Usage: "`FILE`: the master key of an encrypted directory"}
}

func masterCommandFlag() cli.Flag {
	return &cli.StringFlag{Name: "encryption-key-command", Usage: "`COMMAND`: the key command of an encrypted directory"}
}

// masterKey reads those flags, or the variables that a node reads.
func (a *app) masterKey(c *cli.Context) crypt.Master {
	setting := func(key string) string { return cmp.Or(c.String(key), a.getenv(variableName(key))) }
	return crypt.Master{File: setting("encryption-key-file"), Command: setting("encryption-key-command")}
}
