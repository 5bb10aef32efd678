package txn

import "testing"

func FuzzDecodeProvenance(f *testing.F) {
	f.Add((&Provenance{Kind: Inserted}).Append(nil))
	f.Add((&Provenance{Kind: Updated, Order: 300, Label: "t", Paths: "a.b\x00"}).Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := DecodeProvenance(b)
		if err != nil {
			return
		}
		if back, err := DecodeProvenance(p.Append(nil)); err != nil || back != p || len(b) > MaxProvenance {
			t.Fatalf("%x: %+v came back as %+v, %v", b, p, back, err)
		}
	})
}
