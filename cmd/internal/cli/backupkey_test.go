package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/routertest"
)

// A forgotten --key-file ends the encryption neither of a destination nor of the schedule.
func TestBackupsStayEncrypted(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	dir := t.TempDir()
	paths := strings.NewReplacer("MANUAL", filepath.Join(dir, "m"), "SCHEDULED", filepath.Join(dir, "s"), "KEY", filepath.Join(dir, "k"))
	for _, x := range []struct {
		line string
		code int
		says string
	}{
		{"backup key KEY", exit.OK, ""},
		{`put users ada {"n":1}`, exit.OK, ""},
		{"backup create MANUAL --key-file KEY", exit.OK, "full backup"},
		{"backup create MANUAL", exit.Refused, "--key-file"},
		{"backup create MANUAL --full", exit.Refused, "--unencrypted"},
		{"backup create MANUAL --key-file KEY --unencrypted", exit.Usage, "exclude each other"},
		{"backup create MANUAL --key-file KEY", exit.OK, "incremental backup"},
		{"backup create MANUAL --unencrypted", exit.OK, "point-in-time restore is not possible between"},
		{"backup create MANUAL", exit.OK, "incremental backup"},

		{"backup schedule SCHEDULED --every 1h --key-file KEY", exit.OK, "are encrypted for age1"},
		{"backup schedule SCHEDULED --every 2h", exit.Refused, "--unencrypted"},
		{"backup schedule MANUAL --every 2h", exit.Refused, "--key-file"},
		{"backup schedule SCHEDULED --key-file KEY --unencrypted", exit.Usage, "exclude each other"},
		{"backup schedule --unencrypted", exit.Usage, "FOLDER is missing"},
		{"backup schedule --off --unencrypted", exit.Usage, "FOLDER is missing"},
		{"backup schedule -o json", exit.OK, "age1"},
		{"backup schedule SCHEDULED --every 2h --unencrypted", exit.OK, "every 2h"},
		{"backup schedule SCHEDULED --every 3h", exit.OK, "every 3h"},
		{"backup schedule", exit.OK, "are not encrypted"},
		{"backup schedule SCHEDULED --key-file KEY", exit.OK, ""},
		{"backup schedule --off", exit.OK, "no backups are scheduled"},
	} {
		args := strings.Fields(paths.Replace(x.line))
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}, args...)
		if code != x.code || !strings.Contains(out+errOut, x.says) {
			t.Errorf("idb %s: exit code %d, want %d and %q\n%s%s", x.line, code, x.code, x.says, out, errOut)
		}
	}
}

// A schedule that an encrypted destination stops says so, and the commands that it names work.
func TestScheduleAdvice(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	dir := t.TempDir()
	folder, key := filepath.Join(dir, "backups"), filepath.Join(dir, "key")
	run := func(args ...string) string {
		t.Helper()
		code, out, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}, append([]string{"backup"}, args...)...)
		if code != exit.OK && !strings.Contains(errOut, "the destination is locked") {
			t.Fatalf("idb backup %v: exit code %d\n%s", args, code, errOut)
		}
		return out + errOut
	}
	await := func(text string, args ...string) {
		t.Helper()
		routertest.Until(t, text, func() bool { return strings.Contains(run(args...), text) })
	}
	run("key", key)
	run("create", folder, "--key-file", key)
	advice := "idb backup create " + folder + " --unencrypted"
	if said := run("schedule", folder, "--every", "1s", "--unencrypted"); !strings.Contains(said, advice) {
		t.Errorf("a new schedule says %q", said)
	}
	await("or end the encryption with "+advice, "schedule")
	await("full backup", "create", folder, "--unencrypted")
	await(", last backup 2", "schedule")
	_, out, _ := runCLI(t, "", []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}, "doctor")
	if !strings.Contains(out, "idb backup schedule "+folder+" --every 1s --key-file FILE") {
		t.Errorf("idb doctor does not keep the schedule's options:\n%s", out)
	}
}

// A script's unset variable does not turn the encryption off.
func TestEmptyKeyFile(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	for _, command := range []string{"create", "schedule"} {
		args := []string{"backup", command, t.TempDir(), "--key-file", ""}
		code, _, errOut := runCLI(t, "", []string{"IDB_ADDR=" + addr}, args...)
		if code != exit.Usage || !strings.Contains(errOut, "--key-file is empty") {
			t.Errorf("idb backup %s: exit code %d\n%s", command, code, errOut)
		}
	}
}
