package cli

import (
	"archive/zip"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/node"
)

func (a *app) debugCommand() *cli.Command {
	return &cli.Command{
		Name:  "debug",
		Usage: "collect diagnostics",
		Description: `Collects diagnostics for troubleshooting or for a bug report.

Examples:
  idb debug bundle`,
		Subcommands: []*cli.Command{{
			Name: "bundle", ArgsUsage: "[FILE]",
			Usage: "write logs, profiles, settings and query plans to a zip file",
			Description: `Writes a zip file with the cluster status, query statistics and plans, open transactions
and lock waits, and each node's recent log, settings, metrics and profiles. --profile
sets the duration of the CPU profile.

The file contains no document values or IDs, and no passwords, keys or tokens. It does
contain the names of collections, fields, indexes, users and nodes, and their addresses.

The command needs the operate permission. Exit code 9: the bundle is incomplete.

Examples:
  idb debug bundle
  idb debug bundle slow.zip --profile 30s`,
			Flags:  clientFlags(&cli.DurationFlag{Name: "profile", Usage: "`DURATION`: duration of the CPU profile, up to 1m", Value: 5 * time.Second}),
			Action: a.debugBundle,
		}},
	}
}

// bundle is the file in the making.
type bundle struct {
	folder string
	mu     sync.Mutex
	zip    *zip.Writer // guarded by mu
	err    error       // guarded by mu; the first one in writing
	gaps   []string    // guarded by mu; what is missing, and why
}

func (b *bundle) add(name string, data []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	w, err := b.zip.CreateHeader(&zip.FileHeader{Name: b.folder + "/" + name, Method: zip.Deflate, Modified: time.Now()})
	if err == nil {
		_, err = w.Write(data)
	}
	b.err = cmp.Or(b.err, err)
}

func (b *bundle) addJSON(name string, v any) {
	data, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		b.missing(name, err)
		return
	}
	b.add(name, append(data, '\n'))
}

func (b *bundle) missing(what string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.gaps = append(b.gaps, what+": "+exit.OneLine(err))
}

// nodeParts are the files of a node's folder.
var nodeParts = []struct{ part, file string }{
	{api.ReportLog, "log.txt"},
	{api.ReportSettings, "settings.txt"},
	{api.ReportMetrics, "metrics.txt"},
	{api.ReportMemory, "memory.pprof"},
	{api.ReportGoroutines, "goroutines.pprof"},
	{api.ReportProcessor, "processor.pprof"},
}

func (a *app) debugBundle(c *cli.Context) error {
	length := c.Duration("profile")
	if length < 0 || length > time.Minute {
		return exit.Usagef("idb debug bundle: --profile %v: must be 0s to 1m", length)
	}
	limit, err := a.timeout(c, defaultTimeout)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, limit+length)
	defer cancel()
	db, err := a.dial(ctx, c)
	if err != nil {
		return err
	}
	defer db.Close()
	status, err := db.Status(ctx)
	if err != nil {
		return a.explain(c, err)
	}
	if len(status.Topology.Nodes) == 0 {
		return exit.With(exit.Unavailable, errors.New(newStatusView(*status).Problems[0]))
	}
	if _, err := db.Report(ctx, "", api.ReportSettings, 0); err != nil { // whether we may, before there is a file
		return err
	}
	b := &bundle{folder: "idb-debug-" + time.Now().UTC().Format("20060102-150405")}
	path := cmp.Or(c.Args().First(), b.folder+".zip")
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return exit.Usagef("cannot write %s: %w", path, exit.Bare(err))
	}
	b.zip = zip.NewWriter(file)
	a.say("collecting from %s, for about %v", display.Plural(len(status.Topology.Nodes), "node"), max(length, time.Second))
	b.collect(ctx, db, status, length)
	err = errors.Join(b.err, b.zip.Close(), file.Close())
	if err == nil {
		err = ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("%s is incomplete: %w", path, exit.Bare(err))
	}
	fmt.Fprintln(a.out, path)
	if len(b.gaps) > 0 {
		return exit.With(exit.Incomplete, fmt.Errorf("%s lacks %s", path, strings.Join(b.gaps, "; ")))
	}
	return nil
}

