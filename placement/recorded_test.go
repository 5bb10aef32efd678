package placement

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

// fill gives a value random contents. Small numbers are valid for most enumerations.
func fill(v reflect.Value, rng *rand.Rand) {
	if c, nested := v.Addr().Interface().(*Command); nested {
		c.StartMoves = new(StartMoves)
		v = reflect.ValueOf(c.StartMoves).Elem()
	}
	switch {
	case v.Type() == reflect.TypeFor[api.UserQuotas](): // 0.3.0 has none
	case v.Type() == reflect.TypeFor[api.LinkSource]():
		for i := range 6 { // 0.3.0 has no client certificate
			fill(v.Field(i), rng)
		}
	case v.Type() == reflect.TypeFor[api.LinkSpec]():
		for i := range 8 { // nor exact standbys
			fill(v.Field(i), rng)
		}
	case v.Type() == reflect.TypeFor[api.IndexInfo]():
		for i := range 7 { // nor the time at which an index became global
			fill(v.Field(i), rng)
		}
	case v.Type() == reflect.TypeFor[api.Credentials]():
		for i := range 4 { // nor SCRAM-SHA-1
			fill(v.Field(i), rng)
		}
	case v.Type() == reflect.TypeFor[api.Role]():
		for i := range 2 { // nor the definition of a role
			fill(v.Field(i), rng)
		}
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				fill(v.Field(i), rng)
			}
		}
	case v.Kind() == reflect.Slice, v.Kind() == reflect.Array:
		if n := rng.IntN(3); v.Kind() == reflect.Slice && n > 0 {
			v.Set(reflect.MakeSlice(v.Type(), n, n))
		}
		for i := range v.Len() {
			fill(v.Index(i), rng)
		}
	case v.Kind() == reflect.Pointer && rng.IntN(2) == 0:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), rng)
	case v.Kind() == reflect.String:
		v.SetString([]string{"", "a", "b", "c"}[rng.IntN(4)])
	case v.Kind() == reflect.Bool:
		v.SetBool(rng.IntN(2) == 0)
	case v.CanUint():
		v.SetUint(rng.Uint64N([]uint64{2, 4, 16}[rng.IntN(3)]))
	case v.CanInt():
		v.SetInt(rng.Int64N(3))
	}
}

// writeFacts writes what a log entry means, and reports whether it is valid.
func writeFacts(w io.Writer, entry []byte) bool {
	c, err := DecodeCommand(entry)
	if kindOf(entry) == kindRaise && len(entry) > 2 && Level(entry[2]) == Level5 { // 0.3.0 reads it as any unknown level
		c, err = DecodeCommand(slices.Concat(entry[:2], []byte{byte(LatestLevel + 1)}, entry[3:]))
	}
	// 0.3.0 rejects the definition of a newer index too, but with neither of these errors.
	newer := errors.Is(err, ErrNewer) && !strings.HasSuffix(err.Error(), "a field is unknown")
	fmt.Fprintf(w, "%x %t %t\n", entry, newer, errors.Is(err, ErrDamaged))
	if err != nil {
		return false
	}
	id, kind, name, once := c.request()
	fmt.Fprintf(w, "%x %d %x %d %q %t %t\n", c.Encode(), c.Requires(), id.AppendTo(nil), kind, name, once, c.grows())
	c.By = "ada"
	for level := Level2; level <= Level4; level++ {
		m, s := NewMachine(), &State{Level: level}
		m.record(s, &c, &Result{})
		fmt.Fprintf(w, "%x\n", encodeSnapshot(s, &m.results, &m.audit))
	}
	return true
}

