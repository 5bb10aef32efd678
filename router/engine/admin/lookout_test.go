package admin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/placement"
)

// A node that finds no leader says so after 10 s, then once a minute, and names
// whom it cannot reach and what to do.
func TestLookout(t *testing.T) {
	var l lookout
	start := time.Now()
	gone := Missing{Groups: []string{"placement", "g1"}, Members: []placement.NodeID{"n1", "n2", "n3"}, Unreachable: []Unreachable{
		{"n2", errors.New("transport: node n2 at 10.0.0.2:7401: connection refused")},
		{"n3", errors.New("transport: node n3 at 10.0.0.3:7401: no route to host")},
	}}
	for _, step := range []struct {
		at      time.Duration
		missing Missing
		report  bool
		text    bool
	}{
		{0, gone, false, false},
		{9 * time.Second, gone, false, false},
		{10 * time.Second, gone, true, true},
		{11 * time.Second, gone, false, true},
		{70 * time.Second, gone, true, true},
		{71 * time.Second, Missing{}, false, false},
		{72 * time.Second, gone, false, false}, // counted anew
		{83 * time.Second, gone, true, true},
	} {
		if report := l.look(start.Add(step.at), step.missing); report != step.report || (l.text != "") != step.text {
			t.Errorf("after %v: report %v, text %q", step.at, report, l.text)
		}
	}
	for _, part := range []string{"placement, g1", "node n2 at 10.0.0.2:7401: connection refused", "node n3 at", "--peers n1=HOST:PORT,n2=HOST:PORT,n3=HOST:PORT"} {
		if !strings.Contains(l.text, part) {
			t.Errorf("%q lacks %q", l.text, part)
		}
	}
	if text := (Missing{Groups: []string{"g1"}}).String(); !strings.Contains(text, "reaches the other members") {
		t.Errorf("nobody is unreachable: %q", text)
	}
}
