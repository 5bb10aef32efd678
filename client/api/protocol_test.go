package api

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// docs/protocol.md is what others write clients from: its tables must list
// every field of every message in order, every kind, and the true partitions.
func TestProtocolIsDocumented(t *testing.T) {
	b, err := os.ReadFile(filepath.Join("..", "..", "docs", "protocol.md"))
	if err != nil {
		t.Fatal(err)
	}
	text := string(b)
	s := readSchema(t)
	for name := range s.forClients() {
		_, section, found := strings.Cut(text, "\n### "+name+"\n")
		if !found {
			t.Errorf("%s has no section", name)
			continue
		}
		section, _, _ = strings.Cut(section, "\n#")
		for i, f := range s.Messages[name] {
			row := fmt.Sprintf(`\n\| %d \| %s \| %s \|`, i, f.Name, documentedType(name, f))
			if !regexp.MustCompile(row).MatchString(section) {
				t.Errorf("%s: no row matches %s", name, row)
			}
		}
		if strings.Contains(section, fmt.Sprintf("\n| %d | ", len(s.Messages[name]))) {
			t.Errorf("%s: more rows than fields", name)
		}
	}
	for _, k := range s.Kinds {
		if k.Stream {
			k.Reply = "a stream of " + k.Reply
		}
		row := fmt.Sprintf(`(?i)\n\| %d \| %s \| %s \| %s \|`, k.Number, strings.ReplaceAll(k.Name, "_", ""),
			cmp.Or(k.Request, "(empty|nothing)[^|]*"), cmp.Or(k.Reply, "(empty|nothing|none)"))
		if !k.Peer && !regexp.MustCompile(row).MatchString(text) {
			t.Errorf("kind %s: no row matches %s", k.Name, row)
		}
	}
	kept := readVectors(t)
	for _, p := range kept.Partitions {
		if p.IsBytes {
			id, err := hex.DecodeString(p.ID)
			if err != nil {
				t.Fatal(err)
			}
			p.ID = string(id)
		}
		row := fmt.Sprintf("| %s | %s | %s | %d | %d |", p.Collection, p.Separator, doc.FormatID(p.ID), p.Partitions, p.Partition)
		row = strings.ReplaceAll(row, "  ", " ")
		if !strings.Contains(text, "\n"+row+"\n") {
			t.Errorf("no row %q", row)
		}
	}
	for _, id := range kept.IDs {
		if row := fmt.Sprintf("| `%s` | `%s` |", id.ID, id.Hex); !strings.Contains(text, "\n"+row+"\n") {
			t.Errorf("no row %q", row)
		}
	}
	for name, n := range map[string]int{"frame": MaxFrameBytes, "elements": MaxElements, "items": MaxItems, "in flight": MaxInFlight, "ID": MaxIDBytes, "name": MaxCollectionBytes, "list": maxListed} {
		if plain, grouped := fmt.Sprint(n), group3(n); !strings.Contains(text, plain) && !strings.Contains(text, grouped) {
			t.Errorf("the limit of %s, %s, is not told", name, grouped)
		}
	}
	for _, want := range []string{
		fmt.Sprintf("nests deeper than %d arrays", maxDepth+envelopeDepth-1),
		fmt.Sprintf("| nesting in a document | %d arrays and maps, itself included; in protocol 1 %d |", doc.Form2.MaxDepth(), doc.Form1.MaxDepth()),
		fmt.Sprintf("This is protocol version %d. A server speaks version %d as well", ProtocolVersion, OldestVersion),
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not told", want)
		}
	}
	if doc.Form2.MaxDepth() != maxDepth || doc.Form1.MaxDepth() != MaxDepth {
		t.Errorf("documents have %d and %d levels, messages %d and %d", doc.Form1.MaxDepth(), doc.Form2.MaxDepth(), MaxDepth, maxDepth)
	}
	codes, err := os.ReadFile(filepath.Join("..", "..", "docs", "errors.md"))
	if err != nil {
		t.Fatal(err)
	}
	for code := range codeNames {
		if !strings.Contains(string(codes), fmt.Sprintf("\n| %d | ", uint16(code))) {
			t.Errorf("code %d, %s, is not in errors.md", uint16(code), code)
		}
	}
}

// Wherever a document names a code, it has the code's number.
func TestCodesInDocs(t *testing.T) {
	files, err := filepath.Glob(filepath.Join("..", "..", "docs", "*.md"))
	if err != nil {
		t.Fatal(err)
	}
	byName := map[string]Code{}
	for code, name := range codeNames {
		byName[strings.ReplaceAll(name, "_", "")] = code
	}
	named := regexp.MustCompile(`\b([0-9]{3})(?: | \| )([A-Z][A-Za-z]+)\b`)
	found := 0
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range named.FindAllStringSubmatch(string(b), -1) {
			code, ok := byName[strings.ToLower(m[2])]
			if !ok {
				continue // 256 MiB
			}
			if found++; m[1] != fmt.Sprint(uint16(code)) {
				t.Errorf("%s: %s is %d, not %s", filepath.Base(file), m[2], uint16(code), m[1])
			}
		}
	}
	if found < len(codeNames) {
		t.Errorf("%d codes are named in the documentation, want more than %d", found, len(codeNames))
	}
}

// documentedType returns a pattern for the type column of a field's row.
func documentedType(message string, f schemaField) string {
	switch {
	case f.List && f.Type == "id":
		return `\[\]string`
	case f.List:
		return `\[\]` + f.Type
	case f.Nullable:
		return f.Type + " or nil"
	case f.Type == "id":
		return "string"
	case f.Type != "uint64":
		return f.Type
	}
	switch f.Name {
	case "Now", "Time", "CreatedAt", "UpdatedAt", "AtTime", "Clock":
		if !slices.Contains([]string{"RecoveryInfo", "DataKey", "InsightPoint", "MetricSample"}, message) { // their times are in Unix milliseconds
			return "time"
		}
	}
	return "(uint64|time)"
}

func group3(n int) string {
	s := fmt.Sprint(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}
