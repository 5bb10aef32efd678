package transfer

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// A file of JSON lines has no place for the options of a collection: a line of
// their own would be a document to every other program. They ride as blanks
// behind the first document, where JSON allows any number of them:
//
//	{"_id":"a/1","email":"x"}␠␉␉␠␉␉…⏎
//
// A space is a 0 and a tab a 1, eight to a byte, the highest bit first:
//
//	| magic 0xdb | version 1 | backup.Options as JSON | CRC-32 (IEEE) of all before, big-endian |
//
// A collection with default options has no such blanks, and one without
// documents is a line of blanks only, which readers of JSON skip.
const (
	copiedMagic    = 0xdb
	copiedVersion  = 1
	copiedOverhead = 6
	// maxCopiedBytes bounds the record: paths of unique fields take at most
	// api.MaxUniquePathsBytes, which JSON may write with six bytes for one.
	maxCopiedBytes = 16 << 10
)

var (
	errCopiedNewer   = errors.New("were written by a newer idb")
	errCopiedDamaged = errors.New("are damaged")
)

// appendCopied appends the blanks that stand for o; none for default options.
func appendCopied(dst []byte, o client.CollectionOptions) []byte {
	if o.Equal(client.CollectionOptions{}) {
		return dst
	}
	text, _ := json.Marshal(backup.OptionsOf(o)) // strings and numbers: never fails
	return appendBlanks(dst, append([]byte{copiedMagic, copiedVersion}, text...))
}

// appendBlanks appends a record and its checksum.
func appendBlanks(dst, record []byte) []byte {
	record = binary.BigEndian.AppendUint32(record, crc32.ChecksumIEEE(record))
	for _, b := range record {
		for bit := 7; bit >= 0; bit-- {
			dst = append(dst, " \t"[b>>bit&1])
		}
	}
	return dst
}

// parseCopied finds the options behind a line's document. found is false where
// the line has none; the error is errCopiedNewer or errCopiedDamaged.
func parseCopied(line []byte) (o client.CollectionOptions, found bool, err error) {
	line = bytes.TrimRight(line, "\r\n")
	blanks := line[len(bytes.TrimRight(line, " \t")):]
	if len(blanks) < 8*copiedOverhead || len(blanks) > 8*maxCopiedBytes {
		return o, false, nil
	}
	record := make([]byte, len(blanks)/8)
	for i := range 8 * len(record) {
		record[i/8] = record[i/8]<<1 | blanks[i]&1 // a space is 0x20, a tab 0x09
	}
	if record[0] != copiedMagic {
		return o, false, nil
	}
	body := record[:len(record)-4]
	switch {
	case len(blanks)%8 != 0, crc32.ChecksumIEEE(body) != binary.BigEndian.Uint32(record[len(body):]):
		return o, true, errCopiedDamaged
	case body[1] != copiedVersion:
		return o, true, errCopiedNewer
	}
	o, err = parseCopiedJSON(body[2:])
	return o, true, err
}

// parseCopiedJSON reads backup.Options. The error is errCopiedNewer.
func parseCopiedJSON(text []byte) (o client.CollectionOptions, err error) {
	var c backup.Options
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields() // an option that this build does not know must not be lost
	if err := dec.Decode(&c); err != nil {
		return o, errCopiedNewer
	}
	return c.Client(), nil
}

// collectionCreator is what import needs to know and change of collections.
type collectionCreator interface {
	DescribeCollection(ctx context.Context, name string) (client.CollectionInfo, error)
	CreateCollection(ctx context.Context, name string, o client.CollectionOptions) (client.CollectionInfo, error)
	Settings(ctx context.Context) (client.Settings, error)
}

// restoreOptions gives the collection that an import is about to fill the
// options of the one that was exported. One that exists keeps its own, and
// report says what differs.
func restoreOptions(ctx context.Context, db collectionCreator, name string, firstLine []byte, report func(string, ...any)) error {
	want, found, bad := parseCopied(firstLine)
	if !found {
		return nil
	}
	return createLike(ctx, db, name, want, bad, report)
}

