package doc

import (
	"math/rand/v2"
	"testing"
)

// IDValue accepts the same integers and object IDs as the general decoder, also among damaged ones.
func TestIDValueEqualsDecodedKey(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for n := range 20_000 {
		v := AppendInt(nil, int64(rng.Uint64())>>rng.IntN(64))
		if n%5 == 0 {
			v = AppendObjectID(nil, ObjectID{byte(n)})
		}
		key := AppendOrderedKey(nil, v)
		switch n % 3 {
		case 1:
			key[1+rng.IntN(len(key)-1)] = byte(rng.Uint32())
		case 2:
			key[len(key)-1] ^= 1
			key = append(key, 0)
		}
		want, rest, err := DecodeOrderedKey(key)
		if err != nil || len(rest) > 0 {
			want = nil
		}
		if got, _ := IDValue(string(append([]byte{idMark}, key...))); string(got) != string(want) {
			t.Fatalf("the key %x has the value %x, want %x", key, []byte(got), []byte(want))
		}
	}
}
