package branch

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
)

// A submitter chooses the request ID, so it must not decide the names of the temporary copies.
func TestBranchesOfOneRequestIDShareNoCopies(t *testing.T) {
	args, _ := doc.Form2.Marshal(api.BranchArgs{Name: "trial", Collections: []string{"items"}})
	names := map[string]bool{}
	for _, id := range []string{"mine", "theirs"} {
		b, err := newBranching(&engine.Job{ID: id, Key: "of one request ID", Args: args})
		if err != nil {
			t.Fatal(err)
		}
		names[b.temporary("items")] = true
	}
	if len(names) != 2 {
		t.Errorf("both jobs fill %v", names)
	}
}
