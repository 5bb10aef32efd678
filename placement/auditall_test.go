package placement

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestAuditAll(t *testing.T) {
	const both = api.AuditReads | api.AuditWrites
	m, apply := indexed(t)
	n := uint64(10)
	id := func() api.RequestID { n++; return asked(n) }
	do := func(want api.Code, c Command) {
		t.Helper()
		if r := apply(c); r.Code != want {
			t.Fatalf("%+v: %v, want %v", c, r.Err(), want)
		}
		state := encodeState(m.View().State)
		back, err := decodeState(state)
		if err != nil || !bytes.Equal(encodeState(back), state) || back.Settings != m.View().Settings {
			t.Fatalf("the state does not survive its encoding: %v", err)
		}
		for c := range back.Collections.All() {
			if was, _ := m.View().CollectionByID(c.ID); c.Audit != was.Audit {
				t.Fatalf("%s: %+v was decoded as %+v", c.Name, was.Audit, c.Audit)
			}
		}
	}
	set := func(a api.AuditAll) Command {
		return Command{SetSettings: &SetSettings{Request: id(), Settings: api.Settings{AuditAll: a}}}
	}
	confirm := func() {
		for again := true; again; {
			again = false
			for c := range m.View().Collections.Unsettled() {
				for _, g := range c.Unheard {
					do(api.CodeOK, Command{IndexHeard: &IndexHeard{Collection: c.ID, Group: g, At: c.IndexesAt}})
					again = true
				}
			}
		}
	}
	expect := func(want map[string]AuditOf) {
		t.Helper()
		got := map[string]AuditOf{}
		for c := range m.View().Collections.All() {
			if got[c.Name] = c.Audit; c.Info().Audited != c.Audit.Own() {
				t.Errorf("%s: a backup would store %v", c.Name, c.Info().Audited)
			}
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("%+v, want %+v", got, want)
		}
	}
	if on := set(api.AuditAllOn); on.Requires() != Level4 {
		t.Error("older nodes would receive the setting")
	}
	do(api.CodeBadRequest, set(3))
	do(api.CodeOK, Command{SetAudit: &SetAudit{Request: id(), Collection: "c", Audit: api.AuditWrites}})
	do(api.CodeOK, Command{CreateCollection: &CreateCollection{Request: id(), Name: "dropped"}})
	do(api.CodeOK, Command{DropCollection: &DropCollection{Request: id(), Name: "dropped", Retain: true}})
	do(api.CodeOK, set(api.AuditAllOn))
	do(api.CodeOK, set(0))
	do(api.CodeOK, set(api.AuditAllOn))
	do(api.CodeOK, Command{CreateCollection: &CreateCollection{Request: id(), Name: "new", Implicit: true}})
	do(api.CodeOK, Command{CreateCollection: &CreateCollection{Request: id(), Name: api.TrafficRecords}})
	do(api.CodeOK, Command{Clone: &Clone{Request: id(), Name: "clone", Source: "c"}})
	all, reads := AuditOf{both, both, false}, AuditOf{both, api.AuditReads, false}
	expect(map[string]AuditOf{"c": reads, "dropped": all, "new": {both, both, true}, "clone": {both, api.AuditReads, true}, api.TrafficRecords: {}})
	confirm()
	do(api.CodeOK, Command{Rename: &Rename{Request: id(), Names: []NewName{{From: api.TrafficRecords, To: "renamed"}}}})
	confirm()
	expect(map[string]AuditOf{"c": reads, "dropped": all, "new": all, "clone": reads, "renamed": all})

	do(api.CodeBadRequest, Command{SetAudit: &SetAudit{Request: id(), Collection: "new"}})
	do(api.CodeBadRequest, Command{SetAudit: &SetAudit{Request: id(), Collection: "c", Audit: api.AuditReads}})
	do(api.CodeOK, Command{SetAudit: &SetAudit{Request: id(), Collection: "new", Audit: api.AuditWrites}})
	expect(map[string]AuditOf{"c": reads, "dropped": all, "new": reads, "clone": reads, "renamed": all})

	do(api.CodeOK, set(api.AuditAllOff))
	writes := AuditOf{Audited: api.AuditWrites}
	expect(map[string]AuditOf{"c": writes, "dropped": {}, "new": writes, "clone": writes, "renamed": {}})
	if got := strings.Join((&auditRig{t: t, m: m}).log(), "|"); got != "ok: audit all  on|ok: audit all  off" {
		t.Errorf("the log has %q", got)
	}
}
