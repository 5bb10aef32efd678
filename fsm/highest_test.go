package fsm

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// An insert finds its duplicate below the highest ID, in a partition that has arrived, and after the next insert.
func TestInsertAboveHighestID(t *testing.T) {
	a, b := indexedGroups(t)
	for _, id := range []string{"x", "z", "y"} {
		a.writeBody(1, api.OpInsert, id, `{}`)
	}
	b.writeBody(2, api.OpInsert, "b", `{}`)
	if len(a.highest) != 1 || len(b.highest) != 1 {
		t.Fatal("the highest ID of a new collection is not known")
	}
	insertAgain := func(h *historian, id string) {
		t.Helper()
		h.heads.reset()
		h.newest.Reset()
		h.now += 100
		epoch, _ := h.Owned()
		item := api.WriteItem{Op: api.OpInsert, ID: id, RequestID: request(h.now, h.now), Body: body(t, `{}`)}
		got := h.do(Command{Write: &Write{Partition: 1, Epoch: epoch, Collection: 1, Item: item}})[0].Wire.Error
		if got == nil || got.Code != api.CodeAlreadyExists {
			t.Errorf("a second insert of %s: %v", id, got)
		}
	}
	insertAgain(a, "z")
	x := beginTransfer(a, b, 1)
	x.fence()
	x.finish()
	insertAgain(b, "x")
	b.writeBody(2, api.OpInsert, "c", `{}`)
	insertAgain(b, "y")
}
