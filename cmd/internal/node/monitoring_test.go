package node

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestMonitoring compares the metrics of the alert rules and of the Grafana dashboard with those
// that a node has.
func TestMonitoring(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("metrics.go")
	if err != nil {
		t.Fatal(err)
	}
	more, err := os.ReadFile("featuremetrics.go")
	if err != nil {
		t.Fatal(err)
	}
	source = append(source, more...)
	for _, name := range []string{"alerts.yaml", "grafana.json"} {
		b, err := os.ReadFile("../../../scripts/monitoring/" + name)
		if err != nil {
			t.Fatal(err)
		}
		// Prometheus divides only series with equal labels, unless it is told which to ignore.
		if m := regexp.MustCompile(`what=\\?"\w+\\?"\}\[[^]]+\]\) / rate`).Find(b); m != nil {
			t.Errorf("%s: no series match in %s", name, m)
		}
		found := regexp.MustCompile(`\bidb_[a-z_]+`).FindAllString(string(b), -1)
		if len(found) < 10 {
			t.Errorf("%s: %d metrics", name, len(found))
		}
		for _, metric := range found {
			if !strings.Contains(string(source), `"`+strings.TrimSuffix(metric, "_bucket")+`"`) {
				t.Errorf("%s: no node has the metric %s", name, metric)
			}
		}
	}
}
