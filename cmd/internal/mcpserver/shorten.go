package mcpserver

import (
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

const (
	ellipsis = "…"
	// minText is how many bytes of a string always stay, so that IDs, names and dates remain usable.
	minText = 64
)

// shorten returns a value as JSON of at most maxBytes. It cuts the longest strings, arrays and objects, and so
// keeps the small fields wherever they are. Only the mark of an omission can exceed a tiny limit.
func shorten(value doc.Raw, maxBytes int) []byte {
	s := shortener{maxBytes: maxBytes, keep: maxBytes}
	for {
		s.keep /= 2
		s.out = s.out[:0]
		s.value(value)
		if len(s.out) <= maxBytes || s.keep == 0 {
			return s.out
		}
	}
}

// shortener is one attempt, which gives up when its output exceeds maxBytes.
type shortener struct {
	maxBytes int
	keep     int // bytes of each string, and items of each array and object
	out      []byte
}

func (s *shortener) value(v doc.Raw) {
	switch v.Kind() {
	case doc.KindMap:
		s.items(v, '{', '}')
	case doc.KindArray:
		s.items(v, '[', ']')
	case doc.KindString:
		text, _ := v.Text()
		s.text(text)
	default:
		if len(v) > max(s.keep, minText) {
			s.out = fmt.Appendf(s.out, `"%s %d bytes of type %s"`, ellipsis, len(v), v.Kind())
		} else {
			s.out = doc.Form2.AppendJSON(s.out, v)
		}
	}
}

func (s *shortener) items(v doc.Raw, open, end byte) {
	s.out = append(s.out, open)
	n := 0
	for it := v.Iter(); it.Next() && len(s.out) <= s.maxBytes; n++ {
		if n > 0 {
			s.out = append(s.out, ',')
		}
		if n == s.keep {
			if v.Kind() == doc.KindMap {
				s.out = append(s.out, `"`+ellipsis+`":`...)
			}
			s.out = fmt.Appendf(s.out, `"%s %d more"`, ellipsis, v.Len()-n)
			break
		}
		if v.Kind() == doc.KindMap {
			s.text(it.Key())
			s.out = append(s.out, ':')
		}
		s.value(it.Value())
	}
	s.out = append(s.out, end)
}

func (s *shortener) text(text []byte) {
	kept := strings.ToValidUTF8(string(text[:min(len(text), max(s.keep, minText))]), "") // a character may have been split
	if len(kept) < len(text) {
		kept += fmt.Sprintf("%s %d more bytes", ellipsis, len(text)-len(kept))
	}
	s.out = doc.Form2.AppendJSON(s.out, doc.AppendString(nil, kept))
}
