package fsm

import (
	"crypto/rand"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/txn"
)

// Rejection is the leader's decision not to propose a write, or a Prepare, Decide or Commit.
//
// An error alone would not do: an earlier attempt may have been applied, or may still arrive, and a vote must be
// final. So the leader proposes a command that records the rejection unless there is an outcome already, and
// returns whichever outcome holds.
type Rejection struct {
	Of     Command
	Reason *txn.Conflict
}

// Command returns the command to propose.
func (r Rejection) Command() Command {
	var t Txn
	var request *api.RequestID
	if w := r.Of.Write; w != nil {
		t = Txn{ID: txn.ID{Time: w.Item.RequestID.Time}, Partition: w.Partition, Epoch: w.Epoch}
		rand.Read(t.ID.Random[:])
		request = &w.Item.RequestID
	} else {
		step := r.Of.Txn
		t = Txn{ID: step.ID, Partition: step.Partition, Epoch: step.Epoch}
		if step.Request != nil {
			request = &step.Request.ID
		}
	}
	switch {
	case request != nil: // the write of one document, whose result is stored under its request ID
		t.Commit = &Commit{Parts: []PartitionPart{{Partition: t.Partition}}}
		t.Request = &Request{ID: *request, Rejected: &RejectedWrite{Code: r.Reason.Code, Detail: r.Reason.Detail}}
	case r.Of.Txn.Prepare != nil && r.Of.Txn.Prepare.CoordinatorPartition != t.Partition: // a participant votes no
		t.Poll = &Poll{Deny: true}
	default: // the coordinator partition aborts
		t.Push = &PushTxn{Abort: true}
	}
	return Command{Txn: &t}
}

// Result converts the result of Command into one of the rejected command.
func (r Rejection) Result(res Result) (Result, error) {
	if res.Txn == nil { // the group did not run it
		return res, nil
	}
	response := *res.Txn
	if r.Of.Write != nil {
		return writeResult(&r.Of.Write.Item, &response)
	}
	switch {
	case response.State == txn.Staged && r.Of.Txn.Prepare != nil: // the response to a repeated Prepare
		response.State, response.Participants = txn.Prepared, nil
	case response.Write == nil && (response.State == txn.VotedNo || response.State == txn.Aborted):
		response.Conflict = r.Reason
	}
	return Result{Txn: &response}, nil
}

// writeResult returns the result that is stored under a write's request ID.
func writeResult(item *api.WriteItem, response *txn.Response) (Result, error) {
	if response.Write == nil {
		return Result{Wire: api.WriteResult{Error: &api.Error{Code: api.CodeOutcomeExpired}}}, nil
	}
	res, err := RequestResult(response)
	if res.Wire.Error == nil && item.ReturnDoc && (item.Op == api.OpPut || item.Op == api.OpInsert) {
		res.Wire.Doc = item.Body
	}
	return res, err
}
