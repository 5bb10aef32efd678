package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func (a *app) queryTop() *cli.Command {
	return &cli.Command{
		Name:  "query",
		Usage: "list and cancel running queries, and find slow ones",
		Description: `Each node keeps statistics on the queries that it has served. idb find --explain
shows the plan of a single query, and docs/indexes.md explains how an index can
speed it up.

Examples:
  idb query list
  idb query cancel n1:17
  idb query top --by examined`,
		Subcommands: append(a.runningCommands(), &cli.Command{
			Name:  "top",
			Usage: "list the most expensive query shapes",
			Description: `Lists query statistics by shape. Queries that differ only in their literal values
have the same shape, shown with ? for each value. Each node keeps its 1,000 most
recently used shapes, also across restarts.

--by sorts by total (total time), calls, mean, max or examined (documents examined per
document returned; a high ratio suggests a missing index). The exit code is 9 if a
node did not respond.

Examples:
  idb query top
  idb query top --by examined --limit 5
  idb query top --per-node -o json | jq .query`,
			Flags: clientFlags(
				&cli.StringFlag{Name: "by", Usage: "`ORDER`: total, calls, mean, max or examined", DefaultText: "total"},
				&cli.UintFlag{Name: "limit", Usage: "`N`: maximum number of results", DefaultText: "10"},
				&cli.BoolFlag{Name: "per-node", Usage: "list each node separately"},
				outputFlag("table"),
			),
			Action: a.top,
		}),
	}
}

// topView is a shape of queries as JSON.
type topView struct {
	Node       string `json:"node,omitempty"`
	Collection string `json:"collection"`
	What       string `json:"what"`
	Query      string `json:"query"`
	Calls      uint64 `json:"calls"`
	Failed     uint64 `json:"failed,omitempty"`
	Micros     uint64 `json:"micros"`
	MaxMicros  uint64 `json:"maxMicros"`
	Rows       uint64 `json:"rows"`
	Documents  uint64 `json:"documents"`
	Bytes      uint64 `json:"bytes"`
	Found      uint64 `json:"found"`
	Plan       string `json:"plan"`

	last uint64
}

func (v *topView) add(q *client.QueryShape) {
	v.Calls, v.Failed, v.Micros, v.MaxMicros = v.Calls+q.Calls, v.Failed+q.Failed, v.Micros+q.Micros, max(v.MaxMicros, q.MaxMicros)
	v.Rows, v.Documents, v.Bytes, v.Found = v.Rows+q.Keys, v.Documents+q.Docs, v.Bytes+q.Bytes, v.Found+q.Found
	if q.Last >= v.last {
		v.last, v.Plan = q.Last, q.Plan
	}
}

func (v *topView) mean() uint64 { return v.Micros / max(v.Calls, 1) }

// topOrders are what --by sorts by, the greatest first.
var topOrders = map[string]func(*topView) float64{
	"total":    func(v *topView) float64 { return float64(v.Micros) },
	"calls":    func(v *topView) float64 { return float64(v.Calls) },
	"mean":     func(v *topView) float64 { return float64(v.mean()) },
	"max":      func(v *topView) float64 { return float64(v.MaxMicros) },
	"examined": examinedPerResult,
	"looked":   examinedPerResult, // the released spelling
}

func examinedPerResult(v *topView) float64 { return float64(v.Documents) / float64(max(v.Found, 1)) }

// topOf puts the nodes' shapes together, or lists those of each node.
func topOf(nodes []client.NodeQueries, apart bool, by func(*topView) float64, most int) []*topView {
	all := map[string]*topView{}
	for _, n := range nodes {
		for i := range n.Queries {
			q := &n.Queries[i]
			one := topView{Collection: q.Collection, What: q.What, Query: q.Shape}
			if apart {
				one.Node = n.Node
			}
			key := strings.Join([]string{one.Node, q.Collection, q.What, q.Shape}, "\x00")
			if all[key] == nil {
				all[key] = &one
			}
			all[key].add(q)
		}
	}
	var out []*topView
	for _, key := range slices.Sorted(maps.Keys(all)) {
		out = append(out, all[key])
	}
	slices.SortStableFunc(out, func(a, b *topView) int { return cmp.Compare(by(b), by(a)) })
	return out[:min(most, len(out))]
}

func (a *app) top(c *cli.Context) error {
	by, ok := topOrders[cmp.Or(c.String("by"), "total")]
	if !ok {
		return exit.Usagef("idb query top: --by %s: expected total, calls, mean, max or examined", c.String("by"))
	}
	most := 10
	if c.IsSet("limit") {
		most = int(min(c.Uint("limit"), 1<<30))
	}
	return a.withDB(c, func(ctx context.Context, db *client.DB) error {
		nodes, err := db.Queries(ctx)
		if err != nil {
			return err
		}
		all := topOf(nodes, c.Bool("per-node"), by, most)
		if c.String("output") == "json" {
			err = jsonLines(a, all)
		} else {
			_, err = a.out.WriteString(topText(all))
		}
		if err != nil {
			return err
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
	})
}

// topText has two lines for each shape: what it took, and what it is.
func topText(all []*topView) string {
	if len(all) == 0 {
		return "no queries yet\n"
	}
	t := table{head: []string{"", "CALLS", "TOTAL", "MEAN", "MAX", "EXAMINED", "FOUND"}, right: map[int]bool{0: true, 1: true, 2: true, 3: true, 4: true, 5: true, 6: true}}
	for i, v := range all {
		t.rows = append(t.rows, []string{fmt.Sprint(i + 1), display.Thousands(int64(v.Calls)), microsText(v.Micros), microsText(v.mean()), microsText(v.MaxMicros), display.Thousands(int64(v.Documents)), display.Thousands(int64(v.Found))})
	}
	var b strings.Builder
	t.write(&b)
	for i, v := range all {
		where := v.Collection
		if v.Node != "" {
			where += " at " + v.Node
		}
		fmt.Fprintf(&b, "\n%d  %s %s %s\n   %s\n", i+1, v.What, where, v.Query, orDash(v.Plan))
	}
	return b.String()
}
