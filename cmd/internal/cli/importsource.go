package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/dataset"
)

// importFormats are the values of --format.
var importFormats = []string{"jsonl", "json", "extjson", "extjson1", "csv", "tsv", "bson", "xlsx", "parquet", "geojson"}

// importOptions are the flags that say what a file is.
type importOptions struct {
	file    dataset.Options
	dialect jsonDialect
	idField string
}

// importOptionsOf reads them.
func importOptionsOf(c *cli.Context) (o importOptions, err error) {
	bad := func(flag, want string) (importOptions, error) {
		return o, usagef("idb import: --%s %q: want %s", flag, c.String(flag), want)
	}
	if o.idField = c.String("id"); o.idField == doc.FieldID {
		o.idField = ""
	}
	o.file.Table.ID = cmp.Or(o.idField, doc.FieldID)
	o.file.Encoding, o.file.Sheet = c.String("encoding"), c.String("sheet")
	switch f := c.String("format"); f {
	case "":
	case "extjson":
		o.dialect = dialectMongo
	case "extjson1":
		o.dialect = dialectMongoV1
	default:
		if !slices.Contains(importFormats, f) {
			return bad("format", strings.Join(importFormats, ", "))
		}
		o.file.Format = dataset.Format(f)
	}
	if d := c.String("delimiter"); d == "tab" || d == `\t` {
		o.file.Table.Delimiter = '\t'
	} else if d != "" {
		r, n := utf8.DecodeRuneInString(d)
		if n != len(d) || strings.ContainsRune("\"\r\n", r) || r == utf8.RuneError {
			return bad("delimiter", "one character, or tab")
		}
		o.file.Table.Delimiter = r
	}
	if h := c.String("header"); h == "none" {
		o.file.Table.Header = dataset.NoHeader
	} else if n, err := strconv.Atoi(h); err == nil && n > 0 {
		o.file.Table.Header = n
	} else if h != "" {
		if err == nil {
			return bad("header", "the number of a row from 1, none, or names with commas between them")
		}
		o.file.Table.Header, o.file.Table.Columns = dataset.NoHeader, strings.Split(h, ",")
	}
	switch d := c.String("decimal"); d {
	case "":
	case ".", ",":
		o.file.Table.Decimal = rune(d[0])
	default:
		return bad("decimal", ". or ,")
	}
	for _, list := range c.StringSlice("types") {
		parts := strings.Split(list, ",")
		if slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(p, "=") }) {
			parts = []string{list} // a column's name has a comma
		}
		for _, p := range parts {
			at := strings.LastIndexByte(p, '=')
			if at < 1 {
				return o, usagef("idb import: --types %q: want COLUMN=TYPE, for example zip=text", p)
			}
			if o.file.Table.Types == nil {
				o.file.Table.Types = map[string]dataset.Type{}
			}
			o.file.Table.Types[p[:at]] = dataset.Type(p[at+1:])
		}
	}
	return o, nil
}

// answers are the flags that answer the questions of package dataset.
var answers = map[string]string{
	"encoding":  "--encoding NAME",
	"delimiter": "--delimiter CHARACTER",
	"header":    "--header NUMBER, --header none, or --header name,city for names of your own",
	"decimal":   "--decimal . or --decimal ,",
	"types":     "--types COLUMN=TYPE",
	"format":    "--format csv",
	"sheet":     "--sheet NAME",
}

// source is one open file of an import.
type source struct {
	blockSource
	info   dataset.Info
	reader *dataset.Reader // nil for the metadata of a view
	size   int64           // 0 where it is not known
	close  func()
}

