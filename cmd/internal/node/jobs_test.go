package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/routertest"
)

// awaitJob waits until a job of a kind is listed and satisfies ok.
func awaitJob(t *testing.T, db *client.DB, kind string, ok func(client.JobInfo) bool) client.JobInfo {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(time.Minute); ; <-tick.C {
		list, _, err := db.Jobs(t.Context())
		if i := slices.IndexFunc(list, func(j client.JobInfo) bool { return j.Kind == kind && ok(j) }); i >= 0 {
			return list[i]
		}
		if time.Now().After(deadline) {
			t.Fatalf("no such job of kind %s: %+v, %v", kind, list, err)
		}
	}
}

// stalledStore is a backup destination that does not respond.
type stalledStore struct {
	backup.Store
	entered, left *atomic.Int32
}

func (s stalledStore) Lock(ctx context.Context) (context.Context, func() error, error) {
	s.entered.Add(1)
	defer s.left.Add(1)
	<-ctx.Done()
	return nil, nil, ctx.Err()
}

// TestJobs: users see and cancel the jobs that their roles allow, on any node, and the audit log says so.
func TestJobs(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var entered, left atomic.Int32
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 3, Node: Config{
		Copies: func(to string) (backup.Store, error) { return stalledStore{backup.OpenDir(to), &entered, &left}, nil },

		ElectionTimeout: 10 * time.Second, // an election would restart the backup
	}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer stopDev(t, d)
	db, ctx := dial(t, d), t.Context()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(db.Collection("visits").Put(ctx, "a", client.D{}))
	check(db.Collection("visits").CreateIndex(ctx, client.Index{Fields: []string{"at"}, Expire: true, ExpireAfter: time.Hour}))
	check(db.ScheduleCopies(ctx, client.CopySchedule{Destination: filepath.Join(dir, "backups"), EverySeconds: 3600}))
	check(nil, db.CreateUser(ctx, "admin", "p", "admin"))
	as := func(user string) *client.DB {
		awaitUser(t, d, user)
		db, err := client.Dial(ctx, d.Addrs()[0], client.WithUser(user, "p"))
		check(nil, err)
		t.Cleanup(func() { db.Close() })
		return db
	}
	users := map[string]*client.DB{"admin": as("admin")}
	admin := users["admin"]
	for name, grant := range map[string]client.Grant{
		"ada": {Rights: api.RightRead | api.RightWrite, On: "visits"}, "bob": {Rights: api.RightRead | api.RightManage, On: "visits"},
		"eve": {Rights: api.RightRead | api.RightManage, On: "other"}, "mon": {Rights: api.RightMonitor, On: "*"},
	} {
		check(nil, admin.SetRole(ctx, client.Role{Name: name, Grants: []client.Grant{grant}}))
		check(nil, admin.CreateUser(ctx, name, "p", name))
		users[name] = as(name)
	}
	routertest.Until(t, "the index is built and the backup has begun", func() bool {
		list, _, _ := admin.Jobs(ctx)
		return len(list) == 2 && list[0].Kind == "ttl" && entered.Load() > 0
	})
	// A request of ada's on each node.
	var requests []context.Context
	for _, n := range d.Nodes() {
		request, run := n.engine.SessionOf(auth.As(ctx, auth.Identity{User: "ada"})).Attach(ctx, "merge", "visits", "$merge")
		defer run.End()
		requests = append(requests, request)
	}

	ids := map[string][]string{}
	for user, want := range map[string]string{"admin": "ttl backup merge merge merge", "mon": "ttl backup merge merge merge", "ada": "ttl merge merge merge", "bob": "ttl", "eve": ""} {
		list, unreachable, err := users[user].Jobs(ctx)
		var kinds []string
		for _, j := range list {
			if kinds = append(kinds, j.Kind); user == "admin" {
				ids[j.Kind] = append(ids[j.Kind], j.ID)
			}
		}
		if got := strings.Join(kinds, " "); got != want || err != nil || len(unreachable) > 0 {
			t.Fatalf("%s sees %q, want %q (%v, %v)", user, got, want, unreachable, err)
		}
	}
	for _, tc := range []struct {
		user, id string
		want     api.Code
	}{
		{"eve", ids["ttl"][0], api.CodeNotFound}, {"ada", ids["ttl"][0], api.CodeNotAllowed}, {"bob", ids["ttl"][0], api.CodeBadRequest},
		{"bob", ids["merge"][0], api.CodeNotFound}, {"mon", ids["merge"][0], api.CodeNotAllowed},
		{"ada", ids["merge"][1], api.CodeOK}, {"admin", ids["merge"][2], api.CodeOK},
		{"mon", "backup", api.CodeNotAllowed}, {"admin", "backup", api.CodeOK}, {"admin", "index-99", api.CodeNotFound},
	} {
		got := api.CodeOK
		if _, err := users[tc.user].CancelJob(ctx, tc.id); err != nil {
			e, _ := errors.AsType[*client.Error](err)
			got = e.Code
		}
		if got != tc.want {
			t.Errorf("%s cancels %s: %s, want %s", tc.user, tc.id, got, tc.want)
		}
	}
	for i, request := range requests {
		if jobs.Canceled(request) != (i > 0) {
			t.Errorf("the request on node %d: %v", i+1, context.Cause(request))
		}
	}
	awaitJob(t, admin, "backup", func(j client.JobInfo) bool { return j.State == api.JobIdle && left.Load() == entered.Load() })
	if _, err := admin.CancelJob(ctx, "backup"); !errors.Is(err, client.ErrBadRequest) {
		t.Errorf("cancel between two backups: %v", err)
	}
	routertest.Until(t, "the audit log has a cancellation and a denial", func() bool {
		var log strings.Builder
		for _, r := range auditLog(t, admin) {
			fmt.Fprintln(&log, r.By.User(), r.Action, r.Code, r.Detail)
		}
		return strings.Contains(log.String(), fmt.Sprintln("ada cancel job", api.CodeOK, ids["merge"][1])) &&
			strings.Contains(log.String(), fmt.Sprint("mon jobs ", api.CodeNotAllowed))
	})
}
