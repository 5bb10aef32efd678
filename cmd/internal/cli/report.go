package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/compliance"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
)

func (a *app) reportCommand() *cli.Command {
	return &cli.Command{
		Name:  "report",
		Usage: "write a compliance report for a period",
		Description: `Writes evidence for an auditor as one HTML page or as JSON: who could access what, who
did, permission changes, encryption, backups, erasures, and the proof that the audit log
is intact. Each section names the SOC 2, ISO 27001 and GDPR controls that it supports,
and says where evidence is missing. The report is not a certification.

A complete report needs the permissions audit, users, monitor and read on the cluster.

Exit code 1: the audit log or a backup is damaged. 9: some evidence could not be read.
The report is written in both cases.

Examples:
  idb report --file report.html
  idb report --since 2026-01-01T00:00:00Z --until 2026-04-01T00:00:00Z --file q1.html
  idb report --since 24h --backups /backup/shop -o json`,
		Flags: clientFlags(
			&cli.StringFlag{Name: "since", Usage: "`TIME` or duration ago: the start of the period", Value: "720h"},
			&cli.StringFlag{Name: "until", Usage: "`TIME` or duration ago: the end of the period", DefaultText: "now"},
			&cli.StringFlag{Name: "backups", Usage: "`FOLDER` or bucket whose backups are listed and verified"},
			keyFileFlag(),
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE` to write; a name ending in .json selects JSON", DefaultText: "standard output"},
			outputFlag("html"),
		),
		Action: a.complianceReport,
	}
}

func (a *app) reportOptions(c *cli.Context) (o compliance.Options, err error) {
	now := time.Now()
	o.Version = node.Version
	if o.Since, _, err = readTimeOf(c, "since", now); err != nil {
		return o, err
	}
	var hasEnd bool
	if o.Until, hasEnd, err = readTimeOf(c, "until", now); err != nil {
		return o, err
	}
	if o.Since.After(now) || hasEnd && !o.Since.Before(o.Until) {
		return o, exit.Usagef("idb report: the period is empty: --since must be in the past, and before --until")
	}
	if folder := c.String("backups"); folder != "" {
		if o.Backups, err = backup.Open(folder, a.getenv); err != nil {
			return o, exit.Usagef("idb report: --backups: %w", err)
		}
	} else if c.IsSet("key-file") {
		return o, exit.Usagef("idb report: --key-file needs --backups")
	}
	o.BackupKey, err = backupKeyOf(c)
	return o, err
}

func (a *app) complianceReport(c *cli.Context) error {
	o, err := a.reportOptions(c)
	if err != nil {
		return err
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		report, err := compliance.Build(ctx, db, o)
		if err != nil {
			return err
		}
		path, write := c.String("file"), report.WriteHTML
		if c.String("output") == "json" || !c.IsSet("output") && strings.HasSuffix(strings.TrimSuffix(path, ".gz"), ".json") {
			write = report.WriteJSON
		}
		if err := a.writeOutput(ctx, path, write); err != nil {
			return err
		}
		return reportOutcome(report, a.Err)
	})
}

// reportOutcome prints the gaps of a report, and returns the error that sets the exit code.
func reportOutcome(r *compliance.Report, messages io.Writer) error {
	for _, s := range r.Sections() {
		for _, gap := range s.Gaps {
			fmt.Fprintf(messages, "missing evidence in %q: %s\n", s.Title, gap)
		}
	}
	switch {
	case r.Integrity.Broken:
		return errors.New("the audit log is damaged: the report names the records")
	case len(r.Backups.Damaged) > 0:
		return errors.New("backups are damaged: the report names the files")
	case r.Unreadable():
		return exit.With(exit.Incomplete, errors.New("the report is incomplete, because some evidence could not be read"))
	}
	return nil
}
