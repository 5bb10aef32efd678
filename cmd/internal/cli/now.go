package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router"
)

func (a *app) topCommand() *cli.Command {
	return &cli.Command{
		Name:  "top",
		Usage: "show live cluster activity and lock waits",
		Description: `Shows the activity since the previous sample: request rates and latencies by type,
and the most expensive queries. Below that, it lists running queries, replica and
partition moves, problems and lock waits. On a terminal, the display refreshes every
--every until Ctrl-C. Otherwise it is printed once.

With -o json, each sample is one line. p50Micros and p99Micros are upper bounds on
the median and the 99th percentile.

Examples:
  idb top
  idb top --once
  idb top -o json --every 10s >> load.ndjson`,
		Flags: clientFlags(
			&cli.BoolFlag{Name: "once", Usage: "print one sample and exit"},
			&cli.DurationFlag{Name: "every", Usage: "`DURATION`: sampling interval", Value: 2 * time.Second},
			outputFlag("table"),
		),
		Action: a.showNow,
	}
}

// nowView is one look at what a cluster does. It is also its JSON.
type nowView struct {
	Time     time.Time     `json:"time"`
	Seconds  float64       `json:"seconds"` // that the rates and shapes are of
	Nodes    []nodeNow     `json:"nodes"`
	Requests []kindNow     `json:"requests"` // most time first
	Shapes   []*topView    `json:"shapes"`   // most time first
	Queries  []runningView `json:"queries"`  // that run now, the oldest first
	Jobs     []string      `json:"jobs"`
	Waits    []waitView    `json:"waits"`
	Problems []string      `json:"problems"`
	Silent   []string      `json:"silent,omitempty"` // who told nothing, and why
}

type nodeNow struct {
	ID         string  `json:"id"`
	State      string  `json:"state"`
	PerSecond  float64 `json:"requestsPerSecond"`
	MeanMicros uint64  `json:"meanMicros"`
	CPU        float64 `json:"cpus"` // processors kept busy
	SyncMicros uint64  `json:"syncMicros"`
	Leads      int     `json:"leads"`
	Memory     uint64  `json:"memoryBytes"`
	DiskFree   uint64  `json:"diskFreeBytes"`
}

type kindNow struct {
	Kind      string  `json:"kind"`
	PerSecond float64 `json:"perSecond"`
	Mean      uint64  `json:"meanMicros"`
	P50       uint64  `json:"p50Micros"`
	P99       uint64  `json:"p99Micros"`

	micros uint64
}

// look is what the nodes answered at one time.
type look struct {
	at      time.Time
	status  *client.ClusterStatus
	queries []client.NodeQueries
	running []client.NodeRunning
	txns    *client.TransactionList
}

func lookNow(ctx context.Context, db *client.DB) (l look, err error) {
	l.at = time.Now()
	if l.status, err = db.Status(ctx); err == nil {
		l.queries, err = db.Queries(ctx)
	}
	if err == nil {
		l.running, err = db.Running(ctx)
	}
	if err == nil {
		l.txns, err = db.Transactions(ctx)
	}
	return l, err
}

func (a *app) showNow(c *cli.Context) error {
	format := c.String("output")
	every := c.Duration("every")
	if every < 100*time.Millisecond {
		return exit.Usagef("idb top: --every %v: must be at least 100ms", every)
	}
	_, onTerminal := display.Terminal(a.Out)
	once := c.Bool("once") || format == "table" && !onTerminal
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		before, err := lookNow(ctx, db)
		if err != nil {
			return err
		}
		for {
			if !router.Pause(ctx, every) {
				return ctx.Err()
			}
			now, err := lookNow(ctx, db)
			if err != nil {
				return err
			}
			v := newNowView(&before, &now)
			switch {
			case format == "json":
				err = a.line(v)
			case once:
				_, err = a.out.WriteString(v.String())
			default: // home, the picture, and nothing of the last one behind it
				picture := strings.ReplaceAll(display.Escape(v.String()), "\n", "\x1b[K\n")
				_, err = fmt.Fprint(display.Unfiltered(a.Out), "\x1b[H"+picture+"\x1b[J")
			}
			if err == nil {
				err = a.out.Flush()
			}
			if err != nil || once {
				return err
			}
			before = now
		}
	})
}

