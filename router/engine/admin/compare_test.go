package admin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
)

// everything asks for all of group 1.
var everything = api.CheckRequest{Group: 1, State: true, To: 1000}

func findingsText(reply *api.CheckReply) string {
	var b strings.Builder
	for _, r := range reply.Replicas {
		if r.Error != "" && r.Error != "it has stopped" {
			fmt.Fprintf(&b, "%s was not compared: %s\n", r.Node, r.Error)
		}
	}
	for _, f := range reply.Findings {
		fmt.Fprintf(&b, "%s p%d %s/%s on %s: %s\n", f.Kind, int32(f.Partition), f.Collection, f.ID, strings.Join(f.Nodes, ","), f.Text)
	}
	return b.String()
}

// filled has documents in group 1, and says where "here" is.
func filled(t *testing.T) (c *FakeCluster, partition uint32) {
	c = NewFakeCluster(t, 3, 2)
	for i := range 40 {
		if r := c.Put("n1", "users", fmt.Sprintf("u%d", i), map[string]any{"n": i}); r.Error != nil {
			t.Fatal(r.Error)
		}
	}
	v := c.Places.View()
	for p := range v.Partitions() {
		if v.Owner(placement.PartitionID(p)) == 1 && api.Partition("users", "", "u7", v.Partitions()) == p {
			return c, p
		}
	}
	t.Fatal("u7 is in another group: choose another document")
	return nil, 0
}

func TestCheckFindsNothing(t *testing.T) {
	c, _ := filled(t)
	for _, node := range c.Ids { // the leader, and others
		reply, err := c.Check(node, everything)
		if err != nil {
			t.Fatal(err)
		}
		if text := findingsText(reply); text != "" || reply.Found != 0 || len(reply.Replicas) != 3 {
			t.Errorf("%s: %d replicas, %d findings:\n%s", node, len(reply.Replicas), reply.Found, text)
		}
		want := len(c.Places.View().PartitionsOf(1))
		if reply.Documents == 0 || reply.Documents != reply.Requests || reply.Bytes == 0 || len(reply.Owned) != want || reply.Index == 0 {
			t.Errorf("%+v", reply)
		}
	}
	if _, err := c.Check("n1", api.CheckRequest{Group: 9}); CodeOf(err) != api.CodeBadRequest {
		t.Error(err)
	}
}

