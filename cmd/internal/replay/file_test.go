package replay

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
)

func sample(t testing.TB) ([]byte, []api.Recorded) {
	t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, Head{Cluster: "5f0c", Nodes: []string{"n1"}})
	if err != nil {
		t.Fatal(err)
	}
	all := []api.Recorded{
		{Conn: 1, Kind: uint32(api.KindCount), At: 5, Micros: 9, Request: []byte{0x90}, Answers: []api.RecordedBody{{Bytes: []byte{0x90}}}},
		{Conn: 2, Kind: uint32(api.KindGet), Code: 200, At: 9, Request: []byte{0x90}},
	}
	for i := range all {
		if err := w.Write(&all[len(all)-1-i]); err != nil { // answers come in another order
			t.Fatal(err)
		}
	}
	if _, err := w.Close(3, time.Minute); err != nil {
		t.Fatal(err)
	}
	return b.Bytes(), all
}

func TestFile(t *testing.T) {
	file, all := sample(t)
	r, err := Read(bytes.NewReader(file), 1<<20)
	if err != nil || !r.Whole || r.Head.Cluster != "5f0c" || r.End != (End{2, 3, 60}) || !reflect.DeepEqual(r.Requests, all) {
		t.Errorf("%+v, %v", r, err)
	}
	for name, tc := range map[string]struct {
		file string
		want error
	}{
		"another file": {"PK\x03\x04", ErrFormat},
		"nothing":      {"", ErrFormat},
		"newer":        {"idb recording 2\n", ErrNewer},
		"no version":   {"idb recording x\n", ErrFormat},
		"damaged":      {string(file[:20]) + "x" + string(file[21:]), ErrDamaged},
	} {
		if _, err := Read(strings.NewReader(tc.file), 1<<20); !errors.Is(err, tc.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := Read(bytes.NewReader(file), 10); err == nil {
		t.Error("a recording beyond the limit was read")
	}
}

func FuzzRead(f *testing.F) {
	file, _ := sample(f)
	f.Add(file)
	f.Add(file[:len(file)-9])
	f.Fuzz(func(t *testing.T, file []byte) {
		r, err := Read(bytes.NewReader(file), 1<<20)
		if err != nil {
			return
		}
		for i := range r.Requests {
			q := &r.Requests[i]
			if m, _ := messagesOf(api.Kind(q.Kind)); m != nil && api.Decode(q.Request, m) == nil {
				for _, a := range q.Answers {
					_, _ = replyOf(api.Kind(q.Kind), m, api.Code(q.Code), [][]byte{a.Bytes})
				}
			}
		}
	})
}