// testdata/commands.txt was written by release 0.3.0. For each command it has one entry, and a digest of the bytes,
// level, request ID and audit record of 300 random entries, and of how damaged ones are read.
func TestRecordedCommands(t *testing.T) {
	var got []string
	for i, field := range reflect.VisibleFields(reflect.TypeFor[Command]()) {
		if field.Type.Kind() != reflect.Pointer {
			continue
		}
		rng, digest := rand.New(rand.NewChaCha8(sha256.Sum256([]byte(field.Name)))), sha256.New()
		var example []byte
		for range 300 {
			var c Command
			body := reflect.New(field.Type.Elem())
			fill(body.Elem(), rng)
			reflect.ValueOf(&c).Elem().Field(i).Set(body)
			if c.SetAccess != nil {
				c.SetAccess.All.Credentials = slices.Grow(c.SetAccess.All.Credentials, 2)[:len(c.SetAccess.All.Users)]
			}
			entry := c.Encode()
			if writeFacts(digest, entry) && example == nil {
				example = slices.Clone(entry)
			}
			writeFacts(digest, entry[:rng.IntN(len(entry))])
			writeFacts(digest, append(entry, byte(rng.IntN(3))))
			entry[rng.IntN(len(entry))] = byte(rng.IntN(10))
			writeFacts(digest, entry)
		}
		if example == nil {
			t.Errorf("no random %s is valid", field.Name)
		}
		got = append(got, fmt.Sprintf("%s %.8x %x", field.Name, digest.Sum(nil), example))
	}
	recorded, err := os.ReadFile("testdata/commands.txt")
	if err != nil {
		t.Fatal(err)
	}
	if all := strings.Split(strings.TrimSpace(string(recorded)), "\n"); !slices.Equal(got, all) {
		isRecorded := func(line string) bool { return slices.Contains(all, line) }
		t.Errorf("a released command must not change, and a new one needs its line: %q", slices.DeleteFunc(got, isRecorded))
	}
}

// visitLeaves calls visit for each value that is not zero, so that a new field changes nothing.
func visitLeaves(v reflect.Value, path string, visit func(path string, value reflect.Value)) {
	switch kind := v.Kind(); {
	case v.IsZero():
	case kind == reflect.Pointer:
		visitLeaves(v.Elem(), path, visit)
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				visitLeaves(value, path+"."+field.Name, visit)
			}
		}
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		for i := range v.Len() {
			visitLeaves(v.Index(i), path, visit)
		}
	default:
		visit(path, v)
	}
}

// stateContents is a state with the parts that reflection does not reach.
func stateContents(s *State) reflect.Value {
	all := struct {
		State       *State
		Collections []*Collection
		Directory   []Provisioned
		Revisions   []api.Revisions
	}{s, slices.Collect(s.Collections.All()), nil, []api.Revisions{s.Revisions(0, false), s.Revisions(0, true)}}
	for _, x := range s.Directory.entries.All() {
		all.Directory = append(all.Directory, Provisioned{s.Directory.withMembers(x), x.Version, x.Activated})
	}
	return reflect.ValueOf(all)
}

func stateDigest(s *State) string {
	digest := sha256.New()
	visitLeaves(stateContents(s), "", func(path string, value reflect.Value) { fmt.Fprintf(digest, "%s %#v\n", path, value) })
	return fmt.Sprintf("%.8x", digest.Sum(nil))
}

// One function encodes and decodes a state, so a round trip cannot show that its format has changed.
// testdata/states.txt has states in the released format, each with a digest of its values.
func TestRecordedStates(t *testing.T) {
	recorded, err := os.ReadFile("testdata/states.txt")
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(strings.TrimSpace(string(recorded)), "\n") {
		var digest string
		var record []byte
		if _, err := fmt.Sscanf(line, "%s %x", &digest, &record); err != nil {
			t.Fatal(err)
		}
		s, err := decodeState(record)
		if err != nil {
			t.Fatalf("line %d: %v", i+1, err)
		}
		if stateDigest(s) != digest || !slices.Equal(encodeState(s), record) {
			t.Errorf("line %d has other values or bytes than in the release", i+1)
		}
	}
}
