package fsm

import (
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// A restored document keeps its version unless the ID has reached it, and is never created in the future.
func TestRestoredWrite(t *testing.T) {
	r := raisedRig(t)
	for to := placement.Level3; to <= placement.Level4; to++ {
		r.do(0, Command{Raise: &Raise{To: to}})
	}
	for _, c := range []struct{ version, created, wantVersion, wantCreated uint64 }{
		{7, 5, 7, 5},
		{3, 6, 8, 6},
		{20, 1 << 60, 20, 102},
	} {
		got := r.write(100, api.WriteItem{Op: api.OpPut, ID: "a", Body: body(t, `{}`), RestoreVersion: c.version, RestoreCreatedAt: c.created}).Wire
		if got.Error != nil || got.Version != c.wantVersion || got.CreatedAt != c.wantCreated {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

func TestRestoredOpRoundTrip(t *testing.T) {
	part := txn.Part{Writes: []txn.Write{{Collection: 1, ID: "a", Ops: []txn.Op{
		{Op: api.OpPut, Cond: api.CondAbsent, Body: body(t, `{}`), RestoreVersion: api.MaxRestoreVersion, RestoreCreatedAt: 1 << 63},
	}}}}
	var r txn.Reader
	r.B = txn.AppendPart(nil, &part)
	size := len(r.B)
	if back := r.Part(); r.End() != nil || !reflect.DeepEqual(back.Writes, part.Writes) || size > txn.PartLen(&part) {
		t.Errorf("%+v, %v, %d bytes", back, r.End(), size)
	}
}
