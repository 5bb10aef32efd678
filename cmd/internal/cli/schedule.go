package cli

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) backupSchedule() *cli.Command {
	return &cli.Command{
		Name: "schedule", ArgsUsage: "[FOLDER]",
		Usage: "schedule regular backups",
		Description: `Makes the cluster run idb backup create at an interval. The leader of the placement
group creates the backups; if it fails, the next leader resumes them. Without FOLDER
the command shows the schedule. idb cluster status shows the last backup, and reports
an overdue or failed one as a problem.

Every node must reach the same FOLDER: one on a network file system, or a bucket.
For a bucket every node needs the variables that idb backup --help names. For
encrypted backups every node needs the key: its setting backup-key-file names the
file. The cluster stores only the public part of the key, and no credentials. To
change an encrypted schedule, give --key-file again, or --unencrypted. A new schedule
without a key makes no backups in a FOLDER whose last backup is encrypted, until
idb backup create FOLDER --unencrypted has run. Omitted flags get their defaults.

--full-every creates a full backup when the last one is older, so that earlier backups
can expire. --expire is the retention: backups that are not needed to restore that
period are deleted.

Examples:
  idb backup schedule /backup/shop --every 1h --full-every 168h --expire 720h
  idb backup schedule s3://backups/shop --every 15m --key-file key
  idb backup schedule
  idb backup schedule --off`,
		Flags: clientFlags(
			keyFileFlag(),
			&cli.BoolFlag{Name: "unencrypted", Usage: "remove the key from the schedule"},
			&cli.DurationFlag{Name: "every", Usage: "`DURATION`: the interval between the starts of two backups", Value: time.Hour},
			&cli.DurationFlag{Name: "full-every", Usage: "`DURATION`: the interval between full backups", DefaultText: "never"},
			&cli.DurationFlag{Name: "expire", Usage: "`DURATION`: the retention of backups", DefaultText: "forever"},
			&cli.BoolFlag{Name: "off", Usage: "stop scheduled backups; existing ones are kept"},
			outputFlag("text"),
		),
		Action: a.backupScheduleAction,
	}
}

func (a *app) backupScheduleAction(c *cli.Context) error {
	folder := c.Args().First()
	set := folder != "" || c.Bool("off")
	switch {
	case folder != "" && c.Bool("off"):
		return exit.Usagef("idb backup schedule: --off takes no folder")
	case !set && (c.IsSet("every") || c.IsSet("full-every") || c.IsSet("expire") || c.IsSet("key-file")),
		folder == "" && c.Bool("unencrypted"):
		return exit.Usagef("idb backup schedule: FOLDER is missing (usage: idb backup schedule FOLDER --every 1h)")
	case folder != "" && !strings.HasPrefix(folder, "s3://") && !filepath.IsAbs(folder):
		return exit.Usagef("idb backup schedule: %s: give an absolute path, because the nodes have other working directories", folder)
	}
	for _, name := range []string{"every", "full-every", "expire"} {
		if d := c.Duration(name); c.IsSet(name) && d < time.Second {
			return exit.Usagef("idb backup schedule: --%s %v: want 1s or more", name, d)
		}
	}
	s := client.CopySchedule{Destination: folder}
	if folder != "" {
		key, err := encryptionKeyOf(c)
		if err != nil {
			return err
		}
		seconds := func(name string) uint64 { return uint64(c.Duration(name) / time.Second) }
		s.EverySeconds, s.FullSeconds, s.KeepSeconds, s.Key = seconds("every"), seconds("full-every"), seconds("expire"), key.Public()
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		if folder != "" && s.Key == "" && !c.Bool("unencrypted") {
			if err := rejectEncryptedSchedule(ctx, db); err != nil {
				return err
			}
		}
		var now client.CopiesInfo
		if set {
			info, err := db.ScheduleCopies(ctx, s)
			if err != nil {
				return err
			}
			now = *info
		} else {
			t, err := db.Topology(ctx)
			if err != nil {
				return err
			}
			now = t.Copies
		}
		if c.Bool("unencrypted") && now.LastAt == 0 {
			a.say("if the last backup in %[1]s is encrypted, the schedule fails until you run idb backup create %[1]s --unencrypted", folder)
		}
		view := viewOfCopies(now, time.Now())
		if c.String("output") == "json" {
			return a.printJSON(view)
		}
		if view == nil {
			_, err := fmt.Fprintln(a.out, "no backups are scheduled")
			return err
		}
		_, err := fmt.Fprintln(a.out, view)
		a.sayScheduleState(view)
		return err
	})
}

// sayScheduleState reports a schedule's encryption, and the failure of its last attempt.
func (a *app) sayScheduleState(v *copiesView) {
	if v.Key == "" {
		a.say("the scheduled backups are not encrypted")
	} else {
		a.say("the scheduled backups are encrypted for %s", v.Key)
	}
	if v.FailedAt != nil {
		a.say("the backup at %s failed on %s: %s", v.FailedAt.Format(time.RFC3339), v.Node, v.Failure)
	}
}

// rejectEncryptedSchedule fails if the current schedule has a key, which a forgotten --key-file would remove.
func rejectEncryptedSchedule(ctx context.Context, db *client.DB) error {
	topology, err := db.Topology(ctx)
	if err != nil {
		return err
	}
	if topology.Copies.Schedule.Key == "" {
		return nil
	}
	return exit.Refusedf("the scheduled backups are encrypted (give --key-file again, or remove the key with --unencrypted)")
}
