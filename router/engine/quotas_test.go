package engine

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/routertest"
)

func (c *readCluster) setQuotas(q api.UserQuotas) {
	c.Place(placement.Command{SetSettings: &placement.SetSettings{Request: c.RequestID(), Settings: api.Settings{Quotas: q}}})
}

// Each way to create something charges the user, and not an administrator.
func TestRequestsAreCharged(t *testing.T) {
	c, ctx := withAdmin(t, routertest.NewFakeCluster(t, 1, 2)), t.Context()
	root := c.login("operator", "admin")
	c.setQuotas(api.UserQuotas{Collections: api.QuotaZero, Views: api.QuotaZero, Leases: api.QuotaZero, Transactions: api.QuotaZero})
	c.role("plain", api.Grant{Rights: api.RightRead | api.RightWrite | api.RightManage, On: "*"})
	bob := c.login("bob", "plain")
	c.put("source", map[string]string{"a": `{}`})
	alter := func(req api.AlterRequest) func(*Session) error {
		return func(s *Session) error {
			req.RequestID = c.RequestID()
			_, e := s.Alter(ctx, &req)
			return router.AsError(e)
		}
	}
	aggregate := func(stages string) func(*Session) error {
		return func(s *Session) error {
			req := &api.AggregateRequest{Collection: "source", Pipeline: routertest.Value(t, stages), Job: c.RequestID().String()}
			_, e := s.Aggregate(ctx, req, func(api.Message) error { return nil })
			return router.AsError(e)
		}
	}
	for name, request := range map[string]func(*Session) error{
		"create": alter(api.AlterRequest{Name: "created", Action: api.AlterCreate}),
		"clone":  alter(api.AlterRequest{Name: "cloned", Action: api.AlterClone, To: "source"}),
		"view":   alter(api.AlterRequest{Name: "view", Action: api.AlterCreateView, View: api.View{On: "source", Pipeline: routertest.Value(t, `[]`)}}),
		"$out":   aggregate(`[{"$out":"out"}]`),
		"$merge": aggregate(`[{"$merge":"merged"}]`),
		"first write": func(s *Session) error {
			did, err := s.Insert(ctx, BatchOptions{}, "written", []Insertion{{ID: "a", Body: doc.EmptyMap()}}, nil)
			if len(did.Failures) > 0 {
				return did.Failures[0].Err
			}
			return err
		},
		"hold": func(s *Session) error {
			_, e := s.Hold(ctx, &api.HoldRequest{Hold: c.RequestID(), Seconds: 60})
			return router.AsError(e)
		},
		"feed": func(s *Session) error {
			_, e := s.WatchByID(ctx, &api.WatchRequest{Collection: "source", Hold: c.RequestID(), Seconds: 60, Must: true}, 0)
			return router.AsError(e)
		},
		"held transaction": func(s *Session) error {
			_, e := s.SessionBegin(ctx, &api.SessionBeginRequest{})
			return router.AsError(e)
		},
		"interactive transaction": func(s *Session) error {
			tx, err := s.BeginInteractive(ctx, OperationID{Key: "session", Number: 1}, "", nil)
			if err == nil {
				tx.Release(ctx, true)
			}
			return err
		},
	} {
		if err := request(bob); api.CodeOf(err) != api.CodeQuotaExceeded || !strings.Contains(err.Error(), "quota") {
			t.Errorf("%s by a user: %v", name, err)
		}
		if err := request(root); err != nil {
			t.Errorf("%s by an administrator: %v", name, err)
		}
	}
}

func TestEndedTransactionsAreNotCharged(t *testing.T) {
	c, ctx := newReadCluster(t), t.Context()
	c.setQuotas(api.UserQuotas{Transactions: 1})
	for number := range int64(3) {
		held, e := c.ada.SessionBegin(ctx, &api.SessionBeginRequest{})
		c.expect(api.CodeOK, e)
		id := OperationID{Key: "session", Number: number}
		if _, err := c.ada.BeginInteractive(ctx, id, "", nil); api.CodeOf(err) != api.CodeQuotaExceeded {
			t.Fatalf("a second transaction: %v", err)
		}
		_, e = c.ada.SessionCommit(ctx, &api.SessionEndRequest{Transaction: held.Transaction})
		c.expect(api.CodeOK, e)
		tx, err := c.ada.BeginInteractive(ctx, id, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		tx.Release(ctx, false)
		if _, err := c.ada.CommitInteractive(ctx, id, ""); err != nil {
			t.Fatal(err)
		}
	}
}
