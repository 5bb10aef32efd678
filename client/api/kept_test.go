package api

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/vmihailenco/msgpack/v5"
)

// keptVectors are the parts of testdata/wire/vectors.json that tests here need.
// Package wire writes the file and reads all of it back.
type keptVectors struct {
	Messages, Refused []struct{ Message, Hex string }
	Partitions        []struct {
		Collection, Separator, ID string
		IsBytes                   bool
		Partitions, Partition     uint32
	}
	IDs []struct{ ID, Hex string }
}

func readVectors(t testing.TB) (kept keptVectors) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join("..", "..", "testdata", "wire", "vectors.json"))
	if err == nil {
		err = json.Unmarshal(b, &kept)
	}
	if err != nil {
		t.Fatal(err)
	}
	return kept
}

func TestEveryMessageHasAVector(t *testing.T) {
	kept := map[string]bool{}
	for _, v := range readVectors(t).Messages {
		kept[v.Message] = true
	}
	s := readSchema(t)
	for _, m := range everyMessage() {
		// A message that only occurs inside others is covered by their vectors.
		if name := nameOf(m); !kept[name] && s.isBody(name) {
			t.Errorf("no vector of %s in package wire's table of messages", name)
		}
	}
}

// schema is the part of schema.json that tests here need.
type schema struct {
	Kinds    []schemaKind
	Messages map[string][]schemaField
}

type schemaKind struct {
	Number               Kind
	Name, Request, Reply string
	Stream, Peer         bool
}

type schemaField struct {
	Name, Type     string
	List, Nullable bool
}

func readSchema(t testing.TB) (s schema) {
	t.Helper()
	b, err := os.ReadFile("schema.json")
	if err == nil {
		err = json.Unmarshal(b, &s)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// isBody reports whether the message is the request or the reply of a client kind.
func (s *schema) isBody(name string) bool {
	return slices.ContainsFunc(s.Kinds, func(k schemaKind) bool { return !k.Peer && (k.Request == name || k.Reply == name) })
}

// forClients returns the messages that clients send or receive, the nested ones included.
func (s *schema) forClients() map[string]bool {
	found := map[string]bool{}
	var visit func(name string)
	visit = func(name string) {
		if fields, ok := s.Messages[name]; ok && !found[name] {
			found[name] = true
			for _, f := range fields {
				visit(f.Type)
			}
		}
	}
	for name := range s.Messages {
		if s.isBody(name) {
			visit(name)
		}
	}
	return found
}

func TestCodesAndKindsHaveNames(t *testing.T) {
	for _, c := range []Code{CodeOK, CodeBadRequest, CodeNotFound, CodeVersionConflict, CodeTooManyConns, CodeShuttingDown, CodeOutcomeExpired, CodeInternal} {
		if _, ok := codeNames[c]; !ok {
			t.Errorf("code %d has no name", uint16(c))
		}
	}
	if Code(999).String() != "999" || Kind(99).String() != "99" || KindGet.String() != "get" {
		t.Error("names")
	}
	if CodeOf(errors.New("x")) != CodeInternal || CodeOf(nil) != CodeOK {
		t.Error("CodeOf")
	}
}

// FuzzDecode: no body makes any message's decoder panic, and what is accepted
// is encoded and decoded again as the same.
func FuzzDecode(f *testing.F) {
	kept := readVectors(f)
	for _, v := range append(kept.Messages, kept.Refused...) {
		body, err := hex.DecodeString(v.Hex)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(body)
		f.Add(body[:len(body)/2])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		valid := Validate(body) == nil
		if valid {
			if n := skip(body); n != len(body) {
				t.Fatalf("skip sees %d bytes of %d", n, len(body))
			}
			// What is let through, the library can walk too.
			if err := msgpack.NewDecoder(bytes.NewReader(body)).Skip(); err != nil {
				t.Fatalf("the library refuses what Validate accepts: %v", err)
			}
		}
		for _, m := range everyMessage() {
			err := Decode(body, m)
			if err == nil && !valid {
				t.Fatalf("%s decoded from a body that is not valid", nameOf(m))
			}
			if err != nil {
				if CodeOf(err) == CodeInternal {
					t.Fatalf("%s: %v has no code", nameOf(m), err)
				}
				continue
			}
			again := reflect.New(reflect.TypeOf(m).Elem()).Interface().(Message)
			if err := Decode(Append(nil, m), again); err != nil || !reflect.DeepEqual(m, again) {
				t.Fatalf("%s: was %+v\nis %+v, %v", nameOf(m), m, again, err)
			}
		}
	})
}
