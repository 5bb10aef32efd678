package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/unique"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// raisedRig is a machine at level 2.
func raisedRig(t *testing.T) *txnRig {
	r := newTxnRig(t)
	r.do(0, Command{Raise: &Raise{To: placement.Level2}})
	return r
}

// write runs one write and returns its result, with the document.
func (r *txnRig) write(at hlc.Timestamp, item api.WriteItem) Result {
	r.t.Helper()
	item.RequestID, item.ReturnDoc = request(uint64(at), r.index), true
	return r.do(at, Command{Write: &Write{Epoch: 1, Collection: 1, Item: item}})
}

// A document that was stored before level 2 stays as it is. An update keeps the
// order that it has, and appends.
func TestOldDocument(t *testing.T) {
	r := newTxnRig(t)
	old := body(t, `{"b":{"x":1},"n":1}`)
	r.write(10, api.WriteItem{Op: api.OpPut, ID: "a", Body: old})
	r.do(15, Command{Raise: &Raise{To: placement.Level2}})
	if d, err := r.Get(ReadKey{Epoch: 1, Collection: 1, ID: "a"}, At{}, false); err != nil || !bytes.Equal(d.Body, old) {
		t.Fatalf("%x, %v", d.Body, err)
	}
	res := r.write(20, api.WriteItem{Op: api.OpUpdate, ID: "a", Body: body2(t, `{"$set":{"a":{"z":1,"y":2},"b.c":3},"$inc":{"n":{"$numberDecimal":"0.5"}}}`)})
	if want := body2(t, `{"b":{"x":1,"c":3},"n":{"$numberDecimal":"1.5"},"a":{"z":1,"y":2}}`); !bytes.Equal(res.Wire.Doc, want) {
		t.Fatalf("updated to %s, want %s", doc.Raw(res.Wire.Doc), want)
	}
	res = r.write(30, api.WriteItem{Op: api.OpRestore, ID: "a", RestoreVersion: 1})
	if !bytes.Equal(res.Wire.Doc, old) {
		t.Fatalf("restored %s", doc.Raw(res.Wire.Doc))
	}
}

// A group is raised with everything in it that the released build may have stored:
// no byte of it changes, and all of it can be read, updated and restored.
func TestRaised(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	r := newTxnRig(t)
	const documents = 200
	key := func(i int) ReadKey { return ReadKey{Epoch: 1, Collection: 1, ID: fmt.Sprint(i)} }
	at := hlc.Timestamp(10)
	for i := range documents {
		for range 1 + i%3 {
			at++
			if res := r.write(at, api.WriteItem{Op: api.OpPut, ID: key(i).ID, Body: releasedFields(t, rng, 3)}); res.Wire.Error != nil {
				t.Fatal(res.Wire.Error)
			}
		}
	}
	stored := func() (all [][]api.Document) {
		for i := range documents {
			versions, _, err := r.History(key(i), 0, 10, false)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, versions)
		}
		return all
	}
	before, rows := stored(), r.Stats().Rows
	r.do(at, Command{Raise: &Raise{To: placement.Level2}})
	if after := stored(); !reflect.DeepEqual(before, after) || r.Stats().Rows != rows {
		t.Fatal("raising the level has changed what is stored")
	}
	r.index++
	if f := r.look(r.index, 0); f.FaultsFound != 0 {
		t.Fatalf("faults: %+v", f.Faults)
	}
	for i, versions := range before {
		at += 10
		old := doc.Raw(versions[0].Body)
		res := r.write(at, api.WriteItem{Op: api.OpUpdate, ID: key(i).ID, Body: body2(t, `{"$set":{"A":{"$numberLong":"1"}}}`)})
		fields := old.Iter()
		want := append(doc.AppendMapHead(nil, old.Len()+1), old[fields.End():]...)
		want = doc.AppendLong(doc.AppendString(want, "A"), 1)
		if !bytes.Equal(res.Wire.Doc, want) {
			t.Fatalf("document %d became %s, want %s", i, doc.Raw(res.Wire.Doc), doc.Raw(want))
		}
		first := versions[len(versions)-1]
		if res := r.write(at+1, api.WriteItem{Op: api.OpRestore, ID: key(i).ID, RestoreVersion: 1}); !bytes.Equal(res.Wire.Doc, first.Body) {
			t.Fatalf("document %d was restored to %s", i, doc.Raw(res.Wire.Doc))
		}
	}
	r.verify()
}