func newNowView(before, now *look) *nowView {
	took := now.at.Sub(before.at).Seconds()
	status := newStatusView(*now.status)
	v := &nowView{
		Time: now.at.UTC(), Seconds: took, Nodes: []nodeNow{}, Requests: []kindNow{}, Shapes: []*topView{},
		Queries: []runningView{}, Jobs: append(status.movingForEyes(), status.partitionsForEyes()...), Problems: status.Problems,
	}
	if v.Jobs == nil {
		v.Jobs = []string{}
	}
	for _, l := range status.LongReads {
		v.Jobs = append(v.Jobs, fmt.Sprintf("%s has been reading %s for %s and retains %s of history", l.Owner, l.Collection, secondsText(l.now.Sub(l.Placed)), display.Bytes(l.Bytes)))
	}
	v.addLoad(before.status, &status, took)
	v.Shapes = append(v.Shapes, topOf(sinceThen(before.queries, now.queries), false, topOrders["total"], 8)...)
	for _, n := range now.running {
		if n.Error != "" {
			v.Silent = append(v.Silent, n.Node+": "+n.Error)
		}
		for _, q := range n.Queries {
			v.Queries = append(v.Queries, runningView{q.ID, n.Node, q.Client, q.Collection, q.What, q.Shape, q.Micros, q.Docs, q.Found, q.Waiting})
		}
	}
	slices.SortStableFunc(v.Queries, func(a, b runningView) int { return cmp.Compare(b.Micros, a.Micros) })
	txns := newTxnListView(now.txns)
	v.Waits = txns.Waits
	for _, m := range txns.Missing {
		v.Silent = append(v.Silent, m.Group+": "+m.Error)
	}
	return v
}

// addLoad says what the nodes did between two answers. A node that has started again since the first
// one counts from its start.
func (v *nowView) addLoad(before *client.ClusterStatus, now *statusView, seconds float64) {
	old := map[string]*api.NodeStatus{} // of those that answered
	for i := range before.Nodes {
		if before.Nodes[i].Error == "" {
			old[before.Nodes[i].ID] = &before.Nodes[i].Status
		}
	}
	kinds := map[string]*api.RequestLoad{}
	for _, n := range now.health.Nodes {
		one := nodeNow{ID: n.ID, State: n.State, Leads: n.Leads}
		if n.Status != nil {
			load := n.Status.Load
			was := api.NodeLoad{}
			switch o := old[n.ID]; {
			case o != nil && o.Load.Requests <= load.Requests && o.UptimeSeconds <= n.Status.UptimeSeconds:
				was = o.Load
			case o == nil && float64(n.Status.UptimeSeconds) > seconds+1:
				was = load // nobody knows what it did since
			}
			requests := load.Requests - was.Requests
			one.PerSecond = float64(requests) / seconds
			one.MeanMicros = (load.RequestMicros - min(was.RequestMicros, load.RequestMicros)) / max(requests, 1)
			one.CPU = float64(load.CPUMicros-min(was.CPUMicros, load.CPUMicros)) / 1e6 / seconds
			one.SyncMicros = (load.SyncMicros - min(was.SyncMicros, load.SyncMicros)) / max(load.Syncs-min(was.Syncs, load.Syncs), 1)
			one.Memory, one.DiskFree = n.Status.MemoryBytes, n.Status.DiskFreeBytes
			addKinds(kinds, was.Kinds, load.Kinds)
		}
		v.Nodes = append(v.Nodes, one)
	}
	for name, k := range kinds {
		if k.Requests > 0 {
			v.Requests = append(v.Requests, kindNow{name, float64(k.Requests) / seconds, k.Micros / k.Requests, within(k.Spread, 0.5), within(k.Spread, 0.99), k.Micros})
		}
	}
	slices.SortFunc(v.Requests, func(a, b kindNow) int { return cmp.Or(cmp.Compare(b.micros, a.micros), cmp.Compare(a.Kind, b.Kind)) })
}

// addKinds adds what now has more than was.
func addKinds(sum map[string]*api.RequestLoad, was, now []api.RequestLoad) {
	for _, k := range now {
		i := slices.IndexFunc(was, func(w api.RequestLoad) bool { return w.Kind == k.Kind })
		var w api.RequestLoad
		if i >= 0 {
			w = was[i]
		}
		s := sum[k.Kind]
		if s == nil {
			s = &api.RequestLoad{}
			sum[k.Kind] = s
		}
		s.Requests += k.Requests - min(w.Requests, k.Requests)
		s.Micros += k.Micros - min(w.Micros, k.Micros)
		for i, n := range k.Spread {
			if i < len(w.Spread) {
				n -= min(w.Spread[i], n)
			}
			if i == len(s.Spread) {
				s.Spread = append(s.Spread, 0)
			}
			s.Spread[i] += n
		}
	}
}

// within is how many microseconds a share of the requests took at most (api.RequestLoad.Spread).
func within(spread []uint64, share float64) uint64 {
	total := uint64(0)
	for _, n := range spread {
		total += n
	}
	most, left := uint64(50), total
	for _, n := range spread {
		if left -= n; float64(left) <= (1-share)*float64(total) {
			break
		}
		most *= 2
	}
	return most
}

