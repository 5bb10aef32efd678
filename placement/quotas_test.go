package placement

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// quotaCluster applies commands through their encoding. After each one the state must survive a snapshot.
type quotaCluster struct {
	*Machine
	t     *testing.T
	index uint64
}

func newQuotaCluster(t *testing.T, level Level) *quotaCluster {
	m, _ := journalled(t, level)
	c := &quotaCluster{Machine: m, t: t, index: 1}
	c.must("", c.access(api.AccessCreateUser, "root", "admin"))
	return c
}

func (c *quotaCluster) id() api.RequestID {
	c.index++
	return api.RequestID{Time: c.index}
}

func (c *quotaCluster) do(payer string, command Command) *Result {
	c.t.Helper()
	command.Payer = payer
	if command.SubmitJob != nil {
		command.SubmitJob.By = audit.NewBy(payer, "", "")
	}
	if command.SetConsumer != nil {
		command.SetConsumer.User = payer
	}
	r, err := c.Apply(c.id().Time, command.Encode())
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

func (c *quotaCluster) must(payer string, command Command) {
	c.t.Helper()
	if r := c.do(payer, command); r.Code != api.CodeOK {
		c.t.Fatalf("%s: %v", payer, r.Err())
	}
}

func (c *quotaCluster) rejects(payer string, command Command, want string) {
	c.t.Helper()
	before := c.View().Catalog
	if r := c.do(payer, command); r.Code == api.CodeOK || !strings.Contains(r.Message, want) || c.View().Catalog != before {
		c.t.Fatalf("%s: %v, want %q", payer, r.Err(), want)
	}
}

func (c *quotaCluster) restart() {
	snapshot, _ := c.Snapshot()
	c.Machine = NewMachine()
	if err := c.Restore(snapshot); err != nil {
		c.t.Fatal(err)
	}
}

func (c *quotaCluster) setQuotas(q api.UserQuotas) {
	c.must("", Command{SetSettings: &SetSettings{Request: c.id(), Settings: api.Settings{Quotas: q}}})
}

func (c *quotaCluster) access(change api.AccessChange, name string, roles ...string) Command {
	req := api.AccessRequest{RequestID: c.id(), Change: change, User: api.User{Name: name, Roles: roles}}
	req.Credentials = api.Credentials{Salt: []byte("salt"), Iterations: 4096, StoredKey: make([]byte, 32), ServerKey: make([]byte, 32)}
	if change == api.AccessSetRole || change == api.AccessDropRole {
		req.User, req.Role = api.User{}, api.Role{Name: name}
	}
	return Command{SetAccess: &SetAccess{AccessRequest: req}}
}

func (c *quotaCluster) collection(name string) Command {
	return Command{CreateCollection: &CreateCollection{Request: c.id(), Name: name}}
}

func (c *quotaCluster) view(name, on string, bytes int) Command {
	return Command{SetView: &SetView{Request: c.id(), View: api.View{Name: name, On: on, Pipeline: make([]byte, bytes)}}}
}

func (c *quotaCluster) consumer(action api.ConsumersAction, name string, bytes int) Command {
	return Command{SetConsumer: &SetConsumer{Request: c.id(), Action: action, Consumer: Consumer{Name: name, Spec: make([]byte, bytes)}}}
}

func (c *quotaCluster) job(id, kind string) Command {
	return Command{SubmitJob: &SubmitJob{Job: Job{ID: id, Kind: kind, Run: c.id()}}}
}

func TestEachQuotaIsEnforced(t *testing.T) {
	c := newQuotaCluster(t, Level5)
	c.setQuotas(api.UserQuotas{Collections: 2, Views: 2, Users: 2, Roles: 2, Consumers: 2, Jobs: 2})
	for _, kind := range []struct {
		name           string
		create, remove func(name string) Command
	}{
		{"collections", c.collection, func(name string) Command {
			return Command{DropCollection: &DropCollection{Request: c.id(), Name: name, Retain: true}}
		}},
		{"views", func(name string) Command { return c.view(name, "c", 1) }, func(name string) Command { return c.view(name, "", 0) }},
		{"users", func(name string) Command { return c.access(api.AccessCreateUser, name) }, func(name string) Command {
			return c.access(api.AccessDropUser, name)
		}},
		{"roles", func(name string) Command { return c.access(api.AccessSetRole, name) }, func(name string) Command {
			return c.access(api.AccessDropRole, name)
		}},
		{"consumers", func(name string) Command { return c.consumer(api.ConsumersCreate, name, 1) }, func(name string) Command {
			return c.consumer(api.ConsumersDrop, name, 0)
		}},
		{"jobs", func(name string) Command { return c.job(name, "test") }, func(name string) Command {
			return Command{EndJob: &EndJob{Run: c.View().Job(name).Run, Outcome: Outcome{State: api.JobSucceeded}}}
		}},
	} {
		c.must("ada", kind.create(kind.name+"1"))
		c.must("ada", kind.create(kind.name+"2"))
		c.restart()
		c.rejects("ada", kind.create(kind.name+"3"), kind.name+"=2")
		c.must("bob", kind.create(kind.name+"4"))
		c.must("", kind.create(kind.name+"5"))
		c.must("", kind.remove(kind.name+"1"))
		c.must("ada", kind.create(kind.name+"3"))
	}

	c.setQuotas(api.UserQuotas{Views: api.QuotaZero, Roles: 500})
	want := api.UserQuotas{Collections: 2, Views: api.QuotaZero, Users: 2, Consumers: 2, Jobs: 2}
	if c.View().Settings.Quotas != want || c.View().ViewNamed("views2") == nil {
		t.Errorf("the quotas are %+v, or a view is gone", c.View().Settings.Quotas)
	}
	c.must("ada", c.view("views2", "", 0))
	c.rejects("ada", c.view("views2", "c", 1), "views=0")
	c.rejects("ada", Command{Clone: &Clone{Request: c.id(), Name: "clone", Source: "collections5"}}, "collections=2")
	c.must("ada", c.collection(api.SessionRecords))
}

// A user pays for a collection that an administrator has created, once the user enlarges it.
func TestEnlargingIsCharged(t *testing.T) {
	c := newQuotaCluster(t, Level5)
	c.setQuotas(api.UserQuotas{Collections: api.QuotaZero, CatalogBytes: 1500})
	setPolicy := func(collection string, bytes int) Command {
		change := api.PolicyChange{Kind: "test", Body: make([]byte, bytes)}
		return Command{SetPolicy: &SetPolicy{Request: c.id(), Collection: collection, Change: change}}
	}
	c.must("", c.collection("a"))
	c.must("", c.collection("b"))
	c.must("ada", setPolicy("a", 1000))
	c.rejects("ada", setPolicy("b", 1000), "catalog=1500 bytes")
	c.must("bob", setPolicy("b", 1000))
	c.rejects("bob", setPolicy("a", 1001), "user ada") // the first payer stays
}

func TestCatalogHasReserves(t *testing.T) {
	c := newQuotaCluster(t, Level5)
	// fill creates views until none fits.
	fill := func(payer string) (last *Result) {
		for bytes := 1 << 20; bytes > 0; bytes /= 2 {
			for last = new(Result); last.Code == api.CodeOK; {
				last = c.do(payer, c.view(fmt.Sprint("v", c.index), "c", bytes))
			}
		}
		return last
	}
	for _, step := range [][2]string{{"ada", "catalog=8388608"}, {"bob", "reserved for administrators"}, {"", "at most 16777216"}} {
		c.must(step[0], c.collection("of"+step[0]))
		if last := fill(step[0]); !strings.Contains(last.Message, step[1]) {
			t.Fatalf("%q is stopped by %v", step[0], last.Err())
		}
	}
	for i := range 100 {
		revoke := api.AccessRequest{RequestID: c.id(), Change: api.AccessRevokeCertificates}
		revoke.All.Revoked = []api.Revocation{{Serial: fmt.Sprintf("1%039x", i)}}
		c.must("", Command{SetAccess: &SetAccess{AccessRequest: revoke}})
	}
	c.must("", c.collection(api.SessionRecords))
	c.must("", c.job("erasure", api.JobErase))
	c.rejects("", c.job("other", api.JobRevert), "no space")
}

func TestJobsHaveReserves(t *testing.T) {
	c := newQuotaCluster(t, Level5)
	for _, step := range []struct {
		payer, kind string
		fit         int
	}{{"ada", "test", 32}, {"bob", "test", 24}, {"", "test", 8}, {"bob", api.JobErase, 8}} {
		for range step.fit {
			c.must(step.payer, c.job(fmt.Sprint(c.index), step.kind))
		}
		c.rejects(step.payer, c.job("last", step.kind), "")
	}
}

// A log of 0.3.0 keeps its meaning.
func TestLevel4HasNoReserve(t *testing.T) {
	c := newQuotaCluster(t, Level4)
	for range maxActiveJobs {
		c.must("", c.job(fmt.Sprint(c.index), "test"))
	}
	c.rejects("", c.job("erasure", api.JobErase), "which is the limit")
	set := Command{SetSettings: &SetSettings{Settings: api.Settings{Quotas: api.UserQuotas{Jobs: 1}}}}
	if set.Requires() != Level5 {
		t.Errorf("quotas require level %d", set.Requires())
	}
}