// Typed IDs behave like others: in writes, history, transactions, unique index entries, consistency checks and drops.
func TestTypedIDs(t *testing.T) {
	r := raisedRig(t)
	at := hlc.Timestamp(100)
	next := func() hlc.Timestamp { at += 10; return at }
	for i, id := range typedIDs {
		if res := r.write(next(), api.WriteItem{Op: api.OpInsert, ID: id, Body: body(t, `{"n":1}`)}); res.Wire.Error != nil || res.Wire.Version != 1 {
			t.Fatalf("%s: %+v %s", doc.FormatID(id), res.Wire.Error, res.Detail)
		}
		if res := r.write(next(), api.WriteItem{Op: api.OpUpdate, ID: id, Body: body(t, `{"$inc":{"n":1}}`)}); res.Wire.Version != 2 {
			t.Fatalf("%s: %+v", doc.FormatID(id), res)
		}
		part := writes(t, id, `{"n":3}`)
		part.Reads = []txn.Read{{Collection: 1, ID: id, At: at}}
		part.Writes = append(part.Writes, txn.Write{Collection: entries, ID: fmt.Sprintf("0:%d", i), Ops: []txn.Op{{Op: api.OpInsert, Body: unique.Body(id)}}})
		if a := r.step(next(), Txn{ID: txnID(uint64(500 + i)), Commit: &Commit{Parts: []PartitionPart{{0, part}}}}); a.State != txn.Committed {
			t.Fatalf("%s: %+v %+v", doc.FormatID(id), a, a.Conflict)
		}
		taken := txn.Part{Writes: []txn.Write{{Collection: entries, ID: fmt.Sprintf("0:%d", i), Ops: []txn.Op{{Op: api.OpInsert, Body: unique.Body("other")}}}}}
		if a := r.step(next(), Txn{ID: txnID(uint64(600 + i)), Commit: &Commit{Parts: []PartitionPart{{0, taken}}}}); a.Conflict == nil || a.Conflict.Detail != id {
			t.Fatalf("%s holds a value: %+v", doc.FormatID(id), a.Conflict)
		}
		if versions, _, err := r.History(ReadKey{Epoch: 1, Collection: 1, ID: id}, 0, 10, true); err != nil || len(versions) != 3 {
			t.Fatalf("%s: %d versions, %v", doc.FormatID(id), len(versions), err)
		}
	}
	for _, bad := range []string{"\xf8", "\xf8\x20", "\xff", typedIDs[0] + "x", ""} {
		if res := r.write(next(), api.WriteItem{Op: api.OpPut, ID: bad, Body: body(t, `{}`)}); res.Wire.Error == nil || res.Wire.Error.Code != api.CodeBadID {
			t.Errorf("the ID %q: %+v", bad, res.Wire)
		}
	}
	// A body that names its ID as it was written, and one of another document.
	five, own, err := doc.Form2.SplitMeta(body2(t, `{"_id":{"$numberLong":"5"},"a":1}`))
	if err != nil {
		t.Fatal(err)
	}
	r.write(next(), api.WriteItem{Op: api.OpPut, ID: five, Body: own})
	r.index++
	if f := r.look(r.index, 0); f.FaultsFound != 0 {
		t.Fatalf("faults: %+v", f.Faults)
	}
	r.write(next(), api.WriteItem{Op: api.OpPut, ID: "six", Body: own})
	r.index++
	if f := r.look(r.index, 0); f.FaultsFound != 1 || !strings.Contains(f.Faults[0].Text, "the document of another ID") {
		t.Fatalf("faults: %+v", f.Faults)
	}
	r.verify()
	if res := r.write(next(), api.WriteItem{Op: api.OpDelete, ID: five}); res.Wire.Version != 2 {
		t.Fatalf("deleted: %+v", res.Wire)
	}
	r.do(next(), Command{Drop: &Drop{Collection: 1}})
	if s := r.Stats(); s.Rows != 0 {
		t.Fatalf("after the drop: %+v", s)
	}
}

