package feature_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/session"
)

// auditedRejections returns the rejected writes in the audit log as "ID code", one for each occurrence. The log delays
// repetitions for a minute, and omits the IDs of those that it merges.
func (c *guardedCluster) auditedRejections() (all []string) {
	time.Sleep(3 * time.Minute)
	for rest := c.Places.Audit(1, 1<<20).Records; len(rest) > 0; {
		stored, next, err := audit.ReadStored(rest)
		if err != nil {
			c.t.Fatal(err)
		}
		rest = next
		if stored.Kind == audit.Write {
			all = append(all, slices.Repeat([]string{fmt.Sprint(stored.ID, " ", int(stored.Code))}, int(max(stored.Times, 1)))...)
		}
	}
	return all
}

func TestRejectedWriteIsAuditedOnce(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.setPolicy("tasks", api.PolicySchema, `{"validator":{"n":{"$ne":-1}}}`)
		c.store("doc", `{"owner":"ada","u":"text"}`)
		c.Place(placement.Command{SetAudit: &placement.SetAudit{Request: c.RequestID(), Collection: "tasks", Audit: api.AuditWrites}})
		ctx := t.Context()
		valid, invalid, foreign := c.value(`{"owner":"ada"}`), c.value(`{"owner":"ada","n":-1}`), c.value(`{"owner":"bob"}`)
		byID, byFilter := c.value(`{"_id":"doc"}`), c.value(`{"u":"text"}`)
		violate, misfit := c.value(`{"$set":{"n":-1}}`), c.value(`{"$inc":{"u":1}}`)

		var number int64
		operation := func() engine.OperationID {
			number++
			return engine.OperationID{Key: "session", Number: number}
		}
		type batch func(engine.BatchOptions) (failed bool)
		insert := func(id string, body []byte) batch {
			return func(o engine.BatchOptions) bool {
				before, after := fmt.Sprint("before", number), fmt.Sprint("after", number)
				all := []engine.Insertion{{ID: before, Body: valid}, {Index: 1, ID: id, Body: body}, {Index: 2, ID: after, Body: valid}}
				describe := func(f engine.InsertFailure) *api.Error { return api.Refuse(router.CodeOf(f.Err), "rejected") }
				result, err := c.ada.Insert(ctx, o, "tasks", all, describe)
				return err != nil || len(result.Failures) > 0
			}
		}
		update := func(st engine.Statement, others int) batch {
			return func(o engine.BatchOptions) bool {
				st.Collection = "tasks"
				all := []engine.Statement{st}
				for i := range others {
					all = append(all, engine.Statement{Collection: "tasks", Insert: &engine.Insertion{ID: fmt.Sprint("other", number, "-", i), Body: valid}})
				}
				if st.Multi {
					o.Retry = nil
				}
				results, err := c.ada.Execute(ctx, o, all)
				return err != nil || results[0].Err != nil
			}
		}
		known := 0
		expect := func(name, id string, code api.Code) {
			t.Helper()
			all := c.auditedRejections()
			if want := fmt.Sprint(id, " ", int(code)); !slices.Equal(all[known:], []string{want}) {
				t.Errorf("%s: the audit log has %q, want %q", name, all[known:], want)
			}
			known = len(all)
		}

		for _, tc := range []struct {
			name string
			run  batch
			id   string
			code api.Code
		}{
			{"denied insert", insert("bad", foreign), "bad", api.CodeNotAllowed},
			{"invalid insert", insert("bad", invalid), "bad", api.CodeWriteRejected},
			{"duplicate", insert("doc", valid), "doc", api.CodeAlreadyExists},
			{"invalid update", update(engine.Statement{Filter: byID, Update: violate}, 0), "doc", api.CodeWriteRejected},
			{"invalid update in a batch", update(engine.Statement{Filter: byID, Update: violate}, 3), "doc", api.CodeWriteRejected},
			{"invalid update by filter", update(engine.Statement{Filter: byFilter, Update: violate}, 0), "doc", api.CodeWriteRejected},
			{"invalid update of many", update(engine.Statement{Filter: byFilter, Update: violate, Multi: true}, 0), "doc", api.CodeWriteRejected},
			{"failed update", update(engine.Statement{Filter: byID, Update: misfit}, 0), "doc", api.CodeQueryFailed},
			{"failed update by filter", update(engine.Statement{Filter: byFilter, Update: misfit}, 0), "", api.CodeQueryFailed},
		} {
			tc.run(engine.BatchOptions{Ordered: true, Retry: new(operation())})
			expect(tc.name+", ordered", tc.id, tc.code)
			tc.run(engine.BatchOptions{Retry: new(operation())})
			expect(tc.name+", unordered", tc.id, tc.code)

			tx, err := c.ada.BeginInteractive(ctx, operation(), "", nil)
			if err != nil {
				t.Fatal(err)
			}
			tx.Release(ctx, tc.run(engine.BatchOptions{Tx: tx}))
			_, _ = c.ada.CommitInteractive(ctx, tx.ID, "")
			expect(tc.name+", in a transaction", tc.id, tc.code)
		}

		_ = c.transact(c.ada, func(ctx context.Context, tx *session.Tx) error {
			_, err := tx.Write(ctx, "tasks", api.WriteItem{Op: api.OpPut, ID: "a", Body: valid}, api.WriteItem{Op: api.OpPut, ID: "b", Body: invalid})
			return err
		})
		expect("commit", "b", api.CodeWriteRejected)

		_ = c.transact(c.ada, func(ctx context.Context, tx *session.Tx) error {
			_, _ = tx.Write(ctx, "tasks", api.WriteItem{Op: api.OpUpdate, ID: "doc", Body: misfit})
			_, err := tx.Get(ctx, "tasks", "doc")
			return err
		})
		expect("read of a failed update", "doc", api.CodeUpdateFailed)

		held, e := c.ada.SessionBegin(ctx, &api.SessionBeginRequest{})
		if e != nil {
			t.Fatal(e)
		}
		malformed := api.WriteItem{Op: api.OpUpdate, ID: "doc", Body: c.value(`{"$nothing":{"u":1}}`)}
		_, _ = c.ada.SessionWrite(ctx, &api.SessionWriteRequest{Transaction: held.Transaction, Collection: "tasks", Items: []api.WriteItem{malformed}})
		expect("write in a transaction that the node holds", "doc", api.CodeBadUpdate)

		where := session.FilterWrite{Query: api.FindRequest{Collection: "tasks", Filter: byFilter, Update: misfit}}
		_, _ = c.ada.WriteWhere(ctx, &where)
		expect("a client's update by filter", "", api.CodeQueryFailed)
	})
}
