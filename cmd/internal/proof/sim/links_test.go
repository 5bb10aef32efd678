package sim

import (
	"context"
	"flag"
	"fmt"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/cmd/internal/proof/workload"
)

var linkSeedsFlag = flag.Int("linkseeds", 5, "how many seeds of linked clusters to run, from -first on")

// TestLinkSeeds runs three linked clusters under random faults.
func TestLinkSeeds(t *testing.T) { runLinkSeeds(t, RunLinked) }

// TestTwoWaySeeds runs constraints, migrations and changes of names under a two-way link.
func TestTwoWaySeeds(t *testing.T) { runLinkSeeds(t, RunTwoWay) }

// TestStandbySeeds runs a primary and its standbys under random faults.
func TestStandbySeeds(t *testing.T) { runLinkSeeds(t, RunStandby) }

func runLinkSeeds(t *testing.T, run func(context.Context, uint64, hclog.Logger) (*Result, error)) {
	checkFlags(t)
	if *loadFlag != "" || *movesFlag || *maintFlag {
		t.Fatal("-load, -moves and -maintenance do not apply to linked clusters")
	}
	seeds := *linkSeedsFlag
	if testing.Short() {
		seeds = min(seeds, 2)
	}
	t.Run("run", func(t *testing.T) {
		for seed := *firstFlag; seed < *firstFlag+uint64(seeds); seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) {
				t.Parallel()
				res := simulate(t, "linked clusters", func(ctx context.Context) (*Result, error) { return run(ctx, seed, testLog(t)) })
				if err := res.Err(); err != nil {
					t.Errorf("%s\n%v\nto run it again: make linksim SEED=%d", res, err, seed)
				} else if testing.Verbose() {
					t.Logf("%s\n%v", res, workload.Text(res.Verdicts))
				}
			})
		}
	})
	fmt.Println("simulated so far:", &totals)
}
