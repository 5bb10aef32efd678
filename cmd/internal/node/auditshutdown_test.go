package node

import (
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/client/login"
)

// Repetitions of an event wait a minute for their record, but not beyond a shutdown.
func TestShutdownRecordsRepeatedLogins(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		dir, ctx := t.TempDir(), t.Context()
		asAdmin := func(d *Dev) *client.DB {
			db, err := client.Dial(ctx, d.Addrs()[0], client.WithUser("ada", "p"))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = db.Close() })
			return db
		}
		d := startDev(t, dir, nodes)
		if err := dial(t, d).CreateUser(ctx, "ada", "p", "admin"); err != nil {
			t.Fatal(err)
		}
		conn := connect(t, d.Addrs()[0], "")
		failLogin := func() {
			if err := login.Do(ctx, conn, "bob", "wrong"); api.CodeOf(err) != api.CodeNotLoggedIn {
				t.Fatal(err)
			}
		}
		failLogin()
		awaitAudit(t, asAdmin(d), "login bob 127.0.0.1 idb login")
		failLogin()
		failLogin()
		stopDev(t, d)

		d = startDev(t, dir, nodes)
		failures := uint64(0)
		for _, r := range auditLog(t, asAdmin(d)) {
			if r.Kind == audit.Login && r.By.User() == "bob" {
				failures += max(r.Times, 1)
			}
		}
		if failures != 3 {
			t.Errorf("%d nodes recorded %d failed logins, want 3", nodes, failures)
		}
		stopDev(t, d)
	}
}