// Documents of 16 MiB and 100 levels go through every kind of write, and nothing
// above.
func TestLargest(t *testing.T) {
	r := raisedRig(t)
	sized := func(size int) doc.Raw {
		return append(doc.AppendString(doc.AppendMapHead(nil, 1), "a"), doc.AppendBytes(nil, make([]byte, size-8))...)
	}
	nested := func(depth int) doc.Raw {
		return append(doc.AppendString(doc.AppendMapHead(nil, 1), "b"), append(bytes.Repeat([]byte{0x91}, depth-1), 1)...)
	}
	set := func(b doc.Raw) doc.Raw { return append(doc.AppendString(doc.AppendMapHead(nil, 1), "$set"), b...) }
	const most = 16 << 20
	if n := len(sized(most)); n != most {
		t.Fatalf("%d bytes", n)
	}
	at := hlc.Timestamp(100)
	for _, c := range []struct {
		op   api.WriteOp
		body doc.Raw
		code api.Code
	}{
		{api.OpPut, sized(most), 0},
		{api.OpPut, sized(most + 1), api.CodeDocumentTooLarge},
		{api.OpPut, body(t, `{}`), 0},
		{api.OpUpdate, set(sized(most)), 0},
		{api.OpUpdate, set(nested(2)), api.CodeDocumentTooLarge},
		{api.OpPut, body(t, `{}`), 0},
		{api.OpUpdate, set(nested(100)), 0},
		{api.OpUpdate, set(nested(101)), api.CodeTooDeep},
	} {
		for _, whole := range []bool{false, true} {
			id := fmt.Sprint(whole)
			at += 10
			var code api.Code
			if !whole {
				if e := r.write(at, api.WriteItem{Op: c.op, ID: id, Body: c.body}).Wire.Error; e != nil {
					code = e.Code
				}
			} else {
				part := txn.Part{Writes: []txn.Write{{Collection: 1, ID: id, Ops: []txn.Op{{Op: c.op, Body: c.body}}}}}
				if no := r.step(at, Txn{ID: txnID(uint64(at)), Commit: &Commit{Parts: []PartitionPart{{0, part}}}}).Conflict; no != nil {
					code = no.Code
				}
			}
			if code != c.code {
				t.Errorf("operation %d with %d bytes, in a transaction %v: code %d, want %d", c.op, len(c.body), whole, code, c.code)
			}
		}
	}
}

// Short commands can make large documents. What one entry makes is bounded: the
// rest is done when it is sent again.
func TestCrowdedEntry(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 240 MiB")
	}
	r := raisedRig(t)
	large := append(doc.AppendString(doc.AppendMapHead(nil, 1), "a"), doc.AppendBytes(nil, make([]byte, 10<<20))...)
	const documents = 12
	for i := range documents {
		r.write(hlc.Timestamp(100+i), api.WriteItem{Op: api.OpPut, ID: fmt.Sprint(i), Body: large})
	}
	var commands []Command
	for i := range documents {
		commands = append(commands, Command{Time: 200, Write: &Write{Epoch: 1, Collection: 1, Item: api.WriteItem{
			RequestID: request(200, uint64(i)), Op: api.OpUpdate, ID: fmt.Sprint(i), Body: body(t, `{"$inc":{"n":1}}`)}}})
	}
	done := 0
	for round := 1; done < documents; round++ {
		r.index++
		again := commands[:0:0]
		for i, res := range r.mustApply(mustEntry(t, r.index, commands...))[0] {
			switch {
			case res.Wire.Error == nil && !res.Wire.Duplicate:
				done++
			case res.Wire.Error != nil && res.Wire.Error.Code == api.CodeUnavailable:
				again = append(again, commands[i])
			default:
				t.Fatalf("%+v %+v", res.Wire, res.Wire.Error)
			}
		}
		if made := (documents - len(again)) * len(large); round == 1 && (made < maxDerivedBytes || made > maxDerivedBytes+len(large)+100) || round > 2 {
			t.Fatalf("after %d entries %d bytes were made, %d updates wait", round, made, len(again))
		}
		commands = again
	}
	part := txn.Part{}
	for i := range documents {
		part.Writes = append(part.Writes, txn.Write{Collection: 1, ID: fmt.Sprint(i), Ops: []txn.Op{{Op: api.OpUpdate, Body: body(t, `{"$inc":{"n":1}}`)}}})
	}
	a := r.step(300, Txn{ID: txnID(300), Commit: &Commit{Parts: []PartitionPart{{0, part}}}})
	if a.State != txn.Aborted || a.Conflict == nil || a.Conflict.Code != api.CodeDocumentTooLarge {
		t.Fatalf("a transaction that writes %d documents of %d bytes: %+v", documents, len(large), a)
	}
	r.verify()
}
