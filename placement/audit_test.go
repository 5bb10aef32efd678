package placement

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/txn/hlc"
)

// auditRig is a machine of a cluster with two groups.
type auditRig struct {
	t     *testing.T
	m     *Machine
	index uint64
}

func newAuditRig(t *testing.T) *auditRig {
	r := &auditRig{t: t, m: NewMachine()}
	r.do(Command{InitCluster: &InitCluster{
		ClusterID: "c", Members: []NodeID{"n1"}, Nodes: []Node{{ID: "n1", Level: Level2}},
		Groups: []Group{{ID: 1, Replicas: []NodeID{"n1"}}, {ID: 2, Replicas: []NodeID{"n1"}}}, Owners: []GroupID{1, 2},
	}})
	r.do(Command{Raise: &Raise{To: Level2}})
	r.do(Command{CreateCollection: &CreateCollection{Request: api.RequestID{Time: 1}, Name: "users"}})
	return r
}

func (r *auditRig) do(c Command) *Result {
	r.t.Helper()
	r.index++
	res, err := r.m.Apply(r.index, c.Encode())
	if err != nil {
		r.t.Fatal(err)
	}
	return res
}

// log is the chain in words, and what is wrong with it.
func (r *auditRig) log() (out []string) {
	r.t.Helper()
	page := r.m.Audit(1, 1<<30)
	v := audit.NewVerifier("placement", audit.Head{Number: page.Kept, Hash: audit.Hash(page.KeptHash)})
	for rest := page.Records; len(rest) > 0; {
		s, more, err := audit.ReadStored(rest)
		if err != nil {
			r.t.Fatal(err)
		}
		v.Add(&s)
		out = append(out, strings.TrimSpace(fmt.Sprintf("%s %s: %s %s %s", s.By.User(), s.Code, s.Action, s.Collection, s.Detail)))
		rest = more
	}
	for _, f := range v.End(audit.Head{Number: page.Last, Hash: audit.Hash(page.LastHash)}) {
		out = append(out, f.String())
	}
	return out
}

