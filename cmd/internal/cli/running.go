package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router"
)

// runningCommands are those about queries that run now.
func (a *app) runningCommands() []*cli.Command {
	return []*cli.Command{{
		Name:  "list",
		Usage: "list the running queries on all nodes",
		Description: `Lists the running queries, oldest first, with their duration, client, documents
examined and documents returned. Literal values are replaced by ?. Most finds with an
idle cursor stay listed for 10 seconds. The exit code is 9 if a node did not
respond.

Examples:
  idb query list
  idb query list -o json | jq 'select(.micros > 1e6)'`,
		Flags:  clientFlags(outputFlag("table")),
		Action: a.onDB(a.runningList),
	}, {
		Name: "cancel", ArgsUsage: "ID",
		Usage: "cancel a running query",
		Description: `Cancels a query listed by idb query list, on any node. Its client receives error 409
QueryEnded. The exit code is 4 if the query is not running.

Examples:
  idb query cancel n1:17`,
		Flags:  clientFlags(),
		Action: a.onDB(a.runningCancel),
	}}
}

// runningView is a query that runs, as JSON.
type runningView struct {
	ID         string `json:"id"`
	Node       string `json:"node"`
	Client     string `json:"client"`
	Collection string `json:"collection"`
	What       string `json:"what"`
	Query      string `json:"query"`
	Micros     uint64 `json:"micros"`
	Documents  uint64 `json:"documents"`
	Found      uint64 `json:"found"`
	Waiting    bool   `json:"waiting,omitempty"`
}

func (a *app) runningList(ctx context.Context, c *cli.Context, db *client.DB) error {
	format := c.String("output")
	nodes, err := db.Running(ctx)
	if err != nil {
		return err
	}
	if format == "table" {
		if _, err := a.out.WriteString(runningText(nodes)); err != nil {
			return err
		}
	}
	if format == "json" {
		for _, q := range oldestFirst(nodes) {
			if err := a.line(q); err != nil {
				return err
			}
		}
	}
	var missing []string
	for _, n := range nodes {
		if n.Error != "" {
			missing = append(missing, fmt.Sprintf("%s (%s)", n.Node, n.Error))
		}
	}
	if missing != nil {
		return exit.With(exit.Incomplete, errors.New("these nodes did not respond: "+strings.Join(missing, ", ")))
	}
	return nil
}

// oldestFirst returns the queries of all nodes.
func oldestFirst(nodes []client.NodeRunning) (all []runningView) {
	for _, n := range nodes {
		for _, q := range n.Queries {
			all = append(all, runningView{q.ID, n.Node, q.Client, q.Collection, q.What, q.Shape, q.Micros, q.Docs, q.Found, q.Waiting})
		}
	}
	slices.SortStableFunc(all, func(a, b runningView) int { return cmp.Compare(b.Micros, a.Micros) })
	return all
}

// runningText has two lines for each query: how far it is, and what it is.
func runningText(nodes []client.NodeRunning) string {
	t := table{head: []string{"ID", "TIME", "EXAMINED", "FOUND", "CLIENT"}, right: map[int]bool{1: true, 2: true, 3: true}}
	var what strings.Builder
	for _, q := range oldestFirst(nodes) {
		who := q.Client
		if q.Waiting {
			who += " (idle cursor)"
		}
		t.rows = append(t.rows, []string{q.ID, microsText(q.Micros), display.Thousands(int64(q.Documents)), display.Thousands(int64(q.Found)), who})
		fmt.Fprintf(&what, "\n%s  %s %s %s\n", q.ID, q.What, q.Collection, q.Query)
	}
	if len(t.rows) == 0 {
		return "no running queries\n"
	}
	var b strings.Builder
	t.write(&b)
	return b.String() + what.String()
}

func (a *app) runningCancel(ctx context.Context, c *cli.Context, db *client.DB) error {
	id := c.Args().First()
	q, err := db.CancelQuery(ctx, id)
	if err != nil {
		return err
	}
	if q == nil {
		return exit.With(exit.NotFound, fmt.Errorf("query %s is not running (see idb query list)", id))
	}
	a.say("canceled %s: %s %s %s, after %s", q.ID, q.What, q.Collection, q.Shape, microsText(q.Micros))
	return nil
}

// ownName is how this process presents itself to servers.
var ownName = fmt.Sprintf("%s %d", clientName, os.Getpid())

// follow shows on a terminal how far this process's queries are, once they take longer than a
// second. stop erases the line.
func (a *app) follow(ctx context.Context, db *client.DB) (stop func()) {
	if _, ok := display.Terminal(a.Err); !ok {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var looked atomic.Uint64
	start := time.Now()
	done := make(chan struct{})
	go func() {
		defer close(done)
		for router.Pause(ctx, display.QuietTime/2) {
			if time.Since(start) < display.QuietTime {
				continue
			}
			nodes, err := db.Running(ctx)
			if err != nil {
				continue
			}
			looked.Store(lookedBy(nodes, ownName))
		}
	}()
	line := display.StartBrief(a.Err, func(int) string {
		took := time.Since(start)
		if looked.Load() == 0 { // or this user may not see what runs
			return fmt.Sprintf("%.0f s", took.Seconds())
		}
		return fmt.Sprintf("%s documents examined   %s/s   %.0f s", display.Thousands(int64(looked.Load())), display.Thousands(int64(float64(looked.Load())/took.Seconds())), took.Seconds())
	})
	return func() {
		cancel()
		<-done
		line.Close()
	}
}

// lookedBy is at how many documents the queries of a client have looked.
func lookedBy(nodes []client.NodeRunning, name string) (n uint64) {
	for i := range nodes {
		for _, q := range nodes[i].Queries {
			if strings.HasPrefix(q.Client, name+" at ") {
				n += q.Docs
			}
		}
	}
	return n
}
