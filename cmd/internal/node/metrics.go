package node

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	dto "github.com/prometheus/client_model/go"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/commit"
	"github.com/impossibledb/idb/router/engine/exec"
	"github.com/impossibledb/idb/router/engine/live"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/shardgroup/seglog"
)

// metrics are what /metrics shows: requests as they are answered, and the rest
// read from the parts at each scrape.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	bytes    *prometheus.CounterVec
	// Children by port, kind and code, so that an answer costs no label look-up.
	children [len(portNames)][256]atomic.Pointer[kindMetrics]
	commands sync.Map // of MongoDB's clients: *kindMetrics by name, from the first answer on

	answered, micros atomic.Uint64 // clients' requests, and the time that they took
}

type kindMetrics struct {
	seconds prometheus.Observer
	in, out prometheus.Counter
	ok      prometheus.Counter // answers without an error
}

func newMetrics(n *Node) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "idb_requests_total", Help: "Requests served, by port, kind and outcome.",
		}, []string{"port", "kind", "outcome"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "idb_request_seconds", Help: "Request latency, from arrival to response.",
			Buckets: prometheus.ExponentialBuckets(50e-6, 2, 18),
		}, []string{"port", "kind"}),
		bytes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "idb_request_bytes_total", Help: "Bytes of request and response bodies.",
		}, []string{"port", "kind", "direction"}),
	}
	m.registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		m.requests, m.seconds, m.bytes,
		&collector{n},
	)
	return m
}

// Gather returns all metrics, also those of the kinds that nobody has sent.
func (m *metrics) Gather() ([]*dto.MetricFamily, error) {
	for port := range m.children {
		for kind := range m.children[port] {
			m.child(port, api.Kind(kind))
		}
	}
	return m.registry.Gather()
}

// child returns the metrics of a kind, or nil if the port has no such kind.
func (m *metrics) child(port int, kind api.Kind) *kindMetrics {
	c := m.children[port][kind].Load()
	if c != nil || kind.String() == strconv.Itoa(int(kind)) || port == portOwn && kind.Peer() {
		return c
	}
	c = m.ofKind(portNames[port], kind.String())
	m.children[port][kind].Store(c)
	return c
}

func (m *metrics) ofKind(port, kind string) *kindMetrics {
	return &kindMetrics{
		seconds: m.seconds.WithLabelValues(port, kind),
		in:      m.bytes.WithLabelValues(port, kind, "in"),
		out:     m.bytes.WithLabelValues(port, kind, "out"),
		ok:      m.requests.WithLabelValues(port, kind, api.CodeOK.String()),
	}
}

// count notes an answer's time and sizes.
func (k *kindMetrics) count(took time.Duration, in, out int) {
	k.seconds.Observe(took.Seconds())
	k.in.Add(float64(in))
	k.out.Add(float64(out))
}

// Requests of the nodes' own clients have a label of their own. They come from the dashboard, scheduled
// backups and the balancer.
const (
	portClient = iota
	portPeer
	portOwn
)

var portNames = [...]string{portClient: "client", portPeer: "peer", portOwn: "own"}

func portOf(o *wire.Observation) int {
	switch {
	case o.Peer:
		return portPeer
	case strings.HasPrefix(o.Client, ownName):
		return portOwn
	}
	return portClient
}

// awaits says that requests of a kind wait for news, as long as there are none: how long they take
// says nothing of the node.
func awaits(k api.Kind) bool {
	return k == api.KindTopology || k == api.KindWatch || k == api.KindLive || k == api.KindPull
}

// load counts a client's request in what api.NodeLoad tells.
func (m *metrics) load(took time.Duration) {
	m.answered.Add(1)
	m.micros.Add(uint64(took.Microseconds()))
}

// observe counts one answered request.
func (m *metrics) observe(o wire.Observation) {
	i := portOf(&o)
	if i == portClient && !awaits(o.Kind) {
		m.load(o.Took)
	}
	port := portNames[i]
	c := m.child(i, o.Kind)
	if c == nil {
		m.requests.WithLabelValues(port, "unknown", o.Code.String()).Inc()
		return
	}
	c.count(o.Took, o.BytesIn, o.BytesOut)
	if o.Code == api.CodeOK {
		c.ok.Inc()
		return
	}
	m.requests.WithLabelValues(port, o.Kind.String(), o.Code.String()).Inc()
}

