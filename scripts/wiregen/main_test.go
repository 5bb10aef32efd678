package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGeneratedFilesAreCurrent(t *testing.T) {
	dir := filepath.Join("..", "..", "client", "api")
	files, err := generate(dir)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !bytes.Equal(got, want) {
			t.Errorf("client/api/%s is stale: run make generate (%v)", name, err)
		}
	}
}

func TestInvalidSchemasAreRejected(t *testing.T) {
	const preamble = "package api\ntype Kind uint8\nconst firstPeerKind, lastPeerKind, maxListed, MaxItems = 64, 127, 100, 10\n"
	for _, tc := range []struct{ source, want string }{
		{"type M struct{ N int }", "M.N: the type int has no encoding"},
		{"type M struct{ N map[string]bool }", "has no encoding"},
		{"type M struct{ N *string }", "has no encoding"},
		{"type M struct{ N [][]string }", "has no encoding"},
		{"type M struct{ N Missing }", "has no encoding"},
		{"type M struct{ N uint64 `wire:\"id\"` }", `"id" is unknown, or does not apply to uint64`},
		{"type M struct{ N string `wire:\"shard\"` }", `"shard" is unknown`},
		{"type M struct{ A bool `wire:\"optional\"`; B bool }", "M.B: follows an optional field"},
		{"type M struct{ A bool `wire:\"inline\"`; B bool }", "must be the only one"},
		{"const KindX Kind = 1 // XRequest → empty", "KindX: XRequest is not a message"},
		{"const KindX Kind = 1 // does something", `KindX: the comment must begin with "Request → Reply"`},
		{"const (\nKindX Kind = 64\nKindY Kind = 64\n)", "KindY: the number 64 is taken"},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "api.go"), []byte(preamble+tc.source), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := generate(dir); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want %q", tc.source, err, tc.want)
		}
	}
}
