package limits

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/txn/hlc"
)

var (
	requests = flag.Int("requests", 0, "how many large requests to send")
	quarter  = flag.Int("quarter", 0, "1 to 4: send only that quarter of them")
	only     = flag.String("only", "", "a pattern that selects DIMENSION/SURFACE")
)

const (
	// requestTimeout is how long a client waits for a response.
	requestTimeout = 2 * time.Minute
	// bystanderTimeout is the same for the other client.
	bystanderTimeout = 30 * time.Second
)

// trial is one dimension at one size on one surface.
type trial struct {
	*dimension
	surface *surface
	op      operation
	n       int
}

func (x trial) String() string { return fmt.Sprintf("%s/%s at %d", x.name, x.surface.name, x.n) }

// allTrials has each dimension at size 1, on each surface that can express it.
func allTrials() (all []trial) {
	selected := regexp.MustCompile(*only)
	for i := range dimensions {
		op := dimensions[i].build(1).op
		for j := range surfaces {
			if slices.Contains(surfaces[j].ops, op) && selected.MatchString(dimensions[i].name+"/"+surfaces[j].name) {
				all = append(all, trial{&dimensions[i], &surfaces[j], op, 1})
			}
		}
	}
	return all
}

// generate returns every trial at its limit, and then at sizes down to a thousandth of that.
func generate(random *rand.Rand, all []trial, count int) (trials []trial) {
	for i := range count {
		if *quarter != 0 && i%4 != *quarter-1 {
			continue
		}
		x := all[i%len(all)]
		x.n = x.limit
		if i >= len(all) {
			x.n = max(1, int(float64(x.limit)*math.Exp2(-10*random.Float64())))
		}
		trials = append(trials, x)
	}
	random.Shuffle(len(trials), func(i, j int) { trials[i], trials[j] = trials[j], trials[i] })
	return trials
}

func TestLargeRequests(t *testing.T) {
	if *requests == 0 {
		t.Skip("needs 2 GiB of memory (make test-all PARTS=limits)")
	}
	s := newServer(t, os.Getenv("IDB_TEST_BINARY"))
	s.createCollections()
	generated := generate(rand.New(rand.NewPCG(testutil.Seed(t), 0)), allTrials(), *requests)
	trials := generated
	if *quarter <= 1 { // at size 1 a request must succeed, so that no refusal is that of a malformed one
		trials = slices.Concat(allTrials(), generated)
	}
	isSCIM := func(x trial) bool { return x.op == opSCIM }
	outcomes := map[string]int{}
	for _, x := range slices.DeleteFunc(slices.Clone(trials), isSCIM) {
		outcomes[s.try(x)]++
	}
	s.kill()
	s.start()
	if err := s.serveBystander(t.Context()); err != nil {
		t.Errorf("after a restart: %v", err)
	}
	s.secure()
	for _, x := range trials {
		if isSCIM(x) {
			outcomes[s.try(x)]++
		}
	}
	t.Logf("%d at size 1 and %d generated requests: %v", len(trials)-len(generated), len(generated), outcomes)

	s.kill()
	s.start()
	if _, stack, found := strings.Cut(s.log(), "recovered from a panic"); found {
		t.Errorf("the node has recovered from a panic: %.3000s", stack)
	}
}

// try sends a request while another client works, and returns the kind of outcome.
func (s *server) try(x trial) string {
	r := x.build(x.n)
	if r.op == opUpdate {
		s.must(s.http(s.t.Context(), "PUT "+plain+"/documents/d0", `{"p":[1,2,3]}`))
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), requestTimeout)
	defer cancel()
	began, done := time.Now(), make(chan struct{})
	s.peakMiB.Store(0)
	var senders, bystander sync.WaitGroup
	var starved error
	bystander.Go(func() {
		for pause := time.Tick(200 * time.Millisecond); starved == nil; {
			starved = s.serveBystander(s.t.Context())
			select {
			case <-done:
				return
			case <-pause:
			}
		}
	})
	errs := make([]error, max(r.copies, 1))
	var encoding sync.WaitGroup
	encoding.Add(len(errs))
	for i := range errs {
		senders.Go(func() {
			r := r
			r.encoded = sync.OnceFunc(func() {
				encoding.Done()
				encoding.Wait()
			})
			defer r.encoded()
			errs[i] = x.surface.send(ctx, s, &r)
			// While many responses wait, the node drops a client that stalls for a second, as one of so many on
			// the node's own cores can. The clients of the native protocol then repeat a read.
			if _, dropped := errors.AsType[*api.ConnError](errs[i]); dropped && r.copies > 1 && r.op != opPut {
				s.t.Logf("%v: repeated after %v", x, errs[i])
				errs[i] = x.surface.send(ctx, s, &r)
			}
		})
	}
	senders.Wait()
	close(done)
	bystander.Wait()

	outcome, refused := "results", cmp.Or(errs...)
	if refused != nil {
		outcome = "refusals"
	}
	unclear := cmp.Or(slices.DeleteFunc(errs, isRefusal)...)
	s.t.Logf("%v: %v, %d MiB %.200v", x, time.Since(began).Round(time.Millisecond), s.peakMiB.Load(), cmp.Or(refused, errors.New("")))
	switch {
	case !s.alive() || s.peakMiB.Load() > capMiB:
		s.t.Errorf("%v: the node has ended, at %d MiB:\n%s", x, s.peakMiB.Load(), s.logTail())
		s.kill()
		s.start()
	case starved != nil:
		s.t.Errorf("%v: another client was not served: %v", x, starved)
	case unclear != nil:
		s.t.Errorf("%v: neither a result nor a refusal: %v", x, unclear)
	case refused != nil && x.n == 1 && !expectedRefusal.MatchString(refused.Error()):
		s.t.Errorf("%v: %v", x, refused)
	default:
		return outcome
	}
	return "failures"
}

