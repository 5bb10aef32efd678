package api

import (
	"bytes"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// Apply stamps events, so these bytes must never change.
func TestStampEvent(t *testing.T) {
	body := (&NewEvent{Type: "opened"}).Body("ada", 3)
	const want = `{"position":"00000000000001fffdee430d40bd57de000000000003","stream":"ada","version":3,"type":"opened","data":{}}`
	stamped := doc.Raw(StampEvent(body, 511))
	if stamped.String() != want || bytes.Equal(body, stamped) {
		t.Errorf("%s\nwant %s", stamped, want)
	}
	if again := StampEvent(stamped, 512); !bytes.Equal(again, stamped) {
		t.Errorf("a restored event became %s", doc.Raw(again))
	}
	if e := EventOf(EventID("ada", 3), stamped); e.Stream != "ada" || e.Version != 3 || e.Time != 511 {
		t.Errorf("%+v", e)
	}
}

func FuzzEventID(f *testing.F) {
	f.Add("ada#000000000003")
	f.Add("00000000000001fffdee430d40bd57de000000000003")
	f.Fuzz(func(t *testing.T, text string) {
		if stream, version, ok := ParseEventID(text); ok && EventID(stream, version) != text {
			t.Errorf("%q is version %d of %q", text, version, stream)
		}
		if _, version, ok := ParsePosition(text); ok && version > MaxStreamVersion {
			t.Errorf("%q has the version %d", text, version)
		}
	})
}
