package pipeline

import (
	"strings"
	"testing"
)

// The bound that a message names is that of all pipelines in a $facet.
func TestFacetTooLarge(t *testing.T) {
	p, err := Parse(fromJSON(t, `[{"$facet":{"a":[],"b":[]}}]`), &Env{Dir: t.TempDir()}, "")
	if err != nil {
		t.Fatal(err)
	}
	from := p.Over(listOf(fromJSON(t, `[{"pad":"`+strings.Repeat("x", 51<<20)+`"}]`)))
	defer from.Close()
	if _, err := from.Next(t.Context()); err == nil || !strings.Contains(err.Error(), "more than 100 MiB") {
		t.Errorf("102 MiB: %v", err)
	}
}
