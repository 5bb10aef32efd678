package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/check"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/health"
)

const checkPatience = time.Minute

func (a *app) proofCommands() []*cli.Command {
	return []*cli.Command{a.verifyCommand(), a.checkCommand(), a.doctorCommand(), a.insightsCommand(), a.reportCommand()}
}

func (a *app) checkCommand() *cli.Command {
	return &cli.Command{
		Name:  "check",
		Usage: "check that replicas and indexes are consistent",
		Description: `Compares the replicas of every shard group row by row at the same log index, and
reports the first differences by group, partition, collection, document and replica.
It also checks that:

  - stored counts are correct, and scans agree with gets
  - each document is in its partition, and each partition has one owner
  - dropped collections have left no data
  - request IDs and history are within their retention
  - unique and global index entries match the documents at one timestamp
  - no node reports a problem of its own, such as clock skew

The check is read-only and can run under load. Replicas read at --rate, one group at
a time on each node. A replica that does not respond is skipped.

The exit code is 0 if everything is consistent, 1 if a fault was found, and 9 if no
fault was found but the check was incomplete.

Examples:
  idb check
  idb check --group g3 --rate 8MiB
  idb check -o json | jq '.groups[].findings'`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "group", Usage: "`GROUP,...`: groups to check, such as g1,g3", DefaultText: "all"},
			&cli.StringFlag{Name: "rate", Usage: "`SIZE`: read rate per replica and second; each row counts 512 extra bytes", DefaultText: "32MiB"},
			&cli.StringFlag{Name: "addr", Usage: "`HOST:PORT,...`: one or more cluster nodes (IDB_ADDR)", DefaultText: "127.0.0.1:7400"},
			&cli.DurationFlag{Name: "timeout", Usage: "`DURATION`: time limit per comparison, excluding reading (IDB_TIMEOUT)", DefaultText: checkPatience.String()},
			outputFlag("table"),
		},
		Action: a.check,
	}
}

func (a *app) check(c *cli.Context) (err error) {
	var o check.Options
	if o.Groups, err = groupList(c.String("group")); err != nil {
		return exit.Usagef("idb check: --group %q: %w", c.String("group"), err)
	}
	if v := c.String("rate"); v != "" {
		n, err := parseSize(v)
		if err != nil || n < 64<<10 || n>>10 > 1<<31 {
			return exit.Usagef("idb check: --rate %q: choose 64KiB or more, for example 8MiB", v)
		}
		o.RateKiB = uint32(n >> 10)
	}
	if o.Patience, err = a.timeout(c, checkPatience); err != nil {
		return err
	}
	dialing, cancel := context.WithTimeout(c.Context, o.Patience)
	db, err := a.dial(dialing, c)
	cancel()
	if err != nil {
		return err
	}
	defer db.Close()
	report, err := a.runCheck(c.Context, db, o)
	if err != nil {
		if report == nil && !errors.Is(err, context.Canceled) && exit.Code(err) == exit.Fault {
			return exit.Usagef("idb check: %w", err) // a group that there is not
		}
		return err
	}
	if c.String("output") == "json" {
		err = a.printJSON(struct {
			*check.Report
			Verdict string `json:"verdict"`
		}{report, report.Verdict()})
	} else {
		err = writeCheck(a.out, report)
	}
	if err != nil {
		return err
	}
	return checkError(report)
}

// runCheck checks with a progress line.
func (a *app) runCheck(ctx context.Context, db *client.DB, o check.Options) (*check.Report, error) {
	var documents, bytes atomic.Int64
	o.Progress = func(d, b uint64) { documents.Add(int64(d)); bytes.Add(int64(b)) }
	total := int64(0)
	if status, err := db.Status(ctx); err == nil {
		for _, g := range health.Of(status).Groups {
			if len(o.Groups) == 0 || slices.Contains(o.Groups, g.ID) {
				total += int64(g.Bytes)
			}
		}
	}
	if _, onTerminal := display.Terminal(a.Err); onTerminal || total > 1<<30 {
		bar := display.StartProgress(a.Err, "checking", total, func() (int64, int64) { return bytes.Load(), documents.Load() })
		defer bar.Close()
	}
	return check.Run(ctx, db, o)
}

// checkError is the report's verdict as an exit code.
func checkError(r *check.Report) error {
	switch r.Verdict() {
	case check.Wrong:
		return exit.With(exit.Fault, fmt.Errorf("check: the cluster is inconsistent: %s", firstOf(r)))
	case check.Incomplete:
		return exit.With(exit.Incomplete, errors.New("check: no fault was found, but not everything could be compared"))
	}
	return nil
}

func firstOf(r *check.Report) string {
	for _, f := range r.All() {
		if !f.Warning {
			return f.String()
		}
	}
	return "more than is listed"
}

// groupList reads "g1,3".
func groupList(s string) (ids []uint32, err error) {
	for w := range strings.FieldsFuncSeq(s, func(r rune) bool { return r == ',' || r == ' ' }) {
		n, err := strconv.ParseUint(strings.TrimPrefix(w, "g"), 10, 32)
		if err != nil || n == 0 {
			return nil, fmt.Errorf("%q is not a group (for example g1; idb cluster status lists them)", w)
		}
		ids = append(ids, uint32(n))
	}
	return ids, nil
}

// writeCheck prints a report for eyes.
func writeCheck(w io.Writer, r *check.Report) error {
	var b strings.Builder
	t := table{head: []string{"GROUP", "PARTITIONS", "DOCUMENTS", "VERSIONS", "SIZE", "REPLICAS", "VERDICT"}, right: map[int]bool{1: true, 2: true, 3: true, 4: true}}
	for i := range r.Groups {
		g := &r.Groups[i]
		var replicas []string
		for _, x := range g.Replicas {
			if x.Error != "" {
				replicas = append(replicas, x.Node+"(?)")
			} else {
				replicas = append(replicas, x.Node)
			}
		}
		row := []string{fmt.Sprintf("g%d", g.ID), fmt.Sprint(g.Partitions), display.Thousands(int64(g.Documents)), display.Thousands(int64(g.Versions)),
			columnBytes(g.Bytes), strings.Join(replicas, " "), g.Verdict()}
		if g.Error != "" {
			row = []string{row[0], "-", "-", "-", "-", orDash(row[5]), g.Verdict()}
		}
		t.rows = append(t.rows, row)
	}
	t.write(&b)
	var wrong, warnings []string
	found, listed := uint64(len(r.Findings)), uint64(len(r.All()))
	for _, g := range r.Groups {
		found += g.Found
	}
	for _, u := range r.Unique {
		found += u.Found
	}
	for _, f := range r.All() {
		if f.Warning {
			warnings = append(warnings, f.String())
		} else {
			wrong = append(wrong, f.Kind+": "+f.String())
		}
	}
	if found > listed {
		wrong = append(wrong, fmt.Sprintf("and %s more", display.Thousands(int64(found-listed))))
	}
	writeSection(&b, "Wrong", wrong)
	writeSection(&b, "Not compared", r.Incompletes())
	writeSection(&b, "Warnings", warnings)
	fmt.Fprintf(&b, "\n%s (%.1f s)\n", verdictText(r), r.Seconds)
	_, err := io.WriteString(w, b.String())
	return err
}

func verdictText(r *check.Report) string {
	switch r.Verdict() {
	case check.Wrong:
		return "WRONG: see above"
	case check.Incomplete:
		return "INCOMPLETE: no fault was found, but not everything could be compared"
	}
	return "OK: all replicas are equal, and all invariants hold"
}
