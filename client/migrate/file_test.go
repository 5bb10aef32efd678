package migrate

import (
	"encoding/binary"
	"errors"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
	"unicode/utf16"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

const sampleYAML = `description: Café
steps:
  - update:
      collection: users
      filter: &old {seen: {$lt: {$date: 2020-01-02T03:04:05Z}}, country: NO, zip: "007"}
      update: {$set: {z: 1, a: 1.0, n: {$numberLong: "5"}, face: 😀}}
      reverse: {filter: *old, update: [$unset: z]}
  - createIndex: {collection: users, fields: [seen], ttl: 1h}
`

const sampleJSON = `{"description": "Café", "steps": [
	{"update": {"collection": "users",
		"filter": {"seen": {"$lt": {"$date": "2020-01-02T03:04:05Z"}}, "country": "NO", "zip": "007"},
		"update": {"$set": {"z": 1, "a": 1.0, "n": {"$numberLong": "5"}, "face": "\ud83d\ude00"}},
		"reverse": {"filter": {"seen": {"$lt": {"$date": "2020-01-02T03:04:05Z"}}, "country": "NO", "zip": "007"}, "update": [{"$unset": "z"}]}}},
	{"createIndex": {"collection": "users", "fields": ["seen"], "ttl": "1h"}}]}`

func TestFormsOfOneFile(t *testing.T) {
	want, err := Parse("1.json", []byte(sampleJSON))
	if update, _ := doc.Form2.FromJSON([]byte(`{"$set":{"z":1,"a":1.0,"n":{"$numberLong":"5"},"face":"😀"}}`)); err != nil || !want.Steps[0].arg("update").Equal(update) {
		t.Fatalf("%+v, %v", want, err)
	}
	wide := []byte("\xff\xfe")
	for _, unit := range utf16.Encode([]rune(sampleYAML)) {
		wide = binary.LittleEndian.AppendUint16(wide, unit)
	}
	checksums := map[string]bool{}
	for _, text := range []string{sampleYAML, "\ufeff" + strings.ReplaceAll(sampleYAML, "\n", "\r\n"), string(wide), strings.TrimSpace(sampleYAML)} {
		got, err := Parse("1.yaml", []byte(text))
		if err != nil || got.Description != "Café" || !got.Steps[0].Args.Equal(want.Steps[0].Args) || !got.Steps[1].Args.Equal(want.Steps[1].Args) {
			t.Fatalf("%q: %+v, %v", text, got, err)
		}
		checksums[got.Checksum] = true
	}
	if changed, _ := Parse("1.yaml", []byte(sampleYAML+"# note")); len(checksums) != 1 || checksums[changed.Checksum] {
		t.Errorf("checksums: %v, and %s after a change", checksums, changed.Checksum)
	}
}

func TestBrokenFiles(t *testing.T) {
	const update = "steps:\n- update:\n    collection: a\n    "
	bomb := "update: {$set: {a: &a [1, 1, 1, 1, 1, 1, 1, 1]"
	for c := 'b'; c < 'z'; c++ {
		bomb += ", " + string(c) + ": &" + string(c) + " [" + strings.Repeat("*"+string(c-1)+", ", 8) + "1]"
	}
	for text, want := range map[string]string{
		"":                                               `1.yaml:1:1: the migration has no steps`,
		"step: []":                                       `1.yaml:1:1: unknown key "step"`,
		"steps:\n\t- a":                                  `1.yaml:2: invalid YAML: .* tab`,
		"steps:\n\u00a0 a: 1":                            `1.yaml:2:1: .* no-break space`,
		"steps: [upsert: {}]":                            `1.yaml:1:9: unknown step "upsert"`,
		"a: 1\n---\nb: 1":                                `1.yaml:3:1: .* second YAML document`,
		"description: caf\xe9":                           `1.yaml:1:17: the file is not UTF-8`,
		"steps:\n- update:\n  collection: a":             `1.yaml:3:3: a step has one key`,
		"steps: [setSchema: {collection: a}]":            `1.yaml:1:9: setSchema needs either`,
		update + "filter: {}":                            `1.yaml:3:5: update needs the key update`,
		update + "filtre: {}":                            `1.yaml:4:5: unknown key "filtre"`,
		update + "filter:":                               `1.yaml:4:\d+: filter must be an object`,
		update + "collection: b":                         `1.yaml:4:5: the key "collection" appears twice`,
		update + "update: {a: 1}":                        `1.yaml:4:13: update must be an object of operators`,
		update + "update: {$set: {a:1}}":                 `1.yaml:4:21: .*space after the colon`,
		update + "update: {$set: {a: 010}}":              `1.yaml:4:24: 010 is not a plain decimal`,
		update + "update: {$set: {a: 2020-01-02}}":       `1.yaml:4:24: .* date or a string`,
		update + "update: {$set: {a: {$oid: x}}}":        `1.yaml:4:24: `,
		update + "update: {$set: {a: !!binary aGk=}}":    `1.yaml:4:24: the tag`,
		update + "update: &u {$set: *u}":                 `1.yaml:4:\d+: .*nested too deeply`,
		update + bomb + "}}":                             `1.yaml:4:\d+: the value is too large`,
		update + "reverse: {update: [1], colection: b}":  `1.yaml:4:28: unknown key "colection"`,
		"{\"steps\": [\n  {\"é\": 1,}]}":                 `1.json:2:11: invalid JSON`,
		"{\"steps\": [\n  {\"dropIndex\": {\"é\": 1}}]}": `1.json:2:18: unknown key "é"`,
	} {
		_, err := Parse(want[:6], []byte(text))
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Code != api.CodeBadMigration || !regexp.MustCompile("^"+want).MatchString(e.Message) {
			t.Errorf("%.100q: got %v, want %s", text, err, want)
		}
	}
}

func TestLoad(t *testing.T) {
	file := &fstest.MapFile{Data: []byte(sampleYAML)}
	dir := fstest.MapFS{"m/10_b.yaml": file, "m/9-a.YML": file, "m/README.md": {}, "m/.1_a.yaml.swp": {}, "m/10_b.yaml~": {}}
	if all, err := Load(dir, "m"); err != nil || len(all) != 2 || all[0].Name != "9-a" || all[1].Number != 10 {
		t.Fatalf("%+v, %v", all, err)
	}
	for name, want := range map[string]string{"m/010_c.yaml": "not above that of", "m/c.yaml": "the name of a migration", "m/11_c.yaml.txt": "the name of a migration"} {
		dir[name] = file
		if _, err := Load(dir, "m"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", name, err)
		}
		delete(dir, name)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(sampleYAML))
	f.Add([]byte(sampleJSON))
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, name := range []string{"1.yaml", "1.json"} {
			m, err := Parse(name, text)
			if err != nil {
				if !strings.HasPrefix(err.Error(), name+":") {
					t.Fatalf("the error has no place: %v", err)
				}
				continue
			}
			var stored record
			body, err := encode(newRecord(&m))
			if err == nil {
				err = doc.Raw(body).Decode(&stored)
			}
			if err != nil || !stored.Steps[0].Step.Args.Equal(m.Steps[0].Args) || stored.Steps[0].Step.String() != m.Steps[0].String() {
				t.Fatalf("the record is %+v, %v", stored, err)
			}
		}
	})
}
