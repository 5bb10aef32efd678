package cli

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// The timestamp 0 means that a request has none, so no time may be converted to it, or wrap around.
func TestTimesUpTo1970(t *testing.T) {
	t.Parallel()
	r, backups := newRestoreRig(t), t.TempDir()
	r.run(`put orders a {"text":"planted"}`)
	r.run("backup create %s", backups)
	r.run("backup create %s --full", backups)
	listed := r.run("backup list %s -o json", backups)
	for _, early := range []string{"1970-01-01T00:00:00Z", "1969-12-31T00:00:00Z", "0001-01-01T00:00:00Z", "1000000h"} {
		r.run("consumer create g orders --from %s", early)
		if out := r.run("consumer list -o json"); !strings.Contains(out, `"pending":1`) {
			t.Errorf("a group from %s: %s", early, out)
		} else {
			r.prints(r.run("watch orders --limit 2 --from %s", early), "planted")
		}
		r.run("consumer drop g")

		for _, command := range []string{"get orders a", "scan orders", "export orders -", "txn"} {
			args := append(strings.Fields(command), "--at", early)
			if _, out, _ := runCLI(t, "get orders a\n", r.env, args...); strings.Contains(out, "planted") {
				t.Errorf("idb %s --at %s: %s", command, early, out)
			}
		}
		if out := r.run("audit list -o json --until %s", early); strings.Contains(out, "orders") {
			t.Errorf("the audit log until %s: %s", early, out)
		}
		r.exits(exit.Usage, "report --until %s", early)
		r.run("backup expire %s --before %s", backups, early)
		if left := r.run("backup list %s -o json", backups); left != listed {
			t.Errorf("the backups after an expiry before %s:\n%s\nwant\n%s", early, left, listed)
			listed = left
		}
	}
}

func TestPipelineThatWritesReadsInThePast(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	r.run(`put orders a {"text":"earlier"}`)
	at := r.moment()
	r.run(`put orders a {"text":"later"}`)
	r.run(`aggregate orders [{"$merge":"merged"}] --at %s`, at)
	r.prints(r.run("get merged a"), "earlier")
	r.exits(exit.Refused, `aggregate orders [{"$out":"orders"}] --at 2099-01-01T00:00:00Z`)
	r.prints(r.run("get orders a"), "later")
	r.run(`aggregate orders [{"$out":"orders"}] --at %s`, at)
	r.prints(r.run("get orders a"), "earlier")
}
