package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/health"
)

// statusView is what `idb cluster status` shows: the nodes' answers put
// together group by group. It is also its JSON.
type statusView struct {
	ClusterID   string          `json:"cluster"`
	Epoch       uint64          `json:"epoch"`
	Catalog     uint64          `json:"catalog"`
	Leaders     api.Leaders     `json:"leaders"` // where they should be
	Partitions  int             `json:"partitions"`
	AutoGroups  bool            `json:"autoGroups,omitempty"` // the cluster adds shard groups when it needs them
	Collections int             `json:"collections"`
	Documents   uint64          `json:"documents"`
	Nodes       []nodeView      `json:"nodes"`
	Groups      []health.Group  `json:"groups"`
	Moving      []movingView    `json:"moving,omitempty"` // replicas on their way
	Partitioned []partitionView `json:"movingPartitions,omitempty"`
	Waiting     []string        `json:"waiting,omitempty"` // nodes that want to join
	LongReads   []leaseView     `json:"longReads,omitempty"`
	Copies      *copiesView     `json:"copies,omitempty"`     // that the cluster makes by itself
	Recoveries  []recoveryView  `json:"recoveries,omitempty"` // idb cluster recover
	Problems    []string        `json:"problems"`             // empty: all is well
	Open        []string        `json:"open,omitempty"`       // what strangers can do
	Upgrade     levelView       `json:"upgrade"`
	Settings    *api.Settings   `json:"settings,omitempty"`
	Balance     *balanceView    `json:"balance"`
	Regions     *health.Regions `json:"regions,omitempty"`

	health *health.Cluster
}

type nodeView struct {
	ID         string `json:"id"`
	State      string `json:"state"` // ready, starting, disk full, down, lost
	Reason     string `json:"reason,omitempty"`
	ClientAddr string `json:"clientAddr"`
	PeerAddr   string `json:"peerAddr"`
	HTTPAddr   string `json:"httpAddr"`
	Region     string `json:"region,omitempty"`
	Zone       string `json:"zone,omitempty"`
	Version    string `json:"version,omitempty"`
	Epoch      uint64 `json:"epoch"`
	Leads      int    `json:"leads"`
	Replicas   int    `json:"replicas"`
	DiskUsed   uint64 `json:"diskUsedBytes"`
	DiskFree   uint64 `json:"diskFreeBytes"`
	Memory     uint64 `json:"memoryBytes"`
	Uptime     uint64 `json:"uptimeSeconds"`
}

// newStatusView says of a cluster what package health finds.
func newStatusView(s api.ClusterStatus) statusView {
	c := health.Of(&s)
	v := statusView{
		ClusterID: s.Topology.ClusterID, Epoch: s.Topology.Epoch, Catalog: s.Topology.Catalog,
		Leaders: s.Topology.Leaders, Partitions: len(s.Topology.Owners), Collections: c.Collections, Documents: c.Documents,
		AutoGroups: s.Topology.AutoGroups,
		Nodes:      []nodeView{}, Groups: c.Groups, Settings: &s.Topology.Settings, LongReads: newLeaseViews(s), Balance: newBalanceView(s),
		Problems: []string{}, Upgrade: newLevelView(s), Regions: c.Regions, health: c,
	}
	for _, p := range c.Problems {
		switch {
		case p.Open:
			v.Open = append(v.Open, p.String())
		case p.Severity < health.Advice:
			v.Problems = append(v.Problems, p.String())
		}
	}
	if !c.Formed {
		return v
	}
	v.Moving = newMovingViews(s, v.Groups)
	v.Partitioned = newPartitionViews(s)
	v.Recoveries = newRecoveryViews(s)
	v.Copies = viewOfCopies(s.Topology.Copies, c.Now)
	for _, n := range s.Topology.Waiting {
		v.Waiting = append(v.Waiting, fmt.Sprintf("%s (%s)", n.ID, n.ClientAddr))
	}
	for _, n := range c.Nodes {
		nv := nodeView{
			ID: n.ID, State: n.State, Reason: n.Reason, ClientAddr: n.ClientAddr, PeerAddr: n.PeerAddr, HTTPAddr: n.HTTPAddr,
			Region: n.Region, Zone: n.Zone, Leads: n.Leads, Replicas: n.Replicas,
		}
		if st := n.Status; st != nil {
			nv.Version, nv.Epoch = st.Version, st.Epoch
			nv.DiskUsed, nv.DiskFree, nv.Memory, nv.Uptime = st.DiskUsedBytes, st.DiskFreeBytes, st.MemoryBytes, st.UptimeSeconds
		}
		v.Nodes = append(v.Nodes, nv)
	}
	return v
}

// away says of every shard group that is not led by who should lead it, who
// leads it.
func (v statusView) away() (out []string) {
	for _, g := range v.Groups {
		switch {
		case g.Preferred == "" || g.Leader == g.Preferred:
		case g.Leader == "":
			out = append(out, fmt.Sprintf("%s has no leader", g.Name))
		default:
			out = append(out, fmt.Sprintf("%s is led by %s instead of %s", g.Name, g.Leader, g.Preferred))
		}
	}
	return out
}

// fact is one line above the tables: what it is about, and what is true.
type fact struct{ about, text string }