// expectedRefusal matches the rejections of a module without handlers, of the second user of a name, and of
// a large filter in a consumer group or on a WebSocket.
var expectedRefusal = regexp.MustCompile(`idb_call|"uniqueness"|the limit is 65536|StatusMessageTooBig`)

func isRefusal(err error) bool {
	_, ok := errors.AsType[refusal](err)
	return ok
}

// bystanderClient shares no connections with the large requests.
var bystanderClient = &http.Client{Transport: new(http.Transport)}

// serveBystander writes and reads a small document.
func (s *server) serveBystander(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, bystanderTimeout)
	defer cancel()
	write := s.httpBy(ctx, bystanderClient, "PUT test.other/documents/a", `{"n":1}`)
	read := s.httpBy(ctx, bystanderClient, "GET test.other/documents/a", "")
	return cmp.Or(write, read)
}

func (s *server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) createCollections() {
	ctx := s.t.Context()
	s.began = hlc.FromTime(time.Now())
	load := func(collection string, from, to int, document func(i int) string) {
		puts := join(to-from, func(i int) string { return fmt.Sprintf(`{"put":{"id":"d%d","document":%s}}`, from+i, document(from+i)) })
		s.must(s.http(ctx, "POST "+collection+"/bulk", `{"operations":[`+puts+`]}`))
	}
	load(small, 0, 200, func(i int) string {
		return fmt.Sprintf(`{"n":%d,"s":"%s","tags":["t%d","t0"],"loc":[%d,1],"v":[1,%d,2]}`, i, words(i%30+1), i, i%90, i)
	})
	for from := 0; from < manyDocuments; from += api.MaxItems {
		load(many, from, from+api.MaxItems, func(i int) string { return fmt.Sprintf(`{"n":%d,"next":%d,"s":"%x"}`, i, i+1, i*7919) })
	}
	load(medium, 0, mediumDocuments, func(i int) string { return fmt.Sprintf(`{"n":%d,"s":"%s"}`, i, strings.Repeat("x", 64<<10)) })
	contents := []string{
		`"s":"` + strings.Repeat("x", 8*mebibyte) + `"`, `"s":"` + strings.Repeat(`\u0001`, 7*mebibyte) + `"`,
		`"a":[` + list(1_000_000, "#") + `]`, list(700_000, `"f#":1`),
	}
	for i := range largeDocuments {
		load(large, i, i+1, func(int) string { return fmt.Sprintf(`{"n":%d,%s}`, i, contents[i%len(contents)]) })
	}
	for _, index := range []string{
		small + " n", small + " tags", small + " loc --geo", small + " s --text", small + " s --search --name default",
		small + " v --vector 3 --name vectors", many + " n",
		multikey + " a", wildcard + " $**", unique + " a --unique", places + " loc --geo", texts + " s --text", texts + " s --search",
	} {
		s.cli(slices.Concat([]string{"index", "create"}, strings.Fields(index), []string{"--wait", "5m"})...)
	}
	for _, command := range []string{
		`{"create":"plain"}`, `{"create":"defined"}`, `{"create":"view","viewOn":"small","pipeline":[]}`,
		`{"create":"checked","validator":{"$jsonSchema":{"properties":{"a":{"uniqueItems":true,"items":{"required":["b"]}}}}}}`,
	} {
		s.must(sendMongo(false)(ctx, s, &request{op: opMongo, body: command}))
	}
	s.must(s.http(ctx, "PUT test.events", `{"type":"streams"}`))
	s.numbers = map[string]uint32{}
	for _, name := range []string{plain, multikey, wildcard, unique, places, texts, checked} {
		s.must(new(request).callNative(ctx, s, api.KindCollection, &api.CollectionRequest{Name: name}, nil, func(part []byte) error {
			var info api.CollectionInfo
			err := api.Decode(part, &info)
			s.numbers[name] = info.ID
			return err
		}))
	}
}
