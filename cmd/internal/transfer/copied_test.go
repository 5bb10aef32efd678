package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

func TestCopiedOptions(t *testing.T) {
	t.Parallel()
	document := []byte(`{"_id":"a/1","email":"x"}`)
	for _, o := range []client.CollectionOptions{
		{},
		{Separator: "/"},
		{Separator: "\xff\x00 "},
		{RetentionSeconds: client.RetainForever, RetentionVersions: 1<<32 - 1},
		{Unique: []client.Unique{{Fields: []string{"email"}}, {Fields: []string{"größe.<b>", "\t"}}}, RetentionSeconds: 3600},
	} {
		line := appendCopied(bytes.Clone(document), o)
		if !json.Valid(line) || bytes.ContainsAny(line, "\r\n") || !bytes.Equal(bytes.TrimSpace(line), document) {
			t.Errorf("%+v: other readers do not see the document alone: %q", o, line)
		}
		for _, end := range []string{"", "\n", "\r\n"} {
			got, found, err := parseCopied(append(bytes.Clone(line), end...))
			if err != nil || found == o.Equal(client.CollectionOptions{}) || !got.Equal(o) {
				t.Errorf("%+v and %q: got %+v, %v, %v", o, end, got, found, err)
			}
		}
	}

	line := appendCopied(bytes.Clone(document), client.CollectionOptions{Separator: "/"})
	flipped := bytes.Clone(line)
	flipped[len(flipped)-50] ^= ' ' ^ '\t'
	newer := appendBlanks(bytes.Clone(document), []byte{copiedMagic, copiedVersion + 1, 1, 2, 3})
	option := appendBlanks(bytes.Clone(document), append([]byte{copiedMagic, copiedVersion}, `{"ttl":5}`...))
	for _, tc := range []struct {
		name  string
		line  []byte
		found bool
		err   error
	}{
		{"no blanks", document, false, nil},
		{"spaces of a person", append(bytes.Clone(document), strings.Repeat(" ", 80)...), false, nil},
		{"tabs of a spreadsheet", append(bytes.Clone(document), strings.Repeat("\t", 80)...), false, nil},
		{"a bit that flipped", flipped, true, errCopiedDamaged},
		{"cut", line[:len(line)-3], true, errCopiedDamaged},
		{"a newer version", newer, true, errCopiedNewer},
		{"an option that is not known", option, true, errCopiedNewer},
	} {
		if _, found, err := parseCopied(tc.line); found != tc.found || !errors.Is(err, tc.err) {
			t.Errorf("%s: got %v, %v; want %v, %v", tc.name, found, err, tc.found, tc.err)
		}
	}
}

// TestStrayOptions: two exports in one file, or one that was sorted.
func TestStrayOptions(t *testing.T) {
	t.Parallel()
	blanks := string(appendCopied(nil, client.CollectionOptions{Separator: "/"}))
	_, lines, err := importText(t, newMemoryStore(), `{"_id":"a"}`+blanks+"\n"+`{"_id":"b"}`+blanks+"\n"+`{"_id":"c"}`+strings.Repeat(" ", 80)+"\n", nil)
	if want := "f:2: collection options (separator /) were not applied: they do not follow the first document"; err != nil || len(lines) != 1 || lines[0] != want {
		t.Errorf("%v, %q; want %s", err, lines, want)
	}
}

// racedCatalog has no collection until another client creates it, just before the
// import does.
type racedCatalog struct {
	has     client.CollectionOptions
	created bool
}

func (c *racedCatalog) DescribeCollection(context.Context, string) (client.CollectionInfo, error) {
	if !c.created {
		return client.CollectionInfo{}, &api.Error{Code: api.CodeCollectionNotFound, Message: "no such collection"}
	}
	return client.CollectionInfo{Options: c.has}, nil
}

func (c *racedCatalog) CreateCollection(context.Context, string, client.CollectionOptions) (client.CollectionInfo, error) {
	c.created = true
	return client.CollectionInfo{}, &api.Error{Code: api.CodeCollectionExists, Message: "exists with other options"}
}

func (c *racedCatalog) Settings(context.Context) (client.Settings, error) {
	return client.Settings{}, nil
}

func TestRestoreOptionsRace(t *testing.T) {
	t.Parallel()
	line := appendCopied([]byte(`{}`), client.CollectionOptions{Separator: "/"})
	var said []string
	err := restoreOptions(t.Context(), &racedCatalog{has: client.CollectionOptions{Separator: "|"}}, "c", line, func(format string, args ...any) {
		said = append(said, fmt.Sprintf(format, args...))
	})
	if want := "c keeps its options, which differ from the exported ones: separator: '|', was /"; err != nil || len(said) != 1 || said[0] != want {
		t.Errorf("%v, %q; want %s", err, said, want)
	}
}
