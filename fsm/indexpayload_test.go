package fsm

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
)

// payloadKind has more keys than an ordered index allows. Some come and go with the field n, some keep their
// payload, and some change it. It counts its calls.
type payloadKind struct{}

const payloadKeys = index.MaxKeys + 50

var payloadCalls int

func init() { index.Register("payload", payloadKind{}) }

func (payloadKind) Configure(*index.Index) (index.Kind, error) { return payloadKind{}, nil }

func (payloadKind) Keys(x *index.Index, k *index.Keys, body doc.Raw) {
	payloadCalls++
	x.Each(0, body, func(v doc.Raw) {
		n, _ := v.Int()
		for i := n%3 + payloadKeys; i > n%3; i-- {
			k.Add(fmt.Appendf(nil, "%04d", i), fmt.Append(nil, n*(i%2)))
		}
		k.Add([]byte("0010"), []byte("a repeated key"))
	})
}

func TestPayloadsFollowDocuments(t *testing.T) {
	a, b := indexedGroups(t)
	a.write(1, 1, api.OpPut, "built", 0)
	spec := api.IndexSpec{Name: "p", Kind: "payload", Version: index.Version2, Fields: []api.IndexField{{Path: "n"}}, Options: rawFilter(`{"a":1}`)}
	for _, h := range []*historian{a, b} {
		h.do(Command{SetIndexes: &SetIndexes{Collection: 1, At: 2, Indexes: []IndexDefinition{{ID: 2, Spec: spec}}}})
	}
	a.do(Command{BuildIndex: a.NextBuild()})
	for _, op := range []api.WriteOp{api.OpPut, api.OpPut, api.OpDelete, api.OpPut, api.OpPut} {
		a.write(1, 1, op, "written", 0)
	}
	a.verifyIndexes()
	if got := len(a.keysByIndex(1, a.view.Load().indexes.Get(1).find(2), 0)); got != 2*payloadKeys {
		t.Fatalf("two documents have %d entries", got)
	}
	x := beginTransfer(a, b, 1)
	x.sendRows()
	a.write(1, 1, api.OpPut, "written", 0)
	x.fence()
	x.finish()
	b.verifyIndexes()
	a.requireConsistent("the source")
	payloadCalls = 0
	if b.requireConsistent("the target"); payloadCalls > 4 {
		t.Errorf("the check derived the keys of two documents %d times", payloadCalls)
	}

	batch := b.engine.NewBatch(0)
	plant := func(key, payload string) error {
		entry := mvcc.AppendTime(mvcc.AppendEntry(nil, testGroup, 2, []byte(key), 1, "built"), b.Clock())
		return batch.Set(entry, mvcc.AppendEntryValue(nil, []byte(key), false, []byte(payload)))
	}
	if err := errors.Join(plant("9999", "surplus"), plant("0020", "changed"), batch.Commit(0), batch.Close()); err != nil {
		t.Fatal(err)
	}
	faults := fmt.Sprint(b.look(b.index+1, 0).Faults)
	for _, want := range []string{"under the key 39393939, which it has not", "stores other fields under the key 30303230"} {
		if !strings.Contains(faults, want) {
			t.Errorf("the check reports %s, want %q", faults, want)
		}
	}
}
