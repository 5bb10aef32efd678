package dashboard

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/health"
	"github.com/impossibledb/idb/placement"
)

// clusterView is what the overview shows: the nodes' answers put together. Times are Unix
// milliseconds.
type clusterView struct {
	Cluster     string         `json:"cluster"`
	Now         int64          `json:"now"`
	Epoch       uint64         `json:"epoch"`
	Leaders     string         `json:"leaders"` // where they should be
	Partitions  int            `json:"partitions"`
	Collections int            `json:"collections"`
	Documents   uint64         `json:"documents"`
	Bytes       uint64         `json:"bytes"`
	Nodes       []nodeView     `json:"nodes"`
	Groups      []health.Group `json:"groups"`
	Waiting     []string       `json:"waiting"` // nodes that want to join
	Jobs        []jobView      `json:"jobs"`
	Copies      *copiesView    `json:"copies"` // nil: none are scheduled
	Recoveries  int            `json:"recoveries"`
	Settings    api.Settings   `json:"settings"`
	Problems    []problemView  `json:"problems"` // the worst first

	Regions *health.Regions `json:"regions,omitempty"`
}

type nodeView struct {
	ID       string   `json:"id"`
	State    string   `json:"state"` // ready, starting, disk full, down, lost
	Reason   string   `json:"reason,omitempty"`
	Region   string   `json:"region,omitempty"`
	Zone     string   `json:"zone,omitempty"`
	Client   string   `json:"client"`
	HTTP     string   `json:"http"`
	Version  string   `json:"version,omitempty"`
	Drained  bool     `json:"drained,omitempty"`
	Leads    int      `json:"leads"`
	Replicas int      `json:"replicas"`
	DiskUsed uint64   `json:"diskUsed"`
	DiskFree uint64   `json:"diskFree"`
	Memory   uint64   `json:"memory"`
	Uptime   uint64   `json:"uptime"` // seconds
	Answer   uint64   `json:"answer"` // µs that it took to tell all this; 0: it serves this page
	Load     loadView `json:"load"`
}

// loadView is an api.NodeLoad, without the kinds.
type loadView struct {
	Requests      uint64 `json:"requests"`
	RequestMicros uint64 `json:"requestMicros"`
	CPUMicros     uint64 `json:"cpuMicros"`
	Syncs         uint64 `json:"syncs"`
	SyncMicros    uint64 `json:"syncMicros"`

	Latency *api.Histogram `json:"latency,omitempty"`
}

// problemView is a health.Problem, in sentences.
type problemView struct {
	Severity int    `json:"severity"` // 0 is the worst
	What     string `json:"what"`
	Why      string `json:"why,omitempty"`
	Command  string `json:"command,omitempty"`
	Outage   bool   `json:"outage,omitempty"` // documents are unavailable
}

func newProblemView(p health.Problem) problemView {
	return problemView{int(p.Severity), capital(p.What), capital(p.Why), p.Command, p.Outage}
}

