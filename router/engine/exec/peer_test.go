package exec

import (
	"encoding/hex"
	"testing"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
)

// FuzzLeaseRequest also checks that the request cannot carry other commands into a group's log.
func FuzzLeaseRequest(f *testing.F) {
	encode := func(commands ...fsm.Command) []byte {
		body, err := fsm.AppendEntry([]byte{1, 3}, commands) // version, group
		if err != nil {
			f.Fatal(err)
		}
		return body
	}
	end := fsm.Command{EndLease: &fsm.EndLease{Why: fsm.LeaseDone}}
	for _, body := range [][]byte{encode(end, end), encode(fsm.Command{TrimAudit: &fsm.TrimAudit{To: 1}})} {
		if router.Decode(body, new(leaseRequest)) == nil {
			f.Errorf("%x is accepted", body)
		}
	}
	routertest.FuzzPeerMessage(f, map[string]*leaseRequest{hex.EncodeToString(encode(end)): {3, []fsm.Command{end}}})
}

func FuzzResolvedTime(f *testing.F) {
	routertest.FuzzPeerMessage(f, map[string]*resolvedTime{"011122334455667788ac02": {Time: 0x1122334455667788, Index: 300}})
}
