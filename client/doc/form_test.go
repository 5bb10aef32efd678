package doc

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/fsm/testutil"
)

// raw2 reads JSON of Form2.
func raw2(t testing.TB, json string) Raw {
	t.Helper()
	r, err := Form2.FromJSON([]byte(json))
	if err != nil {
		t.Fatalf("Form2.FromJSON(%s): %v", json, err)
	}
	if err := Check(r, Limits{Form: Form2}); err != nil {
		t.Fatalf("%s is not canonical: %v", json, err)
	}
	return r
}

// ordered2 are values of Form2 in the order of Compare; those of one line are
// equal by it.
func ordered2(t testing.TB) [][]Raw {
	return groups(t, []string{
		`{"$minKey":1}`, `{"$undefined":true}`, `null`,
		`{"$float":"NaN"}|{"$numberDecimal":"NaN"}`, `{"$float":"-Infinity"}|{"$numberDecimal":"-Infinity"}`,
		`{"$numberDecimal":"-9.999999999999999999999999999999999E+6144"}`, `-1.7976931348623157e308`,
		`{"$numberDecimal":"-9223372036854775808.5"}`, `-9223372036854775808|{"$numberDecimal":"-9223372036854775808.0"}`, `{"$numberDecimal":"-9223372036854775807.5"}`,
		`-9223372036854775807|{"$numberDecimal":"-9223372036854775807"}`, `{"$numberDecimal":"-9007199254740993.1"}`, `-9007199254740993`,
		`-9007199254740992|{"$numberDecimal":"-9007199254740992"}`, `{"$numberDecimal":"-9007199254740991.5"}`,
		`-0.1`, `{"$numberDecimal":"-0.1"}`, `-5e-324`, `{"$numberDecimal":"-1E-6176"}`,
		`0|0.0|{"$numberLong":"0"}|{"$numberDecimal":"0"}|{"$numberDecimal":"-0.00"}|{"$numberDecimal":"0E+6111"}`,
		`{"$numberDecimal":"1E-6176"}`, `{"$numberDecimal":"2E-6176"}`, `{"$numberDecimal":"1E-400"}`, `5e-324`, `{"$numberDecimal":"0.1"}`, `0.1`, `{"$numberDecimal":"0.11"}`,
		`1|1.0|{"$numberLong":"1"}|{"$numberDecimal":"1"}|{"$numberDecimal":"1.000"}`, `{"$numberDecimal":"1.1"}|{"$numberDecimal":"1.10"}`, `1.1`,
		`5|{"$numberLong":"5"}`, `{"$numberDecimal":"9007199254740991.999"}`, `9007199254740992`, `{"$numberDecimal":"9007199254740992.5"}`, `9007199254740993|{"$numberDecimal":"9007199254740993"}`,
		`9223372036854775807|{"$numberDecimal":"9223372036854775807"}`, `{"$numberDecimal":"9223372036854775807.5"}`, `9223372036854775808.0|{"$numberDecimal":"9223372036854775808"}`,
		`{"$numberDecimal":"9223372036854775809"}`, `1.7976931348623157e308`, `{"$numberDecimal":"1.8E+308"}`, `{"$numberDecimal":"9.999999999999999999999999999999999E+6144"}`,
		`{"$float":"Infinity"}|{"$numberDecimal":"Infinity"}`,
		`""`, `"a"`, `"b"`,
		`{}`, `{"a":1}|{"a":{"$numberLong":"1"}}`, `{"a":1,"b":2}|{"b":2,"a":1}`, `{"b":1,"a":2}|{"a":2,"b":1}`, `{"a":{"x":1,"y":[{"q":1,"p":2}]}}|{"a":{"y":[{"p":2,"q":1}],"x":1}}`, `{"b":0}`,
		`[]`, `[{"$minKey":1}]`, `[null]`, `[{"b":1,"a":2}]|[{"a":2,"b":1}]`, `[{"a":2,"b":2}]`,
		`{"$bytes":""}`, `{"$bytes":"AAA="}`, `{"$bytes":"AQ=="}`, `false`, `true`,
		`{"$date":{"$numberLong":"-9223372036854775808"}}`, `{"$date":{"$numberLong":"-62135596800001"}}`, `{"$date":0}`, `{"$date":1}`,
		`{"$date":"9999-12-31T23:59:59.999999999Z"}`, `{"$date":253402300800000}`, `{"$date":{"$numberLong":"9223372036854775807"}}`,
		`{"$binary":{"base64":"","subType":"04"}}`, `{"$uuid":"00000000-0000-0000-0000-000000000000"}`, `{"$uuid":"c8edabc3-f738-4ca3-b68d-ab92a91478a3"}`, `{"$binary":{"base64":"AQ==","subType":"05"}}`,
		`{"$oid":"000000000000000000000000"}`, `{"$oid":"507f1f77bcf86cd799439011"}`,
		`{"$timestamp":{"t":0,"i":4294967295}}`, `{"$timestamp":{"t":4294967295,"i":0}}`,
		`{"$regularExpression":{"pattern":"","options":""}}`, `{"$regularExpression":{"pattern":"a","options":"i"}}`,
		`{"$dbPointer":{"$ref":"b","$id":{"$oid":"507f1f77bcf86cd799439011"}}}`,
		`{"$code":"f"}`, `{"$code":"f","$scope":{}}`, `{"$code":"f","$scope":{"b":{"$oid":"507f1f77bcf86cd799439011"},"a":1}}`,
		`{"$symbol":"a"}`, `{"$maxKey":1}`,
	})
}

