package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

const (
	// clockRound is how often a node looks at the others' wall clocks.
	clockRound = time.Second
	// clockFirst is how often while it has no time of day yet.
	clockFirst = 100 * time.Millisecond
	// clockPatience is how long an answer may take: half of it is the error.
	clockPatience = time.Second
)

// clocks keeps the node's time of day (hlc.Agreement): every second it asks the
// other nodes of the cluster for their wall clocks.
type clocks struct {
	n      *Node
	agreed *hlc.Agreement
	begun  time.Time // elapsed time counts from here
	told   atomic.Bool
	jumped atomic.Int64  // elapsed time when the time of day last jumped ahead; 0: never
	now    chan struct{} // of capacity 1: the next round is due
	cancel context.CancelFunc
	bg     sync.WaitGroup
}

func newClocks(n *Node, wall func() time.Time) *clocks {
	c := &clocks{n: n, begun: time.Now(), now: make(chan struct{}, 1)}
	c.agreed = hlc.NewAgreement(wall, c.elapsed)
	return c
}

// elapsed is monotonic, whatever wall clock is injected.
func (c *clocks) elapsed() time.Duration { return time.Since(c.begun) }

func (c *clocks) start() {
	ctx, cancel := context.WithCancel(context.Background())
	c.cancel = cancel
	c.bg.Go(func() {
		for {
			c.round(ctx)
			wait := clockRound
			select {
			case <-c.agreed.Settled():
			default:
				wait = clockFirst
			}
			select {
			case <-time.After(wait):
			case <-c.now:
			case <-ctx.Done():
				return
			}
		}
	})
}

// hurry begins a round now. It waits for nothing.
func (c *clocks) hurry() {
	select {
	case c.now <- struct{}{}:
	default:
	}
}

// stop ends the rounds. The last of them may wait for a dial until the node's
// peers are closed; Wait of bg joins it.
func (c *clocks) stop() {
	if c.cancel != nil {
		c.cancel()
	}
}

// round asks all other nodes at once. A node that belongs to no cluster has no
// time of day: whatever it gave out would go on for ever in the cluster that it
// is adopted by.
func (c *clocks) round(ctx context.Context) {
	formed := c.n.identity.Load()
	if formed == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, clockPatience)
	defer cancel()
	nodes := c.n.members(formed)
	shown := make([]*hlc.Reading, len(nodes))
	took := make([]time.Duration, len(nodes))
	var all sync.WaitGroup
	for i, id := range nodes {
		if id == c.n.self {
			continue
		}
		all.Go(func() {
			asked := c.elapsed()
			b, err := c.n.peers.CallIncarnation(ctx, id, "", api.KindClock, []byte{clockVersion})
			if answered := c.elapsed(); err == nil && len(b) == 9 && b[0] == clockVersion && answered-asked <= clockPatience {
				r := hlc.NewReading(int64(binary.BigEndian.Uint64(b[1:])), asked, answered)
				shown[i], took[i] = &r, answered-asked
			}
		})
	}
	all.Wait()
	if ctx.Err() != nil && context.Cause(ctx) == context.Canceled {
		return // the node is closing
	}
	var others []hlc.Reading
	responded := map[placement.NodeID]time.Duration{}
	for i, r := range shown {
		if r != nil {
			others, responded[nodes[i]] = append(others, *r), took[i]
		}
	}
	c.say(c.agreed.Update(others, len(nodes), c.n.clock.Last()))
	c.n.observeLinks(nodes, responded)
}

// say logs when the node's own clock begins or ceases to count, and when that of
// a majority has jumped.
func (c *clocks) say(a hlc.Agreed) {
	if a.Jump > 0 {
		c.jumped.Store(int64(c.elapsed()))
	}
	if a.Jump != 0 {
		c.n.log.Warn("cluster time jumped because the clocks of a majority of the nodes did", "by", a.Jump.Round(time.Millisecond))
	}
	if a.Wrong() == c.told.Load() {
		return
	}
	c.told.Store(a.Wrong())
	if a.Wrong() {
		c.n.log.Warn("this node's wall clock is skewed and is ignored (correct it, and run an NTP service such as chrony)", "off_by", a.Offset.Round(time.Millisecond), "nodes_heard", a.Heard, "majority_agrees", a.Majority)
	} else {
		c.n.log.Info("this node's wall clock is synchronized again")
	}
}

