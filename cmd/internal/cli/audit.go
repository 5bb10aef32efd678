package cli

import (
	"cmp"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/oversight"
	"github.com/impossibledb/idb/cmd/internal/transfer"
	"github.com/impossibledb/idb/txn/hlc"
)

func (a *app) auditCommands() []*cli.Command {
	return []*cli.Command{{
		Name:  "audit",
		Usage: "read, configure and verify the audit log",
		Description: `The audit log records logins, denied requests, and changes to users, roles, nodes,
settings, collections and indexes. idb audit on adds the writes and reads of a
collection. Records contain neither document contents nor passwords.

These commands need the audit permission, which the roles auditor and admin have.

Examples:
  idb audit on orders
  idb audit list --since 24h --user ada
  idb audit export --file audit-2026-05.jsonl
  idb audit verify`,
		Subcommands: []*cli.Command{
			{
				Name: "list", Usage: "list audit records",
				Description: `Lists the newest records that match all flags, in chronological order.

Examples:
  idb audit list
  idb audit list --kind write --collection orders --since 1h
  idb audit list --user ada --limit 1000 -o json`,
				Flags: clientFlags(
					&cli.StringFlag{Name: "since", Usage: "`TIME` or duration ago: only records after it"},
					&cli.StringFlag{Name: "until", Usage: "`TIME` or duration ago: only records before it"},
					&cli.StringFlag{Name: "user", Usage: "`NAME`: only records of this user"},
					&cli.StringFlag{Name: "collection", Usage: "`NAME`: only records of this collection"},
					&cli.StringFlag{Name: "kind", Usage: "`KIND`: login, refusal (denied request), admin, read, write or log"},
					&cli.IntFlag{Name: "limit", Value: 100, Usage: "`N`: maximum number of records; 0 lists all"},
					outputFlag("table"),
				),
				Action: a.auditList,
			},
			{
				Name: "export", Usage: "export the audit log to a file",
				Description: `Writes all retained records, one JSON object per line, with their hash chains.
idb audit verify can check the file offline.

Examples:
  idb audit export --file audit-2026-05.jsonl
  idb audit export --file audit-2026-05.jsonl.gz`,
				Flags:  clientFlags(&cli.StringFlag{Name: "file", Usage: "`FILE` to write, compressed if it ends in .gz", DefaultText: "standard output"}),
				Action: a.onStream(a.auditExport),
			},
			{
				Name: "verify", ArgsUsage: "[FILE]", Usage: "detect modified, removed or reordered records",
				Description: `Verifies the hash chains of the cluster's audit log or of an exported file, and prints
the last hash of each. Store that output, or an export, outside the cluster: an attacker
who can write to the disks of all nodes can rewrite a whole chain, and only an earlier
hash reveals that. --cluster also compares a file with the cluster's log.

Exit code 0: all records are intact. 1: verification failed.

Examples:
  idb audit verify
  idb audit verify audit-2026-05.jsonl
  idb audit verify audit-2026-05.jsonl --cluster`,
				Flags:  clientFlags(&cli.BoolFlag{Name: "cluster", Usage: "compare the file with the cluster's log"}),
				Action: a.auditVerify,
			},
			{
				Name: "on", ArgsUsage: "COLLECTION", Usage: "audit a collection's writes, and optionally its reads",
				Description: `Records who writes or reads the collection's documents, starting when the command
returns. A write and its record commit atomically. An audited read waits until a
majority of replicas has stored its record, so it costs as much as a write.

Examples:
  idb audit on orders                   # writes
  idb audit on salaries --reads         # reads and writes`,
				Flags:  clientFlags(&cli.BoolFlag{Name: "reads", Usage: "also audit reads"}),
				Action: a.auditOn,
			},
			{
				Name: "off", ArgsUsage: "COLLECTION", Usage: "stop auditing a collection",
				Description: `Stops auditing the collection's reads and writes. Existing records are kept.

Examples:
  idb audit off orders`,
				Flags:  clientFlags(),
				Action: func(c *cli.Context) error { return a.auditSet(c, 0) },
			},
		},
	}}
}

func (a *app) auditOn(c *cli.Context) error {
	what := client.AuditWrites
	if c.Bool("reads") {
		what |= client.AuditReads
	}
	return a.auditSet(c, what)
}

func (a *app) auditSet(c *cli.Context, what client.Audited) error {
	name := c.Args().First()
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		err := db.SetAudit(ctx, name, what)
		switch {
		case err != nil:
		case what == 0:
			a.say("%s: auditing is off", name)
		default:
			a.say("%s: %s are audited", name, strings.ReplaceAll(what.String(), ",", " and "))
		}
		return err
	})
}

func (a *app) auditList(c *cli.Context) (err error) {
	f := oversight.Filter{User: c.String("user"), Collection: c.String("collection")}
	if kind := c.String("kind"); kind != "" {
		if f.Kind, err = audit.ParseKind(kind); err != nil {
			return exit.Usagef("idb audit list: --kind: %w", err)
		}
	}
	for flag, at := range map[string]*hlc.Timestamp{"since": &f.Since, "until": &f.Until} {
		t, set, err := readTimeOf(c, flag, time.Now())
		if err != nil {
			return err
		}
		if set {
			*at = max(hlc.FromTime(t), earliestTimestamp)
		}
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		limit := c.Int("limit")
		all, more, err := oversight.Newest(ctx, db, &f, limit)
		if err != nil {
			return err
		}
		if more {
			a.say("showing the newest %d matching records (raise --limit for more)", limit)
		}
		return a.printAudit(all, c.String("output"))
	})
}