func groups(t testing.TB, lines []string) (out [][]Raw) {
	for _, line := range lines {
		var equal []Raw
		for text := range strings.SplitSeq(line, "|") {
			equal = append(equal, raw2(t, text))
		}
		out = append(out, equal)
	}
	return out
}

func TestOrderOfForm2(t *testing.T) {
	values := ordered2(t)
	for i, xs := range values {
		for j, ys := range values {
			want := sign(i - j)
			for _, x := range xs {
				for _, y := range ys {
					if got := sign(Compare(x, y)); got != want {
						t.Errorf("Compare(%s, %s) = %d, want %d", x, y, got, want)
					}
					// An element behind, as in a key of several values.
					kx, ky := AppendKey(AppendKey(nil, x), raw(t, `null`)), AppendKey(AppendKey(nil, y), raw(t, `null`))
					if got := sign(bytes.Compare(kx, ky)); got != want {
						t.Errorf("keys of %s and %s compare as %d, want %d: %x %x", x, y, got, want, kx, ky)
					}
				}
			}
		}
	}
}

// mongoOrdered are values in MongoDB's order.
func mongoOrdered(t testing.TB) [][]Raw {
	values := ordered2(t)
	scalars := func(from, to string) (out [][]Raw) {
		for _, line := range values {
			if CompareOrdered(line[0], raw2(t, from)) >= 0 && CompareOrdered(line[0], raw2(t, to)) <= 0 {
				out = append(out, line)
			}
		}
		return out
	}
	numbers := scalars(`{"$minKey":1}`, `{"$float":"Infinity"}`)
	return slices.Concat(numbers, groups(t, []string{
		`""`, `"a"|{"$symbol":"a"}`, `"b"`,
		`{}`, `{"a":1}|{"a":1.0}`, `{"a":1,"b":2}`, `{"b":0}`, `{"b":1}`, `{"b":1,"a":9}`, `{"b":2,"a":1}`, `{"a":""}`, `{"a":{}}`, // the kind of the value comes first
		`[]`, `[null]`, `[1]`, `[1,1]`, `[2]`, `[{"a":1,"b":2}]`, `[{"b":2,"a":1}]`,
		`{"$bytes":""}`, `{"$binary":{"base64":"","subType":"04"}}`, `{"$bytes":"/w=="}`, `{"$binary":{"base64":"AQ==","subType":"05"}}`, `{"$bytes":"AAA="}`, `{"$uuid":"c8edabc3-f738-4ca3-b68d-ab92a91478a3"}`,
		`{"$oid":"000000000000000000000000"}`, `{"$oid":"507f1f77bcf86cd799439011"}`, `false`, `true`,
	}), scalars(`{"$date":{"$numberLong":"-9223372036854775808"}}`, `{"$date":{"$numberLong":"9223372036854775807"}}`),
		scalars(`{"$timestamp":{"t":0,"i":0}}`, `{"$maxKey":1}`))
}

