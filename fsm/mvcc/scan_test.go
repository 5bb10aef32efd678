package mvcc

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// A scan merges many partitions, also if some documents are too large to be read ahead.
func TestScanManyPartitions(t *testing.T) {
	e := testEngine(t, false)
	var ps []placement.PartitionID
	for p := range placement.PartitionID(71) {
		ps = append(ps, p)
	}
	var ids []string
	b := e.NewBatch(1 << 10)
	for d := range 12 * len(ps) {
		id := fmt.Sprintf("doc%05d", d)
		key := AppendDocument(nil, 1, ps[d*31%len(ps)], 1, id)
		for v := range 3 {
			row := &Row{Version: uint64(v + 1), Created: 100, Body: fmt.Appendf(nil, "%s, %d", id, v)}
			if d%9 == 0 {
				row.Body = append(row.Body, make([]byte, readAheadBytes/len(ps)*(d%4)/3)...)
			}
			if v == 1 && d%5 == 0 {
				row.Deleted, row.Body = true, nil
			}
			b.SetDocument(AppendTime(slices.Clone(key), hlc.Timestamp(100+v)), row)
		}
		if d%5 != 0 {
			ids = append(ids, id)
		}
	}
	if err := errors.Join(b.Commit(0), b.Close(), e.Flush()); err != nil {
		t.Fatal(err)
	}
	r, err := e.NewReader(1, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, reverse := range []bool{false, true} {
		want := slices.Clone(ids[100:])
		if reverse {
			want = slices.Clone(ids[:100])
			slices.Reverse(want)
		}
		scan := &Scan{Group: 1, Partitions: ps, Collection: 1, After: ids[99], Reverse: reverse, At: 101}
		if reverse {
			scan.After = ids[100]
		}
		var got []string
		err := r.Documents(scan, func(id string, row Row) bool {
			if strings.TrimRight(string(row.Body), "\x00") != id+", 1" || row.Version != 2 {
				t.Errorf("%s is version %d, %q", id, row.Version, row.Body)
			}
			got = append(got, id)
			return true
		})
		if n, err2 := r.Count(scan); err != nil || err2 != nil || n != uint64(len(want)) || !slices.Equal(got, want) {
			t.Errorf("reverse %v: %d counted, %v, %v; %q, want %q", reverse, n, err, err2, got, want)
		}
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
}

// A long scan seeks a few times in each partition, and a short one reads little more than it returns.
func TestScanReadsAhead(t *testing.T) {
	const partitions, docs = 271, 271 * 32
	e, scan := testEngine(t, false), &Scan{Group: 1, Collection: 1}
	b := e.NewBatch(1 << 10)
	for d := range docs {
		p := placement.PartitionID(d % partitions)
		if d < partitions {
			scan.Partitions = append(scan.Partitions, p)
		}
		b.SetDocument(AppendTime(AppendDocument(nil, 1, p, 1, fmt.Sprintf("%05d", d)), 100), &Row{Version: 1, Body: []byte("body")})
	}
	if err := errors.Join(b.Commit(0), b.Close()); err != nil {
		t.Fatal(err)
	}
	r, err := e.NewReader(1, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{10, 1000, docs} {
		n := 0
		r.Keys = 0
		if err := r.Documents(scan, func(string, Row) bool { n++; return n < want }); err != nil || n != want || r.Keys > uint64(2*want+partitions) {
			t.Errorf("%d documents of %d rows, %v; want %d", n, r.Keys, err, want)
		}
	}
	q := queue{partitionCursor: partitionCursor{r: r, it: r.it}}
	for q.open(scan, 0); !q.ended && err == nil; {
		err = q.fill(false, readAheadBytes/partitions)
	}
	if seeks := iteratorOf(r.it).Stats().ForwardSeekCount[0]; err != nil || q.filled != 32 || seeks > 7 {
		t.Errorf("%d seeks for %d documents, %v", seeks, q.filled, err)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
}
