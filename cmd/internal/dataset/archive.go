package dataset

import (
	"archive/zip"
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/url"
	"path"
	"strconv"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Bounds of the memory that encoding/xml takes.
const (
	maxXMLDepth   = 256
	maxTokenBytes = 32 << 20 // of a tag or a text
)

var (
	errLongXML = errors.New("a tag or a text is too long")
	errDeepXML = errors.New("the XML is nested too deeply")
)

// archive has the parts of a workbook by partName (Open Packaging Conventions, ECMA-376, part 2).
type archive map[string]*zip.File

// partName removes the differences between spellings of a name: case, separators and URL escapes.
func partName(name string) string {
	plain, err := url.PathUnescape(name)
	if err != nil {
		plain = name
	}
	return path.Clean("/" + strings.ToLower(strings.ReplaceAll(plain, `\`, "/")))
}

// relationship links one part to another.
type relationship struct {
	id     string
	kind   string // the end of its type, which strict and transitional workbooks have in common
	target string // a partName
}

// relationships returns the links of a part, or those of the archive for "/".
func (a archive) relationships(source string) (links []relationship, err error) {
	folder, name := path.Split(source)
	err = a.read(path.Join(folder, "_rels", name+".rels"), func(p *xmlPart) {
		for e := range p.children() {
			if len(links) == maxSheets {
				p.fail(fmt.Errorf("it lists more than %d parts", maxSheets))
				return
			}
			target := strings.ReplaceAll(attribute(e, "Target"), `\`, "/")
			if !path.IsAbs(target) {
				target = folder + target
			}
			links = append(links, relationship{attribute(e, "Id"), path.Base(attribute(e, "Type")), partName(target)})
		}
	})
	return links, err
}

// find returns the name of the linked part of some kind, or else the name that it usually has.
func (a archive) find(links []relationship, kind, usual string) string {
	for _, link := range links {
		if link.kind == kind && a[link.target] != nil {
			return link.target
		}
	}
	return partName(usual)
}

// read calls parse inside the root element of a part, unless the part is missing or empty.
func (a archive) read(name string, parse func(*xmlPart)) error {
	f := a[name]
	if f == nil {
		return nil
	}
	if f.UncompressedSize64 > maxPartBytes {
		return errLargeWorkbook
	}
	p, err := openXML(f, maxTokenBytes)
	if err == nil {
		defer p.Close()
		for root := range p.children() { // to the end, where package zip verifies the checksum
			p.root = root.Name.Local
			parse(p)
		}
		err = p.err
	}
	if err != nil {
		return fmt.Errorf("the workbook is damaged: %s: %w", f.Name, err)
	}
	return nil
}

// xmlPart streams the elements of a part. After an error it has no more elements, and err is set.
// Its users match local names only, because strict and transitional workbooks differ in their namespaces.
type xmlPart struct {
	io.Closer
	decoder *xml.Decoder
	limited io.LimitedReader // reset for each token
	max     int              // bytes of a token or of an element's text
	depth   int              // open elements
	root    string           // set by archive.read
	err     error
}

func openXML(f *zip.File, maxBytes int) (*xmlPart, error) {
	in, err := f.Open()
	if err != nil {
		return nil, err
	}
	p := &xmlPart{Closer: in, max: maxBytes}
	p.limited.R = transform.NewReader(in, unicode.BOMOverride(transform.Nop))
	p.decoder = xml.NewDecoder(&p.limited)
	p.decoder.CharsetReader = func(name string, in io.Reader) (io.Reader, error) {
		if strings.HasPrefix(strings.ToLower(name), "utf") { // the byte order mark has decided
			return in, nil
		}
		encoding, _, err := encodingOf(name)
		if err != nil {
			return nil, errors.New("unknown encoding")
		}
		return encoding.NewDecoder().Reader(in), nil
	}
	return p, nil
}

// fail keeps the first error.
func (p *xmlPart) fail(err error) { p.err = cmp.Or(p.err, err) }

// token returns nil at the end, and after an error.
func (p *xmlPart) token() xml.Token {
	if p.err != nil {
		return nil
	}
	p.limited.N = int64(p.max)
	token, err := p.decoder.Token()
	switch token.(type) {
	case xml.StartElement:
		p.depth++
	case xml.EndElement:
		p.depth--
	}
	switch {
	case p.limited.N == 0:
		p.err = errLongXML
	case p.depth > maxXMLDepth:
		p.err = errDeepXML
	case err == nil:
		return token
	case err != io.EOF:
		p.err = err
	}
	return nil
}

// children yields the elements directly inside the current one. It skips what the caller does not read of them.
func (p *xmlPart) children() iter.Seq[xml.StartElement] {
	return func(yield func(xml.StartElement) bool) {
		for depth := p.depth; p.depth >= depth; {
			token := p.token()
			start, ok := token.(xml.StartElement)
			if token == nil || ok && p.depth == depth+1 && !yield(start) {
				return
			}
		}
	}
}

// text reads the rest of the current element, and returns its characters.
func (p *xmlPart) text() string {
	var text strings.Builder
	for depth := p.depth; p.depth >= depth; {
		token := p.token()
		if token == nil {
			break
		}
		chars, _ := token.(xml.CharData)
		p.appendText(&text, string(chars))
	}
	return text.String()
}

func (p *xmlPart) appendText(text *strings.Builder, more string) {
	text.WriteString(more)
	if text.Len() > p.max {
		p.fail(errLongXML)
	}
}

// number returns an attribute that is a count or an index, or 0 if it is missing or empty.
func (p *xmlPart) number(e xml.StartElement, name string) int {
	text := strings.TrimSpace(attribute(e, name))
	n, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 31)
	if err != nil {
		p.fail(fmt.Errorf("%.20q is not a number", text))
	}
	return int(n)
}

func attribute(e xml.StartElement, name string) string {
	for _, a := range e.Attr {
		if a.Name.Local == name && a.Name.Space != "xmlns" {
			return a.Value
		}
	}
	return ""
}