// createLike is restoreOptions with options that are known, or bad, which says
// why they are not.
func createLike(ctx context.Context, db collectionCreator, name string, want client.CollectionOptions, bad error, report func(string, ...any)) error {
	info, err := db.DescribeCollection(ctx, name)
	if exit.HasCode(err, api.CodeCollectionNotFound) {
		if bad != nil {
			return exit.Refusedf("the collection options in the file %w; run idb collection create %s with the options it should have, then import again", bad, name)
		}
		var settings client.Settings
		if settings, err = db.Settings(ctx); err != nil {
			return err
		}
		if settings.ExplicitCollections {
			return exit.With(exit.NotFound, fmt.Errorf("collection %s does not exist, and the cluster requires collections to be created explicitly; to create it with the exported options: %s", name, createCommand(name, want)))
		}
		if info, err = db.CreateCollection(ctx, name, want); err == nil {
			if want.Equal(client.CollectionOptions{}) {
				return nil
			}
			report("%s: created with the exported options: %s", name, optionsText(want))
			return nil
		}
		if !exit.HasCode(err, api.CodeCollectionExists) {
			return err
		}
		info, err = db.DescribeCollection(ctx, name) // another client has created it
	}
	switch {
	case err != nil:
		return err
	case bad != nil:
		report("%s: the collection options in the file %v; the collection keeps its own: %s", name, bad, optionsText(info.Options))
	case !hasOptions(info.Options, want):
		report("%s keeps its options, which differ from the exported ones: %s", name, differingOptions(info.Options, want))
	}
	return nil
}

// hasOptions reports whether a collection has the options of an import. It may have the cluster's default order.
func hasOptions(has, want client.CollectionOptions) bool {
	want.Order = cmp.Or(want.Order, has.Order)
	return has.Equal(want)
}

// optionFacts are the options in a fixed order: the flag of idb collection
// create, and its values.
func optionFacts(o client.CollectionOptions) [7]struct {
	flag   string
	values []string
} {
	facts := [7]struct {
		flag   string
		values []string
	}{{flag: "unique"}, {flag: "separator"}, {flag: "retention"}, {flag: "keep-versions"}, {flag: "insertion-order"}, {flag: "capped-size"}, {flag: "capped-documents"}}
	for _, u := range o.Unique {
		facts[0].values = append(facts[0].values, u.Name())
	}
	if o.Separator != "" {
		facts[1].values = []string{o.Separator}
	}
	if o.RetentionSeconds > 0 {
		facts[2].values = []string{display.Retention(o.RetentionSeconds)}
	}
	if o.RetentionVersions > 0 {
		facts[3].values = []string{fmt.Sprint(o.RetentionVersions)}
	}
	if o.InsertionOrder() {
		facts[4].values = []string{"true"}
	}
	for i, n := range []uint64{o.CappedBytes, o.CappedDocuments} {
		if n > 0 {
			facts[5+i].values = []string{fmt.Sprint(n)}
		}
	}
	return facts
}

// optionsText is "unique email, separator /".
func optionsText(o client.CollectionOptions) string {
	var parts []string
	for _, f := range optionFacts(o) {
		for _, v := range f.values {
			parts = append(parts, f.flag+" "+display.ShellWord(v))
		}
	}
	return cmp.Or(strings.Join(parts, ", "), "default options")
}

// differingOptions is "unique: none, was email; separator: /, was |".
func differingOptions(has, was client.CollectionOptions) string {
	words := func(values []string) string {
		var quoted []string
		for _, v := range values {
			quoted = append(quoted, display.ShellWord(v))
		}
		return cmp.Or(strings.Join(quoted, " "), "none")
	}
	var parts []string
	wanted := optionFacts(was)
	for i, f := range optionFacts(has) {
		if !slices.Equal(f.values, wanted[i].values) {
			parts = append(parts, fmt.Sprintf("%s: %s, was %s", f.flag, words(f.values), words(wanted[i].values)))
		}
	}
	return strings.Join(parts, "; ")
}

// createCommand is what creates a collection with these options.
func createCommand(name string, o client.CollectionOptions) string {
	words := []string{"idb collection create", name}
	for _, f := range optionFacts(o) {
		for _, v := range f.values {
			if words = append(words, "--"+f.flag); f.flag != "insertion-order" {
				words = append(words, display.ShellWord(v))
			}
		}
	}
	return strings.Join(words, " ")
}