// TestCheckFinds plants one thing after the other in what replicas answer.
func TestCheckFinds(t *testing.T) {
	c, u7 := filled(t)
	core := c.Groups[1]
	row := func(f *fsm.Findings) int { // u7's version, in a listing
		return slices.IndexFunc(f.Rows, func(r fsm.RowSum) bool { return fsm.DescribeKey(r.Key).ID == "u7" })
	}
	partition := func(f *fsm.Findings) *fsm.PartitionSum {
		i := slices.IndexFunc(f.Partitions, func(p fsm.PartitionSum) bool { return uint32(p.Partition) == u7 })
		if i < 0 {
			return &fsm.PartitionSum{}
		}
		return &f.Partitions[i]
	}
	var bucket atomic.Int64 // of u7, from 1 on
	core.Look = func(_ placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
		if row(f) >= 0 {
			bucket.Store(int64(k.Bucket))
		}
		return f, nil
	}
	for b := range fsm.Buckets {
		if bucket.Load() > 0 {
			break
		}
		var s checkExecution
		s.r, s.view = Component[*Service](c.Nodes["n1"].Router), c.Places.View()
		s.group, _ = s.view.Group(1)
		if _, e := s.collectFindings(t.Context(), fsm.Mark{From: placement.PartitionID(u7), To: placement.PartitionID(u7 + 1), Bucket: uint32(b) + 1}); e != nil {
			t.Fatal(e)
		}
	}
	differ := func(f *fsm.Findings) {
		partition(f).Sum++
		partition(f).Buckets[bucket.Load()-1]++
	}
	misses := 0
	c.Timeout = 2 * time.Second
	for _, tc := range []struct {
		name string
		look func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error)
		want string
	}{
		{"another row", func(node placement.NodeID, _ fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if node == "n2" {
				differ(f)
				if i := row(f); i >= 0 {
					f.Rows[i].Sum++
				}
			}
			return f, nil
		}, "difference pP users/u7 on n2: the version of TIME: is another on n2 than on n1 and n3"},
		{"a row too few", func(node placement.NodeID, _ fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if node == "n3" {
				differ(f)
				if i := row(f); i >= 0 {
					f.Rows = slices.Delete(f.Rows, i, i+1)
				}
			}
			return f, nil
		}, "difference pP users/u7 on n3: the version of TIME: is missing on n3"},
		{"a row too many", func(node placement.NodeID, _ fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if i := row(f); i >= 0 && node != "n3" {
				f.Rows = slices.Delete(f.Rows, i, i+1)
			} else if node == "n3" {
				differ(f)
			}
			return f, nil
		}, "difference pP users/u7 on n3: the version of TIME: is on n3 and not on n1 and n2"},
		{"a row that went", func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if node == "n3" && k.Bucket == 0 {
				differ(f)
			}
			return f, nil
		}, "difference pP / on n3: the rows in partition P differed from those of n1 and n2, and do not any more at index "},
		{"three opinions", func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			for range node[1] - '0' {
				differ(f)
				if i := row(f); i >= 0 {
					f.Rows[i].Sum++
				}
			}
			return f, nil
		}, "difference pP users/u7 on n2,n3: the version of TIME: is another on n2 and n3 than on n1"},
		{"own state", func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if node == "n1" && k.State {
				for b := range f.Partitions[0].Buckets {
					if f.Partitions[0].Partition == fsm.StatePartition && f.Partitions[0].Buckets[b] != 0 {
						f.Partitions[0].Sum++
						f.Partitions[0].Buckets[b]++
						break
					}
				}
				if len(f.Rows) > 0 { // their number follows from the time of request IDs
					f.Rows[0].Sum++
				}
			}
			return f, nil
		}, "difference p-1 / on n1: "},
		{"a fault of all", func(_ placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			f.Faults, f.FaultsFound = []fsm.Fault{{Partition: 3, Collection: 1, ID: "x", Text: "why"}}, 5
			return f, nil
		}, "fault p3 users/x on n1,n2,n3: why"},
		{"a stopped replica", func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if node == "n2" {
				return nil, &shardgroup.HaltError{Group: 1, Err: errors.New("it has diverged")}
			}
			return f, nil
		}, "stopped p-1 / on n2: the replica has stopped: "},
		{"a replica that missed one mark", func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if node == "n2" && misses == 0 {
				misses++
				return nil, shardgroup.ErrNoCheckResult
			}
			return f, nil
		}, ""},
		{"a replica that misses every mark", func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if node == "n2" {
				return nil, shardgroup.ErrNoCheckResult
			}
			return f, nil
		}, "n2 was not compared: it had no findings of 4 marks in a row"},
		{"a replica behind", func(node placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			if node == "n2" {
				return nil, shardgroup.ErrTimeout
			}
			return f, nil
		}, "n2 was not compared: it did not reach the mark in time"},
		{"a collection of nobody", func(_ placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			f.Collections = append(f.Collections, fsm.CollectionStats{Collection: 77, Rows: 1})
			return f, nil
		}, "orphan p-1 #77/ on n1,n2,n3: rows of a collection that is not in the catalog"},
		{"a partition too few", func(_ placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			f.Owned = slices.DeleteFunc(f.Owned, func(p placement.PartitionID) bool { return uint32(p) == u7 })
			return f, nil
		}, "placement pP / on : the map gives the partition to g1, which does not own it"},
		{"a horizon ahead", func(_ placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
			f.RequestsAt = c.Clock.Now().Add(3600e9)
			return f, nil
		}, "horizon p-1 / on : the horizon of request IDs is 1h0m0s ahead"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c.T = t
			core.Look = tc.look
			reply, err := c.Check("n2", everything)
			if err != nil {
				t.Fatal(err)
			}
			want := strings.ReplaceAll(tc.want, "P", fmt.Sprint(u7))
			got := findingsText(reply)
			before, after, timed := strings.Cut(want, "TIME")
			if !strings.HasPrefix(got, before) || timed && !strings.Contains(got, after+"\n") || (want == "") != (got == "") {
				t.Errorf("found %d:\n%s\nwant %s", reply.Found, got, want)
			}
			if n := strings.Count(got, "\n"); n > 1 {
				t.Errorf("%d findings instead of one:\n%s", n, got)
			}
		})
	}
}