func TestMongoOrder(t *testing.T) {
	values := mongoOrdered(t)
	if len(values) < 80 {
		t.Fatalf("only %d values", len(values))
	}
	for i, xs := range values {
		for j, ys := range values {
			want := sign(i - j)
			for _, x := range xs {
				for _, y := range ys {
					if got := sign(CompareOrdered(x, y)); got != want {
						t.Errorf("CompareOrdered(%s, %s) = %d, want %d", x, y, got, want)
					}
					kx, ky := AppendOrderedKey(nil, x), AppendOrderedKey(nil, y)
					if got := sign(bytes.Compare(kx, ky)); got != want {
						t.Errorf("ordered keys of %s and %s compare as %d, want %d: %x %x", x, y, got, want, kx, ky)
					}
					if i != j && (bytes.HasPrefix(kx, ky) || bytes.HasPrefix(ky, kx)) {
						t.Errorf("one of the ordered keys of %s and %s is a prefix of the other: %x %x", x, y, kx, ky)
					}
				}
			}
		}
		for _, x := range xs {
			orderedKeyTrip(t, x)
		}
	}
}

func orderedKeyTrip(t testing.TB, x Raw) {
	t.Helper()
	key := AppendOrderedKey(nil, x)
	back, rest, err := DecodeOrderedKey(append(slices.Clip(key), "rest"...))
	if err != nil || string(rest) != "rest" || CompareOrdered(back, x) != 0 {
		t.Fatalf("DecodeOrderedKey of %s (%x) = %s, %q, %v", x, key, back, rest, err)
	}
	if err := Check(back, Limits{Form: Form2, MaxBytes: maxBuild}); err != nil || !bytes.Equal(AppendOrderedKey(nil, back), key) {
		t.Fatalf("%s comes back from its ordered key as %s (%v), which has another", x, back, err)
	}
	flipped := slices.Clone(key)
	invert(flipped)
	if up, down := OrderedKeyLen(append(key, "\x20rest"...), 0), OrderedKeyLen(append(flipped, "rest"...), 0xff); up != len(flipped) || down != len(flipped) {
		t.Fatalf("OrderedKeyLen of %s (%x) = %d, and %d inverted", x, key, up, down)
	}
}

// trip2 sends a value of Form2 out and back in every form.
func trip2(t testing.TB, r Raw) {
	t.Helper()
	lim := Limits{Form: Form2}
	if err := Check(r, lim); err != nil {
		t.Fatalf("% x is not canonical: %v", []byte(r), err)
	}
	if again, err := Canonicalize(r, lim); err != nil || !again.Equal(r) {
		t.Fatalf("%s is not a fixed point: %v", r, err)
	}
	text := Form2.AppendJSON(nil, r)
	if !json.Valid(text) {
		t.Fatalf("not JSON: %s", text)
	}
	if back, err := Form2.FromJSON(text); err != nil || !back.Equal(r) {
		t.Fatalf("% x printed as %s reads as % x, %v", []byte(r), text, []byte(back), err)
	}
	if !json.Valid(r.JSON()) {
		t.Fatalf("not JSON: %s", r.JSON())
	}
	text, err := AppendExtendedJSON(nil, r, Canonical)
	if err != nil && !errors.Is(err, ErrForm) {
		t.Fatalf("%s as Extended JSON: %v", r, err)
	}
	if err == nil {
		if back, err := FromExtendedJSON(text, false); err != nil || !back.Equal(r) {
			t.Fatalf("% x as Extended JSON %s reads as % x, %v", []byte(r), text, []byte(back), err)
		}
		relaxed, err := AppendExtendedJSON(nil, r, Relaxed)
		back, err2 := FromExtendedJSON(relaxed, false)
		if scoped := bytes.Contains(text, []byte(`"$scope"`)); err != nil || err2 != nil || CompareOrdered(back, r) != 0 && !scoped { // scopes compare bytewise
			t.Fatalf("%s as relaxed Extended JSON %s reads as %s, %v, %v", r, relaxed, back, err, err2)
		}
	}
	holder := append(AppendString(AppendMapHead(nil, 1), "v"), r...)
	if Check(holder, lim) == nil {
		var o Ordered
		if err := Raw(holder).Decode(&o); err != nil {
			t.Fatalf("%s into Ordered: %v", r, err)
		}
		if back, err := Form2.Marshal(o); err != nil || !back.Equal(holder) {
			t.Fatalf("% x by way of Ordered %#v is % x, %v", []byte(r), o[0].Value, []byte(back), err)
		}
	}
	s := Sorted(r)
	if Compare(s, r) != 0 || !isSorted(s) || Check(s, lim) != nil {
		t.Fatalf("%s sorted is %s", r, s)
	}
	if CompareOrdered(r, r) != 0 || !bytes.Equal(AppendKey(nil, s), AppendKey(nil, r)) {
		t.Fatalf("%s differs from itself", r)
	}
	orderedKeyTrip(t, r)
	switch one, err := ToForm1(r); {
	case err == nil && (Check(one, Limits{MaxBytes: maxBuild}) != nil || Compare(one, r) != 0):
		t.Fatalf("%s as Form1 is %s", r, one)
	case err != nil && !errors.Is(err, ErrForm) && !errors.Is(err, ErrTooDeep):
		t.Fatalf("%s as Form1: %v", r, err)
	case err != nil && Check(r, Limits{}) == nil:
		t.Fatalf("%s is Form1 and is refused: %v", r, err)
	}
}

