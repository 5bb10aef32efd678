package shapes

import (
	"math"
	"testing"
	"time"
)

func TestRate(t *testing.T) {
	var u Usage
	now := time.Unix(1e9, 0)
	for _, c := range []struct{ perSecond, seconds float64 }{{0.01, 3000}, {100, 100}, {2, 1000}} {
		for range int(c.perSecond * c.seconds) {
			now = now.Add(time.Duration(float64(time.Second) / c.perSecond))
			u.Record(&Call{Time: now, Collection: 1})
		}
		if got := u.Rate(now); math.Abs(math.Log(got/c.perSecond)) > 0.2 {
			t.Errorf("%v calls per second are taken for %v", c.perSecond, got)
		}
	}
	if got := u.Rate(now.Add(100 * time.Second)); got > 0.05 {
		t.Errorf("a shape that has stopped has the rate %v", got)
	}
}

func FuzzDecode(f *testing.F) {
	valid, _ := (&History{Shapes: []Entry{{Usage: Usage{Patterns: []Pattern{{Equal: []string{"a"}}}}}}}).Encode()
	for _, seed := range []string{string(valid), `{"Version":2}`, `{}`, `[`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if h, err := Decode(data); err == nil && (h.Version != version || len(h.Shapes) > MaxShapes) {
			t.Errorf("accepted: %+v", h)
		}
	})
}