// capital begins a sentence, unless its first word is a name such as g1.
func capital(s string) string {
	if first, _, _ := strings.Cut(s, " "); s == "" || strings.ContainsAny(first, "0123456789") {
		return s
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

// jobView is something that the cluster does in the background.
type jobView struct {
	What string `json:"what"`
	Done uint64 `json:"done"`
	Of   uint64 `json:"of"`   // 0: not known
	Unit string `json:"unit"` // bytes, documents, entries
	Left uint64 `json:"left"` // seconds, about; 0: not known
}

type copiesView struct {
	Destination string `json:"destination"`
	Every       uint64 `json:"every"` // seconds, as the next two
	Full        uint64 `json:"full"`
	Keep        uint64 `json:"keep"`
	Encrypted   bool   `json:"encrypted"`
	Last        uint64 `json:"last"` // 0: never
	FailedAt    uint64 `json:"failedAt"`
	Failure     string `json:"failure"`
	Overdue     bool   `json:"overdue"`
}

func status(ctx context.Context, db *client.DB, _ struct{}) (any, error) {
	s, err := db.Status(ctx)
	if err != nil {
		return nil, err
	}
	return newClusterView(s), nil
}

func newClusterView(s *api.ClusterStatus) *clusterView {
	t, c := &s.Topology, health.Of(s)
	v := &clusterView{
		Cluster: t.ClusterID, Epoch: t.Epoch, Leaders: t.Leaders.String(), Partitions: len(t.Owners),
		Collections: c.Collections, Documents: c.Documents, Bytes: c.Bytes, Groups: c.Groups,
		Nodes: []nodeView{}, Waiting: []string{}, Jobs: []jobView{}, Problems: []problemView{},
		Recoveries: len(t.Recoveries), Settings: t.Settings, Regions: c.Regions,
	}
	if !c.Now.IsZero() {
		v.Now = c.Now.UnixMilli()
	}
	answers := map[string]*api.NodeAnswer{}
	for i := range s.Nodes {
		answers[s.Nodes[i].ID] = &s.Nodes[i]
	}
	for _, n := range t.Waiting {
		v.Waiting = append(v.Waiting, n.ID)
	}
	for _, n := range c.Nodes {
		view := nodeView{
			ID: n.ID, State: n.State, Reason: n.Reason, Region: n.Region, Zone: n.Zone, Client: n.ClientAddr, HTTP: n.HTTPAddr,
			Leads: n.Leads, Replicas: n.Replicas, Drained: slices.Contains(t.Drained, n.ID),
		}
		if a := answers[n.ID]; a != nil {
			view.Answer = a.Micros
		}
		if st := n.Status; st != nil {
			view.Version = st.Version
			view.DiskUsed, view.DiskFree, view.Memory, view.Uptime = st.DiskUsedBytes, st.DiskFreeBytes, st.MemoryBytes, st.UptimeSeconds
			l := &st.Load
			view.Load = loadView{l.Requests, l.RequestMicros, l.CPUMicros, l.Syncs, l.SyncMicros, l.Latency()}
		}
		v.Nodes = append(v.Nodes, view)
	}
	for _, p := range c.Problems {
		v.Problems = append(v.Problems, newProblemView(p))
	}
	v.addJobs(t, answers)
	v.addCopies(&t.Copies, c.Now)
	return v
}

// addJobs lists replicas that are built, and long reads.
func (v *clusterView) addJobs(t *api.Topology, answers map[string]*api.NodeAnswer) {
	for _, r := range t.Replicas {
		name := placement.GroupID(r.Group).String()
		if r.Leaving {
			v.Jobs = append(v.Jobs, jobView{What: "Removing the replica of " + name + " from " + r.Node})
			continue
		}
		if !r.Joining {
			continue
		}
		job := jobView{What: "Building a replica of " + name + " on " + r.Node, Unit: "bytes"}
		if g := health.ReplicaOf(answers[r.Node], r.Group); g != nil && g.Rebuild.Expected > 0 {
			job.Done, job.Of = g.Rebuild.Received, g.Rebuild.Expected
			if job.Done > 0 {
				job.Left = g.Rebuild.Millis * (job.Of - min(job.Of, job.Done)) / job.Done / 1000
			}
		}
		v.Jobs = append(v.Jobs, job)
	}
	readers := map[string]int{} // reader and collection → place in v.Jobs
	for _, n := range t.Nodes {
		a := answers[n.ID]
		if a == nil || a.Error != "" {
			continue
		}
		for _, g := range a.Status.Groups {
			for _, l := range g.Leases {
				if l.Ended != "" {
					continue
				}
				i, ok := readers[l.Reader]
				if !ok {
					i = len(v.Jobs)
					readers[l.Reader] = i
					v.Jobs = append(v.Jobs, jobView{What: "Retaining history for a long read by " + l.Owner, Unit: "bytes"})
				}
				v.Jobs[i].Done += l.Bytes
			}
		}
	}
}

func (v *clusterView) addCopies(c *api.CopiesInfo, now time.Time) {
	if c.Schedule.Destination == "" {
		return
	}
	v.Copies = &copiesView{
		Destination: c.Schedule.Destination, Every: c.Schedule.EverySeconds, Full: c.Schedule.FullSeconds, Keep: c.Schedule.KeepSeconds,
		Encrypted: c.Schedule.Key != "", Last: c.LastAt, FailedAt: c.FailedAt, Failure: c.Failure, Overdue: c.Late(now),
	}
}
