package placement

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// addTenants gives a machine more collections, each in its own database and with an index.
func addTenants(m *Machine, n, definitionBytes int) {
	s := m.View().fork()
	s.Collections = s.Collections.with(1, new(*first(m.View())))
	definition := make([]byte, definitionBytes)
	for range n {
		s.NextCollection++
		s.NextIndex++
		s.Catalog++
		s.Collections.replace(nil, &Collection{
			ID: s.NextCollection, Name: fmt.Sprint("t", s.NextCollection, ".orders"), IndexesAt: s.Catalog, Version: 1,
			Indexes: []Index{{ID: s.NextIndex, Spec: byField("a"), Definition: definition}},
		})
	}
	m.recent = nil
	m.publish(s)
}

func TestLargeCatalog(t *testing.T) {
	for level, want := range map[Level]api.Code{Level4: api.CodeBadCollection, Level5: api.CodeOK} {
		c := newQuotaCluster(t, level)
		c.must("", c.collection("c"))
		addTenants(c.Machine, api.MaxTopologyCollections-1, 1)
		if top := c.View().Topology(); len(top.Collections) != api.MaxTopologyCollections || top.Unlisted != 0 {
			t.Errorf("a released client gets %d collections", len(top.Collections))
		}
		if r := c.do("", c.collection("more")); r.Code != want {
			t.Fatalf("level %d: %v", level, r.Err())
		}
		if level == Level4 {
			continue
		}
		s := c.View().fork()
		expanding := *first(c.View())
		expanding.Policies = []api.Policy{{Kind: api.PolicyExpansion, Body: []byte{1}}}
		s.put(&expanding)
		if top := s.Topology(); len(top.Collections) != 1 || !top.Collections[0].Derives || top.Unlisted != 10_000 {
			t.Errorf("the topology lists %d collections, and not %d", len(top.Collections), top.Unlisted)
		}
		for database, want := range map[string]int{"t7": 1, "t": 0, api.DefaultDatabase: 2} {
			if got := slices.Collect(s.Collections.InDatabase(database)); len(got) != want {
				t.Errorf("the database %s has %d collections", database, len(got))
			}
		}
	}
}

// Backups and clients get the list of all collections in one message.
func TestLargestListFitsAFrame(t *testing.T) {
	c := Collection{ID: maxCollectionID, CreatedAt: 1 << 60, Options: api.CollectionOptions{
		RetentionSeconds: api.RetainForever, RetentionVersions: 1 << 30, CappedBytes: 1 << 40, CappedDocuments: 1 << 30,
	}}
	c.Name = strings.Repeat("x", (maxStateBytes+urgentBytes)/api.MaxCollections-c.size()+1)
	all := slices.Repeat([]api.CollectionInfo{c.Info()}, api.MaxCollections)
	encoded := api.Append(nil, &api.HoldReply{Collections: all})
	if err := api.Decode(encoded, new(api.HoldReply)); err != nil || len(encoded) > api.MaxFrameBytes-1<<20 {
		t.Errorf("%d bytes, %v", len(encoded), err)
	}
}

func TestDefinitionsHaveTheirOwnLimit(t *testing.T) {
	c := newQuotaCluster(t, Level5)
	c.must("", c.collection("c"))
	index := func(field string) Command {
		return Command{CreateIndex: &CreateIndex{Request: c.id(), Collection: "c", Spec: byField(field)}}
	}
	addTenants(c.Machine, 55, 1<<20)
	c.must("ada", index("a"))
	addTenants(c.Machine, 1, 1<<20)
	c.rejects("ada", index("b"), "reserved for administrators")
	c.must("", index("b"))
	addTenants(c.Machine, 8, 1<<20)
	c.rejects("", index("c"), "at most 67108864")
	c.must("ada", c.access(api.AccessCreateUser, "bob"))
	c.must("ada", c.collection("d"))

	c.View().Directory.bytes += 2 * maxStateBytes
	c.rejects("", Command{Rename: &Rename{Request: c.id(), Names: []NewName{{From: "c", To: "e"}}}}, "no space")
}

// A node downloads a large state once, although the catalog changes and other nodes request it meanwhile.
func TestDownload(t *testing.T) {
	m, apply := indexed(t)
	addTenants(m, 2400, 1000)
	member := NewService(Options{Self: "n1"})
	defer member.Close()
	member.machine.Store(m)
	requests, changes, parts := uint64(10), 700, 0 // at first more changes than the member keeps
	watcher := NewService(Options{Self: "n2", Peers: peerFunc(func(body []byte) ([]byte, error) {
		if kindOf(body) == kindPart {
			parts++
			for range changes {
				requests++
				apply(Command{CloseJournal: &CloseJournal{To: requests}})
			}
			_, _ = member.HandleWait(t.Context(), "n3", watchRequest{}.encode())
		}
		response, err := member.HandleWait(t.Context(), "n2", body)
		if len(response) > partBytes+100 {
			t.Errorf("a response of %d bytes", len(response))
		}
		return response, err
	})})
	defer watcher.Close()
	if answered, _ := watcher.poll("n1"); answered || watcher.View().Applied != 0 {
		t.Fatal("the node has combined parts of two states")
	}
	changes, parts = 150, 0
	watcher.poll("n1")
	if parts != 3 || !bytes.Equal(encodeState(watcher.View().State), encodeState(m.View().State)) {
		t.Errorf("after %d parts the node is at entry %d of %d", parts, watcher.View().Applied, m.View().Applied)
	}

	released := m.View().fork()
	released.Level = Level4
	if response := new(encodedState).response(NewView(released), nil, 0); kindOf(response) != kindState {
		t.Error("a released node gets an offer")
	}
}

// A new group gets the indexes of all collections in bounded portions, also of one that settles without it.
func TestNewGroupCatchesUp(t *testing.T) {
	const tenants = 3 * maxIndexSteps
	m, apply := indexed(t)
	apply(Command{CreateIndex: &CreateIndex{Request: asked(2), Collection: "c", Spec: byField("a")}})
	addTenants(m, tenants, 1)
	known, compared := map[CollectionID]IndexSet{}, 0
	r := &Replica{Level: LatestLevel, Owned: 1, Indexes: func(c CollectionID) IndexSet { compared++; return known[c] }}
	for range 10 {
		var steps []IndexStep
		steps, r.Checked = m.View().indexSteps(9, r)
		if len(steps) > maxIndexSteps {
			t.Fatalf("%d steps at once", len(steps))
		}
		for _, step := range steps {
			known[step.Collection] = IndexSet{At: step.At}
		}
		for _, g := range m.View().Groups {
			apply(Command{IndexBuilt: &IndexBuilt{Collection: 1, Index: 1, Group: g.ID}})
		}
	}
	if len(known) != tenants+1 || compared > 3*tenants {
		t.Errorf("the group knows %d collections after %d comparisons", len(known), compared)
	}
}