// ahead is how far timestamps are ahead of the time of day; 0: no more than clocks
// may differ, or the time of day is not known.
func (c *clocks) ahead() time.Duration {
	if c.agreed.State().Heard == 0 {
		return 0
	}
	if ahead := c.n.clock.Last().Time().Sub(c.agreed.Now()); ahead > 2*hlc.Tolerance {
		return ahead
	}
	return 0
}

// expiryCalm is how long nothing expires after the time of day has jumped ahead, so that people
// can set wrong clocks right before documents are gone.
const expiryCalm = 10 * time.Minute

// day is the time of day by which documents expire; not ok: none is sure.
func (c *clocks) day() (now time.Time, ok bool) {
	jumped := c.jumped.Load()
	now, agreed := c.agreed.NowAndState()
	return now, agreed.Majority && (jumped == 0 || c.elapsed()-time.Duration(jumped) > expiryCalm)
}

// problems are what an operator has to know of the clocks.
func (c *clocks) problems() (ps []api.NodeProblem) {
	direction := func(d time.Duration) string {
		if d < 0 {
			return d.Abs().Round(time.Second).String() + " behind"
		}
		return d.Round(time.Second).String() + " ahead"
	}
	if a := c.agreed.State(); a.Wrong() {
		of := "the other nodes'"
		if !a.Majority {
			of = "what the cluster counts on from, and no majority of the clocks agrees"
		}
		ps = append(ps, api.NodeProblem{Kind: api.ProblemClock, Text: fmt.Sprintf(
			"its wall clock is %s of %s and is ignored (correct it, and run an NTP service such as chrony)", direction(a.Offset), of)})
	}
	if ahead := c.ahead(); ahead > 0 {
		ps = append(ps, api.NodeProblem{Kind: api.ProblemTimestamps, Text: fmt.Sprintf(
			"timestamps are %s of the time of day, because most clocks were wrong at once; they run an eighth slower until it has caught up, and history is kept for its full retention", direction(ahead))})
	}
	return ps
}

// Time is what this node takes for the time of day, the largest timestamp that it
// has seen, and how it came to them.
func (n *Node) Time() (day time.Time, last hlc.Timestamp, a hlc.Agreed) {
	day, agreed := n.clocks.agreed.NowAndState()
	return day, n.clock.Last(), agreed
}

// A node shows its wall clock to another one:
//
//	| version u8 = 1 |  →  | version u8 | Unix milliseconds i64 |
const clockVersion = 1

func (c *clocks) handle(_ context.Context, _ placement.NodeID, body []byte) ([]byte, error) {
	if len(body) != 1 || body[0] != clockVersion {
		return nil, errors.New("node: a question for the clock, of another version (run the same version on all nodes)")
	}
	return binary.BigEndian.AppendUint64([]byte{clockVersion}, uint64(c.agreed.Read())), nil
}

// ClockVariable names a file that holds how far the node's clock is to be off,
// for example 1h or -30s. It is for tests: `idb verify --local` moves clocks by
// it, because nothing may depend on them.
const ClockVariable = "IDB_TEST_CLOCK"

// clockLook is how often the file is read at most.
const clockLook = 50 * time.Millisecond

// ClockFile is a clock that is off by what a file says; a file that is missing
// or says nothing sensible changes nothing.
func ClockFile(path string) func() time.Time {
	c := &clockFile{path: path}
	return c.now
}

type clockFile struct {
	path string

	mu     sync.Mutex
	looked time.Time     // guarded by mu
	offset time.Duration // guarded by mu
}

func (c *clockFile) now() time.Time {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.looked) >= clockLook {
		c.looked = now
		if b, err := os.ReadFile(c.path); err == nil {
			if d, err := time.ParseDuration(strings.TrimSpace(string(b))); err == nil {
				c.offset = d
			}
		}
	}
	return now.Add(c.offset)
}