// What happens to the catalog and to the map while replicas are compared is no fault.
func TestCheckBesideChanges(t *testing.T) {
	c, u7 := filled(t)
	core := c.Groups[1]
	request := func(n byte) api.RequestID { return api.RequestID{Time: uint64(c.Clock.Now()), Random: [16]byte{n}} }
	without := func(f *fsm.Findings) {
		f.Owned = slices.DeleteFunc(f.Owned, func(p placement.PartitionID) bool { return uint32(p) == u7 })
	}
	nothing := func(what string) {
		t.Helper()
		if reply, err := c.Check("n2", everything); err != nil || reply.Found != 0 {
			t.Errorf("%s: %v\n%s", what, err, findingsText(reply))
		}
	}

	// At each mark there is another collection that is gone when its sums are there.
	var mu sync.Mutex
	marks := map[[16]byte]placement.CollectionID{}
	core.Look = func(_ placement.NodeID, k fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
		mu.Lock()
		defer mu.Unlock()
		if marks[k.ID] == 0 {
			marks[k.ID] = placement.CollectionID(77 + len(marks))
		}
		f.Collections = append(f.Collections, fsm.CollectionStats{Collection: marks[k.ID], Rows: 1})
		return f, nil
	}
	nothing("collections that came and went")

	// The source is fenced, and the map has not changed yet.
	c.Place(placement.Command{StartMoves: &placement.StartMoves{Request: request(1), Moves: []placement.MoveOrder{{Partition: placement.PartitionID(u7), To: 2}}}})
	core.Look = func(_ placement.NodeID, _ fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
		without(f)
		return f, nil
	}
	nothing("a partition on its way")

	// The partition goes behind the mark, and there is a new collection, for which the map is read again.
	var once sync.Once
	core.Look = func(_ placement.NodeID, _ fsm.Mark, f *fsm.Findings) (*fsm.Findings, error) {
		once.Do(func() {
			move := c.Places.View().MoveOf(placement.PartitionID(u7)).Number
			c.Place(placement.Command{CreateCollection: &placement.CreateCollection{Request: request(2), Name: "new"}})
			c.Place(placement.Command{EndMove: &placement.EndMove{Number: move, Commit: true}})
			for g := range c.Groups {
				c.Place(placement.Command{MoveDone: &placement.MoveDone{Number: move, Group: g}})
			}
		})
		made, _ := c.Places.View().Collection("new")
		f.Collections = append(f.Collections, fsm.CollectionStats{Collection: made.ID, Rows: 1})
		return f, nil
	}
	nothing("a partition that has left")
	if owner := c.Places.View().Owner(placement.PartitionID(u7)); owner != 2 {
		t.Errorf("it is at %s", owner)
	}
}

// A node that is down keeps the others from being compared no longer than a
// while, and is told.
func TestCheckWithoutNode(t *testing.T) {
	c, _ := filled(t)
	c.Down["n3"] = true
	reply, err := c.Check("n1", everything)
	if err != nil {
		t.Fatal(err)
	}
	if text := findingsText(reply); !strings.HasPrefix(text, "n3 was not compared: it cannot be reached: ") || reply.Found != 0 {
		t.Error(text)
	}
	c.Timeout = 500 * time.Millisecond
	c.Groups[1].SetLeader("")
	if _, err := c.Check("n1", everything); !router.IsTransient(CodeOf(err)) {
		t.Error(err)
	}
}

func FuzzPeerMark(f *testing.F) {
	FuzzPeerMessage(f, map[string]*markRequest{
		"0103010200000000000000000000000000000101ac02800209": {3, fsm.Mark{ID: [16]byte{1, 2}, State: true, From: 1, To: 300, Bucket: 256, RateKiB: 9}},
	})
}

func FuzzFindingsRequest(f *testing.F) {
	FuzzPeerMessage(f, map[string]*findingsRequest{"010301020000000000000000000000000000808080808020": {3, [16]byte{1, 2}, 1 << 40}})
}

func FuzzFindings(f *testing.F) {
	all := &findings{
		Index:       9,
		Partitions:  []fsm.PartitionSum{{Partition: 3, Rows: 300, Sum: 1 << 63}},
		Collections: []fsm.CollectionStats{{Collection: 5, Documents: 1, Bytes: 1 << 40, Rows: 3}},
		Requests:    7, Owned: []placement.PartitionID{3, 270}, RequestsAt: 50,
		HistoryAt: []fsm.HistoryHorizon{{Collection: 5, At: 60}},
		Rows:      []fsm.RowSum{{Key: []byte{1, 2, 3}, Sum: 4}}, Truncated: true,
		Faults:      []fsm.Fault{{Partition: 3, Collection: 5, ID: "é", Text: "why"}},
		FaultsFound: 1000,
	}
	all.Partitions[0].Buckets[255] = 8
	released := "01090103ac028000000000000000" + strings.Repeat("00", 255*8) + "0000000000000008" +
		"01050180808080802003" + "0702038e02" + "0000000000000032" + "0105000000000000003c" +
		"0103010203000000000000000401" + "01030502c3a903776879" + "e807"
	FuzzPeerMessage(f, map[string]*findings{released: all})
}
