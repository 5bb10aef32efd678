package dataset

import (
	"archive/zip"
	"bufio"
	"bytes"
	"encoding/xml"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
)

// sharedStrings is the table of texts that the cells of a workbook refer to by number.
type sharedStrings struct {
	text io.ReaderAt // all strings in a row
	ends []int64
}

// richText is the XML of a string, whose runs have different fonts.
type richText struct {
	Text string   `xml:"t"`
	Runs []string `xml:"r>t"`
}

// escapedRune stands for a character that XML does not allow, or for an underscore (ST_Xstring of ECMA-376).
var escapedRune = regexp.MustCompile(`_x[0-9a-fA-F]{4}_`)

func (t *richText) String() string {
	return escapedRune.ReplaceAllStringFunc(t.Text+strings.Join(t.Runs, ""), func(escape string) string {
		code, _ := strconv.ParseUint(escape[2:6], 16, 16)
		return string(rune(code))
	})
}

// loadStrings reads the shared strings of a workbook into memory, or into a temporary file if they are large.
func (r *Reader) loadStrings(w *workbook, part *zip.File) error {
	if part.UncompressedSize64 <= spillBytes {
		var text bytes.Buffer
		err := w.copyStrings(&text, part)
		w.strings.text = bytes.NewReader(text.Bytes())
		return err
	}
	f, err := r.temporaryFile()
	if err != nil {
		return err
	}
	w.strings.text = f
	out := bufio.NewWriter(f)
	if err := w.copyStrings(out, part); err != nil {
		return err
	}
	return out.Flush()
}

func (w *workbook) copyStrings(out io.Writer, part *zip.File) error {
	in, err := part.Open()
	if err != nil {
		return fmt.Errorf("the workbook is damaged: %w", err)
	}
	defer in.Close()
	decoder := xml.NewDecoder(in)
	decoder.CharsetReader = w.file.CharsetReader
	for end := int64(0); ; {
		token, err := decoder.Token()
		if err == io.EOF {
			return nil
		}
		var item richText
		start, ok := token.(xml.StartElement)
		if ok && start.Name.Local == "si" {
			err = decoder.DecodeElement(&item, &start)
		} else if err == nil {
			continue
		}
		if err != nil {
			return fmt.Errorf("the workbook is damaged: its shared strings: %w", err)
		}
		n, err := io.WriteString(out, item.String())
		if err != nil {
			return err
		}
		end += int64(n)
		w.strings.ends = append(w.strings.ends, end)
	}
}

// at returns the string whose number is the value of a cell.
func (s *sharedStrings) at(number string) (string, error) {
	i, err := strconv.Atoi(strings.TrimSpace(number))
	if err != nil || i < 0 || i >= len(s.ends) {
		return "", fmt.Errorf("the workbook is damaged: it has no shared string %.20q", number)
	}
	var start int64
	if i > 0 {
		start = s.ends[i-1]
	}
	text := make([]byte, s.ends[i]-start)
	if n, err := s.text.ReadAt(text, start); n < len(text) {
		return "", fmt.Errorf("the workbook's shared strings cannot be read back: %w", err)
	}
	return string(text), nil
}