func (a *app) printAudit(all []audit.Line, format string) error {
	if format == "json" {
		return jsonLines(a, all)
	}
	t := table{head: []string{"TIME", "USER", "FROM", "OUTCOME", "WHAT"}}
	for i := range all {
		l := &all[i]
		at, _, _ := strings.Cut(l.At, ".")
		what := strings.TrimSpace(l.Action + " " + l.Collection)
		if l.ID != "" {
			what += "/" + l.ID
		}
		if l.Version != 0 {
			what += fmt.Sprintf(" version %d", l.Version)
		}
		if l.Detail != "" {
			what += " (" + l.Detail + ")"
		}
		if l.Times > 1 {
			what += fmt.Sprintf(" %d times", l.Times)
		}
		t.rows = append(t.rows, []string{strings.TrimSuffix(at, "Z"), cmp.Or(l.User, "-"), strings.TrimSpace(cmp.Or(l.Address, "-") + " " + l.Protocol), l.Outcome, what})
	}
	return a.printTable(t)
}

func (a *app) auditExport(ctx context.Context, c *cli.Context, db *client.DB) error {
	chains, cluster, err := oversight.Chains(ctx, db)
	if err != nil {
		return err
	}
	records := 0
	write := func(out io.Writer) error {
		w := audit.NewWriter(out)
		for _, chain := range chains {
			_, err := chain.Each(ctx,
				func(kept audit.Head) error { return w.Begin(cluster, chain.String(), kept) },
				func(s *audit.Stored) error { records++; return w.Add(s) })
			if err == nil {
				err = w.End()
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	path := c.String("file")
	if path == "" || path == "-" {
		return write(a.out)
	}
	err = transfer.WriteTarget(ctx, path, write)
	return a.sayDone(err, "%s exported to %s", display.Plural(records, "audit record"), path)
}

func (a *app) auditVerify(c *cli.Context) error {
	path := c.Args().First()
	if path == "" {
		return a.withStream(c, func(ctx context.Context, db *client.DB) error {
			chains, _, err := oversight.Chains(ctx, db)
			if err != nil {
				return err
			}
			var all []audit.Chain
			for _, chain := range chains {
				verified, err := chain.Verify(ctx, func(*audit.Record) {})
				if err != nil {
					return err
				}
				all = append(all, verified)
			}
			return a.sayAudit(all)
		})
	}
	all, err := readAuditFile(path)
	if err != nil {
		if len(all) > 0 {
			a.writeAudit(all[:len(all)-1]) // the last one is not whole
		}
		return exit.With(exit.Fault, fmt.Errorf("%s: %w", path, err))
	}
	if !c.Bool("cluster") {
		return a.sayAudit(all)
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		chains, cluster, err := oversight.Chains(ctx, db)
		if err != nil {
			return err
		}
		for i := range all {
			x := &all[i]
			if x.Cluster != cluster {
				return exit.Refusedf("%s was exported from cluster %s, but this is cluster %s", path, x.Cluster, cluster)
			}
			at := slices.IndexFunc(chains, func(c oversight.Chain) bool { return c.String() == x.Name })
			if at < 0 {
				a.say("%s: this group no longer exists", x.Name)
				continue
			}
			if err := a.compareAudit(ctx, chains[at], x); err != nil {
				return err
			}
		}
		for _, chain := range chains {
			if !slices.ContainsFunc(all, func(x audit.Chain) bool { return x.Name == chain.String() }) {
				a.say("%s: not in the file: the group was created after the export, or its lines were removed", chain)
			}
		}
		return a.sayAudit(all)
	})
}

// compareAudit looks whether the cluster has the last record of a file's chain, and whether
// the file begins where it must: a cluster never keeps older records again.
func (a *app) compareAudit(ctx context.Context, chain oversight.Chain, x *audit.Chain) error {
	records, kept, last, err := chain.Page(ctx, x.End.Number, 1)
	if err == nil && kept.Number < x.After.Number {
		x.Faults = append(x.Faults, audit.Fault{Chain: x.Name, First: kept.Number + 1, Last: x.After.Number, What: "missing in the file"})
	}
	switch {
	case err != nil || x.End.Number == 0:
		return err
	case last.Number < x.End.Number:
		x.Faults = append(x.Faults, audit.Fault{Chain: x.Name, First: last.Number + 1, Last: x.End.Number, What: "missing in the cluster"})
	case kept.Number == x.End.Number && kept.Hash != x.End.Hash, kept.Number < x.End.Number && (len(records) == 0 || records[0].Head() != x.End):
		x.Faults = append(x.Faults, audit.Fault{Chain: x.Name, First: x.End.Number, Last: x.End.Number, What: audit.Replaced})
	case kept.Number > x.End.Number:
		a.say("%s: the cluster no longer retains record %d, so the file cannot be compared", x.Name, x.End.Number)
	}
	return nil
}

func readAuditFile(path string) ([]audit.Chain, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if !strings.HasSuffix(path, ".gz") {
		return audit.ReadFile(f)
	}
	in, err := gzip.NewReader(f)
	if err != nil {
		return nil, err
	}
	return audit.ReadFile(in)
}

// sayAudit prints the chains and says whether all is well.
func (a *app) sayAudit(all []audit.Chain) error {
	if a.writeAudit(all) > 0 {
		return &exit.Said{Code: exit.Fault}
	}
	a.say("all records are intact")
	return nil
}

// writeAudit prints where chains end and what is wrong with them.
func (a *app) writeAudit(all []audit.Chain) (faults int) {
	for _, x := range all {
		if x.End.Number == x.After.Number {
			fmt.Fprintf(a.out, "%s: no records\n", x.Name)
		} else {
			fmt.Fprintf(a.out, "%s: records %d to %d, hash %x\n", x.Name, x.After.Number+1, x.End.Number, x.End.Hash)
		}
		for _, f := range x.Faults {
			fmt.Fprintln(a.out, f)
			faults++
		}
	}
	return faults
}
