package fsm

import (
	"errors"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// Before level 2 the leader keeps documents and IDs of the second form out of the log. What is invalid at every level
// is proposed, so that its rejection is stored.
func TestFits(t *testing.T) {
	r := newReplica(t, nil)
	deep := doc.Raw(strings.Repeat("\x91", 70) + "\x01")
	deep = append(doc.AppendString(doc.AppendMapHead(nil, 1), "a"), deep...)
	cases := []struct {
		id   string
		op   api.WriteOp
		body doc.Raw
		fits bool
	}{
		{"a", api.OpPut, body(t, `{"a":1,"b":2}`), true},
		{"a", api.OpPut, body2(t, `{"b":1,"a":2}`), false},
		{"a", api.OpInsert, body2(t, `{"__v":1}`), false},
		{"a", api.OpPut, deep, false},
		{"a", api.OpPut, doc.Raw{0xc1}, true},
		{typedIDs[0], api.OpDelete, nil, false},
		{"a", api.OpDelete, nil, true},
		{"a", api.OpUpdate, body(t, `{"$set":{"a":1}}`), true},
		{"a", api.OpUpdate, body2(t, `{"$set":{"__v":1}}`), false},
		{"a", api.OpUpsert, body2(t, `{"$set":{"b":1,"a":{"$numberLong":"1"}}}`), false},
		{"a", api.OpUpdate, body(t, `{"$bogus":{"a":1}}`), true},
	}
	for _, raised := range []bool{false, true} {
		for i, c := range cases {
			part := txn.Part{Writes: []txn.Write{{ID: c.id, Ops: []txn.Op{{Op: c.op, Body: c.body}}}}}
			for what, command := range map[string]Command{
				"write":   {Write: &Write{Item: api.WriteItem{ID: c.id, Op: c.op, Body: c.body}}},
				"prepare": {Txn: &Txn{Prepare: &Prepare{Part: part}}},
				"decide":  {Txn: &Txn{Decide: &Decide{Part: part}}},
				"commit":  {Txn: &Txn{Commit: &Commit{Parts: []PartitionPart{{0, part}}}}},
			} {
				err := r.CheckLevel(&command)
				var no *api.Error
				if (err == nil) != (c.fits || raised) || err != nil && (!errors.As(err, &no) || no.Code != api.CodeUnavailable) {
					t.Errorf("case %d, %s, raised %v: %v", i, what, raised, err)
				}
			}
		}
		r.mustApply(mustEntry(t, 1, Command{Raise: &Raise{To: placement.Level2}}))
	}
}
