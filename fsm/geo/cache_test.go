package geo

import (
	"math"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

func TestLargeShapesAreCached(t *testing.T) {
	circle := func(radius float64) doc.Raw {
		var ring [][]float64
		for i := range 2001 {
			angle := float64(i%2000) * 2 * math.Pi / 2000
			ring = append(ring, []float64{radius * math.Cos(angle), radius * math.Sin(angle)})
		}
		v, err := doc.Form2.Marshal(doc.Ordered{{Name: "type", Value: "LineString"}, {Name: "coordinates", Value: ring}})
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
	var last Shape
	for i := range 150 {
		first, err := Parse(circle(1 + float64(i)/10))
		again, _ := Parse(circle(1 + float64(i)/10))
		if err != nil || first.outline != again.outline || first.outline == last.outline {
			t.Fatalf("shape %d is parsed twice, or is taken for another one: %v", i, err)
		}
		last = first
	}
	if cache.bytes > maxCacheBytes || len(cache.shapes) >= 150 {
		t.Errorf("the cache has %d shapes of %d bytes", len(cache.shapes), cache.bytes)
	}
}
