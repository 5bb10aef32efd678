package feature_test

import (
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
)

// A statement is attempted twice before it fails. The audit log delays repetitions for a minute.
func TestRejectedStatementIsAuditedOnce(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.Place(placement.Command{SetAudit: &placement.SetAudit{Request: c.RequestID(), Collection: "tasks", Audit: api.AuditWrites}})
		insertion := engine.Insertion{ID: "a", Key: c.value(`"a"`), Body: c.value(`{"owner":"bob"}`)}
		for statements := uint64(1); statements <= 2; statements++ {
			options := engine.BatchOptions{Retry: &engine.OperationID{Key: "session", Number: int64(statements)}}
			result, err := c.ada.Insert(t.Context(), options, "tasks", []engine.Insertion{insertion}, nil)
			if err != nil || len(result.Failures) != 1 {
				t.Errorf("the insert: %+v, %v", result, err)
			}
			time.Sleep(3 * time.Minute)
			var denials uint64
			for rest := c.Places.Audit(1, 1<<20).Records; len(rest) > 0; {
				var stored audit.Stored
				if stored, rest, err = audit.ReadStored(rest); err != nil {
					t.Fatal(err)
				}
				if stored.Kind == audit.Write && stored.Code == api.CodeNotAllowed {
					denials += max(stored.Times, 1)
				}
			}
			if denials != statements {
				t.Errorf("%d statements have %d denials in the audit log", statements, denials)
			}
		}
	})
}
