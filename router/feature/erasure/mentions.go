package erasure

import (
	"bytes"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/doc"
)

// Stored responses and errors have no fixed fields, so they are searched for an identifier. One that is only a part of
// a longer word belongs to someone else.

// mentions reports whether a text has an identifier as a word.
func (x *erasure) mentions(text []byte) bool {
	for identifier := range x.texts {
		if hasWord(text, identifier) {
			return true
		}
	}
	return false
}

// isMentionedIn searches an encoded value, a text, or bytes of an unknown format.
func (x *erasure) isMentionedIn(b []byte) bool {
	limits := doc.Limits{Form: doc.Form2, MaxBytes: len(b), MaxDepth: doc.Form2.MaxDepth()}
	switch {
	case !x.containsIdentifier(b):
		return false
	case doc.Check(b, limits) == nil:
		return x.isMentionedInValue(b)
	}
	return !utf8.Valid(b) || x.mentions(b)
}

func (x *erasure) isMentionedInValue(v doc.Raw) bool {
	if text, ok := v.Text(); ok {
		return x.mentions(text)
	}
	if b, ok := v.Bytes(); ok && len(b) < len(v) {
		return x.isMentionedIn(b)
	}
	if v.Kind() != doc.KindMap && v.Kind() != doc.KindArray {
		return x.containsIdentifier(v)
	}
	for it := v.Iter(); it.Next(); {
		if x.mentions(it.Key()) || x.isMentionedInValue(it.Value()) {
			return true
		}
	}
	return false
}

// containsIdentifier reports whether any part of some bytes is an identifier.
func (x *erasure) containsIdentifier(b []byte) bool {
	for identifier := range x.texts {
		if bytes.Contains(b, []byte(identifier)) {
			return true
		}
	}
	return false
}

// hasWord reports whether a text has a word that no letter or digit continues. A word of maxText bytes may be
// the beginning of a longer one.
func hasWord(text []byte, word string) bool {
	for from := 0; ; from++ {
		at := bytes.Index(text[from:], []byte(word))
		if at < 0 {
			return false
		}
		from += at
		end := from + len(word)
		begins := from == 0 || !isWordByte(word[0]) || !isWordByte(text[from-1]) || isEscape(text[:from])
		ends := end == len(text) || !isWordByte(word[len(word)-1]) || !isWordByte(text[end]) || len(word) >= maxText
		if begins && ends {
			return true
		}
	}
}

// isEscape reports whether a text ends with an escape sequence of JSON, such as \n or \u003c.
func isEscape(text []byte) bool {
	n := len(text)
	return n >= 2 && text[n-2] == '\\' || n >= 6 && string(text[n-6:n-4]) == `\u`
}

func isWordByte(c byte) bool {
	return c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
}
