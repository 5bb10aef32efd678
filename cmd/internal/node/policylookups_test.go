package node

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/router/routertest"
)

func (s *securedDev) setPolicy(collection, body string) {
	s.t.Helper()
	_, err := s.admin.Collection(collection).SetAccessPolicy(s.t.Context(), json.RawMessage(body))
	s.must(err)
}

const listsPolicy = `{"version": 2, "lookups": {"lists": {"from": "members", "where": {"user": "$$user.id"}, "select": "list"}},
	"roles": {"ada": {"read": {"list": {"$in": "$$lookup.lists"}}}}}`

func TestMembershipEndsOnEachProtocol(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	ada := s.user("ada", client.Grant{Rights: api.RightRead | api.RightWrite, On: "items"})
	for i := range 9 {
		s.put("items", fmt.Sprint(i), client.D{"list": i % 3})
	}
	for list := range 2 {
		s.put("members", fmt.Sprint(list), client.D{"user": "ada", "list": list})
	}
	s.setPolicy("items", listsPolicy)
	_, read := ada.Collection("items").Get(ctx, "0")
	_, write := ada.Collection("items").Put(ctx, "0", client.D{"list": 0})
	if !strings.Contains(fmt.Sprint(read), "policy of its own") || !strings.Contains(fmt.Sprint(write), "policy of its own") {
		t.Errorf("with unprotected memberships: %v; %v", read, write)
	}
	s.setPolicy("members", `{"version": 2, "roles": {}}`)
	why := client.AccessQuery{Operation: api.AccessRead, Collection: "items"}
	if d, err := ada.CheckAccess(ctx, why); err != nil || strings.Contains(fmt.Sprint(d.Rules), "[0,1]") {
		t.Errorf("access why shows memberships that the user may not read: %+v, %v", d, err)
	}
	before := s.admin.Now()

	do := s.mongo("ada")
	web := newAPIClient(t, s.Nodes()[0], "Authorization: Basic "+base64.StdEncoding.EncodeToString([]byte("ada:p")))
	live := ada.Live()
	defer live.Close()
	q := live.Find("items", client.D{})
	expect := func(want int) {
		t.Helper()
		for len(q.Documents()) != want {
			_, err := live.Next(ctx)
			s.must(err)
		}
		for _, options := range [][]client.ReadOption{nil, {client.AtTimestamp(before)}} {
			if n, err := ada.Collection("items").CountWhere(ctx, client.D{}, options...); err != nil || int(n) != want {
				t.Errorf("a count: %d, %v, want %d", n, err, want)
			}
		}
		if got := do(`{"aggregate":"items","pipeline":[{"$count":"n"}],"cursor":{},"$db":"idb"}`); !strings.Contains(got, fmt.Sprintf(`"n":%d`, want)) {
			t.Errorf("an aggregation: %s, want %d", got, want)
		}
	}
	expect(6)
	web.want(`GET items/documents/1`, `200 …"list":1…`)
	cursor := getMoreOf(t, do(`{"find":"items","batchSize":1,"$db":"idb"}`), "items")
	changes := getMoreOf(t, do(`{"aggregate":"items","pipeline":[{"$changeStream":{}}],"cursor":{},"$db":"idb"}`), "items")

	_, err := s.admin.Collection("members").Delete(ctx, "1")
	s.must(err)
	expect(3)
	web.want(`GET items/documents/1`, `404 …`)
	web.want(`PUT items/documents/new {"list":1}`, `403 …access policy…`)
	if got := do(cursor); strings.Contains(got, `"list":1`) {
		t.Errorf("an open cursor: %s", got)
	}
	if got := do(`{"insert":"items","documents":[{"list":0},{"list":1}],"$db":"idb"}`); !strings.Contains(got, `"n":1`) || !strings.Contains(got, `"code":13`) {
		t.Errorf("inserts: %s", got)
	}

	// The change stream also survives new rules.
	s.setPolicy("items", strings.Replace(listsPolicy, `"read"`, `"hidden": ["note"], "read"`, 1))
	s.put("items", "1", client.D{"list": 1, "text": "secret"})
	s.put("items", "0", client.D{"list": 0, "note": "secret", "text": "last"})
	var events string
	routertest.Until(t, "the last event arrives", func() bool {
		events += do(changes)
		return strings.Contains(events, "last") || strings.Contains(events, "errmsg")
	})
	if strings.Contains(events, "secret") || strings.Contains(events, "errmsg") {
		t.Errorf("the change stream: %s", events)
	}
}

func TestHiddenEventDoesNotBlockItsStream(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	ada := s.user("ada", client.Grant{Rights: api.RightRead | api.RightWrite, On: "events"}).Streams("events")
	s.must(s.admin.CreateStreams(ctx, "events"))
	s.setPolicy("events", `{"version": 2, "roles": {"ada": {"read": {"type": "open"}}}}`)
	_, err := s.admin.Streams("events").Append(ctx, "s", 0, client.NewEvent{Type: "open"}, client.NewEvent{Type: "internal"})
	s.must(err)
	if got, err := ada.Append(ctx, "s", 1, client.NewEvent{Type: "open"}); err != nil || got.Version != 3 {
		t.Errorf("after the last visible event: %+v, %v", got, err)
	}
	if _, err := ada.Append(ctx, "s", 1, client.NewEvent{Type: "open"}); !errors.Is(err, client.ErrVersionConflict) {
		t.Errorf("after an earlier event: %v", err)
	}
}

func TestDeniedWriteIsAuditedOnce(t *testing.T) {
	t.Parallel()
	s, ctx := startSecured(t), t.Context()
	s.user("ada", client.Grant{Rights: api.RightRead | api.RightWrite, On: "items"})
	s.put("items", "first", client.D{})
	s.setPolicy("items", `{"version": 2, "roles": {"ada": {"read": {"owner": "$$user.id"}}}}`)
	s.must(s.admin.SetAudit(ctx, "items", api.AuditWrites))
	do := s.mongo("ada")
	const session = `"lsid":{"id":{"$uuid":"00000000-0000-4000-8000-000000000001"}},"txnNumber":{"$numberLong":"1"}`
	do(`{"insert":"items","documents":[{"_id":7}],` + session + `,"$db":"idb"}`)
	do(`{"find":"last","$db":"idb"}`)

	var denials []audit.Stored
	routertest.Until(t, "the last denial is recorded", func() bool {
		denials = slices.DeleteFunc(auditLog(t, s.admin), func(r audit.Stored) bool { return r.Code != api.CodeNotAllowed })
		return slices.ContainsFunc(denials, func(r audit.Stored) bool { return r.Action == "find" })
	})
	if len(denials) != 2 || !slices.ContainsFunc(denials, func(r audit.Stored) bool { return r.ID == client.ID(7) }) {
		t.Errorf("%+v", denials)
	}
}