func TestEveryKindGoesOutAndBack(t *testing.T) {
	kinds := map[Kind]bool{}
	for _, line := range ordered2(t) {
		for _, r := range line {
			trip2(t, r)
			kinds[r.Kind()] = true
			if r.Kind().String() == "" || strings.Contains(r.Kind().Phrase(), "broken") {
				t.Errorf("%s has no name", r)
			}
		}
	}
	if len(kinds) != numKinds-1 {
		t.Errorf("%d kinds of %d were tried", len(kinds), numKinds-1)
	}
	for _, line := range ordered(t) { // all that is Form1
		for _, r := range line {
			trip2(t, r)
		}
	}
}

func TestOrderIsKept(t *testing.T) {
	const text = `{"name":"Ada","age":36,"_id":"a","address":{"zip":"E1","city":"London"},"":0,"__v":1}`
	r := raw2(t, text)
	if got := string(Form2.AppendJSON(nil, r)); got != text {
		t.Errorf("got %s, want %s", got, text)
	}
	for path, want := range map[string]string{"name": `"Ada"`, "address.city": `"London"`, "__v": "1", "zip": "", "address.zzz": ""} {
		if got, ok := Get(r, path); ok != (want != "") || ok && got.String() != want {
			t.Errorf("%s is %s, %v", path, got, ok)
		}
	}
	one, err := ToForm1(r)
	if err != nil || !one.Equal(raw(t, text)) {
		t.Errorf("as Form1: %s, %v", one, err)
	}
	if err := Check(r, Limits{}); !errors.Is(err, ErrNotCanonical) {
		t.Errorf("Form1 takes it: %v", err)
	}
	type place struct {
		Zip  string `idb:"zip"`
		City string `idb:"city"`
	}
	type person struct {
		Name    string         `idb:"name"`
		Age     int            `idb:"age"`
		Address place          `idb:"address"`
		More    map[string]int `idb:"more"`
	}
	p := person{"Ada", 36, place{"E1", "London"}, map[string]int{"z": 1, "y": 2}}
	got, err := Form2.Marshal(p)
	if want := `{"name":"Ada","age":36,"address":{"zip":"E1","city":"London"},"more":{"y":2,"z":1}}`; err != nil || got.String() != want {
		t.Errorf("a struct becomes %s, %v; want %s", got, err, want)
	}
	for _, r := range []Raw{got, mustMarshal(t, p), raw2(t, `{"more":{"z":1,"y":2},"x":0,"address":{"city":"London","a":1,"zip":"E1"},"name":"Ada","age":36}`)} {
		var back person
		if err := r.Decode(&back); err != nil || !reflect.DeepEqual(back, p) {
			t.Errorf("%s decodes as %+v, %v", r, back, err)
		}
	}
}