func (b *bundle) collect(ctx context.Context, db *client.DB, status *client.ClusterStatus, length time.Duration) {
	var nodes sync.WaitGroup
	for _, n := range status.Topology.Nodes {
		nodes.Go(func() {
			for _, p := range nodeParts {
				if p.part == api.ReportProcessor && length == 0 {
					continue
				}
				data, err := db.Report(ctx, n.ID, p.part, length)
				if err != nil {
					b.missing(p.part+" of "+n.ID, err)
					if p.part == api.ReportLog {
						return // the node is down: once is enough
					}
					continue
				}
				b.add("nodes/"+n.ID+"/"+p.file, data)
			}
		})
	}
	for _, n := range status.Nodes {
		for i := range n.Status.Balancer.Hot {
			n.Status.Balancer.Hot[i].ID = "?" // an ID may be a name or an address
		}
	}
	view := newStatusView(*status)
	b.addJSON("status.json", view)
	var text strings.Builder
	_ = view.writeTable(&text) // a builder takes everything
	b.add("status.txt", []byte(text.String()))
	b.addJSON("collections.json", collectionsOf(ctx, db, status, b))
	if queries, err := db.Queries(ctx); err != nil {
		b.missing("queries", err)
	} else {
		b.addJSON("queries.json", topOf(queries, true, topOrders["total"], 1<<20))
	}
	if running, err := db.Running(ctx); err != nil {
		b.missing("running queries", err)
	} else {
		b.addJSON("running.json", running)
	}
	if txns, err := db.Transactions(ctx); err != nil {
		b.missing("transactions", err)
	} else {
		v := newTxnListView(txns)
		for i := range v.Waits {
			v.Waits[i].Document = ""
		}
		for _, t := range v.Transactions {
			for i := range t.Parts {
				t.Parts[i].Documents = nil
			}
		}
		b.addJSON("transactions.json", v)
	}
	nodes.Wait()
	b.mu.Lock()
	gaps := strings.Join(b.gaps, "\n  ")
	b.mu.Unlock()
	gaps = cmp.Or(gaps, "nothing")
	b.add("README.txt", fmt.Appendf(nil, `Diagnostics of an ImpossibleDB cluster, collected at %s by idb %s.

status.*           nodes, groups, settings, problems
collections.json   collections and their indexes
queries.json       query statistics and plans; ? replaces values
running.json       running queries
transactions.json  open transactions and lock waits
nodes/*            each node's recent log, settings, metrics, and profiles for
                   go tool pprof

The bundle contains no document values or IDs, and no passwords, keys or tokens.

Missing:
  %s
`, time.Now().UTC().Format(time.RFC3339), node.Version, gaps))
}

// collectionDebug is a collection without anything that its documents have.
type collectionDebug struct {
	Name    string       `json:"name"`
	Number  uint32       `json:"number"`
	Indexes []indexDebug `json:"indexes"`
}

type indexDebug struct {
	Name     string   `json:"name"`
	Fields   []string `json:"fields"`
	Unique   bool     `json:"unique,omitempty"`
	Sparse   bool     `json:"sparse,omitempty"`
	Partial  bool     `json:"partial,omitempty"` // the filter has values
	Global   bool     `json:"global,omitempty"`
	Hidden   bool     `json:"hidden,omitempty"`
	Building int      `json:"building,omitempty"` // shard groups that have not built it
	Failed   bool     `json:"failed,omitempty"`   // why names documents
}

// maxDebugged is of how many collections the indexes are asked for.
const maxDebugged = 1000

func collectionsOf(ctx context.Context, db *client.DB, status *client.ClusterStatus, b *bundle) []collectionDebug {
	out := []collectionDebug{}
	if err := listCollections(ctx, db, &status.Topology); err != nil {
		b.missing("collections", err)
	}
	for i, info := range status.Topology.Collections {
		one := collectionDebug{Name: info.Name, Number: info.ID, Indexes: []indexDebug{}}
		if i < maxDebugged && !info.Dropping {
			all, err := db.Collection(info.Name).IndexStatus(ctx)
			if err != nil {
				b.missing("indexes of "+info.Name, err)
			}
			for _, x := range all {
				one.Indexes = append(one.Indexes, indexDebug{x.Name, x.Fields, x.Unique, x.Sparse, x.Where != nil, x.Global, x.Hidden, x.Building, x.Failed != ""})
			}
		}
		out = append(out, one)
	}
	return out
}
