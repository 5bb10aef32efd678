package main

import (
	"bytes"
	"encoding/json"
	"os"
	"strings"
	"testing"
)

func TestSBOM(t *testing.T) {
	const dashboard = "../../cmd/internal/dashboard"
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := write(&out, self, "v1.2.3", dashboard); err != nil {
		t.Fatal(err)
	}
	if !json.Valid(out.Bytes()) {
		t.Fatal(out.String())
	}
	for text, want := range map[string]bool{"@v1.2.3": true, "pkg:golang/stdlib@1.": true, "pkg:npm/%40codemirror/view@": true, "SHA-512": true, "pkg:npm/vite@": false} {
		if strings.Contains(out.String(), text) != want {
			t.Errorf("contains %s: %t", text, !want)
		}
	}
	if err := write(&out, "main.go", "v1.2.3", dashboard); err == nil {
		t.Error("a file that is no program has an SBOM")
	}
}