// sinceThen are the shapes of queries that were asked between two answers, with what they took then.
func sinceThen(before, now []client.NodeQueries) (out []client.NodeQueries) {
	type key struct{ node, collection, what, shape string }
	old := map[key]*client.QueryShape{}
	for _, n := range before {
		for i := range n.Queries {
			q := &n.Queries[i]
			old[key{n.Node, q.Collection, q.What, q.Shape}] = q
		}
	}
	for _, n := range now {
		one := client.NodeQueries{Node: n.Node}
		for _, q := range n.Queries {
			if o := old[key{n.Node, q.Collection, q.What, q.Shape}]; o != nil && o.Calls <= q.Calls {
				q.Calls, q.Failed, q.Micros = q.Calls-o.Calls, q.Failed-min(o.Failed, q.Failed), q.Micros-min(o.Micros, q.Micros)
				q.Keys, q.Docs, q.Bytes, q.Found = q.Keys-min(o.Keys, q.Keys), q.Docs-min(o.Docs, q.Docs), q.Bytes-min(o.Bytes, q.Bytes), q.Found-min(o.Found, q.Found)
			}
			if q.Calls > 0 {
				one.Queries = append(one.Queries, q)
			}
		}
		out = append(out, one)
	}
	return out
}

// String is the picture for eyes.
func (v *nowView) String() string {
	var b strings.Builder
	requests := 0.0
	nodes := table{head: []string{"NODE", "STATE", "REQUESTS/S", "MEAN", "CPUS", "SYNC", "LEADS", "MEMORY", "DISK FREE"}, right: map[int]bool{2: true, 3: true, 4: true, 5: true, 6: true, 7: true, 8: true}}
	for _, n := range v.Nodes {
		requests += n.PerSecond
		nodes.rows = append(nodes.rows, []string{n.ID, n.State, rate(n.PerSecond), microsText(n.MeanMicros), fmt.Sprintf("%.2f", n.CPU), microsText(n.SyncMicros), fmt.Sprint(n.Leads), columnBytes(n.Memory), columnBytes(n.DiskFree)})
	}
	fmt.Fprintf(&b, "%s   %s requests/s in the last %.0f s\n\n", v.Time.Format(time.TimeOnly), rate(requests), v.Seconds)
	nodes.write(&b)
	if len(v.Requests) > 0 {
		t := table{head: []string{"REQUEST", "PER SECOND", "MEAN", "P50", "P99"}, right: map[int]bool{1: true, 2: true, 3: true, 4: true}}
		for _, k := range v.Requests[:min(len(v.Requests), 8)] {
			t.rows = append(t.rows, []string{k.Kind, rate(k.PerSecond), microsText(k.Mean), microsText(k.P50), microsText(k.P99)})
		}
		b.WriteByte('\n')
		t.write(&b)
	}
	if len(v.Shapes) > 0 {
		t := table{head: []string{"CALLS", "TIME", "MEAN", "EXAMINED", "FOUND", "QUERY"}, right: map[int]bool{0: true, 1: true, 2: true, 3: true, 4: true}}
		for _, q := range v.Shapes {
			t.rows = append(t.rows, []string{display.Thousands(int64(q.Calls)), microsText(q.Micros), microsText(q.mean()), display.Thousands(int64(q.Documents)), display.Thousands(int64(q.Found)), q.What + " " + q.Collection + " " + q.Query})
		}
		b.WriteByte('\n')
		t.write(&b)
	}
	section := func(title string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(&b, "\n%s:\n", title)
		}
		for i, l := range lines {
			if i == 8 {
				fmt.Fprintf(&b, "  and %d more\n", len(lines)-i)
				break
			}
			fmt.Fprintf(&b, "  %s\n", l)
		}
	}
	var queries, waits []string
	for _, q := range v.Queries {
		queries = append(queries, fmt.Sprintf("%s for %s, %s documents examined: %s %s %s", q.ID, microsText(q.Micros), display.Thousands(int64(q.Documents)), q.What, q.Collection, q.Query))
	}
	for i := range v.Waits {
		waits = append(waits, v.Waits[i].String())
	}
	section("Running queries (cancel with idb query cancel ID)", queries)
	section("Moves and long-running reads", v.Jobs)
	section("Lock waits (see idb txn show ID)", waits)
	section("Problems", v.Problems)
	section("Not responding", v.Silent)
	return b.String()
}

func rate(perSecond float64) string {
	if perSecond > 0 && perSecond < 9.95 {
		return fmt.Sprintf("%.1f", perSecond)
	}
	return display.Thousands(int64(perSecond + 0.5))
}