// kinds are the clients' requests by their kind, without those that nobody has sent or that await news.
func (m *metrics) kinds() (all []api.RequestLoad) {
	for k := range m.children[portClient] {
		if c := m.children[portClient][k].Load(); c != nil && !awaits(api.Kind(k)) {
			all = c.appendLoad(all, api.Kind(k).String())
		}
	}
	native := len(all)
	m.commands.Range(func(name, c any) bool {
		if !commandAwaits(name.(string)) {
			all = c.(*kindMetrics).appendLoad(all, portMongo+" "+name.(string))
		}
		return true
	})
	slices.SortFunc(all[native:], func(a, b api.RequestLoad) int { return strings.Compare(a.Kind, b.Kind) })
	return all
}

// appendLoad appends the requests of a kind, if there were any.
func (k *kindMetrics) appendLoad(all []api.RequestLoad, kind string) []api.RequestLoad {
	var now dto.Metric
	if k.seconds.(prometheus.Metric).Write(&now) != nil || now.Histogram.GetSampleCount() == 0 {
		return all
	}
	h := now.Histogram
	one := api.RequestLoad{Kind: kind, Requests: h.GetSampleCount(), Micros: uint64(h.GetSampleSum() * 1e6)}
	below := uint64(0)
	for _, b := range h.Bucket {
		one.Spread = append(one.Spread, b.GetCumulativeCount()-below)
		below = b.GetCumulativeCount()
	}
	one.Spread = append(one.Spread, one.Requests-min(one.Requests, below))
	for one.Spread[len(one.Spread)-1] == 0 {
		one.Spread = one.Spread[:len(one.Spread)-1]
	}
	return append(all, one)
}

// collector reads a node's parts at each scrape.
type collector struct{ n *Node }

// samples receives what a collector reads. Labels are pairs of a name and a value.
type samples chan<- prometheus.Metric

func (out samples) gauge(name, help string, value float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(describe(name, help, labels...), prometheus.GaugeValue, value)
}

func (out samples) counter(name, help string, value float64, labels ...string) {
	out <- prometheus.MustNewConstMetric(describe(name, help, labels...), prometheus.CounterValue, value)
}

func describe(name, help string, labels ...string) *prometheus.Desc {
	values := prometheus.Labels{}
	for pair := range slices.Chunk(labels, 2) {
		values[pair[0]] = pair[1]
	}
	return prometheus.NewDesc(name, help, nil, values)
}

