package commit

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router"
	. "github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/shardgroup"
	"github.com/impossibledb/idb/txn"
)

var peerTxn = txn.ID{Time: 1 << 40, Random: [16]byte{1, 2, 3, 15: 9}}

func FuzzTxnRead(f *testing.F) {
	FuzzPeerMessage(f, map[string]*txnRead{
		"010003078e02000001000000000001020300000000000000000000000009": {what: readDecision, group: 3, epoch: 7, coordinator: 270, id: peerTxn},
		"0101030702040101016100000000000000050101017002706102707a00000000000000060005000000": {what: readVerify, group: 3, epoch: 7, verify: []fsm.PartitionPart{{Partition: 4, Part: txn.Part{
			Reads: []txn.Read{{Collection: 1, ID: "a", At: 5}}, Ranges: []txn.Range{{Collection: 1, Prefix: "p", From: "pa", To: "pz", At: 6}},
		}}, {Partition: 5}}},
		"01020101000000000000000000":             {what: readList, group: 1, epoch: 1},
		"01020101000000000000000906010203000000": {what: readList, group: 1, epoch: 1, list: api.TxnListRequest{Time: 9, Random: peerTxn.Random[:6]}},
	})
}

// FuzzSteps: commands of a transaction for another node's group come through
// whole, and garbage is refused.
func FuzzSteps(f *testing.F) {
	for _, s := range []step{
		{x: &fsm.Txn{ID: peerTxn, Partition: 3, Epoch: 2, Prepare: &fsm.Prepare{CoordinatorPartition: 1, Deadline: 5, FirstAttempt: 4, Part: txn.Part{Reads: []txn.Read{{Collection: 1, ID: "a"}}}}}, born: 4, free: true},
		{x: &fsm.Txn{ID: peerTxn, Partition: 3, Epoch: 2, Resolve: &fsm.Resolve{Commit: true, At: 9}}, later: true},
	} {
		b, err := fsm.AppendEntry(stepsHead(7, &s, 99), []fsm.Command{{Txn: s.x}})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		id, now, steps, e := decodeStepsBody(b)
		if e != nil || len(steps) == 0 {
			return
		}
		commands := make([]fsm.Command, len(steps))
		for i, s := range steps {
			commands[i].Txn = s.x
		}
		b, err := fsm.AppendEntry(stepsHead(id, steps[0], now), commands)
		if err != nil {
			t.Fatal(err)
		}
		sameID, same, again, e := decodeStepsBody(b)
		if e != nil || sameID != id || same != now || !reflect.DeepEqual(again, steps) {
			t.Fatalf("%d %+v came back as %d %+v, %v", id, steps, sameID, again, e)
		}
	})
}

// FuzzStepAnswers: what became of them comes back as it was.
func FuzzStepAnswers(f *testing.F) {
	r := &Committer{Router: router.New(router.Options{})}
	steps := []*step{
		{answer: txn.Response{State: txn.Prepared, At: 7}},
		{err: &shardgroup.YieldError{Holder: peerTxn}},
		{err: &api.Error{Code: api.CodeStaleEpoch, Message: "routed by an old map", Epoch: 3}},
		{answer: txn.Response{State: txn.VotedNo, Conflict: &txn.Conflict{Code: api.CodeTxnConflict, Collection: 1, ID: "a", Holder: peerTxn}}},
	}
	f.Add(r.appendSteps([]byte{router.PeerVersion}, steps), 4)
	f.Add([]byte{router.PeerVersion}, 1)
	f.Fuzz(func(t *testing.T, b []byte, n int) {
		empty := func() []*step {
			all := make([]*step, max(0, min(n, 100)))
			for i := range all {
				all[i] = &step{}
			}
			return all
		}
		got := empty()
		if decodeSteps(b, got) != nil {
			return
		}
		again := empty()
		if err := decodeSteps(r.appendSteps([]byte{router.PeerVersion}, got), again); err != nil || fmt.Sprint(describeSteps(again)) != fmt.Sprint(describeSteps(got)) {
			t.Fatalf("%v came back as %v, %v", describeSteps(got), describeSteps(again), err)
		}
	})
}

func describeSteps(steps []*step) (out []string) {
	for _, s := range steps {
		text := fmt.Sprintf("%+v %v", s.answer, s.err)
		if c := s.answer.Conflict; c != nil {
			s.answer.Conflict = nil // its address says nothing
			text = fmt.Sprintf("%+v %v %+v", s.answer, s.err, *c)
			s.answer.Conflict = c
		}
		out = append(out, text)
	}
	return out
}
