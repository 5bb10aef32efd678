package tasks

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
)

func FuzzMoveRequest(f *testing.F) {
	commands := []fsm.Command{{Move: &fsm.Move{Number: 4, Partition: 5, Activate: &fsm.MoveActivate{Epoch: 6}}}}
	entry, err := fsm.AppendEntry(nil, commands)
	if err != nil {
		f.Fatal(err)
	}
	routertest.FuzzPeerMessage(f, map[string]*moveRequest{
		"010300" + hex.EncodeToString(entry): {3, movePropose, commands},
		"010301" + hex.EncodeToString(entry): {3, moveCheck, commands},
		"010302":                             {group: 3, what: moveHoldings},
	})
}

func TestMoveResponse(t *testing.T) {
	holdings := &placement.Holdings{Epoch: 7, LastMove: 8, Partitions: map[placement.PartitionID]placement.Holding{2: {Held: 1}, 300: {Held: 2, Number: 8}}}
	routertest.CheckPeerMessage(t, &moveResponse{holdings: holdings}, "01070802020100ac020208", func() *moveResponse {
		a := new(moveResponse)
		a.Expect(&moveRequest{what: moveHoldings})
		return a
	})
	routertest.CheckPeerMessage(t, &moveResponse{}, "01", func() *moveResponse { return new(moveResponse) })

	rejected, back := &moveResponse{rejection: api.Refuse(api.CodeUnavailable, "not yet")}, new(moveResponse)
	body, err := router.Encode(rejected)
	if err == nil {
		err = router.Decode(body, back)
	}
	if err != nil || !bytes.Equal(body, api.Append([]byte{1}, rejected.rejection)) || !reflect.DeepEqual(back, rejected) {
		t.Errorf("%x came back as %+v, %v", body, back, err)
	}
}