// TestAudit: a command with a principal is recorded once, with its outcome and without secrets.
func TestAudit(t *testing.T) {
	r := newAuditRig(t)
	by := audit.NewBy("ada", "10.0.0.1", "idb")
	drop := Command{DropCollection: &DropCollection{Request: api.RequestID{Time: 2}, Name: "users"}, By: by, At: 5}
	key := make([]byte, 32)
	for i, c := range []Command{
		drop, drop, // a retry
		{DropCollection: &DropCollection{Request: api.RequestID{Time: 3}, Name: "nothing"}, By: by},
		{SetAccess: &SetAccess{AccessRequest: api.AccessRequest{
			RequestID: api.RequestID{Time: 4}, Change: api.AccessCreateUser, User: api.User{Name: "eve", Roles: []string{"admin"}},
			Credentials: api.Credentials{Salt: []byte("SECRET"), Iterations: 5000, StoredKey: key, ServerKey: key},
		}, Nodes: NodeLogin{Password: "SECRET"}}, By: by},
		{FinishDrop: &FinishDrop{Collection: 1, Group: 1}}, // no principal
		{Record: &Record{Node: "n2", Batch: 7, Records: []audit.Record{{Kind: audit.Login, Action: "login", By: by}}}},
		{Record: &Record{Node: "n2", Batch: 7, Records: []audit.Record{{Kind: audit.Login, Action: "login", By: by}}}},
		{Record: &Record{Node: "n1", Batch: 1, Records: []audit.Record{{Kind: audit.Refusal, Action: "get", Collection: "users", By: by, Code: api.CodeNotAllowed}}}},
	} {
		if r.do(c); i == 5 { // a member that joins goes on with the same chain
			b, err := r.m.Snapshot()
			if err != nil {
				t.Fatal(err)
			}
			before := r.m.audit
			if r.m = NewMachine(); r.m.Restore(b) != nil || !reflect.DeepEqual(r.m.audit, before) {
				t.Fatalf("restored %+v, want %+v", r.m.audit, before)
			}
		}
	}
	want := []string{
		"ada ok: drop collection users",
		"ada collection_not_found: drop collection nothing",
		"ada ok: create user  eve, roles [admin]",
		"ada ok: login",
		"ada not_allowed: get users",
	}
	if got := r.log(); !reflect.DeepEqual(got, want) {
		t.Errorf("recorded\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// TestAuditRetention: the oldest records go by size and age, and the rest can still be verified.
func TestAuditRetention(t *testing.T) {
	r := newAuditRig(t)
	r.do(Command{SetSettings: &SetSettings{Request: api.RequestID{Time: 2}, Settings: api.Settings{AuditBytes: 2000, AuditSeconds: 60}}})
	for i := range 100 {
		r.do(Command{Record: &Record{Node: "n1", Batch: uint64(i + 1), Records: []audit.Record{{Time: uint64(hlc.FromMillis(int64(i * 1000))), Detail: fmt.Sprint(i)}}}})
	}
	if got := r.log(); len(got) < 20 || len(got) > 40 || !strings.HasSuffix(got[len(got)-1], " 99") {
		t.Errorf("%d records are left: %q", len(got), got)
	}
	// A clock that is ahead by years makes nothing old. Elapsed time does.
	r.do(Command{SetSettings: &SetSettings{Request: api.RequestID{Time: 20}, Settings: api.Settings{AuditBytes: 1 << 20, AuditSeconds: 60}}})
	years := uint64(hlc.FromMillis(20 * 365 * 24 * 3600 * 1000))
	before := len(r.log())
	for i, step := range []struct {
		elapsed uint64
		left    int
	}{{30, before + 1}, {30, before + 2}, {60, before + 3}, {89, before + 4}, {90, 5}, {91, 6}, {120, 5}, {400, 2}} {
		r.do(Command{AgeAudit: &AgeAudit{step.elapsed}})
		r.do(Command{Record: &Record{Node: "n1", Batch: uint64(101 + i), Records: []audit.Record{{Time: years}}}})
		if got := r.log(); len(got) != step.left {
			t.Errorf("after %d s %d records are left, want %d", step.elapsed, len(got), step.left)
		}
	}
	if s := r.m.View().Settings; s.AuditBytes != 1<<20 || s.RetentionSeconds != DefaultRetentionSeconds {
		t.Errorf("settings are %+v", s)
	}
	r.do(Command{SetSettings: &SetSettings{Request: api.RequestID{Time: 3}, Settings: api.Settings{RetentionSeconds: 5}}}) // as released clients say it
	if s := r.m.View().Settings; s.AuditBytes != 1<<20 {
		t.Errorf("settings are %+v", s)
	}
}

// TestOpenPorts: a setting that would lock out every client is rejected.
func TestOpenPorts(t *testing.T) {
	r := newAuditRig(t)
	set := Command{SetSettings: &SetSettings{Request: api.RequestID{Time: 2}, Settings: api.Settings{OpenPorts: api.OpenPortsRefused}}}
	if res := r.do(set); res.Code != api.CodeBadRequest || !strings.Contains(res.Message, "there are no users") {
		t.Errorf("without users: %+v", res)
	}
	key := make([]byte, 32)
	r.do(Command{SetAccess: &SetAccess{AccessRequest: api.AccessRequest{
		RequestID: api.RequestID{Time: 3}, Change: api.AccessCreateUser, User: api.User{Name: "ada", Roles: []string{"admin"}},
		Credentials: api.Credentials{Salt: key, Iterations: 5000, StoredKey: key, ServerKey: key},
	}}})
	set.SetSettings.Request.Time = 4
	if res := r.do(set); res.Code != api.CodeOK || r.m.View().Settings.OpenPorts != api.OpenPortsRefused {
		t.Errorf("with one: %+v", res)
	}
}

// TestAuditOfCollections: groups receive what they must audit, with a new epoch.
func TestAuditOfCollections(t *testing.T) {
	r := newAuditRig(t)
	before := r.m.View().Epoch
	r.do(Command{SetAudit: &SetAudit{Request: api.RequestID{Time: 2}, Collection: "users", Audit: api.AuditWrites}})
	v := r.m.View()
	if v.Epoch != before+1 || !v.Audits() {
		t.Errorf("epoch %d after %d, audits %v", v.Epoch, before, v.Audits())
	}
	have := &Replica{Level: Level2, Owned: 1, Indexes: func(CollectionID) IndexSet { return IndexSet{} }}
	steps, _ := v.indexSteps(1, have)
	if len(steps) != 1 || !steps[0].Set || steps[0].Audited != "users" || steps[0].Epoch != v.Epoch {
		t.Fatalf("g1 is to do %+v", steps)
	}
	heard := IndexSet{At: steps[0].At}
	have.Indexes = func(CollectionID) IndexSet { return heard }
	for g := GroupID(1); g <= 2; g++ {
		if steps, _ = r.m.View().indexSteps(g, have); len(steps) != 1 || len(steps[0].Heard) != 1 {
			t.Fatalf("%s has to say %+v", g, steps)
		}
		r.do(Command{IndexHeard: &IndexHeard{Collection: 1, Group: g, At: steps[0].At}})
	}
	if c, _ := r.m.View().Collection("users"); len(c.Unheard) != 0 || c.Info().Audited != api.AuditWrites {
		t.Errorf("the collection is %+v", c)
	}
	b, err := r.m.Snapshot()
	if other := NewMachine(); err != nil || other.Restore(b) != nil || !bytes.Equal(encodeState(other.View().State), encodeState(r.m.View().State)) {
		t.Errorf("restored %+v, %v", other.View().State, err)
	}
	r.do(Command{SetAudit: &SetAudit{Request: api.RequestID{Time: 3}, Collection: "users"}})
	if steps, _ = r.m.View().indexSteps(1, have); len(steps) != 1 || steps[0].Audited != "" || r.m.View().Epoch != v.Epoch {
		t.Errorf("after the end g1 is to do %+v", steps)
	}
}

// The audit record of a change has its details. A user who may choose an identity provider can admit any user.
func TestAuditSaysWhat(t *testing.T) {
	r := newAuditRig(t)
	r.do(Command{UpsertNode: &UpsertNode{Node: Node{ID: "n1", Level: Level3}}})
	by := audit.NewBy("ada", "10.0.0.1", "idb")
	request := uint64(10)
	access := func(a api.AccessRequest) Command {
		request++
		a.RequestID = api.RequestID{Time: request}
		return Command{SetAccess: &SetAccess{AccessRequest: a}, By: by}
	}
	corp := api.Provider{Name: "corp", Issuer: "https://login.example.com", Audience: "idb", Roles: []api.GroupRole{{Group: "staff", Role: "admin"}}}
	for _, c := range []struct {
		do   Command
		want string
	}{
		{Command{Raise: &Raise{To: Level3}, By: by}, "raise the cluster level  3"},
		{access(api.AccessRequest{Change: api.AccessSetProvider, Provider: corp}), "change provider  corp at https://login.example.com, staff gets admin"},
		{access(api.AccessRequest{Change: api.AccessDropProvider, Provider: corp}), "drop provider  corp"},
		{access(api.AccessRequest{Change: api.AccessSetRole, Role: api.Role{Name: "us", Grants: []api.Grant{{Rights: api.RightRead, On: "orders", Prefix: "US/"}}}}), `change role  us, read on orders (US/…)`},
		{access(api.AccessRequest{Change: api.AccessDropRole, Role: api.Role{Name: "us"}}), "drop role  us"},
		{access(api.AccessRequest{Change: api.AccessRestore}), "restore users  0 users, 0 roles, 0 providers"},
		{Command{SetGroups: &SetGroups{Request: api.RequestID{Time: 100}, Epoch: r.m.View().Epoch, Gone: []GroupID{2}}, By: by}, "change the number of shard groups  new [], to go [g2]"},
		{Command{StartMoves: &StartMoves{Request: api.RequestID{Time: 101}, Moves: []MoveOrder{{0, 1}, {1, 1}}}, By: by}, "move partitions  0 to g1, 1 to g1"},
		{Command{EndMove: &EndMove{Number: 1}, By: by}, "stop a move  1"},
	} {
		r.do(c.do)
		if all := r.log(); len(all) == 0 || !strings.HasSuffix(all[len(all)-1], c.want) {
			t.Errorf("want %q in %q", c.want, all)
		}
	}
}

// Until finalize, replicas of the released build apply the same entries, and must get the same audit chain.
func TestKeyCommandBelowLevel4(t *testing.T) {
	r := newAuditRig(t)
	c := Command{By: audit.NewBy("ada", "", "idb"), At: 1, SetAccess: &SetAccess{}}
	c.SetAccess.RequestID = api.RequestID{Time: 2}
	c.SetAccess.Change, c.SetAccess.User.Name = api.AccessRevokeKey, "key/a"
	result, log := r.do(c), r.log()
	if c.Requires() != Level4 || !strings.Contains(result.Message, "does not know the change") || !strings.HasSuffix(log[len(log)-1], ": change users") {
		t.Errorf("level %d, %+v, audit log %q", c.Requires(), result, log)
	}
}

// The leader adds a time marker every hour, so the default age spans far more of them than are kept.
func TestAuditRetentionOfMonths(t *testing.T) {
	const hour, days = 3600, 90
	r := &auditRig{t: t, m: NewMachine()}
	r.do(Command{InitCluster: &InitCluster{
		ClusterID: "c", Members: []NodeID{"n1"}, Nodes: []Node{{ID: "n1", Level: Level5}},
		Groups: []Group{{ID: 1, Replicas: []NodeID{"n1"}}}, Owners: []GroupID{1},
	}})
	for level := Level2; level <= Level5; level++ {
		r.do(Command{Raise: &Raise{To: level}})
	}
	for now := range uint64(3 * days * 24) {
		if now%24 == 0 {
			r.do(Command{Record: &Record{Node: "n1", Batch: now + 1, Records: []audit.Record{{Detail: "daily"}}}})
		}
		r.do(Command{AgeAudit: &AgeAudit{(now + 1) * hour}})
		kept, written := len(r.m.audit.list), int(now/24)+1
		if kept < min(written, days) || kept > days+4 {
			t.Fatalf("after %d hours, %d daily records are kept", now, kept)
		}
	}
}
