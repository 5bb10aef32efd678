package transport

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
)

// An unreachable peer is logged as info at first, and with one warning once that has lasted long.
func TestPeerAway(t *testing.T) {
	var b bytes.Buffer
	l := &link{p: &Peers{log: hclog.New(&hclog.LoggerOptions{Output: &b, DisableTime: true})}, node: "n2", c: classControl}
	began := time.Now()
	for _, tc := range []struct {
		after time.Duration
		want  string
	}{
		{0, "[INFO]  peer does not answer: peer=n2 error=refused"},
		{time.Second, ""},
		{warnAfter - time.Millisecond, ""},
		{warnAfter, "[WARN]  peer is not reachable: peer=n2 for=10s error=refused"},
		{3 * warnAfter, ""},
	} {
		b.Reset()
		l.failed = began.Add(tc.after)
		l.logDialFailureLocked(errors.New("refused"))
		if got := strings.TrimSpace(b.String()); got != tc.want {
			t.Errorf("after %v: %q, want %q", tc.after, got, tc.want)
		}
	}
}
