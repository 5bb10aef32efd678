package api

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestReleasedBytes checks that every released message keeps its fields and its bytes, as long as the
// fields added since are zero. Each line of released.txt has a message, its released fields, and the
// result of encodingDigest with the codecs of commit e818b4ba ("-" if it had no codec of its own).
// Never rewrite that file, and never change the values that fillReleased makes.
func TestReleasedBytes(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "testdata", "wire", "released.txt"))
	if err != nil {
		t.Fatal(err)
	}
	fields, digests := map[string][]string{}, map[string]string{}
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		fields[words[0]], digests[words[0]] = strings.Split(words[1], ","), words[2]
	}
	for _, m := range everyMessage() {
		name, typ := nameOf(m), reflect.TypeOf(m).Elem()
		for i, field := range fields[name] {
			if i >= typ.NumField() || typ.Field(i).Name != field {
				t.Fatalf("field %d of %s was released as %s", i, name, field)
			}
		}
		if want := digests[name]; len(want) > 1 && encodingDigest(t, typ, fields) != want {
			t.Errorf(`%s does not have its released bytes (tag new fields wire:"optional")`, name)
		}
		delete(digests, name)
	}
	if len(digests) > 0 {
		t.Errorf("released messages are gone: %v", digests)
	}
}

// encodingDigest hashes the encodings of seeded random values of a message, and checks that they decode.
func encodingDigest(t *testing.T, typ reflect.Type, fields map[string][]string) string {
	r, sum := rand.New(rand.NewPCG(1, 1)), sha256.New()
	for range 40 {
		m, back := reflect.New(typ), reflect.New(typ).Interface().(Message)
		fillReleased(r, m.Elem(), "", fields)
		body := Append(nil, m.Interface().(Message))
		if err := Decode(body, back); err != nil || !reflect.DeepEqual(m.Interface(), back) {
			t.Fatalf("%s: %v\nwas %+v\nis  %+v", typ.Name(), err, m.Interface(), back)
		}
		sum.Write(body)
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:12])
}

// fillReleased puts random values into the released fields of v.
func fillReleased(r *rand.Rand, v reflect.Value, name string, fields map[string][]string) {
	switch v.Kind() {
	case reflect.Struct:
		for _, field := range fields[v.Type().Name()] {
			fillReleased(r, v.FieldByName(field), field, fields)
		}
	case reflect.Pointer:
		if r.IntN(2) == 0 {
			v.Set(reflect.New(v.Type().Elem()))
			fillReleased(r, v.Elem(), name, fields)
		}
	case reflect.Slice:
		n := []int{0, 1, 1, 2, 2, 3, 17}[r.IntN(7)]
		if n == 0 {
			return
		}
		if v.Type().Elem().Kind() == reflect.Uint8 && slices.Contains([]string{"Body", "Doc"}, name) {
			v.SetBytes([]byte{0x81, 0xa1, 'a', byte(n)})
			return
		}
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			fillReleased(r, v.Index(i), name, fields)
		}
	case reflect.String:
		const typedID = "\xf8"
		v.SetString([]string{"", typedID}[r.IntN(2)] + strings.Repeat("x", []int{0, 1, 7, 40, 300}[r.IntN(5)]))
	case reflect.Bool:
		v.SetBool(r.IntN(2) == 0)
	case reflect.Int64:
		v.SetInt(int64(r.Uint64()) >> r.IntN(64))
	default:
		bits := v.Type().Bits()
		v.SetUint(r.Uint64() >> (64 - bits + r.IntN(bits+1)))
	}
}
