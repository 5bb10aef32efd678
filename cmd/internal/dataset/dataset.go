package dataset

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Format is how the records stand in a file.
type Format string

// The formats that Open knows.
const (
	JSONLines Format = "jsonl" // one object a line
	JSON      Format = "json"  // an array of objects, or objects one after the other, on any number of lines
	CSV       Format = "csv"   // a table, with any delimiter
	TSV       Format = "tsv"   // a table with tabs
	BSON      Format = "bson"  // documents one after the other, as mongodump writes them
	XLSX      Format = "xlsx"  // one worksheet of an Excel workbook
	Parquet   Format = "parquet"
	GeoJSON   Format = "geojson" // the features of one FeatureCollection
)

const (
	// sampleBytes is how much of a file's start decides what it is.
	sampleBytes = 1 << 20
	// defaultMaxRecord bounds a record as text. A document is at most 16 MiB in
	// its stored form; as text it may be several times that.
	defaultMaxRecord = 96 << 20
)

// Options overrule what Open finds out. The zero value leaves all to it.
type Options struct {
	// Format of the records; empty: by the content. One that is given is believed:
	// the file is read to its end, however many bad rows it begins with.
	Format Format
	// Encoding of the text, by its IANA or usual name: utf-8, utf-16le,
	// windows-1252. Empty: UTF-8, or UTF-16 where the content shows it.
	Encoding string
	// MaxRecord bounds the text of one record, in bytes: above it the record is a
	// bad row, or the end where nothing tells the next one. Zero means 96 MiB.
	MaxRecord int
	// Table is for CSV, TSV and XLSX.
	Table TableOptions
	// Sheet is the name of a worksheet, or its number from 1. Empty: the only one with data.
	Sheet string
	// Name is the file's name, if it has one. Its extension decides only what the content does not.
	Name string
	// File gives random access to the bytes of the input. Without it, XLSX and Parquet go through a
	// temporary file.
	File *io.SectionReader
}

// Info is what a file was taken for.
type Info struct {
	Packing  Packing
	Encoding string // utf-8, utf-16le, …; empty: no text
	Format   Format
	Table    TableInfo // of CSV, TSV and XLSX
	Sheet    string
	// Ignored are the options that were set, but have no meaning for this file. They are named as in OptionError.
	Ignored []string
}

// ignoredOptions lists the options that a format has no use for. They are no error, because one import can
// have files of several formats.
func ignoredOptions(format Format, o Options) (names []string) {
	isTable := format == CSV || format == TSV || format == XLSX
	t := o.Table
	for _, option := range []struct {
		name         string
		set, applies bool
	}{
		{"encoding", o.Encoding != "", format != BSON},
		{"delimiter", t.Delimiter != 0, isTable},
		{"header", t.Header != 0, isTable},
		{"decimal", t.Decimal != 0, isTable && (format != XLSX || len(t.Types) > 0)}, // a sheet's text needs a type to be parsed
		{"types", len(t.Types) > 0, isTable},
	} {
		if option.set && !option.applies {
			names = append(names, option.name)
		}
	}
	return names
}

// formatNames describe the formats that are not tables.
var formatNames = map[Format]string{
	JSONLines: "JSON lines", JSON: "JSON", GeoJSON: "GeoJSON, one document per feature",
	BSON: "BSON", Parquet: "Parquet",
}

// String is for people: "JSON lines, gzip, utf-16le".
func (i Info) String() string {
	var parts []string
	switch name := formatNames[i.Format]; {
	case name != "":
		parts = []string{name}
	case i.Format == XLSX:
		parts = append([]string{fmt.Sprintf("Excel workbook, sheet %q", i.Sheet)}, i.Table.describe()[1:]...)
	default:
		parts = i.Table.describe()
	}
	if i.Encoding != utf8Name && i.Encoding != "" {
		parts = append(parts, i.Encoding)
	}
	if i.Packing != "" {
		parts = append(parts, string(i.Packing))
	}
	return strings.Join(parts, ", ")
}

// Record is one record of a file. Its bytes are good until the next call of Next.
type Record struct {
	Line int // where it begins, from 1; of BSON the number of the document
	// JSON is the text of one valid JSON object; nil for BSON and Parquet.
	JSON []byte
	// Blanks are the spaces and tabs between a record of JSON lines and the end of
	// its line. `idb export` writes the options of a collection there.
	Blanks []byte
	// BSON is one document. Only its length has been looked at.
	BSON []byte
	// Document is a row of a Parquet file.
	Document doc.Raw
}

// RowError is a record that cannot be read. The next one may be.
type RowError struct {
	Line int
	Text string // the record, or how it begins if it is too long
	Err  error
}

// OptionError is a question that the file leaves open. The named option answers it.
type OptionError struct {
	Option string // encoding, delimiter, header, decimal, types, sheet or format
	Err    error
}

func (e *OptionError) Error() string { return e.Err.Error() }
func (e *OptionError) Unwrap() error { return e.Err }

