package routertest

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/impossibledb/idb/router"
)

// CheckPeerMessage checks that m has the released encoding, and decodes from it into what empty returns.
// A truncated or extended encoding must be rejected.
func CheckPeerMessage[M router.Message](t testing.TB, m M, released string, empty func() M) {
	t.Helper()
	body, err := router.Encode(m)
	if err != nil || hex.EncodeToString(body) != released {
		t.Errorf("%+v is encoded as %x, %v; released as %s", m, body, err, released)
	}
	back := empty()
	if err := router.Decode(body, back); err != nil || !reflect.DeepEqual(back, m) {
		t.Errorf("%+v came back as %+v, %v", m, back, err)
	}
	for n := range body {
		if router.Decode(body[:n], empty()) == nil {
			t.Errorf("%+v: the first %d of %d bytes are accepted", m, n, len(body))
		}
	}
	if router.Decode(append(body, 0), empty()) == nil {
		t.Errorf("%+v: a trailing byte is accepted", m)
	}
}

// FuzzPeerMessage runs CheckPeerMessage on the seeds, which are keyed by their released encoding. It
// then checks that whatever decodes survives a round trip.
func FuzzPeerMessage[T any, M interface {
	*T
	router.Message
}](f *testing.F, seeds map[string]M) {
	for released, m := range seeds {
		CheckPeerMessage(f, m, released, func() M { return new(T) })
		body, _ := hex.DecodeString(released)
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		m, back := M(new(T)), M(new(T))
		if router.Decode(body, m) != nil {
			return
		}
		body, err := router.Encode(m)
		if err == nil {
			err = router.Decode(body, back)
		}
		if err != nil || !reflect.DeepEqual(m, back) {
			t.Fatalf("%+v came back as %+v, %v", m, back, err)
		}
	})
}
