package dataset

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/doc"
)

// textRows is decoded text from which a format takes its records.
type textRows struct {
	r        *bufio.Reader
	max      int    // bytes of one record
	encoding string // that the file had
	legacy   bool   // and it was not UTF-8
	line     int    // lines that were read
	buf      []byte // the record
}

// errLong is a record above the bound.
func (t *textRows) errLong() error {
	return fmt.Errorf("the record is longer than %d MiB", max(t.max>>20, 1))
}

// readLine reads a line into buf, without its end. One that is too long is
// skipped, and long says so.
func (t *textRows) readLine() (long bool, err error) {
	t.buf = t.buf[:0]
	t.line++
	for {
		part, err := t.r.ReadSlice('\n')
		if len(t.buf)+len(part) > t.max {
			long = true
			t.buf = t.buf[:min(len(t.buf), shownText)] // errors keep it
			part = part[:max(0, min(len(part), shownText-len(t.buf)))]
		}
		if !long || len(t.buf) < shownText {
			t.buf = append(t.buf, part...)
		}
		switch {
		case err == bufio.ErrBufferFull:
		case err == io.EOF && len(t.buf) > 0, err == nil:
			return long, nil
		default:
			return long, err
		}
	}
}

// checkText refuses text that cannot be what was written.
func (t *textRows) checkText(text []byte) error {
	if t.legacy {
		if i := bytes.IndexRune(text, utf8.RuneError); i >= 0 {
			return fmt.Errorf("a character in %q does not exist in %s (is the encoding another?)", wordAt(text, i), t.encoding)
		}
	}
	if !utf8.Valid(text) {
		return errors.New("the text has bytes that are not UTF-8, unlike the rest of the file")
	}
	return nil
}

// record makes a record of the text of one value, or a *RowError.
func (t *textRows) record(line int, text []byte) (Record, error) {
	err := t.checkText(text)
	if err == nil && !json.Valid(text) {
		if _, err = doc.FromJSON(text); err == nil { // its messages are better; it is never more lenient
			err = errors.New("bad JSON")
		}
	}
	if err == nil && text[0] != '{' {
		what := "a value"
		if text[0] == '[' {
			what = "an array"
		}
		err = fmt.Errorf("found %s where an object is expected", what)
	}
	if err != nil {
		return Record{}, rowError(line, text, err)
	}
	return Record{Line: line, JSON: text}, nil
}

// jsonLines has one object a line. Empty lines are skipped.
type jsonLines struct{ textRows }

func (j *jsonLines) next() (Record, error) {
	for {
		long, err := j.readLine()
		if err != nil {
			return Record{}, err
		}
		if long {
			return Record{}, rowError(j.line, j.buf, j.errLong())
		}
		text := bytes.TrimSpace(j.buf)
		if len(text) > 0 {
			rec, err := j.record(j.line, text)
			line := bytes.TrimRight(j.buf, "\r\n")
			rec.Blanks = line[len(bytes.TrimRight(line, " \t")):]
			return rec, err
		}
	}
}

// extent finds the end of one JSON value in text that comes in parts.
type extent struct {
	depth    int // of open braces and brackets
	quoted   bool
	escaped  bool
	scalar   bool // a number or a word: ends before what cannot belong to it
	newlines int
	broken   bool // a line ends inside a string: the value has no end
}

// scan reads on, and answers how many bytes of p belong to the value.
func (v *extent) scan(p []byte) (n int, done bool) {
	for i, c := range p {
		if c == '\n' {
			v.newlines++
		}
		switch {
		case v.quoted:
			switch {
			case c == '\n':
				v.broken = true
				return i, true
			case v.escaped:
				v.escaped = false
			case c == '\\':
				v.escaped = true
			case c == '"':
				v.quoted = false
				if v.depth == 0 {
					return i + 1, true
				}
			}
		case v.scalar:
			if bytes.IndexByte([]byte(" \t\r\n,]}[{"), c) >= 0 {
				if c == '\n' {
					v.newlines--
				}
				return i, true
			}
		case c == '"':
			v.quoted = true
		case c == '{', c == '[':
			v.depth++
		case c == '}', c == ']':
			if v.depth--; v.depth <= 0 {
				return i + 1, true
			}
		case v.depth == 0:
			v.scalar = true
		}
	}
	return len(p), false
}

// jsonStream has arrays of objects, or objects one after the other, with commas
// or without, on any number of lines.
type jsonStream struct {
	textRows
	array int // the line in which the open array began; 0: none is open
	value bool
}

func (j *jsonStream) next() (Record, error) {
	j.line = cmp.Or(j.line, 1)
	for {
		c, err := j.r.ReadByte()
		if err == io.EOF && j.array > 0 {
			return Record{}, fmt.Errorf("the array that begins in line %d is not closed: the file ends early", j.array)
		}
		if err != nil {
			return Record{}, err
		}
		switch {
		case c == '\n':
			j.line++
		case c == ' ', c == '\t', c == '\r':
		case c == '[' && j.array == 0:
			j.array, j.value = j.line, false
		case c == ']' && j.array > 0:
			j.array, j.value = 0, true
		case c == ',' && j.value:
			j.value = false
		case c == ',', c == ']', c == '}', c == ':':
			return Record{}, fmt.Errorf("line %d: found %q where a record is expected", j.line, c)
		default:
			if err := j.r.UnreadByte(); err != nil {
				return Record{}, err
			}
			return j.one()
		}
	}
}

// one reads the value that begins here.
func (j *jsonStream) one() (Record, error) {
	line := j.line
	if err := j.readValue(); err != nil {
		return Record{}, err
	}
	return j.record(line, j.buf)
}

// readValue reads the text of the value that begins here into buf.
func (j *jsonStream) readValue() error {
	j.buf, j.value = j.buf[:0], true
	line := j.line
	var v extent
	for {
		if _, err := j.r.Peek(1); err == io.EOF {
			if v.scalar {
				break
			}
			return fmt.Errorf("line %d: the record that begins here is not closed: the file ends early", line)
		} else if err != nil {
			return err
		}
		part, _ := j.r.Peek(j.r.Buffered())
		n, done := v.scan(part)
		if len(j.buf)+n > j.max {
			return fmt.Errorf("line %d: %w", line, j.errLong())
		}
		j.buf = append(j.buf, part[:n]...)
		if _, err := j.r.Discard(n); err != nil {
			return err
		}
		if done {
			break
		}
	}
	j.line += v.newlines
	if v.broken {
		return fmt.Errorf("line %d: a string is not closed, and nothing tells where the next record begins", j.line-1)
	}
	return nil
}
