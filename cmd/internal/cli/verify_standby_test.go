package cli

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/proof/verify"
)

func TestVerifyStandbyFlags(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ flags, want string }{
		{"--local", "--standby-addr cannot be combined with --local"},
		{"--linked 127.0.0.1:0", "--standby-addr cannot be combined with --linked"},
		{"--workload set", "--standby-addr cannot be combined with --workload"},
		{"--protocol mongo --mongo mongodb://127.0.0.1:0/", "--standby-addr cannot be combined with --protocol"},
		{"--standby-addr=", "--standby-addr needs the address"},
		{"--mongo mongodb://127.0.0.1:0/", "--mongo requires --protocol mongo"},
		{"--nodes 3", "--nodes requires --local"},
		{"--faults kill", "--faults requires --local"},
		{"--maintenance", "--maintenance requires --local"},
		{"--yes", "--yes requires --clean"},
		{"--clients 1", "--standby-addr needs at least 2 clients"},
	} {
		args := append([]string{"verify", "--standby-addr", "127.0.0.1:0"}, strings.Fields(c.flags)...)
		code, _, errOut := runCLI(t, "", []string{"IDB_ADDR=127.0.0.1:0"}, args...)
		if code != exit.Usage || !strings.Contains(errOut, c.want) {
			t.Errorf("%s: exit code %d, want %q: %s", c.flags, code, c.want, errOut)
		}
	}
}

// TestVerifyStandby takes two clusters through the roles that the command rejects, and the one that it tests.
func TestVerifyStandby(t *testing.T) {
	t.Parallel()
	primary, _ := devWithMongo(t)
	standby, _ := devWithMongo(t)
	run := func(want int, addr string, args ...string) string {
		t.Helper()
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s"}, args...)
		if code != want {
			t.Fatalf("%v: exit code %d, want %d\n%s%s", args, code, want, out, errOut)
		}
		return out + errOut
	}
	hasScratch := func(addr string, flags ...string) bool {
		t.Helper()
		list := run(exit.OK, addr, append([]string{"collection", "list"}, flags...)...)
		return strings.Contains(list, verify.ScratchPrefix)
	}
	checkClean := func(when string) {
		t.Helper()
		for _, addr := range []string{primary, standby} {
			if hasScratch(addr) || hasScratch(addr, "--dropped") {
				t.Fatalf("%s: collections are left at %s (the primary is %s)", when, addr, primary)
			}
		}
	}
	checkRejected := func(addr, other, want string) {
		t.Helper()
		said := run(exit.Conflict, addr, "verify", "--standby-addr", other, "--duration", "1s")
		if !strings.Contains(said, want) {
			t.Errorf("want %q: %s", want, said)
		}
		checkClean(want)
	}

	checkRejected(primary, standby, "is not a standby of")
	run(exit.OK, standby, "link", "create", "dr", "--source", primary, "--standby", "--no-definitions", "--wait", "1m")
	checkRejected(primary, standby, "merging standby")
	run(exit.OK, standby, "link", "drop", "dr")
	run(exit.OK, standby, "link", "create", "exact", "--source", primary, "--standby", "--wait", "1m")
	checkRejected(primary, primary, "is not a standby of")
	checkRejected(standby, primary, "is not a standby of")

	said := run(exit.OK, primary, "verify", "--standby-addr", standby, "--seed", "1", "--duration", "2s", "--clients", "4")
	t.Log(said)
	for _, count := range []string{"snapshots", "acknowledged", "writes rejected by the standby"} {
		if !regexp.MustCompile(`[1-9]\d* ` + count).MatchString(said) {
			t.Errorf("nothing is counted as %q", count)
		}
	}
	checkClean("after a run")

	r := start(t, "verify", "--addr", primary, "--standby-addr", standby, "--duration", "1h", "--clients", "2",
		"--timeout", "60s")
	for late := time.Now().Add(time.Minute); !hasScratch(standby); {
		if time.Now().After(late) {
			t.Fatalf("it never began:\n%s", r.errOut)
		}
	}
	code := r.end(t)
	if code != exit.Interrupted {
		t.Errorf("interrupted: exit code %d\n%s", code, r.errOut)
	}
	checkClean("after Ctrl-C")

	// A killed run leaves its collections.
	run(exit.OK, primary, "put", verify.ScratchPrefix+"t0-1-standby-a", "d0", "{}")
	run(exit.OK, primary, "verify", "--standby-addr", standby, "--clean", "--yes")
	checkClean("after --clean")
	status := run(exit.OK, standby, "link", "status", "-o", "json")
	if !regexp.MustCompile(`"resyncs": ?0`).MatchString(status) {
		t.Errorf("the runs made the standby copy its primary again: %s", status)
	}

	run(exit.OK, standby, "link", "pause", "exact")
	checkRejected(primary, standby, "is paused")
	run(exit.OK, standby, "link", "resume", "exact")
	run(exit.OK, primary, "link", "demote")
	checkRejected(primary, standby, "is read-only")
	run(exit.OK, primary, "link", "promote")
	run(exit.OK, standby, "link", "promote")
	checkRejected(primary, standby, "is promoted")
}