// hostile2 are bytes that Form2 refuses.
var hostile2 = []struct {
	name, hex string
	kind      error
	text      string
	canonical string
}{
	{"a name twice, far apart", "83a16101a16202a16103", ErrInvalid, `"a" occurs twice`, ""},
	{"a name twice, inside", "82a17884a162c0a161c0a163c0a162c0a161c0", ErrInvalid, `"b" occurs twice`, ""},
	{"an extension that none is", "d40500", ErrInvalid, "extension 5", ""},
	{"an extension that is reserved", "d7040000000000000000", ErrInvalid, "extension 4 is reserved", ""},
	{"an object ID of 11 bytes", "c70b020000000000000000000000", ErrInvalid, "extension 2", ""},
	{"an object ID in a longer head", "c8000c02" + strings.Repeat("00", 12), ErrNotCanonical, "shortest", "c70c02" + strings.Repeat("00", 12)},
	{"an object ID that ends", "c70c0200", ErrInvalid, "end inside", ""},
	{"bytes of subtype 0 as an extension", "d50300ff", ErrNotCanonical, "shortest", "c401ff"},
	{"a 64-bit int as uint64", "cf0000000000000005", ErrNotCanonical, "shortest", "05"},
	{"an int64 above 2^31", "d30000000080000000", ErrNotCanonical, "shortest", "ce80000000"},
	{"a NaN with a sign", "d801fc000000000000000000000000000000", ErrNotCanonical, "decimal", "d8017c000000000000000000000000000000"},
	{"a decimal of 35 digits", "d8013041ed09bead87c0378d8e6400000000", ErrNotCanonical, "34 digits", "d80130400000000000000000000000000000"},
	{"a regular expression without an end", "d5050b61", ErrInvalid, "zero byte", ""},
	{"a regular expression with two", "d6050b000000", ErrInvalid, "zero byte", ""},
	{"a symbol that is not UTF-8", "d5050eff", ErrInvalid, "UTF-8", ""},
	{"a scope that is no map", "c704050fa1610100", ErrInvalid, "", ""},
	{"a scope with a name twice", "c709050fa16182a16101a16102", ErrInvalid, "", ""},
	{"a scope that ends", "d6050fa16181", ErrInvalid, "", ""},
	{"a time finer than BSON's in year 10000", "c70cff000000010000003afff44180", ErrInvalid, "", ""},
	{"a time that no 64 bits have", "c70cff000000007fffffffffffffff", ErrInvalid, "", ""},
	{"a millisecond after BSON's last", "c70cff30291a000020c49ba5e353f7", ErrInvalid, "timestamp", ""},
	{"a millisecond before BSON's first", "c70cff0b626dc0ffdf3b645a1cac08", ErrInvalid, "timestamp", ""},
	{"101 arrays", strings.Repeat("91", 100) + "90", ErrTooDeep, "deeper than 100", ""},
}

