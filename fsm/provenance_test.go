package fsm

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// provenances returns the provenance of the last change of each document after a time.
func (r *txnRig) provenances(after hlc.Timestamp) map[string]txn.Provenance {
	r.t.Helper()
	page, err := r.Changes(&ChangesQuery{Collection: 1, From: AfterChanges(after), To: hlc.Max})
	if err != nil {
		r.t.Fatal(err)
	}
	all := map[string]txn.Provenance{}
	for _, c := range page.Changes {
		all[c.ID] = c.Provenance
	}
	return all
}

func TestProvenanceOfWrites(t *testing.T) {
	r := raisedRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level3}})
	r.put(100, 0, "a", `{}`)
	if got, found := r.provenances(99)["a"]; !found || got != (txn.Provenance{}) {
		t.Errorf("level 3 recorded %+v", got)
	}
	r.do(0, Command{Raise: &Raise{To: placement.Level4}})
	for i, c := range []struct {
		op          api.WriteOp
		body, paths string
		want        txn.Provenance
	}{
		{api.OpPut, `{"n":1}`, "", txn.Provenance{Kind: txn.Replaced}},
		{api.OpUpdate, `{"$inc":{"n":1},"$push":{"l":1}}`, "", txn.Provenance{Kind: txn.Updated, Paths: "n\x00l.\x00"}},
		{api.OpUpdate, `{"$rename":{"n":"m"}}`, "", txn.Provenance{Kind: txn.Updated, Paths: "n\x00m\x00"}},
		{api.OpPut, `{"n":5}`, "n\x00", txn.Provenance{Kind: txn.Updated, Paths: "n\x00"}},
		{api.OpDelete, "", "", txn.Provenance{Kind: txn.Deleted}},
		{api.OpUpsert, `{"$inc":{"n":1}}`, "", txn.Provenance{Kind: txn.Inserted}},
	} {
		at := hlc.Timestamp(200 + i)
		w := &Write{Epoch: 1, Collection: 1, Paths: c.paths, Item: api.WriteItem{RequestID: request(uint64(at), 1), Op: c.op, ID: "a"}}
		if c.body != "" {
			w.Item.Body = body(t, c.body)
		}
		r.do(at, Command{Write: w})
		if got := r.provenances(at - 1)["a"]; got != c.want {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

// The operations of a transaction on one document make one provenance. It survives restarts and snapshots,
// first in the prepare record and then in the row.
func TestProvenanceOfTransactions(t *testing.T) {
	label := strings.Repeat("x", api.MaxLabelBytes)
	put := txn.Op{Op: api.OpPut, Body: body(t, `{}`), Order: 1}
	remove := txn.Op{Op: api.OpDelete, Order: 1 << 31}
	inc := txn.Op{Op: api.OpUpdate, Body: body(t, `{"$inc":{"n":1}}`), Order: 3}
	evaluated := txn.Op{Op: api.OpPut, Body: body(t, `{"m":1}`), Paths: "m\x00", Order: 4}
	cases := map[string]struct {
		ops  []txn.Op
		want txn.Provenance
	}{
		"new":       {[]txn.Op{put, inc}, txn.Provenance{Kind: txn.Inserted, Order: 1}},
		"updated":   {[]txn.Op{inc, inc, evaluated}, txn.Provenance{Kind: txn.Updated, Order: 3, Paths: "n\x00m\x00"}},
		"replaced":  {[]txn.Op{inc, put, evaluated}, txn.Provenance{Kind: txn.Replaced, Order: 3}},
		"deleted":   {[]txn.Op{inc, remove}, txn.Provenance{Kind: txn.Deleted, Order: 1 << 31}},
		"recreated": {[]txn.Op{remove, put}, txn.Provenance{Kind: txn.Replaced, Order: 1 << 31}},
	}
	for interruption := range 4 {
		r := raisedRig(t)
		r.do(0, Command{Raise: &Raise{To: placement.Level4}})
		part := txn.Part{Label: label}
		for id, c := range cases {
			if id != "new" {
				r.put(hlc.Timestamp(100+len(part.Writes)), 1, id, `{}`)
			}
			part.Writes = append(part.Writes, txn.Write{Collection: 1, ID: id, Ops: c.ops})
		}
		if a := r.step(200, Txn{ID: txnID(1), Partition: 1, Prepare: &Prepare{Deadline: 900, Part: part}}); a.State != txn.Prepared {
			t.Fatalf("%+v", a.Conflict)
		}
		r.replica = r.interrupted(interruption)
		r.step(300, Txn{ID: txnID(1), Partition: 1, Resolve: &Resolve{Commit: true, At: 300}})
		r.replica = r.interrupted(interruption)
		r.verify()
		got := r.provenances(299)
		for id, c := range cases {
			if c.want.Label = label; got[id] != c.want {
				t.Errorf("%s: %+v, want %+v", id, got[id], c.want)
			}
		}
	}
}

// An evaluated write applies only to its base. A conflict leaves its request ID free for the next attempt.
func TestEvaluatedWrite(t *testing.T) {
	r := raisedRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level3}})
	r.do(0, Command{Raise: &Raise{To: placement.Level4}})
	for i, c := range []struct {
		request uint64
		op      api.WriteOp
		base    hlc.Timestamp
		version uint64 // 0: a conflict
	}{
		{1, api.OpPut, 99, 0}, {1, api.OpPut, 0, 1}, {1, api.OpPut, 0, 1},
		{2, api.OpDelete, 0, 0}, {2, api.OpDelete, 99, 0}, {2, api.OpDelete, 101, 2},
		{3, api.OpPut, 101, 0}, {3, api.OpPut, 105, 0}, {3, api.OpPut, 0, 3},
	} {
		w := &Write{Epoch: 1, Collection: 1, Evaluated: true, Base: c.base, Item: api.WriteItem{RequestID: request(c.request, 1), Op: c.op, ID: "a"}}
		if c.op == api.OpPut {
			w.Item.Body = body(t, `{}`)
		}
		got := r.do(hlc.Timestamp(100+i), Command{Write: w}).Wire
		if got.Version != c.version || c.version == 0 && got.Error.Code != api.CodeTxnConflict {
			t.Errorf("step %d: %+v", i, got)
		}
	}
}
