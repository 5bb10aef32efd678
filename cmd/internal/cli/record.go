package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
	"github.com/impossibledb/idb/cmd/internal/replay"
	"github.com/impossibledb/idb/txn/hlc"
)

func (a *app) recordCommand() *cli.Command {
	return &cli.Command{
		Name: "record", ArgsUsage: "FILE",
		Usage: "record client requests and responses for replay",
		Description: `Records the document requests of all clients, with their responses, until --for or
--max is reached, or until Ctrl-C. idb replay runs the recording against another
cluster. Recording never slows clients down: requests that arrive too fast are
dropped from the recording and counted.

The file contains document contents but no credentials. Recording requires the users
permission and is written to the audit log.

Take a backup first (idb backup create), and restore it on the cluster where you
will replay.

Examples:
  idb record monday.idbrec --for 10m
  idb record monday.idbrec --max 1GiB`,
		Flags: clientFlags(
			&cli.DurationFlag{Name: "for", Usage: "`DURATION`: how long to record", Value: time.Minute},
			&cli.StringFlag{Name: "max", Usage: "`SIZE`: maximum uncompressed size of the recording", Value: "256MiB"},
		),
		Action: a.record,
	}
}

func (a *app) record(c *cli.Context) error {
	most, err := parseSize(c.String("max"))
	if err != nil {
		return exit.Usagef("idb record: --max: %w", err)
	}
	if most > maxReplayed {
		return exit.Usagef("idb record: --max %s: a replay can load at most %s into memory", c.String("max"), display.Bytes(maxReplayed))
	}
	length := c.Duration("for")
	if length <= 0 || length > 24*time.Hour {
		return exit.Usagef("idb record: --for %v: must be positive and at most 24h", length)
	}
	path := c.Args().First()
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		t, err := db.Topology(ctx)
		if err != nil {
			return err
		}
		head := replay.Head{Cluster: t.ClusterID, Version: node.Version, Began: db.Now().Time().UTC()}
		for _, n := range t.Nodes {
			head.Nodes = append(head.Nodes, n.ID)
		}
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return exit.Usagef("%s cannot be written: %w", path, exit.Bare(err))
		}
		w, err := replay.NewWriter(f, head)
		if err != nil {
			return errors.Join(err, f.Close())
		}
		lost, took, err := replay.Capture(ctx, db, head.Nodes, w, replay.Limits{For: length, Bytes: most, Begun: func() {
			a.say("recording %s for %v; press Ctrl-C to stop", display.Plural(len(head.Nodes), "node"), length)
		}})
		end, closing := w.Close(lost, took)
		if err = errors.Join(err, closing, f.Close()); err != nil {
			if end.Requests == 0 {
				_ = os.Remove(path) // there is nothing in it
			}
			return err
		}
		a.say("%s: recorded %s in %s", path, display.Plural(int(end.Requests), "request"), secondsText(took))
		if lost > 0 {
			return exit.With(exit.Incomplete, fmt.Errorf("%s is incomplete: %s arrived too fast or exceeded --max", path, display.Plural(int(lost), "request")))
		}
		return nil
	})
}

func (a *app) replayCommand() *cli.Command {
	return &cli.Command{
		Name: "replay", ArgsUsage: "FILE",
		Usage: "replay recorded requests against another cluster and compare",
		Description: `Sends the requests of a recording to a cluster in their original order, and compares
responses and latencies. A replay modifies documents, so the recorded cluster is
rejected as a target unless --into-origin is given.

For the responses to match, the target must start from the same state: restore a
backup taken just before the recording. Concurrent requests can be reordered, which
causes harmless differences.

Recorded latencies are measured on the servers, and replayed latencies at the
client. To compare two versions, replay against the first with --save, then replay
the saved file against the second.

The exit code is 0 if all responses match, and 1 otherwise.

Examples:
  idb replay monday.idbrec --addr 127.0.0.1:17400
  idb replay monday.idbrec --speed 0 --save old.idbrec
  idb replay old.idbrec --speed 0 --addr 127.0.0.1:27400 -o json`,
		Flags: clientFlags(
			&cli.Float64Flag{Name: "speed", Usage: "`FACTOR`: replay speed; 2 is twice as fast, 0 is unthrottled", Value: 1},
			&cli.StringFlag{Name: "save", Usage: "`FILE`: save this replay as a new recording"},
			&cli.UintFlag{Name: "show", Usage: "`N`: maximum number of differences to show", Value: 20},
			&cli.BoolFlag{Name: "into-origin", Usage: "allow replaying against the recorded cluster"},
			outputFlag("table"),
		),
		Action: a.replay,
	}
}

