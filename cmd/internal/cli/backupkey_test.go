package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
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

		{"backup schedule SCHEDULED --every 1h --key-file KEY", exit.OK, ""},
		{"backup schedule SCHEDULED --every 2h", exit.Refused, "--unencrypted"},
		{"backup schedule MANUAL --every 2h", exit.Refused, "--key-file"},
		{"backup schedule SCHEDULED --key-file KEY --unencrypted", exit.Usage, "exclude each other"},
		{"backup schedule --unencrypted", exit.Usage, "FOLDER is missing"},
		{"backup schedule --off --unencrypted", exit.Usage, "FOLDER is missing"},
		{"backup schedule -o json", exit.OK, "age1"},
		{"backup schedule SCHEDULED --every 2h --unencrypted", exit.OK, "every 2h"},
		{"backup schedule SCHEDULED --every 3h", exit.OK, "every 3h"},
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
