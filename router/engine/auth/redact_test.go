package auth

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// TestRedactedCommitErrors: a conflict names only a document that the user may read or has written.
func TestRedactedCommitErrors(t *testing.T) {
	v := new(placement.View)
	v.State = &placement.State{Roles: []api.Role{{Name: "us", Grants: []api.Grant{{Rights: api.RightRead, On: "orders", Prefix: "US/"}}}}}
	s := Scope{view: v, user: &placement.User{User: api.User{Name: "ada", Roles: []string{"us"}}}}
	req := &api.CommitRequest{Collections: []api.TxnCollection{{Name: "orders", Searches: make([]api.TxnSearch, 1), Writes: []api.WriteItem{{ID: "DE/1"}}}}}
	for id, named := range map[string]bool{"US/1": true, "DE/1": true, "DE/10": false, "FR/1": false} {
		e := api.Refuse(api.CodeTxnConflict, "%s: is held by transaction 1", router.Subject{Collection: "orders", ID: id})
		if got := RedactCommit(s, req, e); got.Code != e.Code || strings.Contains(got.Message, id) != named {
			t.Errorf("%s: %v", id, got)
		}
	}
}
