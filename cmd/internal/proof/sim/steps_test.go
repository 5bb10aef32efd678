package sim

import "testing"

// TestStepsAreHeard: machines and replicas come and go in every way, and the simulator
// hears of each kind of step. Without that no machine would die by one.
func TestStepsAreHeard(t *testing.T) {
	if testing.Short() {
		t.Skip("tests the simulator, with many changes of members")
	}
	p, err := ParsePlan(`
nodes 3
spares 2
load set register
lasts 20s
snapshots 20
crashes 20

1s   add spare
2s   set groups, to 3
4s   lose disk leader
8s   replace placement
12s  rebuild leader
15s  rejoin n1
18s  remove n2`)
	if err != nil {
		t.Fatal(err)
	}
	res := play(t, p, 1)
	if res.Err() != nil {
		fail(t, p, res, "go test ./cmd/internal/proof/sim -run TestStepsAreHeard")
	}
	for _, what := range steps {
		if res.Steps[what] == 0 {
			t.Errorf("nothing was heard of %q: %v\n%s", what, res.Steps, res)
		}
	}
	if res.Died == 0 {
		t.Errorf("nobody died at %v", res.Steps)
	}
}
