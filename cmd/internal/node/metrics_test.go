package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router/protocol/mongo"
)

// What a node has done does not count requests that wait for news: an idle cluster would look slow.
func TestLoadWithoutWaits(t *testing.T) {
	t.Parallel()
	m := newMetrics(&Node{})
	m.observe(wire.Observation{Kind: api.KindGet, Took: 2 * time.Microsecond})
	m.observeMongo(mongo.Observation{Command: "find", Took: 3 * time.Microsecond})
	for _, k := range []api.Kind{api.KindTopology, api.KindWatch} {
		m.observe(wire.Observation{Kind: k, Took: 30 * time.Second})
	}
	m.observeMongo(mongo.Observation{Command: "hello", Took: 10 * time.Second})
	m.observe(wire.Observation{Kind: api.KindGet, Peer: true, Took: time.Second})
	if requests, micros := m.answered.Load(), m.micros.Load(); requests != 2 || micros != 5 {
		t.Errorf("%d requests took %d µs, want 2 and 5", requests, micros)
	}
	if all := m.kinds(); len(all) != 2 || all[0].Kind != "get" || all[1].Kind != "mongo find" {
		t.Errorf("kinds %v, want get and mongo find", all)
	}
}

// A rate needs a sample from before the first request, so a scrape has the kinds that no client has sent.
func TestScrapeHasUnusedKinds(t *testing.T) {
	t.Parallel()
	config := Config{ID: "n1", DataDir: t.TempDir(), ClientAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", HTTPAddr: "127.0.0.1:0"}
	n, err := Start(t.Context(), config, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	_, text := get(t, "http://"+n.HTTPAddr()+"/metrics")
	for _, want := range []string{
		`idb_requests_total{kind="call",outcome="ok",port="client"} 0`,
		`idb_request_seconds_count{kind="call",port="client"} 0`,
		`idb_request_bytes_total{direction="in",kind="call",port="client"} 0`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the scrape lacks %s", want)
		}
	}
}

// TestMongoCountedOnce: a command of MongoDB's clients is one request, however many the door sends for it
// and to whichever node.
func TestMongoCountedOnce(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	mongoAnswers(t, mongoClient(t, d.MongoAddrs()[0]), []answer{
		{`{"insert":"c","documents":[{"_id":1}]}`, `{"n":1,`}, {`{"find":"c"}`, `[{"_id":1}]`}, {`{"find":"c","filter":{"_id":1}}`, `[{"_id":1}]`},
	})
	total, kinds := uint64(0), ""
	for _, n := range d.Nodes() {
		total += n.metrics.answered.Load()
		for _, k := range n.metrics.kinds() {
			if k.Kind == api.KindNodeStatus.String() { // of the start, which may return before they are counted
				total -= k.Requests
			} else {
				kinds += fmt.Sprintf("%s %d; ", k.Kind, k.Requests)
			}
		}
	}
	if want := "mongo find 2; mongo insert 1; "; total != 3 || kinds != want {
		t.Errorf("%d requests: %q, want 3: %q", total, kinds, want)
	}
}
