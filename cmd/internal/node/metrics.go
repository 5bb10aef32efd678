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
	"github.com/impossibledb/idb/router/commit"
	"github.com/impossibledb/idb/router/exec"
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
	children [len(portNames)][128]*kindMetrics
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
	for port, name := range portNames {
		for k := range m.children[port] {
			kind := api.Kind(k).String()
			if kind == strconv.Itoa(k) {
				continue // a number without a name is no kind
			}
			if port == portOwn && api.Kind(k).Peer() {
				continue
			}
			m.children[port][k] = m.ofKind(name, kind)
		}
	}
	m.registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		m.requests, m.seconds, m.bytes,
		newCollector(n),
	)
	return m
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
func awaits(k api.Kind) bool { return k == api.KindTopology || k == api.KindWatch }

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
	if int(o.Kind) >= len(m.children[i]) || m.children[i][o.Kind] == nil {
		m.requests.WithLabelValues(port, "unknown", o.Code.String()).Inc()
		return
	}
	c := m.children[i][o.Kind]
	c.count(o.Took, o.BytesIn, o.BytesOut)
	if o.Code == api.CodeOK {
		c.ok.Inc()
		return
	}
	m.requests.WithLabelValues(port, o.Kind.String(), o.Code.String()).Inc()
}

// kinds are the clients' requests by their kind, without those that nobody has sent or that await news.
func (m *metrics) kinds() (all []api.RequestLoad) {
	for k, c := range m.children[portClient] {
		if c != nil && !awaits(api.Kind(k)) {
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

// gauge is one number that is read at a scrape.
type gauge struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

func newGauge(kind prometheus.ValueType, name, help string, labels ...string) gauge {
	return gauge{prometheus.NewDesc(name, help, labels, nil), kind}
}

func (g gauge) send(ch chan<- prometheus.Metric, v float64, labels ...string) {
	ch <- prometheus.MustNewConstMetric(g.desc, g.kind, v, labels...)
}

// collector reads a node's parts at each scrape.
type collector struct {
	n *Node

	leads, term, commit, applied, last, flushed, queue, queueBytes, documents, bytes, partitions, rows gauge
	engineBytes, engineFiles, engineCount                                                              gauge
	conns, connsMost, connsRefused, inFlight, dropped                                                  gauge
	clockOff, clockAgreed, clockAhead                                                                  gauge
	diskFree, diskFull, ready, uptime, epoch                                                           gauge
	copyAge, copyLate, copyFailed                                                                      gauge
	balanceMode, balanceProposals, balanceUneven, balanceHot                                           gauge

	txns, txnRetries, txnRunning                                       gauge
	txnPrepared, txnOldest, txnWaiting, txnStepped, txnLocks, txnTaken gauge
	txnRecovered                                                       gauge
	queries, queryRows, querySlow, queryShapes, planned                gauge
	leases, leaseBytes, largeShare, largeRested                        gauge
	txnWaits                                                           *prometheus.Desc
}

func newCollector(n *Node) *collector {
	g, c := prometheus.GaugeValue, prometheus.CounterValue
	return &collector{
		n:            n,
		leads:        newGauge(g, "idb_group_leader", "1 if this node leads the group.", "group"),
		term:         newGauge(g, "idb_group_term", "Raft term of this replica.", "group"),
		commit:       newGauge(g, "idb_group_commit_index", "Committed log index known to this replica.", "group"),
		applied:      newGauge(g, "idb_group_applied_index", "Log index applied to this replica's state.", "group"),
		last:         newGauge(g, "idb_group_last_index", "Last index in this replica's log.", "group"),
		flushed:      newGauge(g, "idb_group_flushed_index", "Applied log index that is on disk.", "group"),
		queue:        newGauge(g, "idb_group_queue_commands", "Commands waiting to be proposed.", "group"),
		queueBytes:   newGauge(g, "idb_group_queue_bytes", "Bytes of the commands waiting to be proposed.", "group"),
		documents:    newGauge(g, "idb_group_documents", "Live documents.", "group"),
		bytes:        newGauge(g, "idb_group_document_bytes", "Bytes of live documents.", "group"),
		partitions:   newGauge(g, "idb_group_partitions", "Partitions that the group owns.", "group"),
		rows:         newGauge(g, "idb_group_versions", "Versions of all documents, tombstones included.", "group"),
		engineBytes:  newGauge(g, "idb_engine_bytes", "Bytes of a storage engine, by use.", "engine", "use"),
		engineFiles:  newGauge(g, "idb_engine_files", "Files of a storage engine, by kind.", "engine", "kind"),
		engineCount:  newGauge(c, "idb_engine_total", "Storage engine counters since the node started.", "engine", "what"),
		conns:        newGauge(g, "idb_connections", "Open connections.", "port"),
		connsMost:    newGauge(g, "idb_connections_limit", "Connection limit of the port: the configured one, or less if file descriptors are short.", "port"),
		connsRefused: newGauge(c, "idb_connections_refused_total", "Connections rejected because of the limit.", "port"),
		inFlight:     newGauge(g, "idb_requests_in_flight", "Requests being served.", "port"),
		dropped:      newGauge(c, "idb_connections_dropped_total", "Connections closed because of a protocol error or a stall.", "port"),
		diskFree:     newGauge(g, "idb_disk_free_bytes", "Free bytes on the data disk."),
		diskFull:     newGauge(g, "idb_disk_full", "1 while writes are rejected because the disk is full."),
		ready:        newGauge(g, "idb_ready", "1 if /readyz says ready."),
		clockOff:     newGauge(g, "idb_clock_off_seconds", "Offset of this node's wall clock from the time of the majority of nodes."),
		clockAgreed:  newGauge(g, "idb_clock_agreed", "1 while a majority of the nodes agrees on the time; otherwise the monotonic clock is used."),
		clockAhead:   newGauge(g, "idb_timestamps_ahead_seconds", "How far timestamps are ahead of cluster time, if by more than the allowed clock skew."),
		uptime:       newGauge(g, "idb_uptime_seconds", "Seconds since the node started."),
		epoch:        newGauge(g, "idb_placement_epoch", "Epoch of the placement map this node holds."),

		balanceMode:      newGauge(g, "idb_balancer_mode", "Balancer mode: 0 off, 1 dry run, 2 on."),
		balanceProposals: newGauge(c, "idb_balancer_proposals_total", "Balancer proposals that were carried out."),
		balanceUneven:    newGauge(g, "idb_balancer_uneven", "Imbalance between shard groups, from 0 to 1; reported by the node that runs the balancer."),
		balanceHot:       newGauge(g, "idb_balancer_hot_documents", "Hot documents that no move can relieve; reported by the node that runs the balancer."),

		copyAge:    newGauge(g, "idb_backup_age_seconds", "Age of the last successful scheduled backup."),
		copyLate:   newGauge(g, "idb_backup_overdue", "1 while a scheduled backup is overdue."),
		copyFailed: newGauge(g, "idb_backup_failure_age_seconds", "Time since a scheduled backup failed; absent if the last one succeeded."),

		txns:       newGauge(c, "idb_transactions_total", "Commits that this node coordinated, by outcome.", "outcome"),
		txnRetries: newGauge(c, "idb_transaction_retries_total", "Coordinated commits that were retries."),
		txnRunning: newGauge(g, "idb_transactions_running", "Commits in progress, including those already acknowledged to the client."),

		queries:     newGauge(c, "idb_queries_total", "Query responses, by access path: index, id or scan.", "by"),
		queryRows:   newGauge(c, "idb_query_documents_total", "Documents that queries examined and returned.", "what"),
		querySlow:   newGauge(c, "idb_queries_slow_total", "Queries that took longer than slow-query."),
		queryShapes: newGauge(g, "idb_query_shapes", "Query shapes tracked for idb query top."),
		planned:     newGauge(c, "idb_query_plans_total", "Query plans that were created, reused from the cache, or far more expensive than estimated.", "group", "what"),

		leases:     newGauge(g, "idb_history_leases", "History leases held by long-running reads, reported by the group's leader.", "group"),
		leaseBytes: newGauge(g, "idb_history_leases_bytes", "Estimated bytes of old versions retained by history leases.", "group"),

		largeShare:  newGauge(g, "idb_large_reads_share", "Share of the CPU allowed for large reads; below 1 while they yield to short operations."),
		largeRested: newGauge(c, "idb_large_reads_rested_seconds_total", "Total time that large reads have yielded to short operations."),

		txnPrepared:  newGauge(g, "idb_transactions_prepared", "Transactions prepared in a group that this node leads.", "group"),
		txnOldest:    newGauge(g, "idb_transaction_oldest_prepared_seconds", "Age of the oldest prepared transaction.", "group"),
		txnWaiting:   newGauge(g, "idb_transaction_waiting", "Commands that wait for a lock.", "group"),
		txnWaits:     prometheus.NewDesc("idb_transaction_wait_seconds", "Duration of completed lock waits.", []string{"group"}, nil),
		txnStepped:   newGauge(c, "idb_transaction_stepbacks_total", "Commands that yielded to an older transaction.", "group"),
		txnLocks:     newGauge(g, "idb_transaction_locks", "Documents currently locked by GetForUpdate.", "group"),
		txnTaken:     newGauge(c, "idb_transaction_locks_total", "Locks taken by GetForUpdate.", "group"),
		txnRecovered: newGauge(c, "idb_transaction_recoveries_total", "Recovery of abandoned transactions: recoveries started, aborts written, resolutions confirmed.", "group", "what"),
	}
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
	n := c.n
	share, rested := n.host.LargeReads()
	c.largeShare.send(ch, share)
	c.largeRested.send(ch, rested.Seconds())
	for _, s := range n.groupStatus() {
		group := placement.GroupID(s.ID).String()
		c.leads.send(ch, boolValue(s.State == "leader"), group)
		c.term.send(ch, float64(s.Term), group)
		c.commit.send(ch, float64(s.Commit), group)
		c.applied.send(ch, float64(s.Applied), group)
		c.last.send(ch, float64(s.LastIndex), group)
		if s.ID == 0 {
			continue
		}
		c.flushed.send(ch, float64(s.Flushed), group)
		c.documents.send(ch, float64(s.Documents), group)
		c.bytes.send(ch, float64(s.Bytes), group)
		c.partitions.send(ch, float64(s.Partitions), group)
		if g, ok := n.host.Group(placement.GroupID(s.ID)); ok {
			commands, bytes := g.Queued()
			c.queue.send(ch, float64(commands), group)
			c.queueBytes.send(ch, float64(bytes), group)
			c.rows.send(ch, float64(g.Machine().Stats().Rows), group)
			c.group(ch, group, s.State == "leader", g.TxnStats())
			plans := g.Machine().PlanStats()
			c.planned.send(ch, float64(plans.Misses), group, "made")
			c.planned.send(ch, float64(plans.Hits), group, "cached")
			c.planned.send(ch, float64(plans.GivenUp), group, "given_up")
			if s.State == "leader" {
				c.history(ch, group, g.Machine().Leases())
			}
		}
	}
	s := n.engine.Commits.TxnStats()
	for o, count := range s.Outcomes {
		c.txns.send(ch, float64(count), commit.TxnOutcome(o).String())
	}
	c.txnRetries.send(ch, float64(s.Retries))
	c.txnRunning.send(ch, float64(s.Running))
	c.query(ch, n.engine.Reads.QueryStats())
	c.log(ch, n.host.LogMetrics())
	if m, err := n.host.StateEngine().Metrics(); err == nil { // not closed meanwhile
		c.engine(ch, "state", m)
	}
	ports := map[string]wire.ServerStats{"client": n.clients.Stats(), "peer": n.peers.Stats(), "http": n.httpPort.stats()}
	if n.mongo != nil {
		s := n.mongo.Stats()
		ports["mongo"] = wire.ServerStats{Conns: s.Conns, MaxConns: s.MaxConns, Refused: s.Refused, InFlight: s.InFlight, Dropped: s.Dropped}
	}
	for port, s := range ports {
		c.conns.send(ch, float64(s.Conns), port)
		c.connsMost.send(ch, float64(s.MaxConns), port)
		c.connsRefused.send(ch, float64(s.Refused), port)
		if port == "http" {
			continue
		}
		c.inFlight.send(ch, float64(s.InFlight), port)
		c.dropped.send(ch, float64(s.Dropped), port)
	}
	if free, err := n.cfg.FreeSpace(n.cfg.DataDir); err == nil {
		c.diskFree.send(ch, float64(free))
	}
	c.diskFull.send(ch, boolValue(n.host.DiskFull()))
	c.ready.send(ch, boolValue(n.notReady() == nil))
	agreed := n.clocks.agreed.State()
	c.clockOff.send(ch, agreed.Off.Seconds())
	c.clockAgreed.send(ch, boolValue(agreed.Majority))
	c.clockAhead.send(ch, n.clocks.ahead().Seconds())
	c.uptime.send(ch, time.Since(n.started).Seconds())
	v := n.places.View()
	c.epoch.send(ch, float64(v.Epoch))
	c.balanceMode.send(ch, float64(v.Balance.Mode))
	c.balanceProposals.send(ch, float64(v.Balance.Last))
	if b := n.balancing.said(v); b.Measuring {
		c.balanceUneven.send(ch, float64(b.Uneven)/1000)
		c.balanceHot.send(ch, float64(len(b.Hot)))
	}
	if made := v.Copies; made.Schedule.Destination != "" {
		now := n.clocks.agreed.Now()
		if made.LastAt != 0 {
			c.copyAge.send(ch, now.Sub(time.UnixMilli(int64(made.LastAt))).Seconds())
		}
		if made.FailedAt != 0 {
			c.copyFailed.send(ch, now.Sub(time.UnixMilli(int64(made.FailedAt))).Seconds())
		}
		c.copyLate.send(ch, boolValue(made.Late(now)))
	}
}

// group sends what transactions did in a group. What is prepared is the same on
// every replica, and told by the leader.
func (c *collector) group(ch chan<- prometheus.Metric, group string, leads bool, s shardgroup.TxnStats) {
	if leads {
		c.txnPrepared.send(ch, float64(s.Prepared), group)
		c.txnOldest.send(ch, s.Oldest.Seconds(), group)
	}
	c.txnWaiting.send(ch, float64(s.Waiting), group)
	ch <- prometheus.MustNewConstSummary(c.txnWaits, s.Waits, s.WaitTime.Seconds(), nil, group)
	c.txnStepped.send(ch, float64(s.Stepped), group)
	c.txnLocks.send(ch, float64(s.FrontLocks), group)
	c.txnTaken.send(ch, float64(s.Locked), group)
	c.txnRecovered.send(ch, float64(s.Rescued), group, "begun")
	c.txnRecovered.send(ch, float64(s.Aborted), group, "aborted")
	c.txnRecovered.send(ch, float64(s.Resolved), group, "resolved")
}

// query sends what the queries took that this node has answered.
func (c *collector) query(ch chan<- prometheus.Metric, s exec.QueryStats) {
	for how, n := range s.Plans {
		c.queries.send(ch, float64(n), how)
	}
	c.queryRows.send(ch, float64(s.Docs), "looked_at")
	c.queryRows.send(ch, float64(s.Found), "found")
	c.querySlow.send(ch, float64(s.Slow))
	c.queryShapes.send(ch, float64(s.Shapes))
}

// history sends what long reads keep of the group's history. Several of one
// collection keep the same versions.
func (c *collector) history(ch chan<- prometheus.Metric, group string, leases []fsm.HeldHistory) {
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
	c.leases.send(ch, float64(live), group)
	c.leaseBytes.send(ch, float64(bytes), group)
}

func (c *collector) log(ch chan<- prometheus.Metric, m seglog.Metrics) {
	const engine = "log"
	c.engineBytes.send(ch, float64(m.DiskBytes), engine, "disk")
	c.engineBytes.send(ch, float64(m.LiveBytes), engine, "live")
	c.engineCount.send(ch, float64(m.Appends), engine, "appends")
	c.engineCount.send(ch, float64(m.Batches), engine, "syncs")
	c.engineCount.send(ch, m.WriteSeconds, engine, "sync_seconds")
	c.engineCount.send(ch, float64(m.WrittenBytes), engine, "written_bytes")
	c.engineCount.send(ch, float64(m.CarriedBytes), engine, "carried_bytes")
	c.engineCount.send(ch, float64(m.Switches), engine, "segments")
	c.engineCount.send(ch, float64(m.Reused), engine, "segments_reused")
	c.engineCount.send(ch, m.CrowdedSeconds, engine, "crowded_seconds")
}

func (c *collector) engine(ch chan<- prometheus.Metric, engine string, m mvcc.EngineMetrics) {
	c.engineBytes.send(ch, float64(m.DiskBytes), engine, "disk")
	c.engineBytes.send(ch, float64(m.MemTableBytes), engine, "memtable")
	c.engineBytes.send(ch, float64(m.CacheBytes), engine, "cache")
	c.engineBytes.send(ch, float64(m.NewestBytes), engine, "newest")
	c.engineBytes.send(ch, float64(m.Columns.Bytes), engine, "columns")
	c.engineBytes.send(ch, float64(m.CompactionDebt), engine, "compaction_debt")
	c.engineFiles.send(ch, float64(m.Tables), engine, "tables")
	c.engineFiles.send(ch, float64(m.ValueFiles), engine, "values")
	c.engineCount.send(ch, float64(m.Rows), engine, "rows")
	c.engineCount.send(ch, float64(m.Flushes), engine, "flushes")
	c.engineCount.send(ch, float64(m.FlushedBytes), engine, "flushed_bytes")
	c.engineCount.send(ch, float64(m.CompactedBytes), engine, "compacted_bytes")
	c.engineCount.send(ch, float64(m.CacheHits), engine, "cache_hits")
	c.engineCount.send(ch, float64(m.CacheMisses), engine, "cache_misses")
	c.engineCount.send(ch, float64(m.Columns.Hits), engine, "column_hits")
	c.engineCount.send(ch, float64(m.Columns.Misses), engine, "column_misses")
	c.engineCount.send(ch, float64(m.NewestHits), engine, "newest_hits")
	c.engineCount.send(ch, float64(m.NewestMisses), engine, "newest_misses")
}