func TestForm2Refuses(t *testing.T) {
	lim := Limits{Form: Form2}
	for _, c := range hostile2 {
		b, err := hex.DecodeString(c.hex)
		if err != nil {
			t.Fatal(c.name, err)
		}
		if err := Check(b, lim); !errors.Is(err, c.kind) || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: Check = %v, want %v with %q", c.name, err, c.kind, c.text)
		}
		got, err := Canonicalize(b, lim)
		if c.canonical == "" && err == nil || c.canonical != "" && (err != nil || hex.EncodeToString(got) != c.canonical) {
			t.Errorf("%s: Canonicalize = %x, %v; want %s", c.name, got, err, c.canonical)
		}
	}
	for _, c := range hostile { // what Form1 refuses for another reason than form or limits
		if c.canonical != "" || !errors.Is(c.kind, ErrInvalid) || strings.Contains(c.text, "extension") || c.name == "timestamp in year 10000" {
			continue
		}
		if err := Check(unhex(t, c.name, c.hex), lim); err == nil {
			t.Errorf("%s: Form2 takes it", c.name)
		}
	}
	// The limits are 100 levels and 16 MiB.
	if err := Check(bytes.Repeat([]byte{0xc0}, 16<<20+1), lim); !errors.Is(err, ErrTooLarge) {
		t.Errorf("16 MiB and a byte: %v", err)
	}
	deep := raw2(t, strings.Repeat(`{"b":0,"a":`, 100)+`1`+strings.Repeat(`}`, 100))
	if _, err := ToForm1(deep); !errors.Is(err, ErrTooDeep) {
		t.Errorf("100 levels as Form1: %v", err)
	}
	scopes := raw2(t, `{}`)
	for range 99 {
		scopes = append(AppendString(AppendMapHead(nil, 1), "f"), AppendCode(nil, "", scopes)...)
	}
	if err := Check(scopes, lim); err != nil || Depth(scopes) != 100 {
		t.Errorf("100 scopes in each other: %v, depth %d", err, Depth(scopes))
	}
	if err := Check(AppendCode(nil, "", append(AppendString(AppendMapHead(nil, 1), "f"), AppendCode(nil, "", scopes)...)), lim); !errors.Is(err, ErrTooDeep) {
		t.Errorf("more scopes: %v", err)
	}
}

// Names that have no order cost little memory, and no time beyond their number.
func TestManyNamesInNoOrder(t *testing.T) {
	lim := Limits{Form: Form2}
	b := descendingMap(170_000)
	if err := CheckBody(b, lim); err != nil {
		t.Fatal(err)
	}
	if n := allocated(func() { _ = Check(b, lim) }); n > 8*uint64(len(b)) {
		t.Errorf("Check of %d bytes allocates %d", len(b), n)
	}
	last := append(bytes.Clone(b), b[5:11]...) // a name of before
	last[4]++
	if err := Check(last, lim); err == nil || !strings.Contains(err.Error(), "occurs twice") {
		t.Errorf("one name twice among 170,001: %v", err)
	}
	empty := append(AppendMapHead(nil, 1<<20), bytes.Repeat([]byte{0xa0, 0xc0}, 1<<20)...)
	baseline := testutil.CPUTime(func() { _ = Check(b, lim) })
	for name, b := range map[string][]byte{"a million empty names": empty, "after others": append([]byte{0x83, 0xa1, 'b', 0xc0, 0xa1, 'a', 0xc0, 0xa0}, empty...)} {
		testutil.CostsAtMost(t, 200, baseline, name, func() {
			if Check(b, lim) == nil {
				t.Errorf("%s: no error", name)
			}
		})
	}
	small := raw2(t, `{"name":"Ada","age":36,"tags":["a","b"],"address":{"zip":"E1","city":"London"}}`)
	for name, f := range map[string]func(){
		"Check": func() { _ = CheckBody(small, lim) }, "Get": func() { Get(small, "address.city") }, "CompareOrdered": func() { CompareOrdered(small, small) },
	} {
		if n := testing.AllocsPerRun(100, f); n != 0 {
			t.Errorf("%s allocates %v times", name, n)
		}
	}
}

// FuzzForm2 gives any bytes to what reads them in Form2.
func FuzzForm2(f *testing.F) {
	seedBytes(f, func(b []byte) { f.Add(b) })
	for _, line := range ordered2(f) {
		f.Add([]byte(line[0]))
	}
	for _, c := range hostile2 {
		b, _ := hex.DecodeString(c.hex)
		f.Add(b)
	}
	f.Add([]byte("\x82\xa1\xc0\xa1\x82\xa1ab\xc0")) // names that do not ascend in broken bytes
	f.Fuzz(func(t *testing.T, b []byte) {
		kept := bytes.Clone(b)
		useUnchecked(b)
		useUnchecked2(b)
		err := Check(b, Limits{Form: Form2})
		r, canonicalErr := Canonicalize(b, Limits{Form: Form2})
		if !bytes.Equal(b, kept) {
			t.Fatal("the argument was changed")
		}
		switch {
		case err == nil && (canonicalErr != nil || !bytes.Equal(r, b)):
			t.Fatalf("Check accepts what Canonicalize turns into % x, %v", []byte(r), canonicalErr)
		case err != nil && canonicalErr == nil && !errors.Is(err, ErrNotCanonical):
			t.Fatalf("Canonicalize accepts what Check refuses: %v", err)
		case err != nil && Check(b, Limits{}) == nil:
			t.Fatalf("Form1 accepts what Form2 refuses: %v", err)
		case canonicalErr == nil:
			trip2(t, r)
			documentTrip(t, r)
		}
	})
}

