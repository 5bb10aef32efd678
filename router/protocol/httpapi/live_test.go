package httpapi

import (
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
)

func FuzzLiveMessage(f *testing.F) {
	f.Add(`{"token":"t","unsubscribe":[1],"notBefore":"7"}`)
	f.Add(`{"subscribe":[{"id":1,"collection":"c","filter":{"a":1},"limit":3,"time":"5","digest":"ff"}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := decodeLiveMessage([]byte(text)); err != nil && statusOf(api.CodeOf(err))/100 != 4 {
			t.Errorf("%q is not the client's error: %v", text, err)
		}
	})
}

func FuzzRequestIDs(f *testing.F) {
	f.Add(wire.AppendFrame(nil, &wire.Frame{Kind: api.KindPing, Request: 1}))
	f.Fuzz(func(t *testing.T, frames []byte) {
		if ids, err := requestIDs(frames); err == nil && (ids[0] || len(ids)*wire.FrameOverhead > len(frames)) {
			t.Errorf("%x has the requests %v", frames, ids)
		}
	})
}
