package dataset

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/parquet"
)

// maxSpoolBytes bounds the temporary file of a container that is compressed or comes through a pipe.
const maxSpoolBytes = 16 << 30

// containerOf recognizes the formats that keep their directory at the end of the file.
func containerOf(head []byte) Format {
	switch {
	case bytes.HasPrefix(head, []byte("PK\x03\x04")):
		return XLSX
	case bytes.IndexByte(head, 0) < 0: // a CSV header can start like Parquet
	case bytes.HasPrefix(head, []byte("PAR1")), bytes.HasPrefix(head, []byte("PARE")):
		return Parquet
	}
	return ""
}

// openContainer opens a workbook or a Parquet file.
func openContainer(input io.Reader, info Info, o Options) (_ *Reader, err error) {
	out := &Reader{info: info}
	defer func() {
		if err != nil {
			out.Close()
		}
	}()
	t := o.Table
	if o.Encoding != "" || t.Delimiter != 0 {
		return nil, fmt.Errorf("an encoding or a delimiter does not apply to the format %s", info.Format)
	}
	if info.Format == Parquet && (o.Sheet != "" || t.Header != 0 || t.Decimal != 0 || len(t.Types) > 0) {
		return nil, errors.New("a sheet, a header, a decimal mark or column types do not apply to Parquet, which has a schema")
	}
	file := o.File
	if file == nil || info.Packing != "" {
		if file, err = out.spool(input); err != nil {
			return nil, err
		}
	}
	if info.Format == XLSX {
		return out, out.openWorkbook(file, o)
	}
	r, err := parquet.NewReader(file, file.Size())
	if err != nil {
		return nil, err
	}
	out.r, out.closers = &parquetRows{r: r}, append(out.closers, r)
	return out, nil
}

// temporary is a file without a name, whose write errors say where it is.
type temporary struct{ file *os.File }

func (t temporary) ReadAt(b []byte, offset int64) (int, error) { return t.file.ReadAt(b, offset) }

func (t temporary) Write(b []byte) (int, error) {
	n, err := t.file.Write(b)
	if err != nil {
		err = fmt.Errorf("a temporary file cannot be written (TMPDIR names another directory): %w", err)
	}
	return n, err
}

// temporaryFile returns a file that lasts until r is closed.
func (r *Reader) temporaryFile() (temporary, error) {
	f, err := os.CreateTemp("", "idb-import-")
	if err != nil {
		return temporary{}, fmt.Errorf("a temporary file is needed: %v", err)
	}
	r.closers = append(r.closers, f)
	return temporary{f}, os.Remove(f.Name())
}

// spool copies the input to a temporary file.
func (r *Reader) spool(input io.Reader) (*io.SectionReader, error) {
	f, err := r.temporaryFile()
	if err != nil {
		return nil, err
	}
	size, err := io.Copy(f, io.LimitReader(input, maxSpoolBytes))
	if size == maxSpoolBytes {
		err = fmt.Errorf("a piped or compressed %s file can have at most %d GiB: name the uncompressed file", r.info.Format, maxSpoolBytes>>30)
	}
	return io.NewSectionReader(f, 0, size), err
}

// parquetRows numbers the rows of a Parquet file.
type parquetRows struct {
	r     *parquet.Reader
	count int
}

func (p *parquetRows) notes() []string { return p.r.Notes() }

func (p *parquetRows) next() (Record, error) {
	p.count++
	d, err := p.r.Next()
	if errors.As(err, new(parquet.ValueError)) {
		var text []byte
		if doc.Check(d, doc.Limits{Form: doc.Form2}) == nil {
			text = doc.Form2.AppendJSON(nil, d)
		}
		return Record{}, rowError(p.count, text, err)
	}
	return Record{Line: p.count, Document: d}, err
}
