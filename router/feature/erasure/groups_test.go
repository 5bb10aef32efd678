package erasure

import (
	"testing"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
)

func FuzzStoredRequest(f *testing.F) {
	query := fsm.StoredQuery{Partition: 4, Epoch: 5, Collections: []placement.CollectionID{6}, Results: true, From: []byte{7}}
	routertest.FuzzPeerMessage(f, map[string]*storedRequest{"01020000000000000003040501060001" + "0107": {2, 3, query}})
}

func FuzzStoredResponse(f *testing.F) {
	item := fsm.Stored{Collection: 2, ID: "a", Time: 3, Body: []byte{0x80}}
	routertest.FuzzPeerMessage(f, map[string]*storedResponse{"010102016100000000000000030180" + "0107": {Items: []fsm.Stored{item}, Next: []byte{7}}})
}