// Describe sends nothing: the collector is unchecked, for its groups come and go.
func (c *collector) Describe(chan<- *prometheus.Desc) {}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Collect reads everything once.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	n, out := c.n, samples(ch)
	share, rested := n.host.LargeReads()
	out.gauge("idb_large_reads_share", "Share of the CPU allowed for large reads; below 1 while they yield to short operations.", share)
	out.counter("idb_large_reads_rested_seconds_total", "Total time that large reads have yielded to short operations.", rested.Seconds())
	for _, s := range n.groupStatus() {
		group := placement.GroupID(s.ID).String()
		out.gauge("idb_group_leader", "1 if this node leads the group.", boolValue(s.State == "leader"), "group", group)
		out.gauge("idb_group_term", "Raft term of this replica.", float64(s.Term), "group", group)
		out.gauge("idb_group_commit_index", "Committed log index known to this replica.", float64(s.Commit), "group", group)
		out.gauge("idb_group_applied_index", "Log index applied to this replica's state.", float64(s.Applied), "group", group)
		out.gauge("idb_group_last_index", "Last index in this replica's log.", float64(s.LastIndex), "group", group)
		if s.ID == 0 {
			continue
		}
		out.gauge("idb_group_flushed_index", "Applied log index that is on disk.", float64(s.Flushed), "group", group)
		out.gauge("idb_group_documents", "Live documents.", float64(s.Documents), "group", group)
		out.gauge("idb_group_document_bytes", "Bytes of live documents.", float64(s.Bytes), "group", group)
		out.gauge("idb_group_partitions", "Partitions that the group owns.", float64(s.Partitions), "group", group)
		if g, ok := n.host.Group(placement.GroupID(s.ID)); ok {
			commands, bytes := g.Queued()
			out.gauge("idb_group_queue_commands", "Commands waiting to be proposed.", float64(commands), "group", group)
			out.gauge("idb_group_queue_bytes", "Bytes of the commands waiting to be proposed.", float64(bytes), "group", group)
			out.gauge("idb_group_versions", "Versions of all documents, tombstones included.", float64(g.Machine().Totals().Rows), "group", group)
			out.group(group, s.State == "leader", g.TxnStats())
			plans := g.Machine().PlanStats()
			planned := func(what string, value float64) {
				out.counter("idb_query_plans_total", "Query plans that were created, reused from the cache, far more expensive than estimated, tried against the chosen plan, or promoted by trials.", value, "group", group, "what", what)
			}
			planned("made", float64(plans.Misses))
			planned("cached", float64(plans.Hits))
			planned("given_up", float64(plans.Abandoned))
			planned("tried", float64(plans.Trials))
			planned("promoted", float64(plans.Promotions))
			if s.State == "leader" {
				out.history(group, g.Machine().Leases())
			}
		}
	}
	s := n.engine.Commits.TxnStats()
	for o, count := range s.Outcomes {
		out.counter("idb_transactions_total", "Commits that this node coordinated, by outcome.", float64(count), "outcome", commit.TxnOutcome(o).String())
	}
	out.counter("idb_transaction_retries_total", "Coordinated commits that were retries.", float64(s.Retries))
	out.gauge("idb_transactions_running", "Commits in progress, including those already acknowledged to the client.", float64(s.Running))
	out.counter("idb_panics_total", "Panics that have ended a request, a live query or a step of a job.", float64(n.engine.Panics()))
	out.gauge("idb_jobs_failing", "Jobs on this node that have stopped, or keep failing.", float64(len(n.jobProblems())))
	out.query(n.engine.Reads.QueryStats())
	out.consumers(n)
	out.linkedClusters(n)
	out.plugins(n)
	out.live(n.engine.Live.Stats())
	out.log(n.host.LogMetrics())
	if m, err := n.host.StateEngine().Metrics(); err == nil { // not closed meanwhile
		out.engine("state", m)
	}
	ports := map[string]wire.ServerStats{"client": n.clients.Stats(), "peer": n.peers.Stats(), "http": n.httpPort.stats()}
	if n.mongo != nil {
		s := n.mongo.Stats()
		ports["mongo"] = wire.ServerStats{Conns: s.Conns, MaxConns: s.MaxConns, Refused: s.Refused, InFlight: s.InFlight, Dropped: s.Dropped}
	}
	for port, s := range ports {
		out.gauge("idb_connections", "Open connections.", float64(s.Conns), "port", port)
		out.gauge("idb_connections_limit", "Connection limit of the port: the configured one, or less if file descriptors are short.", float64(s.MaxConns), "port", port)
		out.counter("idb_connections_refused_total", "Connections rejected because of the limit.", float64(s.Refused), "port", port)
		if port == "http" {
			continue
		}
		out.gauge("idb_requests_in_flight", "Requests being served.", float64(s.InFlight), "port", port)
		out.counter("idb_connections_dropped_total", "Connections closed because of a protocol error or a stall.", float64(s.Dropped), "port", port)
	}
	if free, err := n.cfg.FreeSpace(n.cfg.DataDir); err == nil {
		out.gauge("idb_disk_free_bytes", "Free bytes on the data disk.", float64(free))
	}
	out.gauge("idb_disk_full", "1 while writes are rejected because the disk is full.", boolValue(n.host.DiskFull()))
	out.gauge("idb_ready", "1 if /readyz says ready.", boolValue(n.notReady() == nil))
	agreed := n.clocks.agreed.State()
	out.gauge("idb_clock_off_seconds", "Offset of this node's wall clock from the time of the majority of nodes.", agreed.Offset.Seconds())
	out.gauge("idb_clock_agreed", "1 while a majority of the nodes agrees on the time; otherwise the monotonic clock is used.", boolValue(agreed.Majority))
	out.gauge("idb_timestamps_ahead_seconds", "How far timestamps are ahead of cluster time, if by more than the allowed clock skew.", n.clocks.ahead().Seconds())
	out.gauge("idb_uptime_seconds", "Seconds since the node started.", time.Since(n.started).Seconds())
	v := n.places.View()
	out.gauge("idb_placement_epoch", "Epoch of the placement map this node holds.", float64(v.Epoch))
	out.gauge("idb_balancer_mode", "Balancer mode: 0 off, 1 dry run, 2 on.", float64(v.Balance.Mode))
	out.counter("idb_balancer_proposals_total", "Balancer proposals that were carried out.", float64(v.Balance.Last))
	if b := n.balancing.said(v); b.Measuring {
		out.gauge("idb_balancer_uneven", "Imbalance between shard groups, from 0 to 1; reported by the node that runs the balancer.", float64(b.Uneven)/1000)
		out.gauge("idb_balancer_hot_documents", "Hot documents that no move can relieve; reported by the node that runs the balancer.", float64(len(b.Hot)))
	}
	if made := v.Copies; made.Schedule.Destination != "" {
		now := n.clocks.agreed.Now()
		if made.LastAt != 0 {
			out.gauge("idb_backup_age_seconds", "Age of the last successful scheduled backup.", now.Sub(time.UnixMilli(int64(made.LastAt))).Seconds())
		}
		if made.FailedAt != 0 {
			out.gauge("idb_backup_failure_age_seconds", "Time since a scheduled backup failed; absent if the last one succeeded.", now.Sub(time.UnixMilli(int64(made.FailedAt))).Seconds())
		}
		out.gauge("idb_backup_overdue", "1 while a scheduled backup is overdue.", boolValue(made.Late(now)))
	}
}

