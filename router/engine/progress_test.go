package engine

import (
	"testing"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
)

func FuzzProgressRequest(f *testing.F) {
	routertest.FuzzPeerMessage(f, map[string]*progressRequest{"0103070201ac02": {3, 7, []placement.IndexID{1, 300}}})
}
