package mongo

import (
	"errors"
	"strings"
	"testing"
)

// Drivers retry an operation whose handshake fails with this code or this label.
func TestUnavailableNodeIsRetryable(t *testing.T) {
	_, addr := serve(t, Options{Unavailable: func() error { return errors.New("no cluster") }})
	const want = `"code":13436,"codeName":"NotPrimaryOrSecondary","errorLabels":["RetryableWriteError"]}`
	if got := dial(t, addr).ask(`{"hello":1,"$db":"admin"}`); !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}
