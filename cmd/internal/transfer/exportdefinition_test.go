package transfer

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// mongorestore needs the default collation in the _id index. It gives the simple one to an index without any.
func TestExportDefaultCollation(t *testing.T) {
	t.Parallel()
	dev, db := devCluster(t)
	ctx := t.Context()
	options := client.CollectionOptions{Unique: []client.Unique{{Fields: []string{"email"}}}}
	if _, err := db.CreateCollatedCollection(ctx, "shop.users", options, client.D{"locale": "en"}); err != nil {
		t.Fatal(err)
	}
	for _, x := range []client.Index{
		{Name: "inherited", Fields: []string{"a"}},
		{Name: "own", Fields: []string{"b"}, Collation: client.D{"locale": "de"}},
		{Name: "simple", Fields: []string{"c"}, Collation: client.D{"locale": "simple"}},
	} {
		if err := buildIndex(ctx, db.Collection("shop.users"), x); err != nil {
			t.Fatal(err)
		}
	}
	want := map[string]string{"_id_": "en", "email_1": "", "inherited": "en", "own": "de", "simple": ""}
	folder := t.TempDir()
	path := filepath.Join(folder, "shop", "users.metadata.json")
	export := func(step string) metadataFile {
		e := Exporter{Console: Console{Err: io.Discard}, DB: db, Format: FormatBSON}
		if err := e.ExportFolder(ctx, folder, nil); err != nil {
			t.Fatal(err)
		}
		file, locales := readIndexLocales(t, path)
		if !maps.Equal(locales, want) {
			t.Fatalf("%s: the indexes have the locales %v, want %v", step, locales, want)
		}
		return file
	}
	reimport := func() {
		if err := db.DropCollection(ctx, "shop.users"); err != nil {
			t.Fatal(err)
		}
		m := Importer{
			Console:   Console{Err: io.Discard},
			Connect:   func(ctx context.Context) (*client.DB, error) { return client.Dial(ctx, dev.URL()) },
			Summarize: func(*Summary) error { return nil },
			Workers:   1,
			Timeout:   time.Minute,
		}
		if err := m.Folder(ctx, folder, nil); err != nil {
			t.Fatal(err)
		}
	}
	export("at first")
	reimport()
	file := export("after an import")

	// The exports of earlier releases have this _id index.
	file.Indexes[0] = json.RawMessage(`{"v":2,"key":{"_id":1},"name":"_id_"}`)
	text, err := json.Marshal(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	reimport()
	export("after the import of an earlier export")
}

// readIndexLocales returns a metadata file, and the locale of each of its indexes by name.
func readIndexLocales(t *testing.T, path string) (file metadataFile, locales map[string]string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	locales = map[string]string{}
	for _, definition := range file.Indexes {
		var index struct {
			Name      string
			Collation struct{ Locale string }
		}
		if err := json.Unmarshal(definition, &index); err != nil {
			t.Fatal(err)
		}
		locales[index.Name] = index.Collation.Locale
	}
	return file, locales
}

func TestExportWarnsOfTimeSeries(t *testing.T) {
	t.Parallel()
	_, db := devCluster(t)
	for _, name := range []string{"plain", "series"} {
		if _, err := db.CreateCollection(t.Context(), name, client.CollectionOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	body, err := doc.FromJSON([]byte(`{"timeField":"t","granularity":"seconds","bucketMaxSpanSeconds":3600}`))
	if err != nil {
		t.Fatal(err)
	}
	policy := api.PolicyChange{Kind: api.PolicyTimeSeries, Body: body}
	if _, err := db.Collection("series").SetPolicy(t.Context(), policy); err != nil {
		t.Fatal(err)
	}
	schema, err := doc.FromJSON([]byte(`{"jsonSchema":{"required":["n"]}}`))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := db.Collection("checked").Put(t.Context(), "a", map[string]int{"n": 1}); err != nil {
		t.Fatal(err)
	}
	policy = api.PolicyChange{Kind: api.PolicySchema, Body: schema}
	if _, err := db.Collection("checked").SetPolicy(t.Context(), policy); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		collection, format string
		warns              bool
	}{
		{"series", FormatBSON, true},
		{"series", FormatLines, false},
		{"plain", FormatBSON, false},
		{"checked", FormatBSON, true},
		{"checked", FormatLines, false},
	} {
		var messages strings.Builder
		e := Exporter{Console: Console{Err: &messages}, DB: db, Format: c.format}
		err := e.ExportFolder(t.Context(), t.TempDir(), []string{c.collection})
		warns := strings.Contains(messages.String(), "warning: mongorestore")
		if err != nil || warns != c.warns {
			t.Errorf("%s as %s: %v, with the messages %q", c.collection, c.format, err, messages.String())
		}
	}
}
