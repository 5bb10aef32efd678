package differential

import (
	"cmp"
	"errors"
	"flag"
	"math/rand/v2"
	"os"
	"slices"
	"sort"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
)

var shapes = flag.Int("shapes", 500, "how many operations BenchmarkShapes times")

const (
	readDocuments    = 10_000
	writtenDocuments = 1000 // fewer, because they are loaded again after each large write
	shapeRounds      = 3
)

// shapeTimer runs operations on idb and on MongoDB, one after the other.
type shapeTimer struct {
	*generator
	b       *testing.B
	servers [2]conn
	loaded  bson.A
}

type timedShape struct {
	command bson.D
	times   [2]time.Duration
}

func (s *timedShape) ratio() float64 { return float64(s.times[0]) / float64(s.times[1]) }

// BenchmarkShapes ranks the generator's operations by idb's time over MongoDB's, on one node. It leaves out
// those that fail, and those with different results.
func BenchmarkShapes(b *testing.B) {
	mongod, idb := os.Getenv("IDB_TEST_MONGOD"), os.Getenv("IDB_TEST_BINARY")
	if mongod == "" || idb == "" {
		b.Skip("needs IDB_TEST_MONGOD and IDB_TEST_BINARY (make bench-all PARTS=shapes)")
	}
	servers := [2]conn{dial(startIDB(b, idb)), dial(startMongod(b, mongod))}
	reads := newShapeTimer(b, servers, "read", readDocuments)
	writes := newShapeTimer(b, servers, "written", writtenDocuments)
	var all []timedShape
	omitted := map[error]int{}
	for len(all) < *shapes {
		timer, op := reads, reads.operation()
		if op.writes {
			timer, op = writes, writes.write()
		}
		if shape, err := timer.time(&op); err == nil {
			all = append(all, shape)
		} else {
			omitted[err]++
		}
	}
	slices.SortFunc(all, func(x, y timedShape) int { return cmp.Compare(y.ratio(), x.ratio()) })
	slow := sort.Search(len(all), func(i int) bool { return all[i].ratio() <= 2 })
	for _, s := range all[:max(slow, 1)] {
		b.Logf("%6.1f %10v %10v  %.400s", s.ratio(), s.times[0].Round(time.Microsecond), s.times[1].Round(time.Microsecond), show(s.command))
	}
	b.ReportMetric(100*float64(len(all)-slow)/float64(len(all)), "%within-2x")
	b.ReportMetric(all[len(all)/2].ratio(), "median-ratio")
	b.ReportMetric(all[0].ratio(), "worst-ratio")
	b.ReportMetric(float64(omitted[errRejected]), "rejected")
	b.ReportMetric(float64(omitted[errDiffers]), "different")
}

func newShapeTimer(b *testing.B, servers [2]conn, name string, documents int) *shapeTimer {
	g := &generator{Rand: rand.New(rand.NewPCG(*firstSeed, uint64(documents))), collection: name, other: name + "_other"}
	s := &shapeTimer{generator: g, b: b, servers: servers}
	s.prepare(d("insert", g.other, "documents", g.list(12, 12, func() any { return g.document(g.newID()) })))
	for i := range documents {
		s.loaded = append(s.loaded, with(g.document(int32(i)), "padding", strings.Repeat("lorem ipsum ", 30)))
	}
	g.ids = documents
	for i, path := range []string{"i", "s", "t", "a", "o.p"} {
		x := d("key", d(path, int32(1)), "name", "x"+strconv.Itoa(i))
		s.prepare(d("createIndexes", name, "indexes", a(x)))
		g.indexes = append(g.indexes, x)
	}
	s.load()
	g.documents = servers[1].run(d("find", name, "limit", int32(1000))).values
	return s
}

func (s *shapeTimer) prepare(command bson.D) {
	for _, server := range s.servers {
		if err := server.run(command).err(); err != nil {
			s.b.Fatal(err)
		}
	}
}

func (s *shapeTimer) load() {
	s.prepare(d("delete", s.collection, "deletes", a(d("q", d(), "limit", int32(0)))))
	for part := range slices.Chunk(s.loaded, 1000) {
		s.prepare(d("insert", s.collection, "documents", part))
	}
}

// Why an operation is not timed.
var (
	errRejected = errors.New("both servers reject the operation")
	errDiffers  = errors.New("the results differ")
)

// time returns the median times of an operation.
func (s *shapeTimer) time(op *operation) (shape timedShape, err error) {
	command := slices.DeleteFunc(slices.Clone(op.command), func(e bson.E) bool { return e.Key == "batchSize" })
	if op.writes {
		command = with(command, "writeConcern", d("j", true))
	}
	var times [2][]time.Duration
	for round := range shapeRounds {
		var results [2]result
		for _, i := range []int{round % 2, 1 - round%2} {
			began := time.Now()
			results[i] = s.servers[i].run(command)
			times[i] = append(times[i], time.Since(began))
		}
		if op.multi && !(results[0].matchedNone() && results[1].matchedNone()) {
			s.load()
		}
		if results[0].code != 0 && results[1].code != 0 {
			return shape, errRejected
		}
		agree := results[0].code == results[1].code
		if agree && round == 0 {
			_, agree = compare(op, results[0], results[1])
		}
		if !agree {
			s.b.Logf("different: %.400s\nidb: %.200s\nMongoDB: %.200s", show(command), results[0], results[1])
			return shape, errDiffers
		}
	}
	shape.command = command
	for i := range times {
		slices.Sort(times[i])
		shape.times[i] = times[i][shapeRounds/2]
	}
	return shape, nil
}
