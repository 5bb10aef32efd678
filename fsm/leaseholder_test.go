package fsm

import (
	"encoding/binary"
	"testing"

	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/txn/hlc"
)

func TestLeasesOfUsersAreBounded(t *testing.T) {
	h, _ := indexedGroups(t)
	readers := 0
	place := func(reader int, holder LeaseHolder) bool {
		lease := &Lease{At: hlc.Timestamp(h.now), Seconds: 60, Owner: "a feed", Holder: holder}
		binary.BigEndian.PutUint32(lease.ID.Reader[:], uint32(reader))
		return h.do(Command{Time: hlc.Timestamp(h.now), Lease: lease})[0].Wire.Error == nil
	}
	fill := func(holder LeaseHolder) (placed int) {
		for place(readers, holder) {
			readers++
			placed++
		}
		return placed
	}
	ada := LeaseHolder{User: 1, Quota: 3}
	if got := fill(ada); got != 3 || !place(0, ada) {
		t.Errorf("a user with a quota of 3 has placed %d leases, or cannot renew one", got)
	}
	if got := fill(LeaseHolder{User: 2, Quota: MaxLeases}); got != maxLeasesForUsers-3 {
		t.Errorf("another user has placed %d", got)
	}
	if got := fill(LeaseHolder{}); got != MaxLeases-maxLeasesForUsers {
		t.Errorf("an administrator has placed %d", got)
	}

	stored := h.Leases()[0].LeaseState
	var read LeaseState
	err := read.decode(mvcc.AppendLeaseKey(nil, 1, 0, &stored.ID.Reader), stored.append(nil))
	if err != nil || read != stored || read.Holder != ada || read.Owner != "a feed" {
		t.Errorf("the row of %+v is read as %+v, %v", stored, read, err)
	}
}
