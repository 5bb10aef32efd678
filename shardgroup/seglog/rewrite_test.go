package seglog

import (
	"bytes"
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/impossibledb/idb/fsm/crypt"
)

func (m image) contains(text string) bool {
	for _, b := range m {
		if bytes.Contains(b, []byte(text)) {
			return true
		}
	}
	return false
}

func rotate(keys *crypt.Keyring) { keys.Add(keys.Active()+1, []byte(rand.Text()+"123456")) }

// A rewrite removes truncated entries from all files, including the free ones. With keys it encrypts the live
// records.
func TestRewrite(t *testing.T) {
	fs, o := vfs.NewCrashableMem(), small
	l := open(t, fs, o)
	put(t, l, 2, 1, 3, 100)
	for i := range uint64(30) {
		put(t, l, 1, i+1, 1, 3000)
	}
	if err := errors.Join(l.Update(Change{Key{1, 1}, []byte("a record")}), l.TruncateFront(1, 29),
		l.barrier()); err != nil {
		t.Fatal(err)
	}
	rewrite := func() image {
		t.Helper()
		u := crypt.Usage{}
		if err := errors.Join(l.Rewrite(t.Context()), l.AddUsage(u)); err != nil || u.Except(o.Keys.Active()) != 0 || len(u) != 1 {
			t.Fatalf("usage %v, %v", u, err)
		}
		shut(t, l)
		m := imageOf(t, fs)
		l = open(t, fs, o)
		has(t, l, 1, 30, 30, 3000)
		has(t, l, 2, 1, 3, 100)
		if got := l.Get(Key{1, 1}); string(got) != "a record" {
			t.Fatalf("the record is %q", got)
		}
		return m
	}
	if m := rewrite(); m.contains("g1/2") || !m.contains("g1/30/") || !m.contains("a record") {
		t.Error("a plain log has entries that were cut, or the search finds nothing")
	}
	shut(t, l)
	o.Keys = crypt.NewKeyring()
	l = open(t, fs, o)
	for range 2 {
		if m := rewrite(); m.contains("g1/30/") || m.contains("g2/1/") || m.contains("a record") {
			t.Error("an encrypted log has plain text")
		}
		rotate(o.Keys)
	}
	shut(t, l)
	for _, o.Keys = range []*crypt.Keyring{nil, crypt.NewKeyring()} {
		if _, err := Open(fs, "log", o); err == nil {
			t.Errorf("the log opens without its keys")
		} else if !strings.Contains(err.Error(), "cannot be decrypted") {
			t.Errorf("without its keys: %v", err)
		}
	}
}
