package sensitive

import (
	"bufio"
	"compress/gzip"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

func add(t testing.TB, s *Scanner, id string, document any) {
	t.Helper()
	body, err := doc.Form2.Marshal(document)
	if err != nil {
		t.Fatal(err)
	}
	s.Add(id, body)
}

func TestKinds(t *testing.T) {
	encode := base64.RawURLEncoding.EncodeToString
	jwt := func(header string) string {
		return encode([]byte(header)) + "." + encode([]byte(`{"sub":"1"}`)) + ".c2ln"
	}
	key, _, _ := api.Key{Name: "shop", Role: "reader"}.Generate()
	for _, tc := range []struct {
		field string
		value any
		want  Kind
	}{
		{"note", "paid with 4111 1111 1111 1111.", cards},
		{"note", "3782-822463-10005", cards},
		{"card_number", "5555555555554444", cards},
		{"pan", 2223003122003222, cards},
		{"card", "4111111111111112", Kind{}},      // check digit
		{"card", "1111111111111117", Kind{}},      // no issuer
		{"card", "356938035643809", Kind{}},       // an IMEI has the wrong length
		{"order", "4111111111111111", Kind{}},     // one such number can be chance
		{"note", "0.4111 1111 1111 1111", Kind{}}, // part of something longer
		{"note", "to DE89 3704 0044 0532 0130 00 EUR", ibans},
		{"account", "GB82WEST12345698765432", ibans},
		{"account", "GB83WEST12345698765432", Kind{}},
		{"contact", "Write to ada.l+x@example.co.uk!", emails},
		{"image", "logo@2x.png", Kind{}},
		{"module", "left-pad@1.3.0", Kind{}},
		{"note", "call +44 20 7946 0958", phones},
		{"note", "call (415) 555-0171", phones},
		{"mobileNumber", "030/1234567", phones},
		{"offset", "+52.5200066", Kind{}},
		{"hotel", "12345678", Kind{}},
		{"tax", "078-05-1120", ssns},
		{"ssn", "078051120", ssns},
		{"tax", "666-05-1120", Kind{}},
		{"day", "2026-05-1120", Kind{}},
		{"pem", "-----BEGIN EC " + "PRIVATE KEY-----\nMHc", privateKeys},
		{"pem", "-----BEGIN PUBLIC KEY-----\nMHc", Kind{}},
		{"env", "ID=AKIA" + strings.Repeat("A7", 8), tokens},
		{"env", "ghp_" + strings.Repeat("a1B", 12), tokens},
		{"env", "Bearer " + key, tokens},
		{"client_secret", "opaque-value-of-some-length", tokens},
		{"session", jwt(`{"alg":"HS256"}`), jwts},
		{"session", jwt(`{"page":2}`), Kind{}},
		{"Password", "letmein", passwords},
		{"url", "postgres://app:letmein@db/shop", passwords},
		{"url", "postgres://app:${PASSWORD}@db/shop", Kind{}},
		{"password", "$2b$12$" + strings.Repeat("a", 53), Kind{}},
		{"password", "pbkdf2_sha256$600000$salt$aGFzaA==", Kind{}},
		{"password", strings.Repeat("ab", 32), Kind{}},
		{"password", "********", Kind{}},
		{"passwordChangedBy", "admin", Kind{}},
		{"card", []byte("4111 1111 1111 1111"), Kind{}}, // as a ciphertext
	} {
		var s Scanner
		add(t, &s, "a", map[string]any{"outer": []any{map[string]any{tc.field: tc.value}}})
		var want []Finding
		if tc.want != (Kind{}) {
			want = []Finding{{"outer." + tc.field, tc.want, 1}}
		}
		if got := s.Findings(); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s: %v: found %v, want %v", tc.field, tc.value, got, want)
		}
	}
}

func TestValuesAsNames(t *testing.T) {
	var s Scanner
	for _, number := range []string{"4111111111111111", "5555555555554444", "378282246310005"} {
		add(t, &s, "ada@example.org", map[string]any{"n": number, "by": map[string]any{"bob@example.org": map[string]any{"password": "letmein"}}})
	}
	want := []Finding{{"_id", emails, 3}, {"by.*", emails, 3}, {"by.*.password", passwords, 3}, {"n", cards, 3}}
	if got := s.Findings(); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("found %v, want %v", got, want)
	}
}

func TestCitiesAreClean(t *testing.T) {
	f, err := os.Open("../../../testdata/cities.ndjson.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	in, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	var s Scanner
	n := 0
	for lines := bufio.NewScanner(in); lines.Scan(); n++ {
		if n%10 != 0 {
			continue
		}
		body, err := doc.Form2.FromJSON(lines.Bytes())
		if err != nil {
			t.Fatal(err)
		}
		s.Add("a", body)
	}
	if got := s.Findings(); len(got) > 0 || n < 100_000 {
		t.Errorf("found %v in %d cities", got, n)
	}
}

func TestRandomValuesAreClean(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	random := func(n int) []byte {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		return b
	}
	for sample := range 20 {
		var s Scanner
		for range 5 + 5*sample {
			at := time.UnixMilli(rng.Int64N(4e12)).UTC()
			add(t, &s, hex.EncodeToString(random(12)), map[string]any{
				"uuid": doc.UUID(random(16)).String(), "sha": strings.ToUpper(hex.EncodeToString(random(14))),
				"base64": base64.StdEncoding.EncodeToString(random(48)), "snowflake": rng.Int64(),
				"order": fmt.Sprint(4e15 + rng.Int64N(1e15)), "ean": fmt.Sprint(4e12 + rng.Int64N(1e12)), "float": fmt.Sprintf("%+.16f", rng.Float64()*90),
				"license": fmt.Sprintf("%04d-%04d-%04d-%04d", rng.IntN(1e4), rng.IntN(1e4), rng.IntN(1e4), rng.IntN(1e4)),
				"times":   []any{at.Unix(), at.UnixMilli(), at.UnixMicro(), at.UnixNano(), at.Format(time.RFC3339Nano), at.Format("20060102150405"), at.String()},
			})
		}
		if got := s.Findings(); len(got) > 0 {
			t.Errorf("sample %d: found %v", sample, got)
		}
	}
}

func FuzzScanner(f *testing.F) {
	f.Add("card", "4111 1111 1111 1111")
	f.Add("ssn", "DE89 3704 0044 0532 0130 00 a@b.org 078-05-1120")
	f.Fuzz(func(_ *testing.T, name, text string) {
		var s Scanner
		s.text(name, plainName(name), text)
		s.Findings()
	})
}
