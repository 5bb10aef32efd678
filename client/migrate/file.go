package migrate

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// MaxFileBytes bounds a migration file.
const MaxFileBytes = 512 << 10

// Migration is one parsed file.
type Migration struct {
	Number      uint64
	Name        string // the file's name without its directory and extension, as in "0003_split_name"
	File        string // as messages name it
	Checksum    string // SHA-256 of the text, in UTF-8 with line feeds and without trailing blank lines
	Description string
	Steps       []Step
}

var fileName = regexp.MustCompile(`^(\d{1,18})(?:[_.\- ].*)?\.(?i:ya?ml|json)$`)

// NumberOf returns the number in the name of a migration file, or 0 if it is none.
func NumberOf(name string) (number uint64) {
	if m := fileName.FindStringSubmatch(name); m != nil {
		number, _ = strconv.ParseUint(m[1], 10, 64) // 18 digits fit
	}
	return number
}

// Load parses the migration files in a directory, and returns them by number. It ignores hidden files,
// subdirectories, and files that neither begin with a digit nor are YAML or JSON. An error in a file has
// the code BadMigration, and begins with "file:line:column".
func Load(fsys fs.FS, dir string) ([]Migration, error) {
	entries, err := fs.ReadDir(fsys, dir)
	if err != nil {
		return nil, err
	}
	var all []Migration
	for _, entry := range entries {
		name := entry.Name()
		known := slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(path.Ext(name)))
		if entry.IsDir() || name[0] == '.' || strings.HasSuffix(name, "~") || !known && (name[0] < '0' || name[0] > '9') {
			continue
		}
		f, err := fsys.Open(path.Join(dir, name))
		if err != nil {
			return nil, err
		}
		text, err := io.ReadAll(io.LimitReader(f, MaxFileBytes+1))
		if err = errors.Join(err, f.Close()); err != nil {
			return nil, err
		}
		m, err := Parse(path.Join(dir, name), text)
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	slices.SortStableFunc(all, func(a, b Migration) int { return cmp.Compare(a.Number, b.Number) })
	return all, checkOrder(all)
}

func checkOrder(all []Migration) error {
	for i := 1; i < len(all); i++ {
		if all[i].Number <= all[i-1].Number {
			return invalid(all[i].File, position{}, "its number is not above that of %s (renumber the file that has not been applied)", all[i-1].File)
		}
	}
	return nil
}

// Parse reads one file. Its name has the number, and says whether the text is YAML or JSON. The server
// validates filters, updates, expressions and schemas when the migration is planned or applied.
func Parse(file string, text []byte) (Migration, error) {
	base := path.Base(file)
	m := Migration{Number: NumberOf(base), Name: strings.TrimSuffix(base, path.Ext(base)), File: file}
	switch {
	case m.Number == 0 || !utf8.ValidString(base):
		return m, invalid(file, position{}, "the name of a migration is a number from 1, a description and .yaml, .yml or .json, as in 0001_add_index.yaml")
	case len(text) > MaxFileBytes:
		return m, invalid(file, position{}, "the file has more than %d bytes (split the migration)", MaxFileBytes)
	}
	text, err := decodeText(file, text)
	if err != nil {
		return m, err
	}
	sum := sha256.Sum256(bytes.TrimRight(text, "\n"))
	m.Checksum = hex.EncodeToString(sum[:])
	read := readYAML
	if strings.EqualFold(path.Ext(base), ".json") {
		read = readJSON
	}
	root, err := read(file, text)
	if err == nil {
		err = (&parser{file: file, budget: maxValueBytes}).migration(root, &m)
	}
	return m, err
}

// decodeText returns a file in UTF-8, with line feeds and without a byte order mark.
func decodeText(file string, text []byte) ([]byte, error) {
	for mark, order := range map[string]binary.ByteOrder{"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian} {
		if bytes.HasPrefix(text, []byte(mark)) && len(text)%2 == 0 {
			units := make([]uint16, len(text)/2)
			for i := range units {
				units[i] = order.Uint16(text[2*i:])
			}
			text = []byte(string(utf16.Decode(units)))
		}
	}
	text = []byte(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimLeft(string(text), "\ufeff")))
	for at := 0; at < len(text); {
		r, size := utf8.DecodeRune(text[at:])
		if r == utf8.RuneError && size == 1 || r == 0 {
			return nil, invalid(file, positionAt(text, at), "the file is not UTF-8 text (save it as UTF-8)")
		}
		if r < ' ' && r != '\n' && r != '\t' {
			return nil, invalid(file, positionAt(text, at), "the file has the control character %U (remove it)", r)
		}
		at += size
	}
	return text, nil
}

// position counts from 1. Zero is unknown.
type position struct{ line, column int }

func positionAt(text []byte, offset int) position {
	before := text[:min(max(offset, 0), len(text))]
	return position{1 + bytes.Count(before, []byte("\n")), 1 + utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:])}
}

// invalid returns the error of a migration that cannot run.
func invalid(file string, at position, format string, args ...any) error {
	for _, n := range []int{at.line, at.column} {
		if n > 0 {
			file += ":" + strconv.Itoa(n)
		}
	}
	return &client.Error{Code: api.CodeBadMigration, Op: "migrate", Message: file + ": " + fmt.Sprintf(format, args...)}
}

// conflict returns the error of files or requests that do not fit the cluster's records.
func conflict(format string, args ...any) error {
	return &client.Error{Code: api.CodeMigrationConflict, Op: "migrate", Message: fmt.Sprintf(format, args...)}
}