// openSource opens FILE for reading, "-" is standard input, and finds out what it is.
func (a *app) openSource(path string, o importOptions) (*source, error) {
	src := a.In
	s := &source{close: func() {}}
	o.file.Name = withoutPacking(path)
	if isMetadata(path) {
		if m, err := readDumpMetadata(path); err == nil && m != nil && m.view != nil {
			return s, nil
		}
	}
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, refusedf("%s cannot be read: %w", path, bare(err))
		}
		info, err := f.Stat()
		if err == nil && info.IsDir() {
			f.Close()
			return nil, refusedf("%s is a directory: name the files in it, or load them all with --folder", path)
		}
		if err == nil && info.Mode().IsRegular() {
			s.size = info.Size()
			o.file.File = io.NewSectionReader(f, 0, s.size)
			if s.size == 0 && slices.Contains(packedEndings, filepath.Ext(path)) {
				f.Close()
				return nil, refusedf("%s is empty, but a compressed file cannot be (is the download complete?)", path)
			}
		}
		src, s.close = f, func() { f.Close() }
	}
	counted := &countingReader{r: src}
	r, err := dataset.Open(counted, o.file)
	if closeFile := s.close; err == nil {
		s.close = func() { r.Close(); closeFile() }
	}
	if err == nil && o.dialect != dialectAny && r.Info().Format != dataset.JSON && r.Info().Format != dataset.JSONLines {
		err = fmt.Errorf("the file is not JSON: it looks like %s", r.Info())
	}
	if err == nil {
		err = checkColumn(r.Info().Table.Columns, o.idField)
	}
	if err != nil {
		s.close()
		if q := (*dataset.OptionError)(nil); errors.As(err, &q) {
			return nil, refusedf("%s: %w (%s)", sourceName(path), err, answers[q.Option])
		}
		return nil, refusedf("%s: %w", sourceName(path), bare(err))
	}
	s.info, s.reader = r.Info(), r
	pos := func() int64 { return counted.n }
	if f := s.info.Format; f == dataset.XLSX || f == dataset.Parquet {
		s.size = 0 // not read from start to end, so the offset does not show the progress
	}
	if lines := r.Lines(); lines != nil {
		s.blockSource = newBlockReader(lines, pos)
	} else {
		s.blockSource = &recordReader{r: r, pos: pos}
	}
	return s, nil
}

// checkColumn refuses a table without the column that has the IDs, and one whose
// column _ID might have them.
func checkColumn(columns []dataset.Column, id string) error {
	names := make([]string, len(columns))
	for i, c := range columns {
		names[i] = c.Name
	}
	switch {
	case len(names) == 0, slices.Contains(names, cmp.Or(id, doc.FieldID)):
		return nil
	case id == "":
		if i := slices.IndexFunc(names, func(n string) bool { return strings.EqualFold(n, doc.FieldID) }); i >= 0 {
			return fmt.Errorf("column %s is not _id: rename it, or use --id %s", names[i], names[i])
		}
		return nil
	}
	if best := nearest(id, names); best != "" {
		return fmt.Errorf("there is no column %s, did you mean --id %s?", id, shellWord(best))
	}
	return fmt.Errorf("there is no column %s for --id; the columns are %s", id, strings.Join(names, ", "))
}

// packedEndings are names under which nobody keeps an empty file on purpose.
var packedEndings = []string{".gz", ".zst", ".bz2"}

func sourceName(path string) string {
	if path == "-" {
		return "standard input"
	}
	return path
}

// takenFor is a line on what a file was taken for; empty where it is JSON lines,
// which need no word.
func takenFor(info dataset.Info) string {
	if info.Format == dataset.JSONLines && strings.EqualFold(info.Encoding, "utf-8") {
		return ""
	}
	text := "read as " + info.String()
	const shown = 40
	var columns []string
	for i, c := range info.Table.Columns {
		if i == shown {
			columns = append(columns, fmt.Sprintf("and %d more (--dry-run shows them)", len(info.Table.Columns)-shown))
			break
		}
		columns = append(columns, strings.TrimSpace(c.Name+" "+string(c.Type)))
	}
	if len(columns) > 0 {
		text += "; columns: " + strings.Join(columns, ", ")
	}
	return text
}

// countingReader counts what was read through it. It belongs to one goroutine.
type countingReader struct {
	r io.Reader
	n int64
}

func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.n += int64(n)
	return n, err
}
