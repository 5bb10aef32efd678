package bson

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
	judge "go.mongodb.org/mongo-driver/v2/bson"
)

// everyType is a document with each type of BSON, made by MongoDB's own library.
func everyType(t testing.TB) []byte {
	oid, err := judge.ObjectIDFromHex("507f1f77bcf86cd799439011")
	if err != nil {
		t.Fatal(err)
	}
	decimal := func(s string) judge.Decimal128 {
		d, err := judge.ParseDecimal128(s)
		if err != nil {
			t.Fatal(s, err)
		}
		return d
	}
	scope := judge.D{{Key: "y", Value: int64(1) << 40}, {Key: "x", Value: judge.CodeWithScope{Code: "g", Scope: judge.D{}}}}
	b, err := judge.Marshal(judge.D{
		{Key: "_id", Value: oid}, {Key: "z", Value: 1.5}, {Key: "NaN", Value: math.Float64frombits(0x7ff8 << 48)}, {Key: "Inf", Value: math.Inf(-1)},
		{Key: "string", Value: "a\x00é😀"}, {Key: "", Value: ""}, {Key: "map", Value: judge.D{{Key: "b", Value: int32(1)}, {Key: "a", Value: judge.D{}}}},
		{Key: "array", Value: judge.A{"x", judge.A{}, judge.A{judge.D{{Key: "q", Value: nil}}}, int64(3), 4.0, int32(5), 6.5, 7.5, 8.5, 9.5, 10.5, 11.5}},
		{Key: "bytes", Value: []byte{}}, {Key: "old", Value: judge.Binary{Subtype: 2, Data: []byte{1, 2}}}, {Key: "uuid", Value: judge.Binary{Subtype: 4, Data: make([]byte, 16)}},
		{Key: "own", Value: judge.Binary{Subtype: 0x80, Data: bytes.Repeat([]byte{7}, 300)}}, {Key: "undefined", Value: judge.Undefined{}},
		{Key: "true", Value: true}, {Key: "false", Value: false}, {Key: "date", Value: judge.DateTime(1767323045678)}, {Key: "before", Value: judge.DateTime(-1)},
		{Key: "first", Value: judge.DateTime(math.MinInt64)}, {Key: "last", Value: judge.DateTime(math.MaxInt64)}, {Key: "null", Value: nil},
		{Key: "regex", Value: judge.Regex{Pattern: "^a/", Options: "im"}}, {Key: "pointer", Value: judge.DBPointer{DB: "d.c", Pointer: oid}},
		{Key: "code", Value: judge.JavaScript("f()")}, {Key: "symbol", Value: judge.Symbol("s")}, {Key: "scoped", Value: judge.CodeWithScope{Code: "f", Scope: scope}},
		{Key: "int", Value: int32(-5)}, {Key: "long", Value: int64(-5)}, {Key: "longer", Value: int64(1) << 40}, {Key: "least", Value: int64(math.MinInt64)}, {Key: "int31", Value: int32(math.MinInt32)},
		{Key: "timestamp", Value: judge.Timestamp{T: 1700000000, I: 7}}, {Key: "min", Value: judge.MinKey{}}, {Key: "max", Value: judge.MaxKey{}},
		{Key: "1.10", Value: decimal("1.10")}, {Key: "1E+6111", Value: decimal("1E+6111")}, {Key: "-0", Value: decimal("-0.00")}, {Key: "dInf", Value: decimal("-Infinity")}, {Key: "dNaN", Value: decimal("NaN")},
	})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestEveryTypeComesBack(t *testing.T) {
	in := everyType(t)
	r, err := Read(in)
	if err != nil {
		t.Fatal(err)
	}
	if err := doc.Check(r, doc.Limits{Form: doc.Form2}); err != nil {
		t.Fatal(err)
	}
	out, err := Append([]byte("before"), r, Options{})
	if err != nil || !bytes.Equal(out[6:], in) {
		t.Fatalf("%v\n in  %x\n out %x", err, in, out[6:])
	}
	types := map[judge.Type]bool{}
	elements, _ := judge.Raw(in).Elements()
	for _, e := range elements {
		types[e.Value().Type] = true
	}
	if len(types) != 21 {
		t.Errorf("%d types of 21 were tried", len(types))
	}
}

// Extended JSON is the same from the same bytes, and reads as them.
func TestExtendedJSONAsTheJudgeHasIt(t *testing.T) {
	in := everyType(t)
	r, err := Read(in)
	if err != nil {
		t.Fatal(err)
	}
	for name, canonical := range map[string]bool{"canonical": true, "relaxed": false} {
		how := doc.Relaxed
		if canonical {
			how = doc.Canonical
		}
		ours, err := doc.AppendExtendedJSON(nil, r, how)
		if err != nil {
			t.Fatal(name, err)
		}
		var theirs judge.D
		if err := judge.UnmarshalExtJSON(ours, canonical, &theirs); err != nil {
			t.Fatalf("%s: the judge refuses %s: %v", name, ours, err)
		}
		back, err := judge.Marshal(theirs)
		if same, _ := Read(back); err != nil || canonical && !same.Equal(r) { // its NaN has another payload
			t.Errorf("%s: the judge reads %s as %x, %v", name, ours, back, err)
		}
		written, err := judge.MarshalExtJSON(judge.Raw(in), canonical, false)
		if err != nil {
			t.Fatal(err)
		}
		read, err := doc.FromExtendedJSON(written, false)
		if err != nil || canonical && !read.Equal(r) || doc.CompareOrdered(read, r) != 0 {
			t.Errorf("%s: %s reads as %s, %v", name, written, read, err)
		}
	}
}

// random is a document of any shape.
func random(rng *rand.Rand, depth int) judge.D {
	d := judge.D{}
	for _, name := range []string{"b", "a", "$x", "é", "a.b", "", "_id", "zz", "c"}[:rng.IntN(9)] {
		d = append(d, judge.E{Key: name, Value: randomValue(rng, depth)})
	}
	return d
}

func randomValue(rng *rand.Rand, depth int) any {
	n := rng.IntN(20)
	if depth > 5 {
		n = rng.IntN(17)
	}
	data := make([]byte, rng.IntN(40))
	for i := range data {
		data[i] = byte(rng.Uint32())
	}
	switch n {
	case 0:
		return math.Float64frombits(rng.Uint64())
	case 1:
		return float64(rng.IntN(100))
	case 2:
		return int32(rng.Uint32())
	case 3:
		return int64(rng.Uint64() >> rng.IntN(64))
	case 4:
		return strings.ToValidUTF8(string(data), "é")
	case 5:
		return judge.Binary{Subtype: byte(rng.IntN(8)), Data: data}
	case 6:
		return judge.DateTime(int64(rng.Uint64()) >> rng.IntN(64))
	case 7:
		return judge.NewDecimal128(rng.Uint64N(2)<<63|rng.Uint64N(12288)<<49|rng.Uint64N(0x1ed09bead87c0), rng.Uint64()) // 34 digits at most
	case 8:
		return judge.NewDecimal128(0x3040000000000000-uint64(rng.IntN(40))<<49, rng.Uint64()>>rng.IntN(64))
	case 9:
		return judge.Timestamp{T: rng.Uint32(), I: rng.Uint32()}
	case 10:
		return judge.Regex{Pattern: "a", Options: "i"}
	case 11:
		return judge.Symbol("s")
	case 12:
		return judge.ObjectID(append(data, make([]byte, 12)...)[:12])
	case 13:
		return judge.CodeWithScope{Code: "f", Scope: random(rng, depth+2)}
	case 14:
		return rng.IntN(2) == 0
	case 15:
		return nil
	case 16:
		return judge.JavaScript("f")
	case 17:
		a := judge.A{}
		for range rng.IntN(12) {
			a = append(a, randomValue(rng, depth+1))
		}
		return a
	}
	return random(rng, depth+1)
}

// Any document comes back as the same bytes, once the forms that mean the same
// are gone: the second way round starts from our own.
func TestRandomDocuments(t *testing.T) {
	seed := testutil.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	for range 3000 {
		in, err := judge.Marshal(random(rng, 0))
		if err != nil {
			t.Fatal(err)
		}
		r, err := Read(in)
		if err != nil {
			t.Fatalf("seed %d: %x: %v", seed, in, err)
		}
		out, err := Append(nil, r, Options{})
		if err != nil || len(out) != len(in) {
			t.Fatalf("seed %d: %x becomes %x, %v", seed, in, out, err)
		}
		if size, err := Size(r, Options{}); err != nil || size != len(out) {
			t.Fatalf("seed %d: %x has the size %d, %v", seed, out, size, err)
		}
		// −0, NaNs and decimals' spare bits apart, the judge prints the same.
		before, err1 := judge.MarshalExtJSON(judge.Raw(in), true, false)
		after, err2 := judge.MarshalExtJSON(judge.Raw(out), true, false)
		if err1 != nil || err2 != nil || !bytes.Equal(before, after) && !bytes.Contains(before, []byte(`"-0.0"`)) {
			t.Fatalf("seed %d: %s becomes %s, %v, %v", seed, before, after, err1, err2)
		}
		if again, err := Read(out); err != nil || !again.Equal(r) || doc.Check(again, doc.Limits{Form: doc.Form2}) != nil {
			t.Fatalf("seed %d: %x is no fixed point: %v", seed, out, err)
		}
		// Its Extended JSON is the judge's.
		if text, err := doc.AppendExtendedJSON(nil, r, doc.Canonical); err == nil {
			var d judge.D
			if err := judge.UnmarshalExtJSON(text, true, &d); err != nil {
				t.Fatalf("seed %d: the judge refuses %s: %v", seed, text, err)
			}
			back, err := judge.Marshal(d)
			if same, _ := Read(back); err != nil || !same.Equal(r) {
				t.Fatalf("seed %d: the judge reads %s as %x, want %x, %v", seed, text, back, out, err)
			}
			if back, err := doc.FromExtendedJSON(text, false); err != nil || !back.Equal(r) {
				t.Fatalf("seed %d: %s reads as %s, %v", seed, text, back, err)
			}
		} else if !errors.Is(err, doc.ErrForm) {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestReadRefuses(t *testing.T) {
	for _, c := range []struct{ name, hex, want string }{
		{"nothing", "", "bad BSON at byte 0: it ends within a length"},
		{"a length beyond the end", "0600000000", "a length of 6 does not fit the 5 bytes"},
		{"a negative length", "ffffffff00", "a length of -1"},
		{"more behind it", "050000000000", "says that it has 5 bytes, there are 6"},
		{"no end", "0500000001", "does not end with a zero byte"},
		{"a name without an end", "070000000a6100", ``},
		{"an unknown type", "08000000556100" + "00", `field "a": bad BSON at byte 7: 0x55 is no type`},
		{"a bool of 2", "09000000086100" + "02" + "00", "a bool is 2"},
		{"a string that runs on", "0e0000000261000500000061" + "00" + "00", "a string of 5 bytes does not fit"},
		{"a string of 0 bytes", "0c000000026100" + "00000000" + "00", "a string of 0 bytes"},
		{"a string without its end", "0e000000026100" + "02000000" + "6161" + "00"[:0] + "00", "does not end with a zero byte"},
		{"a string that is not UTF-8", "0e000000026100" + "02000000" + "ff00" + "00", "not valid UTF-8"},
		{"an int that ends", "0a000000106100" + "0100" + "00", "it ends within a value"},
		{"old bytes with a wrong length", "11000000056100" + "04000000" + "02" + "01000000"[:8] + "00", "do not say"},
		{"a name twice", "0e000000" + "0a6100" + "0a6200" + "0a6100" + "00", `"a" occurs twice`},
		{"a name twice, inside", "14000000036d00" + "0c000000" + "0a6100" + "0a6100" + "0000" + "00"[:0], ``},
		{"4 GiB of bytes", "0d000000056100" + "ffffff7f" + "00" + "00", "do not fit"},
	} {
		b, err := hex.DecodeString(c.hex)
		if err != nil {
			t.Fatal(c.name, err)
		}
		r, err := Read(b)
		var e *doc.Error
		if !errors.As(err, &e) || !errors.Is(err, doc.ErrInvalid) || !strings.Contains(err.Error(), c.want) || len(r) != 0 {
			t.Errorf("%s: %s, %v; want %s", c.name, r, err, c.want)
		}
	}
	deep := judge.D{}
	for range 100 {
		deep = judge.D{{Key: "a", Value: judge.A{deep}}}
	}
	b, err := judge.Marshal(deep)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Read(b); !errors.Is(err, doc.ErrTooDeep) {
		t.Errorf("201 levels: %v", err)
	}
}

func TestAppendRefuses(t *testing.T) {
	fine, err := doc.Form2.Marshal(doc.D{"at": time.Unix(0, 1_234_567)})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Append(nil, fine, Options{}); !errors.Is(err, doc.ErrForm) || !strings.Contains(err.Error(), `field "at": BSON keeps timestamps to the millisecond`) {
		t.Errorf("a fine timestamp: %v", err)
	}
	cut, err := Append(nil, fine, Options{CutTimes: true})
	if err != nil || judge.Raw(cut).Lookup("at").DateTime() != 1 {
		t.Errorf("a fine timestamp, cut: %x, %v", cut, err)
	}
	zero, _ := doc.Marshal(doc.D{"a\x00b": 1})
	if _, err := Append(nil, zero, Options{}); !errors.Is(err, doc.ErrForm) {
		t.Errorf("a name with a zero byte: %v", err)
	}
	if _, err := Append(nil, doc.Raw{0x05}, Options{}); !errors.Is(err, doc.ErrInvalid) {
		t.Errorf("an int: %v", err)
	}
}

// Append reads every size of a head, and reports a document that is cut anywhere.
func TestAppendOfAllHeads(t *testing.T) {
	for _, n := range []int{0, 1, 15, 16, 31, 32, 255, 256, 1 << 16} {
		fields, elements := judge.D{}, judge.A{}
		for i := range n {
			fields = append(fields, judge.E{Key: strconv.Itoa(i), Value: int32(i - 40)})
			elements = append(elements, float64(i))
		}
		text := strings.Repeat("x", n)
		want, err := judge.Marshal(judge.D{{Key: text, Value: text}, {Key: "map", Value: fields}, {Key: "array", Value: elements}})
		if err != nil {
			t.Fatal(err)
		}
		r, err := Read(want)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Append(nil, r, Options{}); err != nil || !bytes.Equal(got, want) {
			t.Errorf("size %d: the bytes differ, %v", n, err)
		}
		for end := range min(len(r), 1000) {
			if _, err := Append(nil, r[:end], Options{}); !errors.Is(err, doc.ErrInvalid) {
				t.Fatalf("size %d, cut at %d: %v", n, end, err)
			}
		}
	}
}

// FuzzRead gives any bytes to Read.
func FuzzRead(f *testing.F) {
	f.Add(everyType(f))
	f.Add([]byte{5, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = Append(nil, b, Options{}) // as if it were a value
		r, err := Read(b)
		if err != nil {
			var e *doc.Error
			if !errors.As(err, &e) {
				t.Fatalf("%T: %v", err, err)
			}
			return
		}
		if err := doc.Check(r, doc.Limits{Form: doc.Form2}); err != nil {
			t.Fatalf("%x becomes % x: %v", b, []byte(r), err)
		}
		out, err := Append(nil, r, Options{})
		if err != nil {
			t.Fatal(err)
		}
		if again, err := Read(out); err != nil || !again.Equal(r) {
			t.Fatalf("%x comes back as %x, %v", b, out, err)
		}
		if len(out) == len(b) && judge.Raw(b).Validate() != nil {
			t.Fatalf("the judge refuses %x: %v", b, judge.Raw(b).Validate())
		}
	})
}

func BenchmarkRead(b *testing.B) {
	src := everyType(b)
	var dst doc.Raw
	b.SetBytes(int64(len(src)))
	b.ReportAllocs()
	for b.Loop() {
		var err error
		if dst, err = AppendRead(dst[:0], src); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkAppend(b *testing.B) {
	src, err := doc.Form2.Marshal(doc.D{
		"customer": 4711, "status": "shipped", "total": 99.5, "paid": true, "note": strings.Repeat("lorem ipsum ", 20),
		"items": []doc.D{{"sku": "a-17", "qty": 2, "price": 9.5}, {"sku": "b-4", "qty": 1, "tags": []any{"new", nil, 300}}},
	})
	var dst []byte
	for b.Loop() {
		if err != nil {
			b.Fatal(err)
		}
		dst, err = Append(dst[:0], src, Options{})
	}
}