// ask is an *OptionError.
func ask(option, format string, args ...any) error {
	return &OptionError{Option: option, Err: fmt.Errorf(format, args...)}
}

func (e *RowError) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }
func (e *RowError) Unwrap() error { return e.Err }

// shownText is how much is kept of a record that is too long.
const shownText = 256

func rowError(line int, text []byte, err error) *RowError {
	return &RowError{Line: line, Text: string(text), Err: err}
}

// reader is one format.
type reader interface {
	next() (Record, error)
}

// Reader is a stream of records.
type Reader struct {
	info  Info
	r     reader
	ended error // what has ended the stream
	// first is what was read to see whether the file is what it seems.
	first []pending
	plain io.Reader // see Lines
	// closers release temporary files.
	closers []io.Closer
}

// Close releases what Open has acquired. It does not close the input.
func (r *Reader) Close() {
	for _, c := range r.closers {
		_ = c.Close() // they were only read
	}
	r.closers = nil
}

// Notes describes the cells read so far that were not stored as they are written.
func (r *Reader) Notes() []string {
	if format, ok := r.r.(interface{ notes() []string }); ok {
		return format.notes()
	}
	return nil
}

// Omitted counts the cells read so far that had a marker such as n/a in place of a value.
func (r *Reader) Omitted() (n int) {
	for _, c := range r.info.Table.Columns {
		n += c.omitted.count
	}
	return n
}

type pending struct {
	rec Record
	err error
}

// Info says what the file was taken for.
func (r *Reader) Info() Info { return r.info }

// Total is the line of a table's last row if that has the sum of the rows above it;
// 0 if not, or before the end.
func (r *Reader) Total() int {
	if t, ok := r.r.(*table); ok && r.ended == io.EOF {
		return t.totals.found()
	}
	return 0
}

// Lines is the text of a file of JSON lines, from its start, for whoever takes it
// apart faster than Next does, and nil for any other file. Its bytes are those of
// the file, without a mark: whether they are UTF-8 is not checked behind the
// sample. Call either Lines or Next.
func (r *Reader) Lines() io.Reader { return r.plain }

// Next is the next record, io.EOF at the end, a *RowError for a record that
// cannot be read, or an error that ends the stream.
func (r *Reader) Next() (Record, error) {
	if len(r.first) > 0 {
		p := r.first[0]
		r.first = r.first[1:]
		return p.rec, p.err
	}
	return r.read()
}

// read asks the format for a record, unless the stream has ended.
func (r *Reader) read() (Record, error) {
	if r.ended != nil {
		return Record{}, r.ended
	}
	rec, err := r.r.next()
	if err != nil && !errors.As(err, new(*RowError)) {
		r.ended = err
	}
	return rec, err
}

// Open finds out what r has and reads it. An error refuses the file as a whole.
func Open(r io.Reader, o Options) (*Reader, error) {
	o.MaxRecord = cmp.Or(o.MaxRecord, defaultMaxRecord)
	plain, packing, err := Unpack(r)
	if err != nil {
		return nil, err
	}
	raw := bufio.NewReaderSize(plain, sampleBytes)
	_, broken := raw.Peek(sampleBytes)
	out, err := open(raw, packing, o)
	if err != nil && broken != nil && broken != io.EOF {
		return nil, broken // the start looks like nothing because it is cut
	}
	if err == nil {
		out.info.Ignored = ignoredOptions(out.info.Format, o)
	}
	return out, err
}

func open(raw *bufio.Reader, packing Packing, o Options) (*Reader, error) {
	head, err := sample(raw)
	if err != nil {
		return nil, err
	}
	if format := cmp.Or(o.Format, containerOf(head)); format == XLSX || format == Parquet {
		return openContainer(raw, Info{Packing: packing, Format: format}, o)
	}
	if o.Sheet != "" {
		return nil, errors.New(cmp.Or(otherKind(head), "a sheet is named, but the file is not an Excel workbook"))
	}
	if o.Format == BSON || o.Format == "" && isBSON(head) {
		out := &Reader{info: Info{Packing: packing, Format: BSON}, r: &dump{r: raw, max: o.MaxRecord}}
		return out, nil
	}
	if other := otherKind(head); other != "" {
		return nil, errors.New(other)
	}
	text, encoding, err := decodeText(raw, head, o.Encoding)
	if err != nil {
		return nil, err
	}
	out := &Reader{info: Info{Packing: packing, Encoding: encoding, Format: o.Format}}
	if head, err = sample(text); err != nil {
		return nil, err
	}
	if out.info.Format == "" {
		out.info.Format = formatOf(head)
	}
	rows := textRows{r: text, max: o.MaxRecord, legacy: encoding != utf8Name, encoding: encoding}
	switch out.info.Format {
	case JSONLines:
		out.r = &jsonLines{rows}
		if encoding == utf8Name {
			out.plain = text
		}
	case JSON:
		out.r = &jsonStream{textRows: rows}
	case GeoJSON:
		out.r = &featureCollection{jsonStream: jsonStream{textRows: rows}}
	case CSV, TSV:
		t, err := newTable(rows, head, o, &out.info.Table)
		if err != nil {
			return nil, err
		}
		if out.info.Format = CSV; out.info.Table.Delimiter == '\t' {
			out.info.Format = TSV
		}
		out.r = t
	default:
		return nil, fmt.Errorf("format %q: want one of %v", o.Format, []Format{JSONLines, JSON, CSV, TSV, BSON, XLSX, Parquet, GeoJSON})
	}
	if o.Format != "" {
		return out, nil
	}
	if out.plain != nil {
		return out, out.probeLines(head)
	}
	return out, out.probe()
}

