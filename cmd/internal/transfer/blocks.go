package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/dataset"
	"github.com/impossibledb/idb/cmd/internal/display"
)

const (
	blockBytes = 256 << 10 // how much text a worker gets at a time
	// MaxLineBytes bounds one line. A document is at most 16 MiB in its stored
	// form; as JSON text it may be several times that.
	MaxLineBytes = 96 << 20
)

// block is a run of the input that one worker gets: whole lines, or records.
type block struct {
	text []byte
	line int   // number of the first line, from 1
	done int64 // offset in the source (the packed file) once this block was read
	long bool  // text is the start of a line above MaxLineBytes, the rest is skipped

	records []record // in place of text
}

// record is one document of the input, as it stands there.
type record struct {
	line   int
	json   []byte
	blanks []byte  // behind it, see copied.go
	bson   []byte  // in place of json
	value  doc.Raw // in place of json
	err    error   // why it is none; json is its text
}

// blockSource gives the blocks of one file, and io.EOF at its end.
type blockSource interface{ next() (block, error) }

// each calls f with every record until it answers an error.
func (b *block) each(f func(record) error) error {
	if b.long {
		return f(record{line: b.line, json: b.text, err: fmt.Errorf("the line is longer than %s", display.Bytes(MaxLineBytes))})
	}
	for _, r := range b.records {
		if err := f(r); err != nil {
			return err
		}
	}
	line := b.line
	for text := range bytes.Lines(b.text) {
		text = bytes.TrimPrefix(text, []byte("\ufeff")) // a byte order mark, also of a file that was put behind another one
		text = bytes.TrimRight(text, "\r\n")
		whole := bytes.TrimRight(text, " \t")
		r := record{line: line, json: bytes.TrimSpace(whole), blanks: text[len(whole):]}
		if len(r.json) > 0 || len(r.blanks) >= 8*copiedOverhead {
			if err := f(r); err != nil {
				return err
			}
		}
		line++
	}
	return nil
}

// end is the last line of the block.
func (b *block) end() int {
	if n := len(b.records); n > 0 {
		return b.records[n-1].line
	}
	return max(b.line-1, 0) + bytes.Count(b.text, newline)
}

// recordReader makes blocks of the records of a file that cannot be cut at line
// ends. Their bytes are copied, for the reader uses its own again.
type recordReader struct {
	r   *dataset.Reader
	pos func() int64 // offset in the source
	err error        // what comes behind the last block
}

// next is the next block, or io.EOF.
func (b *recordReader) next() (block, error) {
	var out block
	buf := make([]byte, 0, blockBytes)
	keep := func(p []byte) []byte {
		if p == nil {
			return nil
		}
		if len(p) > cap(buf)-len(buf) { // what was kept stays where it is
			buf = make([]byte, 0, max(blockBytes, len(p)))
		}
		buf = append(buf, p...)
		return buf[len(buf)-len(p) : len(buf) : len(buf)]
	}
	for size := 0; b.err == nil && size < blockBytes && len(out.records) < importBatchDocs; {
		rec, err := b.r.Next()
		r := record{line: rec.Line, json: keep(rec.JSON), blanks: keep(rec.Blanks), bson: keep(rec.BSON), value: keep(rec.Document)}
		if bad := (*dataset.RowError)(nil); errors.As(err, &bad) {
			r = record{line: bad.Line, json: []byte(bad.Text), err: bad.Err}
		} else if err != nil {
			b.err = err
			break
		}
		size += len(r.json) + len(r.bson) + len(r.value)
		out.records = append(out.records, r)
	}
	if len(out.records) == 0 {
		return out, b.err
	}
	out.line, out.done = out.records[0].line, b.pos()
	return out, nil
}

// blockReader cuts input at line ends. Its memory is a block, or the longest
// line up to MaxLineBytes.
type blockReader struct {
	r    io.Reader
	pos  func() int64 // offset in the source
	rest []byte       // a line that has begun
	line int          // lines handed out
	end  bool
	max  int
}

func newBlockReader(r io.Reader, pos func() int64) *blockReader {
	return &blockReader{r: r, pos: pos, max: MaxLineBytes}
}

// next is the next block, or io.EOF.
func (b *blockReader) next() (block, error) {
	if b.end {
		return block{}, io.EOF
	}
	buf := make([]byte, len(b.rest), max(blockBytes, 2*len(b.rest)))
	copy(buf, b.rest)
	b.rest = nil
	searched := 0
	for {
		n, err := b.fill(buf)
		buf = buf[:n]
		if err == io.EOF {
			b.end = true
			if len(buf) == 0 {
				return block{}, io.EOF
			}
			return b.cut(buf), nil
		}
		if err != nil {
			return block{}, err
		}
		if i := bytes.LastIndexByte(buf[searched:], '\n'); i >= 0 {
			i += searched + 1
			b.rest = buf[i:]
			return b.cut(buf[:i]), nil
		}
		searched = len(buf)
		if len(buf) >= b.max {
			return b.skipLine(buf)
		}
		buf = append(make([]byte, 0, 2*cap(buf)), buf...)
	}
}

// fill reads until buf is full and answers its new length. io.EOF is the end of
// the input; a packed file that ends early is another error, which is why this
// is not io.ReadFull.
func (b *blockReader) fill(buf []byte) (int, error) {
	n := len(buf)
	for n < cap(buf) {
		m, err := b.r.Read(buf[n:cap(buf)])
		n += m
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

func (b *blockReader) cut(text []byte) block {
	out := block{text: text, line: b.line + 1, done: b.pos()}
	b.line += bytes.Count(text, newline)
	return out
}

var newline = []byte{'\n'}

// skipLine reads past the end of a line that is too long.
func (b *blockReader) skipLine(start []byte) (block, error) {
	out := block{text: start[:min(len(start), 256)], line: b.line + 1, long: true}
	b.line++
	buf := make([]byte, blockBytes)
	for {
		n, err := b.r.Read(buf)
		if i := bytes.IndexByte(buf[:n], '\n'); i >= 0 {
			b.rest = buf[i+1 : n]
			out.done = b.pos()
			return out, nil
		}
		switch {
		case errors.Is(err, io.EOF):
			b.end = true
			out.done = b.pos()
			return out, nil
		case err != nil:
			return block{}, err
		}
	}
}
