package cli

import (
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// This file is what `idb cluster status` says of scheduled copies and of recoveries.

// copiesView is the schedule of copies and what became of it.
type copiesView struct {
	Destination  string     `json:"destination"`
	EverySeconds uint64     `json:"everySeconds"`
	FullSeconds  uint64     `json:"fullSeconds,omitempty"`
	KeepSeconds  uint64     `json:"keepSeconds,omitempty"`
	Key          string     `json:"key,omitempty"` // its public part
	Last         *time.Time `json:"last,omitempty"`
	Overdue      bool       `json:"overdue"`
	FailedAt     *time.Time `json:"failedAt,omitempty"` // since the last good one
	Failure      string     `json:"failure,omitempty"`
	Node         string     `json:"node,omitempty"` // that tried last

	now time.Time // when the nodes answered
}

// viewOfCopies answers nil if no copies are scheduled.
func viewOfCopies(c api.CopiesInfo, now time.Time) *copiesView {
	if c.Schedule.Destination == "" {
		return nil
	}
	at := func(millis uint64) *time.Time {
		if millis == 0 {
			return nil
		}
		t := time.UnixMilli(int64(millis)).UTC()
		return &t
	}
	w := c.Schedule
	return &copiesView{
		Destination: w.Destination, EverySeconds: w.EverySeconds, FullSeconds: w.FullSeconds, KeepSeconds: w.KeepSeconds, Key: w.Key,
		Last: at(c.LastAt), Overdue: c.Late(now), FailedAt: at(c.FailedAt), Failure: c.Failure, Node: c.Node, now: now,
	}
}

// String is "/backup/shop every 1h0m, the last one of 2026-12-23T15:00:00Z, 12m5s ago".
func (v *copiesView) String() string {
	text := fmt.Sprintf("%s every %s, ", v.Destination, upText(v.EverySeconds))
	if v.Last == nil {
		return text + "no backup yet"
	}
	return text + fmt.Sprintf("last backup %s, %s ago", v.Last.Format(time.RFC3339), secondsText(v.now.Sub(*v.Last)))
}

// recoveryView is a time when the cluster went on without a majority.
type recoveryView struct {
	Time   time.Time        `json:"time"`
	Lost   []string         `json:"lost"`
	Groups []recoveredGroup `json:"groups"`
}

type recoveredGroup struct {
	Name  string `json:"name"`
	Node  string `json:"node"`  // whose replica it went on with
	Index uint64 `json:"index"` // the last log entry that this replica had
}

func newRecoveryViews(s api.ClusterStatus) (out []recoveryView) {
	for _, r := range s.Topology.Recoveries {
		v := recoveryView{Time: time.UnixMilli(int64(r.Time)).UTC()}
		for _, n := range r.Lost {
			v.Lost = append(v.Lost, n.Node)
		}
		for _, g := range r.Groups {
			v.Groups = append(v.Groups, recoveredGroup{placement.GroupID(g.Group).String(), g.Node, g.Index})
		}
		out = append(out, v)
	}
	return out
}

func (v recoveryView) String() string {
	groups := commaList(v.Groups, func(g recoveredGroup) string { return g.Name })
	return fmt.Sprintf("on %s without %s: writes shortly before then may be missing from %s", v.Time.Format(time.RFC3339), strings.Join(v.Lost, ", "), groups)
}
