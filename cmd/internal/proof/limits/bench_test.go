package limits

import (
	"crypto/rand"
	"os"
	"strconv"
	"testing"

	"github.com/prometheus/procfs"
)

// BenchmarkUpsertsInTransaction reports the node's CPU time for each upsert by a unique key. All upserts are one
// command in one transaction, as a driver sends a bulkWrite.
func BenchmarkUpsertsInTransaction(b *testing.B) {
	s := newServer(b, os.Getenv("IDB_TEST_BINARY"))
	cpuSeconds := func() float64 {
		proc, _ := procfs.NewProc(s.process.Pid)
		stat, err := proc.Stat()
		s.must(err)
		return stat.CPUTime()
	}
	for _, upserts := range []int{1000, 100_000} {
		b.Run(strconv.Itoa(upserts), func(b *testing.B) {
			spent := 0.0
			for b.Loop() {
				name := rand.Text()
				s.must(s.http(b.Context(), "PUT test."+name, "{}"))
				s.cli("index", "create", "test."+name, "key", "--unique", "--wait", "1m")
				statements := list(upserts, `{"q":{"key":"k#"},"u":{"$set":{"n":#}},"upsert":true}`)
				command := request{op: opMongo, body: `{"update":"` + name + `","updates":[` + statements + `]}`}
				before := cpuSeconds()
				s.must(sendMongo(true)(b.Context(), s, &command))
				spent += cpuSeconds() - before
				if count := s.cli("count", "test."+name); count != strconv.Itoa(upserts) {
					b.Fatalf("the collection has %s documents", count)
				}
			}
			b.ReportMetric(1e6*spent/float64(b.N*upserts), "cpu-µs/upsert")
		})
	}
}
