package scan

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func value(text string) doc.Raw { return must(doc.Form2.FromJSON([]byte(text))) }

func sampleRequest() *Request {
	q := &Request{Want: api.WantDistinct, MaxExamined: 7, First: 9, Past: Position{[]byte("k"), "a"}, Until: Position{[]byte("l"), "b"}, Inside: "i", Except: []string{"x", "y"}}
	q.Span = Span{Group: 3, In: fsm.Range{Collection: 5, Prefix: "p", Partitions: []placement.PartitionID{1, 270}, Epoch: 4}, At: 99, After: "c", NoBody: true, Limit: 10, MaxBytes: 1000}
	q.Keys = []fsm.ReadKey{{Partition: 1, Epoch: 4, Collection: 5, ID: "d"}}
	q.Access = Access{Indexes: []uint32{6, 8}, Hint: "h", RequireIndex: true, Bare: true, PlanOnly: true, Budget: 11, Pick: 12}
	q.Access.Static = true // as in every request of a released gateway
	q.Filter = must(query.ParseFilter(value(`{"f":1}`), query.Options{}))
	q.Sort = must(query.ParseSort(value(`{"s":1}`), query.Options{}))
	q.Fields = must(query.ParseProjection(value(`{"p":1}`), query.Options{}))
	q.Values = must(query.ParseValues(doc.AppendString(nil, "v"), query.Options{}))
	return q
}

func sampleResult() *Result {
	r := &Result{After: "c", More: true, Passed: 2, Inside: "i", Examined: 4, Rows: 5, Bytes: 6}
	r.Plan = PlanInfo{Indexes: "n", How: "h", Details: []byte("d"), Spent: 8, Ordered: true, Abandoned: true}
	r.Count, r.Matches = 7, []Match{{Position{[]byte("k"), "a"}, api.Document{ID: "a", Version: 1, Body: value(`{"x":1}`)}}}
	return r
}

// Nodes of different releases exchange these bytes.
func TestEncoding(t *testing.T) {
	const request, result = "011101030405020ae8076302018e0201700163020709016b0161016c016201690f016600000000000000000081a166010f017300000000000000000081a173010f017000000000000000000081a170010d0176000000000000000000a1760002017801791501680206080b0c0101010164",
		"010104050607020163016905016e016801640801016b17949196a161010000c281a17801c4000096000000000000"
	q, r := sampleRequest(), sampleResult()
	if got := hex.EncodeToString(q.AppendPeer(nil)); got != request {
		t.Errorf("the request is %s", got)
	}
	if got := hex.EncodeToString(r.AppendPeer(nil)); got != result {
		t.Errorf("the result is %s", got)
	}
	var back Request
	err := back.DecodePeer(q.AppendPeer(nil))
	if err != nil || hex.EncodeToString(back.AppendPeer(nil)) != request || !reflect.DeepEqual(back.Keys, q.Keys) || !back.Access.Static {
		t.Errorf("%+v came back as %+v, %v", q, back, err)
	}
	groups := &Result{}
	for i := range 2*api.MaxItems + 1 { // more than a client's message may have
		groups.Partial = append(groups.Partial, doc.AppendInt(nil, int64(i)))
	}
	groups.addValue([]byte("key"), value(`{"v":1}`))
	null := &Result{}
	null.addValue([]byte("key"), value(`null`))
	for _, want := range []*Result{r, groups, null} {
		var got Result
		if err := got.DecodePeer(want.AppendPeer(nil)); err != nil || !reflect.DeepEqual(got.Accumulator, want.Accumulator) || !bytes.Equal(got.AppendPeer(nil), want.AppendPeer(nil)) {
			t.Errorf("a result with %d groups came back differently: %v", len(want.Partial), err)
		}
	}
}

func TestDamagedMessages(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 8))
	for _, whole := range [][]byte{sampleRequest().AppendPeer(nil), sampleResult().AppendPeer(nil)} {
		for n := range whole {
			if new(Request).DecodePeer(whole[:n]) == nil || new(Result).DecodePeer(whole[:n]) == nil {
				t.Errorf("%d bytes of %d are accepted", n, len(whole))
			}
		}
		for range 20_000 {
			damaged := slices.Clone(whole)
			for range 1 + random.IntN(3) {
				damaged[random.IntN(len(damaged))] = byte(random.Uint32())
			}
			decodeAll(t, damaged)
		}
	}
}

func FuzzMessages(f *testing.F) {
	f.Add(sampleRequest().Span.AppendPeer(nil))
	f.Add(sampleRequest().AppendPeer(nil))
	f.Add(sampleResult().AppendPeer(nil))
	f.Fuzz(decodeAll)
}

// decodeAll checks that the bytes are rejected, or survive a round trip.
func decodeAll(t *testing.T, b []byte) {
	var span, spanAgain Span
	if span.DecodePeer(b) == nil && (spanAgain.DecodePeer(span.AppendPeer(nil)) != nil || !reflect.DeepEqual(span, spanAgain)) {
		t.Errorf("%+v came back as %+v", span, spanAgain)
	}
	var q, again Request
	if q.DecodePeer(b) == nil && (again.DecodePeer(q.AppendPeer(nil)) != nil || !bytes.Equal(q.AppendPeer(nil), again.AppendPeer(nil))) {
		t.Errorf("%+v came back as %+v", q, again)
	}
	_ = new(Result).DecodePeer(b)
}

// A document may have 16 MiB. One that does not fit into the response is left for the next request.
func TestResultFitsInAFrame(t *testing.T) {
	text := func(n int) doc.Raw {
		return doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "s"), strings.Repeat("x", n))
	}
	docs := []api.Document{{ID: "a", Version: 1, Body: text(4<<20 - 200)}, {ID: "b", Version: 1, Body: text(16<<20 - 100)}}
	q := &Request{First: 10, Query: Query{Filter: must(query.ParseFilter(nil, query.Options{}))}}
	for i, want := range docs {
		r := must(RunOn(t.Context(), q, docs))
		if n := len(r.AppendPeer(nil)); len(r.Matches) != 1 || r.Matches[0].ID != want.ID || r.More != (i == 0) || r.Examined != 1 || n > api.MaxFrameBytes-1<<10 {
			t.Fatalf("request %d found %d documents in %d bytes, after %s, more: %t", i, len(r.Matches), n, r.After, r.More)
		}
		q.After = r.After
	}

	// A scan in sort order can resume only after the last match.
	a := Accumulator{First: 10, MaxBytes: defaultBytes}
	for _, d := range docs {
		a.add(Match{Position{ID: d.ID}, d})
		a.fitResponse()
	}
	if len(a.Matches) != 1 || a.Matches[0].ID != "a" || !a.Truncated || !a.Full() {
		t.Errorf("%d documents are kept, truncated: %t, full: %t; want the first", len(a.Matches), a.Truncated, a.Full())
	}
}
