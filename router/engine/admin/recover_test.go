package admin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/placement"
)

// left is a report of a node of five, with replicas of g1 as "term.index", in which a
// question mark says that it is being built.
func left(node string, g1 string) *Report {
	r := &Report{Cluster: "c", Node: placement.NodeID(node), Incarnation: node + "-1", Groups: []placement.GroupID{1}}
	var members []placement.Server
	for i := range 5 {
		id := placement.NodeID(fmt.Sprintf("n%d", i+1))
		r.Known = append(r.Known, Member{ID: id, Incarnation: string(id) + "-1"})
		members = append(members, placement.Server{Node: id, Incarnation: string(id) + "-1", Voter: true})
	}
	x := ReplicaReport{Group: 1, Members: members, Whole: !strings.HasSuffix(g1, "?")}
	if _, err := fmt.Sscanf(g1, "%d.%d", &x.Term, &x.Index); err == nil {
		r.Replicas = append(r.Replicas, x)
	}
	return r
}

func TestPlanRecovery(t *testing.T) {
	for _, c := range []struct {
		name    string
		reports []*Report
		lost    string
		want    string // g1's keeper and those that build theirs anew, or the refusal
	}{
		{"the later term wins", []*Report{left("n1", "3.90"), left("n2", "4.20")}, "n3 n4 n5", "n2 [n1]"},
		{"then the longer log", []*Report{left("n1", "4.21"), left("n2", "4.20")}, "n3 n4 n5", "n1 [n2]"},
		{"a whole one before any other", []*Report{left("n1", "9.99?"), left("n2", "1.2")}, "n3 n4 n5", "n2 [n1]"},
		{"a majority is left", []*Report{left("n1", "4.20")}, "n4 n5", "served"},
		{"nothing is left", []*Report{left("n1", ""), left("n2", "")}, "n3 n4 n5", "gone"},
		{"another may have more", []*Report{left("n1", "4.20")}, "n3 n4 n5", "n2 may be more up to date than n1"},
		{"lost and here", []*Report{left("n1", "4.20")}, "n1", "n1 cannot be lost"},
		{"a stranger", []*Report{left("n1", "4.20")}, "n9", "n9 is no node of this cluster; there are n1, n2, n3, n4, n5"},
		{"twice", []*Report{left("n1", "4.20"), left("n1", "4.20")}, "n3", "n1 is there twice"},
		{"another cluster", []*Report{left("n1", "4.20"), {Cluster: "d", Node: "n2"}}, "n3", "n2 belongs to cluster d"},
		{"nobody", nil, "n3", "no surviving node"},
	} {
		var lost []placement.NodeID
		for n := range strings.FieldsSeq(c.lost) {
			lost = append(lost, placement.NodeID(n))
		}
		for i, r := range c.reports { // as they come from other machines
			b, err := r.Encode()
			if err == nil {
				c.reports[i], err = DecodeReport(b)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		p, err := PlanRecovery(c.reports, lost)
		got := ""
		switch {
		case err != nil:
			got = err.Error()
		case len(p.Groups) == 1:
			got = fmt.Sprint(p.Groups[0].Keeper, " ", p.Groups[0].Others)
		case len(p.Served) == 1:
			got = "served"
		default:
			got = "gone"
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
	// The code is the same on every machine, and another one for other data.
	code := func(reports ...*Report) string {
		p, err := PlanRecovery(reports, []placement.NodeID{"n3", "n4", "n5"})
		if err != nil {
			t.Fatal(err)
		}
		return p.Code
	}
	a, b := left("n1", "3.9"), left("n2", "4.1")
	if c := left("n1", "4.1"); code(c, b) != code(b, c) {
		t.Error("of two equal replicas each machine takes another one")
	}
	if code(a, b) != code(b, a) || code(a, b) == code(a, left("n2", "4.2")) {
		t.Error("the code does not stand for the data")
	}
	if _, err := DecodeReport([]byte(`{"format":2,"node":"n1"}`)); err == nil || !strings.Contains(err.Error(), "format 2") {
		t.Errorf("a newer report: %v", err)
	}
}

// A node that is neither lost nor here may have a group, also if the first report is too old to know it.
func TestRecoveryAsksForEveryNode(t *testing.T) {
	old := left("n1", "")
	old.Known = old.Known[:3]
	for _, c := range []struct {
		lost []placement.NodeID
		gone int
	}{{[]placement.NodeID{"n3", "n3"}, 0}, {[]placement.NodeID{"n3", "n4"}, 0}, {[]placement.NodeID{"n3", "n4", "n5"}, 1}} {
		p, err := PlanRecovery([]*Report{old, left("n2", "")}, c.lost)
		if err != nil {
			t.Fatal(err)
		}
		gone := 0
		for _, g := range p.Gone {
			if g == 1 {
				gone++
			}
		}
		if gone != c.gone {
			t.Errorf("lost are %v, and g1 is said to be gone %d times", c.lost, gone)
		}
	}
}