// facts are about the whole cluster, one a line.
func (v statusView) facts() []fact {
	out := []fact{
		{"cluster", fmt.Sprintf("%s, map epoch %d", v.ClusterID, v.Epoch)},
		{"groups", fmt.Sprintf("%s on %s, %s, leaders %s", display.Plural(max(0, len(v.Groups)-1), "shard group"), display.Plural(len(v.Nodes), "node"), display.Plural(v.Partitions, "partition"), v.Leaders)},
		{"data", fmt.Sprintf("%s in %s", display.Plural(int(v.Documents), "document"), display.Plural(v.Collections, "collection"))},
	}
	if r := v.Regions; r != nil {
		out = append(out, fact{"regions", fmt.Sprintf("%d, leaders in %s", len(r.List), cmp.Or(r.Leader, "any"))}, fact{"survives", survivalText(r)})
	}
	out = append(out, v.Upgrade.facts()...)
	if !v.Balance.quiet() {
		out = append(out, fact{"balance", v.Balance.String()})
	}
	if v.Copies != nil {
		out = append(out, fact{"backups", v.Copies.String()})
	}
	for _, r := range v.Recoveries {
		out = append(out, fact{"RECOVERY", r.String()})
	}
	return out
}

// writeTable prints the view for eyes.
func (v statusView) writeTable(w io.Writer) error {
	var b strings.Builder
	for _, f := range v.facts() {
		fmt.Fprintf(&b, "%-8s %s\n", f.about, f.text)
	}
	b.WriteByte('\n')
	v.nodeTable().write(&b)
	b.WriteByte('\n')
	v.groupTable().write(&b)
	if v.Regions != nil {
		b.WriteByte('\n')
		regionTable(v.Regions).write(&b)
	}
	writeSection(&b, "Replica changes in progress", v.movingForEyes())
	writeSection(&b, "Partition moves in progress", v.partitionsForEyes())
	writeSection(&b, "Hot documents", v.Balance.Hot)
	if len(v.Waiting) > 0 {
		fmt.Fprintf(&b, "\nNodes waiting to join: %s (use idb cluster add or idb cluster replace)\n", strings.Join(v.Waiting, ", "))
	}
	writeLeases(&b, v.LongReads)
	writeSection(&b, "Problems", v.Problems)
	writeSection(&b, "Security warnings", v.Open)
	_, err := io.WriteString(w, b.String())
	return err
}

func (v statusView) nodeTable() table {
	t := table{head: []string{"NODE", "STATE", "CLIENT ADDRESS", "LEADS", "DISK", "FREE", "MEMORY", "UP"}, right: map[int]bool{3: true, 4: true, 5: true, 6: true, 7: true}}
	placed := slices.ContainsFunc(v.Nodes, func(n nodeView) bool { return n.Region != "" || n.Zone != "" })
	if placed {
		t.head = append(t.head, "ZONE")
	}
	for _, n := range v.Nodes {
		row := []string{n.ID, n.State, n.ClientAddr, fmt.Sprintf("%d of %d", n.Leads, n.Replicas), "-", "-", "-", "-"}
		if n.State != health.Down && n.State != health.Lost {
			row = append(row[:4], columnBytes(n.DiskUsed), columnBytes(n.DiskFree), columnBytes(n.Memory), upText(n.Uptime))
		}
		if placed {
			row = append(row, placeText(n.Region, n.Zone))
		}
		t.rows = append(t.rows, row)
	}
	return t
}

func (v statusView) groupTable() table {
	t := table{head: []string{"GROUP", "LEADER", "APPLIED", "PARTITIONS", "DOCUMENTS", "SIZE", "REPLICAS (LAG)"}, right: map[int]bool{2: true, 3: true, 4: true, 5: true}}
	for _, g := range v.Groups {
		row := []string{g.Name, cmp.Or(g.Leader, "none"), fmt.Sprint(g.Applied), fmt.Sprint(g.Partitions), display.Thousands(int64(g.Documents)), columnBytes(g.Bytes), replicasText(g.Replicas)}
		if g.ID == 0 {
			row[3], row[4], row[5] = "-", "-", "-"
		}
		t.rows = append(t.rows, row)
	}
	return t
}

// replicasText is "n1 n2(3) n3(?)": nothing behind n1, 3 entries behind n2,
// not known for n3.
func replicasText(rs []health.Replica) string {
	var out []string
	for _, r := range rs {
		switch {
		case r.State == "unknown":
			out = append(out, r.Node+"(?)")
		case r.State == "stopped":
			out = append(out, r.Node+"(stopped)")
		case r.Lag > 0:
			out = append(out, fmt.Sprintf("%s(%d)", r.Node, r.Lag))
		default:
			out = append(out, r.Node)
		}
	}
	return strings.Join(out, " ")
}

func placeText(region, zone string) string {
	if region == "" && zone == "" {
		return "-"
	}
	return strings.Trim(region+"/"+zone, "/")
}

// upText is a duration in its two largest units: "3d4h", "12m5s".
func upText(seconds uint64) string {
	d := time.Duration(seconds) * time.Second
	switch {
	case d < time.Minute:
		return fmt.Sprintf("%ds", seconds)
	case d < time.Hour:
		return fmt.Sprintf("%dm%ds", seconds/60, seconds%60)
	case d < 24*time.Hour:
		return fmt.Sprintf("%dh%dm", seconds/3600, seconds%3600/60)
	}
	return fmt.Sprintf("%dd%dh", seconds/86400, seconds%86400/3600)
}

// writeSection prints a heading and its indented lines, if there are any.
func writeSection[T any](b *strings.Builder, heading string, lines []T) {
	if len(lines) > 0 {
		fmt.Fprintf(b, "\n%s:\n", heading)
	}
	for _, line := range lines {
		fmt.Fprintf(b, "  %v\n", line)
	}
}
