package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/txn/hlc"
)

// leaseView is a long read and the history that is kept for it, in all groups
// together.
type leaseView struct {
	Owner      string    `json:"owner"`
	Collection string    `json:"collection"`
	At         time.Time `json:"at"`     // what it reads at
	Placed     time.Time `json:"placed"` // when it came
	Ends       time.Time `json:"ends"`   // if its reader does not come back
	Ended      string    `json:"ended,omitempty"`
	Groups     int       `json:"groups"`
	Versions   uint64    `json:"versions"` // kept because of it, about
	Bytes      uint64    `json:"bytes"`

	now time.Time // when the nodes answered
}

// newLeaseViews puts together what the groups' leaders say.
func newLeaseViews(s api.ClusterStatus) []leaseView {
	type key struct {
		reader     string
		collection uint32
	}
	names := map[uint32]string{0: "all collections"}
	for _, c := range s.Topology.Collections {
		names[c.ID] = c.Name
	}
	at := func(t uint64) time.Time { return hlc.Timestamp(t).Time() }
	by := map[key]*leaseView{}
	var now time.Time
	for _, n := range s.Nodes {
		if n.Error != "" {
			continue
		}
		if t := at(n.Status.Now); t.After(now) {
			now = t
		}
		for _, g := range n.Status.Groups {
			for _, l := range g.Leases {
				k := key{l.Reader, l.Collection}
				v := by[k]
				if v == nil {
					v = &leaseView{Owner: l.Owner, Collection: cmp.Or(names[l.Collection], fmt.Sprintf("number %d", l.Collection)), At: at(l.At), Placed: at(l.Placed), Ends: at(l.Ends)}
					by[k] = v
				}
				if e := at(l.Ends); e.Before(v.Ends) {
					v.Ends = e
				}
				v.Ended = cmp.Or(v.Ended, l.Ended)
				v.Groups++
				v.Versions += l.Versions
				v.Bytes += l.Bytes
			}
		}
	}
	views := make([]leaseView, 0, len(by))
	for _, v := range by {
		v.now = now
		views = append(views, *v)
	}
	slices.SortFunc(views, func(a, b leaseView) int {
		return cmp.Or(a.Placed.Compare(b.Placed), cmp.Compare(a.Collection, b.Collection), cmp.Compare(a.Owner, b.Owner))
	})
	return views
}

// writeLeases prints them for eyes; nothing if there are none.
func writeLeases(b *strings.Builder, views []leaseView) {
	if len(views) == 0 {
		return
	}
	t := table{head: []string{"HISTORY HELD BY", "COLLECTION", "AGE", "SIZE", "EXPIRES"}, right: map[int]bool{2: true, 3: true}}
	for _, v := range views {
		ends := "in " + secondsText(v.Ends.Sub(v.now)) + " if not renewed"
		if v.Ended != "" {
			ends = "expired"
		}
		t.rows = append(t.rows, []string{v.Owner, v.Collection, secondsText(v.now.Sub(v.Placed)), display.Bytes(v.Bytes), ends})
	}
	b.WriteByte('\n')
	t.write(b)
	for _, v := range views {
		if v.Ended != "" {
			fmt.Fprintf(b, "%s lost the history of %s: %s\n", v.Owner, v.Collection, v.Ended)
		}
	}
}

func secondsText(d time.Duration) string { return upText(uint64(max(0, d).Seconds())) }