const (
	// maxReplayed is how many bytes of requests and answers a recording may have, which a replay holds in
	// memory.
	maxReplayed = 4 << 30
	// lastRecorded is by how much the last request may pass --max.
	lastRecorded = 16 << 20
)

func (a *app) replay(c *cli.Context) error {
	format := c.String("output")
	if s := c.Float64("speed"); s < 0 || s != s {
		return exit.Usagef("idb replay: --speed %v: must be 0 or greater", s)
	}
	path := c.Args().First()
	f, err := os.Open(path)
	if err != nil {
		return exit.Usagef("%s cannot be read: %w", path, exit.Bare(err))
	}
	rec, err := replay.Read(f, maxReplayed+lastRecorded)
	_ = f.Close()
	if err != nil {
		return exit.With(exit.Refused, fmt.Errorf("%s: %w", path, err))
	}
	if !rec.Whole {
		a.say("%s is truncated: the recording was interrupted", path)
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) (err error) {
		t, err := db.Topology(ctx)
		if err != nil {
			return err
		}
		if t.ClusterID == rec.Head.Cluster && !c.Bool("into-origin") {
			return exit.Usagef("idb replay: this is the recorded cluster, and a replay would modify its documents (use --addr for another cluster, or --into-origin to proceed)")
		}
		o := replay.Options{Connect: db.Connect, Now: func() uint64 { return uint64(db.Now()) }, Speed: c.Float64("speed")}
		show := uint64(c.Uint("show"))
		o.Differ = func(d replay.Difference) {
			if show == 0 {
				return
			}
			show--
			if format == "json" {
				_ = a.line(d) // the report's line meets the same error
				return
			}
			fmt.Fprintf(a.out, "%d  %s %s: %s\n", d.Number, d.Kind, d.Collection, d.What)
		}
		if save := c.String("save"); save != "" {
			end, failed := a.saveReplay(save, t, &o)
			if failed != nil {
				return failed
			}
			defer func(began time.Time) { err = errors.Join(err, end(time.Since(began))) }(time.Now())
		}
		report, err := replay.Play(ctx, rec, o)
		if err != nil {
			return err
		}
		report.Sum()
		if format == "json" {
			err = a.line(report)
		} else {
			_, err = a.out.WriteString(replayText(report))
		}
		if err == nil && report.Different > 0 {
			return &exit.Said{Code: exit.Fault}
		}
		return err
	})
}

// saveReplay has a replay recorded. end closes the file.
func (a *app) saveReplay(path string, t *client.Topology, o *replay.Options) (end func(time.Duration) error, err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, exit.Usagef("%s cannot be written: %w", path, exit.Bare(err))
	}
	head := replay.Head{Cluster: t.ClusterID, Version: node.Version, Began: hlc.Timestamp(o.Now()).Time().UTC()}
	w, err := replay.NewWriter(f, head)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	o.Keep = func(r *api.Recorded) error { return w.Write(r) }
	return func(took time.Duration) error {
		_, err := w.Close(0, took)
		return errors.Join(err, f.Close())
	}, nil
}

func replayText(r *replay.Report) string {
	t := table{head: []string{"REQUEST", "COUNT", "DIFFERENT", "MEAN BEFORE", "NOW", "P50 BEFORE", "NOW", "P99 BEFORE", "NOW"}, right: map[int]bool{}}
	for i := range t.head[1:] {
		t.right[i+1] = true
	}
	for _, k := range r.Kinds {
		t.rows = append(t.rows, []string{k.Kind, display.Thousands(int64(k.Requests)), display.Thousands(int64(k.Different)),
			microsText(k.Before.Mean), microsText(k.Now.Mean), microsText(k.Before.P50), microsText(k.Now.P50), microsText(k.Before.P99), microsText(k.Now.P99)})
	}
	b := new(strings.Builder)
	if r.Different > 0 {
		b.WriteByte('\n')
	}
	t.write(b)
	fmt.Fprintf(b, "\n%s in %.1f s, %s of the responses differ", display.Plural(int(r.Requests), "request"), r.Seconds, display.Thousands(int64(r.Different)))
	if r.LeftOut > 0 {
		fmt.Fprintf(b, "; skipped %s that had failed with a transient error", display.Plural(int(r.LeftOut), "request"))
	}
	b.WriteByte('\n')
	return b.String()
}
