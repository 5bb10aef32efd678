package feed

import (
	"bytes"
	"testing"

	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/placement"
)

func FuzzDecodeToken(f *testing.F) {
	v := &placement.View{State: &placement.State{ClusterID: "c", Level: placement.Level4}}
	f.Add(encodeToken(v, fsm.AfterChanges(7)))
	f.Add(encodeToken(v, fsm.ChangePosition{Time: 7, Partition: 270, Collection: 3, ID: "secret"}))
	f.Add(encodePosition(fsm.ChangePosition{Time: 7, ID: "secret"}))
	f.Fuzz(func(t *testing.T, token []byte) {
		p, e := decodeToken(v, token)
		if e != nil {
			return
		}
		if !bytes.Equal(encodeToken(v, p), token) && !bytes.Equal(encodePosition(p), token) {
			t.Errorf("%x came back as %x", token, encodeToken(v, p))
		}
	})
}