// group sends what transactions did in a group. What is prepared is the same on
// every replica, and told by the leader.
func (out samples) group(group string, leads bool, s shardgroup.TxnStats) {
	if leads {
		out.gauge("idb_transactions_prepared", "Transactions prepared in a group that this node leads.", float64(s.Prepared), "group", group)
		out.gauge("idb_transaction_oldest_prepared_seconds", "Age of the oldest prepared transaction.", s.Oldest.Seconds(), "group", group)
	}
	out.gauge("idb_transaction_waiting", "Commands that wait for a lock.", float64(s.Waiting), "group", group)
	out <- prometheus.MustNewConstSummary(describe("idb_transaction_wait_seconds", "Duration of completed lock waits.", "group", group), s.Waits, s.WaitTime.Seconds(), nil)
	out.counter("idb_transaction_stepbacks_total", "Commands that yielded to an older transaction.", float64(s.Yielded), "group", group)
	out.gauge("idb_transaction_locks", "Documents currently locked by GetForUpdate.", float64(s.PessimisticLocks), "group", group)
	out.counter("idb_transaction_locks_total", "Locks taken by GetForUpdate.", float64(s.Locked), "group", group)
	txnRecovered := func(what string, value float64) {
		out.counter("idb_transaction_recoveries_total", "Recovery of abandoned transactions: recoveries started, aborts written, resolutions confirmed.", value, "group", group, "what", what)
	}
	txnRecovered("begun", float64(s.Recoveries))
	txnRecovered("aborted", float64(s.Aborted))
	txnRecovered("resolved", float64(s.Resolved))
}

// query sends what the queries took that this node has answered.
func (out samples) query(s exec.QueryStats) {
	for how, n := range s.Plans {
		out.counter("idb_queries_total", "Query responses, by access path: index, id or scan.", float64(n), "by", how)
	}
	queryRows := func(what string, value float64) {
		out.counter("idb_query_documents_total", "Documents that queries examined and returned.", value, "what", what)
	}
	queryRows("looked_at", float64(s.Docs))
	queryRows("found", float64(s.Found))
	out.counter("idb_queries_slow_total", "Queries that took longer than slow-query.", float64(s.Slow))
	out.gauge("idb_query_shapes", "Query shapes tracked for idb query top.", float64(s.Shapes))
}

