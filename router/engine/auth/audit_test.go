package auth

import (
	"encoding/hex"
	"testing"

	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
)

// FuzzAuditRequest also checks that the request cannot carry other commands into a group's log.
func FuzzAuditRequest(f *testing.F) {
	encode := func(commands ...fsm.Command) []byte {
		body, err := fsm.AppendEntry([]byte{1, 3}, commands) // version, group
		if err != nil {
			f.Fatal(err)
		}
		return body
	}
	record := fsm.Command{Audit: &fsm.Audit{Records: []audit.Record{{Time: 1, Kind: 1, Action: "get", Collection: "c", ID: "a"}}}}
	for _, body := range [][]byte{encode(record, record), encode(fsm.Command{EndLease: &fsm.EndLease{Why: fsm.LeaseDone}})} {
		if router.Decode(body, new(auditRequest)) == nil {
			f.Errorf("%x is accepted", body)
		}
	}
	routertest.FuzzPeerMessage(f, map[string]*auditRequest{hex.EncodeToString(encode(record)): {3, []fsm.Command{record}}})
}
