package transfer

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/dataset"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// ImportFormats are the values of --format.
var ImportFormats = []string{"jsonl", "json", "extjson", "extjson1", "csv", "tsv", "bson", "xlsx", "parquet", "geojson"}

// FileOptions are the flags that say what a file is.
type FileOptions struct {
	File    dataset.Options
	Dialect Dialect
	IDField string // whose value is the ID; empty: _id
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
func (c Console) openSource(path string, o FileOptions) (*source, error) {
	src := c.In
	s := &source{close: func() {}}
	o.File.Name = withoutPacking(path)
	if isMetadata(path) {
		if m, err := readDumpMetadata(path); err == nil && m != nil && m.view != nil {
			return s, nil
		}
	}
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, exit.Refusedf("%s cannot be read: %w", path, exit.Bare(err))
		}
		info, err := f.Stat()
		if err == nil && info.IsDir() {
			f.Close()
			return nil, exit.Refusedf("%s is a directory: name the files in it, or load them all with --folder", path)
		}
		if err == nil && info.Mode().IsRegular() {
			s.size = info.Size()
			o.File.File = io.NewSectionReader(f, 0, s.size)
			if s.size == 0 && slices.Contains(packedEndings, filepath.Ext(path)) {
				f.Close()
				return nil, exit.Refusedf("%s is empty, but a compressed file cannot be (is the download complete?)", path)
			}
		}
		src, s.close = f, func() { f.Close() }
	}
	counted := &countingReader{r: src}
	r, err := dataset.Open(counted, o.File)
	if closeFile := s.close; err == nil {
		s.close = func() { r.Close(); closeFile() }
	}
	if err == nil && o.Dialect != DialectAny && r.Info().Format != dataset.JSON && r.Info().Format != dataset.JSONLines {
		err = fmt.Errorf("the file is not JSON: it looks like %s", r.Info())
	}
	if err == nil {
		err = checkColumn(r.Info().Table.Columns, o.IDField)
	}
	if err != nil {
		s.close()
		if q := (*dataset.OptionError)(nil); errors.As(err, &q) {
			return nil, exit.Refusedf("%s: %w (%s)", sourceName(path), err, answers[q.Option])
		}
		return nil, exit.Refusedf("%s: %w", sourceName(path), exit.Bare(err))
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
	if best := display.Nearest(id, names); best != "" {
		return fmt.Errorf("there is no column %s, did you mean --id %s?", id, display.ShellWord(best))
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
