package display

import (
	"fmt"
	"io"
	"sync"
	"unicode"
	"unicode/utf8"
)

// screen is a terminal that gets only text. Documents, names and error messages can contain escape sequences,
// which could otherwise hide or forge output, or set the clipboard.
type screen struct {
	terminal io.Writer

	mu      sync.Mutex
	partial []byte // the start of a character whose end is in the next write
}

// Filter returns a writer that applies Escape if w is a terminal. Any other stream keeps its bytes.
func Filter(w io.Writer) io.Writer {
	w = Unfiltered(w)
	if _, ok := Terminal(w); !ok {
		return w
	}
	return &screen{terminal: w}
}

// Unfiltered returns the stream behind Filter, for the program's own escape sequences. The caller must Escape the
// text between them.
func Unfiltered(w io.Writer) io.Writer {
	if s, ok := w.(*screen); ok {
		return s.terminal
	}
	return w
}

func (s *screen) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := string(s.partial) + string(p)
	end := len(text)
	for i := max(end-utf8.UTFMax+1, 0); i < end; i++ {
		if !utf8.FullRuneInString(text[i:]) {
			end = i
		}
	}
	s.partial = []byte(text[end:])
	if _, err := io.WriteString(s.terminal, Escape(text[:end])); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Escape spells out what a terminal would interpret: control characters other than line feed and tab, overrides of
// the writing direction, and invalid UTF-8. It writes characters as JSON does, so a document stays the same value.
func Escape(text string) string {
	out := make([]byte, 0, len(text))
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		switch {
		case r == utf8.RuneError && size == 1:
			out = fmt.Appendf(out, `\x%02x`, text[0])
		case unicode.IsControl(r) && r != '\n' && r != '\t', r >= 0x202a && r <= 0x202e, r >= 0x2066 && r <= 0x2069:
			out = fmt.Appendf(out, `\u%04x`, r)
		default:
			out = append(out, text[:size]...)
		}
		text = text[size:]
	}
	return string(out)
}
