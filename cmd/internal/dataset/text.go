package dataset

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"
	"golang.org/x/text/encoding/japanese"
	"golang.org/x/text/encoding/simplifiedchinese"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	utf8Name    = "utf-8"
	utf16leName = "utf-16le"
	utf16beName = "utf-16be"
)

// otherKinds are files that hold no text, by the bytes that begin them.
var otherKinds = []struct {
	at    int
	magic string
	what  string
}{
	{0, "PK\x03\x04", "a zip archive or a workbook (xlsx)"},
	{0, "PK\x05\x06", "an empty zip archive"},
	{0, "\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", "an old or password-protected Office file: save it as .xlsx without a password"},
	{0, "%PDF-", "a PDF"},
	{0, "PAR1", "a Parquet file"},
	{0, "Obj\x01", "an Avro file: convert it to JSON lines"},
	{0, "SQLite format 3\x00", "an SQLite database: export its tables as CSV"},
	{0, "\xfd7zXZ\x00", "compressed with xz: decompress it with xz -d"},
	{0, "7z\xbc\xaf\x27\x1c", "a 7z archive: extract it"},
	{0, "Rar!\x1a\x07", "a RAR archive: extract it"},
	{0, "\x04\x22\x4d\x18", "compressed with lz4: decompress it with lz4 -d"},
	{0, "\x1f\x9d", "compressed with compress: decompress it with gzip -d"},
	{257, "ustar", "a tar archive: extract it"},
	{0, "\x6d\xe2\x99\x81", "an archive of mongodump: let mongodump write a folder (--out in place of --archive)"},
}

// otherKind says what a file is that has no records in text, or nothing.
func otherKind(head []byte) string {
	for _, k := range otherKinds {
		if len(head) > k.at && bytes.HasPrefix(head[k.at:], []byte(k.magic)) {
			return "the file is " + k.what
		}
	}
	text := bytes.TrimLeft(bytes.TrimPrefix(head, utf8Mark), " \t\r\n")
	text = bytes.ToLower(text[:min(len(text), 16)])
	for _, start := range []string{"<?xml", "<!doctype", "<html", "<table", "<!--"} {
		if bytes.HasPrefix(text, []byte(start)) {
			return "the file is XML or HTML (an error page in place of a download?)"
		}
	}
	return ""
}

var utf8Mark = []byte("\xef\xbb\xbf")

// decodeText turns a file into UTF-8 with line feeds. The mark that begins it is
// taken away, and decides if name does not.
func decodeText(raw *bufio.Reader, head []byte, name string) (*bufio.Reader, string, error) {
	var enc encoding.Encoding
	if name != "" {
		var err error
		if enc, name, err = encodingOf(name); err != nil {
			return nil, "", err
		}
	} else if name = markOf(head); name == "" {
		name = withoutMark(head)
	}
	skip := 0
	switch name {
	case utf8Name:
		if bytes.HasPrefix(head, utf8Mark) {
			skip = len(utf8Mark)
		}
	case utf16leName, utf16beName:
		endian := unicode.LittleEndian
		if name == utf16beName {
			endian = unicode.BigEndian
		}
		enc = unicode.UTF16(endian, unicode.IgnoreBOM)
		if markOf(head) == name {
			skip = 2
		}
	case "utf-32":
		return nil, "", errors.New("the file is UTF-32: save it as UTF-8")
	}
	if _, err := raw.Discard(skip); err != nil {
		return nil, "", err
	}
	head = head[skip:]
	text := io.Reader(raw)
	if name == utf8Name {
		if bytes.IndexByte(head, 0) >= 0 {
			return nil, "", fmt.Errorf("the file is not text: it has a zero byte in line %d", lineAt(head, bytes.IndexByte(head, 0)))
		}
		if err := checkUTF8(head); err != nil {
			return nil, "", err
		}
		if bytes.IndexByte(head, '\n') >= 0 || bytes.IndexByte(head, '\r') < 0 {
			return raw, name, nil
		}
	} else {
		text = transform.NewReader(raw, enc.NewDecoder())
	}
	out := bufio.NewReaderSize(text, sampleBytes)
	decoded, err := sample(out)
	if err != nil {
		return nil, "", err
	}
	if bytes.IndexByte(decoded, '\n') < 0 && bytes.IndexByte(decoded, '\r') >= 0 {
		out = bufio.NewReaderSize(&oldLines{out}, sampleBytes) // lines of old Macs
	}
	return out, name, nil
}

// oldLines makes line feeds of carriage returns.
type oldLines struct{ r io.Reader }

