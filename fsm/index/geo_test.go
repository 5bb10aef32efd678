package index

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// TestGoldenGeoKeys pins stored keys. They must never change, on any CPU. Package geo pins many more cells.
func TestGoldenGeoKeys(t *testing.T) {
	const sphere, plane = "815d2f8d002b2380dd", "811892722767266623"
	for _, c := range []struct {
		kind, options, body, want string
		mongo                     uint32
	}{
		{Sphere, `{}`, `{"b":[13.4,52.5]}`, "[18" + sphere + "]", 0},
		{Sphere, `{}`, `{"a":1,"b":null}`, "[]", 0},
		{Sphere, `{}`, `{"b":{}}`, "[]", 0},
		{Sphere, `{}`, `{"b":[[13.4,52.5]]}`, "[18" + sphere + "]", mongoInvalidGeometry},
		{Sphere, `{"fields":["a","b"]}`, `{"a":{"type":"Point","coordinates":[13.4,52.5,7]}}`, "[" + sphere + "810000000000000000]", 0},
		{Plane, `{}`, `{"a":[{"x":13.4,"y":52.5},[13.4,52.5]]}`, "[" + plane + "18]", 0},
		{Plane, `{"min":0,"max":10}`, `{"a":[11,1]}`, "[81100000000000000018]", mongoOutOfRange},
	} {
		options, _ := doc.Form2.FromJSON([]byte(c.options))
		body, _ := doc.Form2.FromJSON([]byte(c.body))
		x, err := New(&api.IndexSpec{Version: Version2, Kind: c.kind, Options: options, Fields: []api.IndexField{{Path: "a"}, {Path: "b"}}})
		if err != nil {
			t.Fatal(err)
		}
		var k Keys
		x.KeysOf(&k, "id", body)
		if got, why := fmt.Sprintf("%x", k.List()), x.Misfit("id", body); got != c.want || MisfitCode(why) != c.mongo {
			t.Errorf("%s %s: got %s and %q, want %s and code %d", c.kind, c.body, got, why, c.want, c.mongo)
		}
	}
}

func TestManyShapesGetCoarseCells(t *testing.T) {
	x, err := New(&api.IndexSpec{Version: Version2, Kind: Sphere, Fields: []api.IndexField{{Path: "a"}}})
	if err != nil {
		t.Fatal(err)
	}
	const shapes = 12 * MaxKeys
	text := []byte(`{"a":[`)
	for i := range shapes {
		lng, lat := float64(i%300)/2, float64(i/300)/4
		text = fmt.Appendf(text, `{"type":"LineString","coordinates":[[%g,%g],[%g,%g]]},`, lng, lat, lng+0.1, lat+0.1)
	}
	body, _ := doc.Form2.FromJSON(append(text[:len(text)-1], "]}"...))
	var k Keys
	if x.KeysOf(&k, "id", body); len(k.List()) == 0 || len(k.List()) > shapes+100 {
		t.Errorf("%d keys for %d shapes", len(k.List()), shapes)
	}
}

// A kind may add its keys in map order, and every replica must store the same payload.
func TestEqualKeysKeepTheLowestPayload(t *testing.T) {
	for _, payloads := range []string{"ab", "ba"} {
		var k Keys
		k.Add([]byte("key"), []byte(payloads[:1]))
		k.Add([]byte("key"), []byte(payloads[1:]))
		if k.listAdded(); len(k.List()) != 1 || string(k.Payload(0)) != "a" {
			t.Errorf("%s: the payload is %q", payloads, k.Payload(0))
		}
	}
}
