package cli

import (
	"encoding/json"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/txn/hlc"
)

func stamp(seconds int) uint64 {
	return uint64(hlc.EndOf(time.Date(2026, 5, 1, 12, 0, seconds, 0, time.UTC)))
}

func idOf(seconds int, b byte) api.RequestID {
	return api.RequestID{Time: stamp(seconds), Random: [16]byte{b, 0x0c, 0x9a, 0x1b, 0x2c, 0x3d, 0xff}}
}

// aLook is a cluster with one transaction of every state, waits, and a group
// without a leader.
func aLook() *client.TransactionList {
	return &client.TransactionList{
		Txns: []api.TxnInfo{
			{ID: idOf(0, 1), State: api.TxnPrepared, Home: 17, HomeGroup: 2, Time: stamp(1), Born: stamp(0) - 100<<16, Deadline: stamp(5), Participants: 90, Reads: 1, Writes: 2, Parts: []api.TxnPart{
				{Group: 1, Partition: 3, State: api.TxnPrepared, Time: stamp(1), Reads: 1, Writes: 1, Documents: []api.TxnDocument{
					{How: api.HoldWrite, Collection: "accounts", ID: "ada"}, {How: api.HoldRead, Collection: "accounts", ID: "bob"},
					{How: api.HoldRange, Collection: "orders", ID: "acme/", From: "acme/1", To: "acme/9"}, {How: api.HoldFront, Collection: "hot", ID: "h", Expires: 900},
				}},
				{Group: 3, Partition: 9, State: api.TxnPrepared, Time: stamp(1), Writes: 1},
			}},
			{ID: idOf(1, 2), State: api.TxnPrepared, Home: 17, HomeGroup: 2, Deadline: stamp(2), Participants: 1, Writes: 1},
			{ID: idOf(2, 3), State: api.TxnCommitted, Home: 4, HomeGroup: 1, Time: stamp(3), Participants: 2},
			{ID: idOf(3, 4), State: api.TxnOpen, Home: api.NoPartition, Participants: 1, Locks: 2, Born: stamp(3)},
		},
		Waits: []api.TxnWait{
			{ID: idOf(3, 4), For: idOf(0, 1), Micros: 1_234_000, What: api.WaitLock, Group: 1, Partition: 3, Collection: "accounts", Document: "ada"},
			{For: idOf(1, 2), Micros: 300_000, What: api.WaitWrite, Group: 1, Partition: 3, Collection: "accounts", Document: "ada"},
		},
		LeftOut: 1200,
		Missing: []api.TxnMissing{{Group: 5, Error: "g5 has no known leader right now (retry)"}},
		Now:     stamp(4),
	}
}

func TestTxnTables(t *testing.T) {
	t.Parallel()
	var b strings.Builder
	v := newTxnListView(aLook())
	if err := v.writeTable(&b); err != nil {
		t.Fatal(err)
	}
	b.WriteString("----\n")
	if err := newTxnListView(&client.TransactionList{}).writeTable(&b); err != nil {
		t.Fatal(err)
	}
	for i := range v.Transactions {
		b.WriteString("----\n")
		one := aLook()
		one.Txns, one.Waits, one.Missing = one.Txns[i:i+1], one.Waits[:1-min(i, 1)], nil
		if err := newTxnListView(one).writeOne(&b); err != nil {
			t.Fatal(err)
		}
	}
	b.WriteString("----\n")
	for _, r := range []client.AbortReply{
		{ID: idOf(0, 1), State: api.TxnAborted, Resolved: 2, Unlocked: 1, Missing: []api.TxnMissing{{Group: 5}}},
		{ID: idOf(0, 1), State: api.TxnAborted, Already: true},
		{ID: idOf(0, 1), State: api.TxnCommitted, Already: true, Time: stamp(3)},
		{ID: idOf(0, 1), State: api.TxnExpired},
		{ID: idOf(0, 1), State: api.TxnOpen, Unlocked: 3},
		{ID: idOf(0, 1), State: api.TxnResolved},
		{ID: idOf(0, 1)},
	} {
		b.WriteString(newAbortView(&r).sentence() + "\n")
	}
	golden(t, "txn", b.String())
	j, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	golden(t, "txn-json", string(j)+"\n")
	if err := v.incomplete(); exit.Code(err) != exit.Incomplete || !strings.HasPrefix(err.Error(), "g5 did not respond") {
		t.Errorf("a list without g5 ends with %v", err)
	}
}

// noSpace is a file on a full disk.
type noSpace struct{}

func (noSpace) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// Who cannot read the output hears that the write was done, and does not do it again.
func TestOutputIntoFullDisk(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	const done = "no space left on device (the command completed, but its output was lost)"
	for _, c := range []struct{ want, line string }{
		{done, `update hits a {"$inc":{"n":1}} --upsert`},
		{done, `txn -o json -e`},
		{"the transaction committed, but its output could not be written: no space left on device", `txn -e`},
	} {
		args := strings.Fields(c.line)
		if args[0] == "txn" {
			args = append(args, `upsert hits b {"$inc":{"n":1}}; get hits b`)
		}
		var errOut strings.Builder
		code := Main(t.Context(), Process{Args: args, Environ: []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=20s"}, In: strings.NewReader(""), Out: noSpace{}, Err: &errOut})
		if code != exit.Fault || !strings.Contains(errOut.String(), c.want) {
			t.Errorf("idb %s: exit code %d, %s", c.line, code, errOut.String())
		}
	}
}
