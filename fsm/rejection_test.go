package fsm

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// Of a command and its rejection, the first in the log decides the result of both.
func TestRejectionIsFinal(t *testing.T) {
	reason := &txn.Conflict{Code: api.CodeDocumentTooLarge, Collection: 1, ID: "a", Detail: "too many terms"}
	id, document := request(2000, 1), body(t, `{"n":1}`)
	part := txn.Part{Writes: []txn.Write{{Collection: 1, ID: "a", Ops: []txn.Op{{Op: api.OpPut, Body: document}}}}}
	item := api.WriteItem{Op: api.OpPut, ID: "a", Body: document, RequestID: id}
	step := func(x Txn) Command {
		x.ID, x.Partition, x.Epoch = txn.ID(request(2000, 2)), 1, 1
		return Command{Txn: &x}
	}
	commit, others := &Commit{Parts: []PartitionPart{{1, part}}}, []placement.PartitionID{2}
	for name, c := range map[string]Command{
		"write":               {Write: &Write{Partition: 1, Epoch: 1, Collection: 1, Item: item}},
		"prepare":             step(Txn{Prepare: &Prepare{CoordinatorPartition: 2, Part: part}}),
		"stage":               step(Txn{Prepare: &Prepare{CoordinatorPartition: 1, Participants: others, Part: part}}),
		"decide":              step(Txn{Decide: &Decide{Participants: others, Part: part}}),
		"commit":              step(Txn{Commit: commit}),
		"decide of a request": step(Txn{Decide: &Decide{Participants: others, Part: part}, Request: &Request{ID: id}}),
		"commit of a request": step(Txn{Commit: commit, Request: &Request{ID: id}}),
	} {
		t.Run(name, func(t *testing.T) {
			rejection := Rejection{Of: c, Reason: reason}
			reject := func(h *historian) Result {
				res, err := rejection.Result(h.do(rejection.Command())[0])
				if err != nil {
					t.Fatal(err)
				}
				return res
			}
			rejected, _ := indexedGroups(t)
			if ok, detail := outcomeOf(t, reject(rejected)); ok || detail != reason.Detail {
				t.Errorf("the rejection: succeeded %v, reason %q", ok, detail)
			}
			if ok, _ := outcomeOf(t, rejected.do(c)[0]); ok {
				t.Error("the command succeeds after its rejection")
			}

			applied, _ := indexedGroups(t)
			if ok, detail := outcomeOf(t, applied.do(c)[0]); !ok {
				t.Fatalf("the command fails: %s", detail)
			}
			if ok, _ := outcomeOf(t, reject(applied)); !ok {
				t.Error("the retry of an applied command is rejected")
			}
		})
	}
}

// outcomeOf reports whether a write or a step of a transaction has succeeded, and why not.
func outcomeOf(t *testing.T, res Result) (ok bool, detail string) {
	t.Helper()
	switch a := res.Txn; {
	case a == nil:
		return res.Wire.Error == nil, res.Detail
	case a.Write != nil:
		kept, err := RequestResult(a)
		if err != nil {
			t.Fatal(err)
		}
		return outcomeOf(t, kept)
	case a.Conflict != nil:
		return false, a.Conflict.Detail
	}
	return res.Txn.State == txn.Prepared || res.Txn.State == txn.Committed, ""
}
