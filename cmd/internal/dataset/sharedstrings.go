package dataset

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"
)

// sharedStrings is the table of texts that the cells of a workbook refer to by number.
type sharedStrings struct {
	text io.ReaderAt // all strings in a row
	ends []uint32    // maxPartBytes keeps them in range
}

// escapedUnits stand for characters that XML does not allow, or for an underscore, in UTF-16 (ST_Xstring of ECMA-376).
var escapedUnits = regexp.MustCompile(`(_x[0-9a-fA-F]{4}_)+`)

func unescapeXML(text string) string {
	if !strings.Contains(text, "_x") {
		return text
	}
	return escapedUnits.ReplaceAllStringFunc(text, func(escapes string) string {
		var units []uint16
		for ; escapes != ""; escapes = escapes[len("_x0000_"):] {
			unit, _ := strconv.ParseUint(escapes[2:6], 16, 16) // the pattern has checked the digits
			units = append(units, uint16(unit))
		}
		return string(utf16.Decode(units))
	})
}

// richText reads a string whose runs can have different fonts. It omits phonetic hints.
func (p *xmlPart) richText() string {
	var text strings.Builder
	for e := range p.children() {
		switch e.Name.Local {
		case "t":
			p.appendText(&text, unescapeXML(p.text()))
		case "r":
			p.appendText(&text, p.richText())
		}
	}
	return text.String()
}

// loadStrings reads the shared strings of a workbook into memory, or into a temporary file if they are large.
func (r *Reader) loadStrings(w *workbook, name string) error {
	if part := w.parts[name]; part == nil || part.UncompressedSize64 <= spillBytes {
		var text bytes.Buffer
		err := w.copyStrings(&text, name)
		w.strings.text = bytes.NewReader(text.Bytes())
		return err
	}
	f, err := r.temporaryFile()
	if err != nil {
		return err
	}
	w.strings.text = f
	out := bufio.NewWriter(f)
	if err := w.copyStrings(out, name); err != nil {
		return err
	}
	return out.Flush()
}

func (w *workbook) copyStrings(out io.StringWriter, name string) error {
	var end uint32
	var writeErr error
	err := w.parts.read(name, func(p *xmlPart) {
		for e := range p.children() {
			if e.Name.Local != "si" {
				continue
			}
			text := p.richText()
			end += uint32(len(text))
			w.strings.ends = append(w.strings.ends, end)
			_, writeErr = out.WriteString(text)
			p.fail(writeErr)
		}
	})
	return cmp.Or(writeErr, err)
}

// at returns the string whose number is the value of a cell.
func (s *sharedStrings) at(number string) (string, error) {
	i, err := strconv.Atoi(strings.TrimSpace(number))
	if err != nil || i < 0 || i >= len(s.ends) {
		return "", fmt.Errorf("the workbook is damaged: it has no shared string %.20q", number)
	}
	var start uint32
	if i > 0 {
		start = s.ends[i-1]
	}
	text := make([]byte, s.ends[i]-start)
	if n, err := s.text.ReadAt(text, int64(start)); n < len(text) {
		return "", fmt.Errorf("the workbook's shared strings cannot be read back: %w", err)
	}
	return string(text), nil
}