func (o *oldLines) Read(p []byte) (int, error) {
	n, err := o.r.Read(p)
	for i, c := range p[:n] {
		if c == '\r' {
			p[i] = '\n'
		}
	}
	return n, err
}

// markOf is the encoding that the mark at the start names.
func markOf(head []byte) string {
	for _, m := range []struct{ mark, name string }{
		{"\xef\xbb\xbf", utf8Name},
		{"\xff\xfe\x00\x00", "utf-32"}, // before UTF-16, whose mark it begins with
		{"\x00\x00\xfe\xff", "utf-32"},
		{"\xff\xfe", utf16leName},
		{"\xfe\xff", utf16beName},
	} {
		if bytes.HasPrefix(head, []byte(m.mark)) {
			return m.name
		}
	}
	return ""
}

// withoutMark tells UTF-16 by its zeros: line ends, digits and delimiters have
// one in the higher byte, and text has none elsewhere.
func withoutMark(head []byte) string {
	head = head[:min(len(head), 64<<10)]
	var zeros [2]int
	for i, c := range head {
		if c == 0 {
			zeros[i%2]++
		}
	}
	switch {
	case zeros[1] > len(head)/50 && zeros[0] == 0:
		return utf16leName
	case zeros[0] > len(head)/50 && zeros[1] == 0:
		return utf16beName
	}
	return utf8Name
}

// encodingOf finds an encoding by its name.
func encodingOf(name string) (encoding.Encoding, string, error) {
	if strings.EqualFold(name, "utf8") || strings.EqualFold(name, utf8Name) {
		return nil, utf8Name, nil
	}
	if strings.EqualFold(name, "utf-16") {
		name = utf16leName
	}
	enc, err := htmlindex.Get(name)
	if err != nil || enc == encoding.Replacement {
		enc, err = ianaindex.IANA.Encoding(name)
	}
	if err != nil || enc == nil {
		return nil, "", ask("encoding", "encoding %q is not known: name one as utf-8, utf-16le, windows-1252, iso-8859-15, ibm850 or shift_jis", name)
	}
	return enc, strings.ToLower(name), nil
}

// suspects are the usual encodings of files that are no UTF-8.
var suspects = []struct {
	name string
	enc  encoding.Encoding
}{
	{"windows-1252", charmap.Windows1252},
	{"windows-1250", charmap.Windows1250},
	{"windows-1251", charmap.Windows1251},
	{"ibm850", charmap.CodePage850},
	{"macintosh", charmap.Macintosh},
	{"shift_jis", japanese.ShiftJIS},
	{"gbk", simplifiedchinese.GBK},
}

// checkUTF8 refuses text of which most characters outside ASCII are no UTF-8; some
// of GBK are by chance. It cannot be told what it is instead, but a person sees it by
// one word. A file of UTF-8 with a wrong byte here and there is read; its rows are
// refused one by one.
func checkUTF8(head []byte) error {
	good, wrong, bad := 0, 0, -1
	for i := 0; i < len(head); {
		if head[i] < utf8.RuneSelf {
			i++
			continue
		}
		r, n := utf8.DecodeRune(head[i:])
		switch {
		case r != utf8.RuneError || n > 1:
			good++
		case !utf8.FullRune(head[i:]): // cut by the sample
		default:
			if wrong++; bad < 0 {
				bad = i
			}
		}
		i += n
	}
	if wrong <= good {
		return nil
	}
	word := wordAt(head, bad)
	var seen, readings []string
	for _, s := range suspects {
		text, err := s.enc.NewDecoder().Bytes(word)
		if err != nil || bytes.ContainsRune(text, utf8.RuneError) || slices.Contains(seen, string(text)) {
			continue
		}
		seen = append(seen, string(text))
		readings = append(readings, fmt.Sprintf("%s in %s", text, s.name))
	}
	return ask("encoding", "the text is not UTF-8, and its encoding has to be named: a word in line %d is %s", lineAt(head, bad), strings.Join(readings, ", "))
}

// lineAt is the number of the line that has byte i.
func lineAt(text []byte, i int) int { return bytes.Count(text[:i], []byte("\n")) + 1 }

// wordAt is the word around byte i, a few letters to each side.
func wordAt(text []byte, i int) []byte {
	letter := func(c byte) bool {
		return c >= utf8.RuneSelf || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
	}
	from, to := i, i+1
	for from > 0 && i-from < 20 && letter(text[from-1]) {
		from--
	}
	for to < len(text) && to-i < 20 && letter(text[to]) {
		to++
	}
	return text[from:to]
}
