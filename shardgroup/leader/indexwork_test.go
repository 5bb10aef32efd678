package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/txn/hlc"
)

func TestIndexWorkSplitsEntries(t *testing.T) {
	const third = maxIndexBytes / 3
	for name, tc := range map[string]struct {
		indexBytes []int
		deferred   bool
		want       []int // commands of each entry
	}{
		"small":                 {[]int{0, 100, 100, 0}, false, []int{4}},
		"large":                 {[]int{third, third, third, third, 0}, false, []int{3, 2}},
		"above the limit":       {[]int{4 * third, 4 * third}, false, []int{1, 1}},
		"ends of a transaction": {[]int{third, third, third, third}, true, []int{3, 1}},
	} {
		s := NewScheduler(Limits{}, new(Rounds))
		s.Open(1, 0, 0)
		now := time.Now()
		for _, n := range tc.indexBytes {
			p := &Proposal{Command: fsm.Command{Write: new(fsm.Write)}, Size: 100, IndexBytes: n, Since: now}
			if tc.deferred {
				s.Defer(p)
			} else {
				s.Add([]*Proposal{p}, false)
			}
		}
		var got []int
		for range tc.indexBytes {
			now = now.Add(time.Second)
			if e := s.Next(now, func() hlc.Timestamp { return 1 }); e != nil {
				got = append(got, len(e.Proposals))
				s.OnApplied(e, now, make([]fsm.Result, len(e.Proposals)))
			}
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: the entries have %v commands, want %v", name, got, tc.want)
		}
	}
}