// live sends the figures of this node's live queries.
func (out samples) live(s live.Stats) {
	out.gauge("idb_live_subscriptions", "Live queries of this node's clients.", float64(s.Subscriptions))
	out.gauge("idb_live_evaluations", "Distinct live queries, which equal subscriptions share.", float64(s.Evaluations))
	out.gauge("idb_live_bytes", "Memory charged to live queries.", float64(s.Bytes))
	out.counter("idb_live_changes_total", "Changes of documents that were read for live queries.", float64(s.Changes))
	out.counter("idb_live_filter_tests_total", "Tests of a change against a live query's filter.", float64(s.FilterTests))
	out.counter("idb_live_reads_total", "Results of live queries that were read from the shard groups.", float64(s.Reads))
	out.counter("idb_live_updates_total", "Updates of live queries that were delivered.", float64(s.Updates))
}

// history sends what long reads keep of the group's history. Several of one
// collection keep the same versions.
func (out samples) history(group string, leases []fsm.LeaseUsage) {
	live, most := 0, map[placement.CollectionID]uint64{}
	for _, l := range leases {
		if l.Ended == fsm.LeaseLive {
			live++
			most[l.ID.Collection] = max(most[l.ID.Collection], l.Bytes)
		}
	}
	var bytes uint64
	for _, b := range most {
		bytes += b
	}
	out.gauge("idb_history_leases", "History leases held by long-running reads, reported by the group's leader.", float64(live), "group", group)
	out.gauge("idb_history_leases_bytes", "Estimated bytes of old versions retained by history leases.", float64(bytes), "group", group)
}

func (out samples) log(m seglog.Metrics) {
	const engine = "log"
	out.engineBytes(engine, "disk", float64(m.DiskBytes))
	out.engineBytes(engine, "live", float64(m.LiveBytes))
	out.engineCount(engine, "appends", float64(m.Appends))
	out.engineCount(engine, "syncs", float64(m.Batches))
	out.engineCount(engine, "sync_seconds", m.WriteSeconds)
	out.engineCount(engine, "written_bytes", float64(m.WrittenBytes))
	out.engineCount(engine, "carried_bytes", float64(m.RelocatedBytes))
	out.engineCount(engine, "segments", float64(m.Switches))
	out.engineCount(engine, "segments_reused", float64(m.Reused))
	out.engineCount(engine, "crowded_seconds", m.StallSeconds)
}

func (out samples) engine(engine string, m mvcc.EngineMetrics) {
	out.engineBytes(engine, "disk", float64(m.DiskBytes))
	out.engineBytes(engine, "memtable", float64(m.MemTableBytes))
	out.engineBytes(engine, "cache", float64(m.CacheBytes))
	out.engineBytes(engine, "newest", float64(m.NewestBytes))
	out.engineBytes(engine, "columns", float64(m.Columns.Bytes))
	out.engineBytes(engine, "ids", float64(m.IDBytes))
	out.engineBytes(engine, "scans", float64(m.ImageBytes))
	out.engineBytes(engine, "vector_codes", float64(m.ResidentBytes))
	out.engineBytes(engine, "compaction_debt", float64(m.CompactionDebt))
	out.engineFiles(engine, "tables", float64(m.Tables))
	out.engineFiles(engine, "values", float64(m.ValueFiles))
	out.engineCount(engine, "rows", float64(m.Rows))
	out.engineCount(engine, "flushes", float64(m.Flushes))
	out.engineCount(engine, "flushed_bytes", float64(m.FlushedBytes))
	out.engineCount(engine, "compacted_bytes", float64(m.CompactedBytes))
	out.engineCount(engine, "cache_hits", float64(m.CacheHits))
	out.engineCount(engine, "cache_misses", float64(m.CacheMisses))
	out.engineCount(engine, "column_hits", float64(m.Columns.Hits))
	out.engineCount(engine, "column_misses", float64(m.Columns.Misses))
	out.engineCount(engine, "newest_hits", float64(m.NewestHits))
	out.engineCount(engine, "newest_misses", float64(m.NewestMisses))
}

func (out samples) engineBytes(engine, use string, value float64) {
	out.gauge("idb_engine_bytes", "Bytes of a storage engine, by use.", value, "engine", engine, "use", use)
}

func (out samples) engineFiles(engine, kind string, value float64) {
	out.gauge("idb_engine_files", "Files of a storage engine, by kind.", value, "engine", engine, "kind", kind)
}

func (out samples) engineCount(engine, what string, value float64) {
	out.counter("idb_engine_total", "Storage engine counters since the node started.", value, "engine", engine, "what", what)
}
