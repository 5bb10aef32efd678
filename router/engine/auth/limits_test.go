package auth

import (
	"strconv"
	"testing"
	"time"
)

// A stream of new users does not grow the map, and a sweep forgets no user whose limits still matter.
func TestUsagesAreBounded(t *testing.T) {
	var all usages
	now := time.Unix(1000, 0)
	all.ofLocked("subscriber", 10, now).liveQueries++
	for i := range 20 * minSweep {
		now = now.Add(time.Millisecond)
		user := strconv.Itoa(i)
		if e := all.ofLocked(user, 10, now).takeToken(user, now); e != nil {
			t.Fatal(e)
		}
		for all.ofLocked("greedy", 10, now).takeToken("greedy", now) == nil {
			if i > 0 && i%100 > 1 {
				t.Fatalf("the greedy user gets a token after %d ms", i)
			}
		}
	}
	if len(all.byUser) > minSweep || all.byUser["subscriber"] == nil {
		t.Errorf("%d users are kept; the subscriber: %v", len(all.byUser), all.byUser["subscriber"])
	}
}