// useUnchecked2 calls what expects checked bytes of Form2; it must return.
func useUnchecked2(b Raw) {
	CompareOrdered(b, b[len(b)/2:])
	AppendOrderedKey(nil, b)
	Sorted(b)
	_, _ = ToForm1(b)
	_ = Form2.AppendJSON(nil, b)
	_, _ = AppendExtendedJSON(nil, b, Canonical)
	_ = b.Decode(new(Ordered))
	_, _, _ = Form2.SplitMeta(b)
	_, _, _ = SplitForeign(b)
	m := Meta{ID: "x", Version: 1, Created: 1 << 30, Updated: 1 << 31}
	Form2.AppendDocument(nil, m, b)
	Form2.AppendDocumentJSON(nil, m, b)
	AppendForeign(nil, "x", b)
	_ = Form2.DecodeDocument(m, b, new(benchDoc))
	_, _, _ = DecodeOrderedKey(b)
	if id := string(b); CheckID(id) == nil {
		_ = FormatID(id)
	}
}

// FuzzOrderOfForm2 compares two values, directly and by their keys.
func FuzzOrderOfForm2(f *testing.F) {
	var seeds []Raw
	for _, line := range ordered2(f) {
		seeds = append(seeds, line...)
	}
	for i := range seeds {
		f.Add([]byte(seeds[i]), []byte(seeds[(i+1)%len(seeds)]))
	}
	f.Fuzz(func(t *testing.T, x, y []byte) {
		a, errA := Canonicalize(x, Limits{Form: Form2})
		b, errB := Canonicalize(y, Limits{Form: Form2})
		if errA != nil || errB != nil {
			return
		}
		c, o := sign(Compare(a, b)), sign(CompareOrdered(a, b))
		if sign(Compare(b, a)) != -c || sign(CompareOrdered(b, a)) != -o {
			t.Fatalf("%s against %s is %d and %d, the other way round not the opposite", a, b, c, o)
		}
		null := AppendNull(nil)
		ka, kb := AppendKey(AppendKey(nil, a), null), AppendKey(AppendKey(nil, b), null)
		if k := bytes.Compare(ka, kb); k != c {
			t.Fatalf("%s against %s is %d, by key %d: %x %x", a, b, c, k, ka, kb)
		}
		ka, kb = AppendOrderedKey(nil, a), AppendOrderedKey(nil, b)
		if k := bytes.Compare(ka, kb); k != o {
			t.Fatalf("%s against %s in MongoDB's order is %d, by key %d: %x %x", a, b, o, k, ka, kb)
		}
		if o != 0 && (bytes.HasPrefix(ka, kb) || bytes.HasPrefix(kb, ka)) {
			t.Fatalf("the ordered key of one of %s and %s is a prefix of the other's", a, b)
		}
	})
}

func TestFarTimes(t *testing.T) {
	for _, ms := range []int64{math.MinInt64, math.MinInt64 + 1, -62135596800001, -62135596800000, -1, 0, 253402300799999, 253402300800000, math.MaxInt64} {
		r := Raw(AppendMillis(nil, ms))
		if err := Check(r, Limits{Form: Form2}); err != nil {
			t.Errorf("%d ms: %v", ms, err)
		}
		if at, ok := r.Time(); !ok || at.UnixMilli() != ms {
			t.Errorf("%d ms comes back as %d", ms, at.UnixMilli())
		}
		if back, err := Form2.Marshal(time.UnixMilli(ms)); err != nil || !back.Equal(r) {
			t.Errorf("time.UnixMilli(%d) becomes %s, %v", ms, back, err)
		}
	}
}