// probeRows is how many bad rows at the start make a file another kind.
const probeRows = 3

// probe reads up to the first record. A file that begins with bad rows only is
// of another kind than it seems, and refused as a whole.
func (r *Reader) probe() error {
	for range probeRows {
		rec, err := r.read()
		rec.JSON = bytes.Clone(rec.JSON)
		r.first = append(r.first, pending{rec, err})
		if bad := (*RowError)(nil); !errors.As(err, &bad) {
			if err == nil || err == io.EOF && len(r.first) == 1 {
				return nil
			}
			if err != io.EOF {
				return err
			}
			break
		}
	}
	if bad := (*RowError)(nil); errors.As(r.first[0].err, &bad) {
		if other := otherNotation(bad.Text); other != "" {
			return fmt.Errorf("line %d: %s", bad.Line, other)
		}
	}
	return fmt.Errorf("the file looks like %s and is not: %w", r.info, r.first[0].err)
}

// shellCall is how MongoDB's shell prints what JSON lacks.
var shellCall = regexp.MustCompile(`\b(ObjectId|ISODate|NumberLong|NumberInt|NumberDecimal|Long|Int32|Decimal128|UUID|BinData|Timestamp)\(`)

// otherNotation says which notation a text has that is nearly JSON; empty: none that
// is known.
func otherNotation(text string) string {
	switch {
	case !strings.HasPrefix(text, "{"):
		return ""
	case shellCall.MatchString(text):
		return "this is the notation of MongoDB's shell, not JSON: write the file with mongoexport, or in the shell with EJSON.stringify"
	case strings.HasPrefix(strings.TrimLeft(text[1:], " "), "'"):
		return "names in single quotes are not JSON: write the file with json.dumps in Python, or JSON.stringify in JavaScript"
	}
	return ""
}

// probeLines is probe by the sample alone, so that Lines still has the whole text.
func (r *Reader) probeLines(head []byte) error {
	if len(head) == sampleBytes {
		head = head[:bytes.LastIndexByte(head, '\n')+1] // the last line may be cut
	}
	rows := textRows{r: bufio.NewReader(bytes.NewReader(head)), max: sampleBytes, encoding: utf8Name}
	start := Reader{info: r.info, r: &jsonLines{rows}}
	return start.probe()
}

// sample is the start of what r has. An error behind it comes again when reading
// gets there, and by then the records before it have been taken.
func sample(r *bufio.Reader) ([]byte, error) {
	head, err := r.Peek(sampleBytes)
	if err == io.EOF || len(head) > 0 {
		err = nil
	}
	return head, err
}

// laterObject says that one of the lines behind the first is a whole object.
func laterObject(head []byte) bool {
	n := 0
	for line := range bytes.Lines(head) {
		if line = bytes.TrimSpace(line); n > 0 && len(line) > 0 && line[0] == '{' && json.Valid(line) {
			return true
		}
		if n++; n > 4 {
			break
		}
	}
	return false
}

// firstWords is how text begins, for a message.
func firstWords(head []byte) string {
	line, _, _ := bytes.Cut(bytes.TrimLeft(head, " \t\r\n"), []byte("\n"))
	r := []rune(strings.TrimSpace(string(line[:min(len(line), shownText)])))
	if len(r) > 40 {
		return string(r[:40]) + "…"
	}
	return string(r)
}

// formatOf tells JSON from a table by the first character, and JSON lines by
// where the second value begins.
func formatOf(head []byte) Format {
	head = bytes.TrimLeft(head, " \t\r\n")
	if len(head) == 0 {
		return JSONLines
	}
	switch head[0] {
	case '[':
		return JSON
	case '{':
	default:
		return CSV
	}
	if isFeatureCollection(head) {
		return GeoJSON
	}
	var v extent
	n, done := v.scan(head)
	if !done { // the end, or a first record that is larger than the sample
		n = len(head)
	}
	if bytes.IndexByte(head[:n], '\n') >= 0 {
		if done && json.Valid(head[:n]) || !done && !laterObject(head[:n]) {
			return JSON
		}
		return JSONLines // the first line is no JSON
	}
	rest := bytes.TrimLeft(head[n:], " \t\r")
	if done && len(rest) > 0 && rest[0] != '\n' {
		return JSON
	}
	return JSONLines
}
