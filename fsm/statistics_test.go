package fsm

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// TestStatistics: they are read from the entries in slices, follow the documents, are there
// again after a start, and leave no trace in what replicas share.
func TestStatistics(t *testing.T) {
	r := newReplica(t, nil)
	now := uint64(1000)
	apply := func(commands ...Command) {
		t.Helper()
		for i := range commands {
			now++
			commands[i].Time = hlc.Timestamp(now)
		}
		results, err := r.Apply([]Entry{mustEntry(t, r.Applied()+1, commands...)})
		if err != nil {
			t.Fatal(err)
		}
		for _, res := range results[0] {
			if res.Wire.Error != nil {
				t.Fatal(res.Wire.Error)
			}
		}
	}
	apply(Command{Raise: &Raise{To: placement.Level2}}, Command{Own: &Own{Epoch: 1, Partitions: []placement.PartitionID{0}}})
	apply(Command{SetIndexes: &SetIndexes{Collection: 1, At: 1, Indexes: []IndexDefinition{{ID: 1, Spec: api.IndexSpec{Name: "x", Fields: []api.IndexField{{Path: "city"}, {Path: "n"}}}}}}})
	for s := r.NextBuild(); s != nil; s = r.NextBuild() {
		apply(Command{BuildIndex: s})
	}
	put := func(from, to int) {
		var some []Command
		for i := from; i < to; i++ {
			body := doc.AppendMapHead(nil, 2)
			body = doc.AppendInt(doc.AppendString(body, "city"), int64(i%20))
			body = doc.AppendInt(doc.AppendString(body, "n"), int64(i))
			id := string(rune('a'+i%26)) + string(doc.Form2.AppendJSON(nil, doc.AppendInt(nil, int64(i))))
			at := now + uint64(len(some)) + 1
			some = append(some, Command{Write: &Write{Epoch: 1, Collection: 1, Item: api.WriteItem{RequestID: request(at, at), Op: api.OpPut, ID: id, Body: body}}})
			if len(some) == 100 || i == to-1 {
				apply(some...)
				some = nil
			}
		}
	}
	known := func() (entries, distinct, both uint64) {
		t.Helper()
		s := r.Read(0, Footprint{Ranges: []Range{{Collection: 1}}})
		defer s.Close()
		indexes, _, err := s.Indexes(0)
		if err != nil || len(indexes) != 1 || indexes[0].Stats == nil {
			t.Fatal(indexes, err)
		}
		st := indexes[0].Stats
		return st.Entries(), st.Distinct(1), st.Distinct(2)
	}
	put(0, 300)
	rows := r.rows()
	slices := 0
	for {
		read, err := r.UpdateStatistics(70, true)
		if err != nil {
			t.Fatal(err)
		}
		if read == 0 {
			break
		}
		slices++
	}
	if e, d, b := known(); slices < 4 || e != 300 || d != 20 || b != 300 {
		t.Errorf("in %d slices: %d entries with %d values, and %d of two fields", slices, e, d, b)
	}
	if r.rows() != rows {
		t.Error("statistics have changed what is stored")
	}
	put(300, 310)
	if e, _, _ := known(); e != 300 {
		t.Errorf("few documents more: statistics of %d entries, want those of before", e)
	}
	put(310, 500)
	if e, _, _ := known(); e != 500 {
		t.Errorf("many documents more: statistics of %d entries", e)
	}
	if _, err := r.Flush(); err != nil {
		t.Fatal(err)
	}
	r.shut()
	r.open()
	if e, d, _ := known(); e != 500 || d != 20 {
		t.Errorf("after a start: %d entries with %d values", e, d)
	}
	// On a replica that does not lead only queries make statistics.
	put(500, 3*maxInlineStatsDocs)
	for range 3 {
		known()
	}
	if e, _, _ := known(); e != 3*maxInlineStatsDocs {
		t.Errorf("of a collection that has become large: statistics of %d entries", e)
	}
}
