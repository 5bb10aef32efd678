package access

import (
	"errors"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/txn/hlc"
)

// Rules are what one user may read and write in one collection. They are read only, and shared. Nil rules
// allow everything, and every method accepts them.
type Rules struct {
	// Policy is false if only ID-prefix permissions restrict the user.
	Policy bool
	// Roles are those whose rules apply. With a policy and no such role, no document is accessible.
	Roles []string

	ReadPrefixes, WritePrefixes []string      // of IDs, in order; nil: all
	Read, Write                 *query.Filter // nil: all documents. They include the prefixes.
	Hidden, Masked, ReadOnly    []string      // dotted paths, in order

	// IndexedSearch says that searches may read their index, which changes the scores of $search.
	IndexedSearch bool

	operations operations
	concealed  *field  // nil: no field is hidden or masked
	reads      doc.Raw // the read filter and the concealed fields, as a rule
	identity   string  // see ReadIdentity

	lookups []Lookup // whose values are missing
	source  *source  // nil: there are none
}

// ReadIdentity is equal for rules that show the same documents and fields at any one time. It does not depend on the
// values of their lookups.
func (r *Rules) ReadIdentity() string {
	if r == nil {
		return ""
	}
	return r.identity
}

// ReadsAlike compares the ReadIdentity of two sets of rules.
func (r *Rules) ReadsAlike(other *Rules) bool { return r.ReadIdentity() == other.ReadIdentity() }

// LimitsReads reports whether a document or a field may be hidden or masked.
func (r *Rules) LimitsReads() bool { return r != nil && r.reads != nil }

// ConcealsFields reports whether any field is hidden or masked.
func (r *Rules) ConcealsFields() bool { return r != nil && r.concealed != nil }

// Within returns the readable parts of a range of IDs, each as a prefix. It returns nil if no prefix narrows
// the range, and an empty list if none of it is readable.
func (r *Rules) Within(prefix string) []string {
	if r == nil || r.ReadPrefixes == nil {
		return nil
	}
	if some := Overlap(prefix, r.ReadPrefixes); len(some) != 1 || some[0] != prefix {
		return some
	}
	return nil
}

// Overlap returns the intersection of an ID prefix with others, none of which begins with another.
func Overlap(prefix string, prefixes []string) []string {
	some := []string{}
	for _, p := range prefixes {
		if strings.HasPrefix(prefix, p) {
			return []string{prefix}
		}
		if strings.HasPrefix(p, prefix) {
			some = append(some, p)
		}
	}
	return some
}

// CanRead reports whether a stored document is visible.
func (r *Rules) CanRead(d *api.Document) bool { return r == nil || matches(r.Read, d) }

// CanWrite reports whether a document satisfies the write filter.
func (r *Rules) CanWrite(d *api.Document) bool { return r == nil || matches(r.Write, d) }

// MatchesNothing reports whether a filter of some rules was false in the policy, or lacks a claim.
func MatchesNothing(f *query.Filter) bool { return f != nil && noDocuments.Equal(f.Raw()) }

// matches takes an error for a mismatch, because it would describe a hidden document.
func matches(f *query.Filter, d *api.Document) bool {
	if f == nil {
		return true
	}
	ok, _ := f.Match(d.Body, doc.Meta{ID: d.ID, Version: d.Version, Created: hlc.Timestamp(d.CreatedAt), Updated: hlc.Timestamp(d.UpdatedAt)})
	return ok
}

// Show reports whether a stored document is visible, and then replaces its body with the redacted one.
func (r *Rules) Show(d *api.Document) bool {
	if !r.CanRead(d) {
		return false
	}
	d.Body = r.Redact(d.Body)
	return true
}

// Redact removes the hidden fields and masks the masked ones. It returns body itself if that has neither.
func (r *Rules) Redact(body doc.Raw) doc.Raw {
	if !r.ConcealsFields() {
		return body
	}
	if redacted := r.concealed.redact(body); redacted != nil {
		return redacted
	}
	return body
}

// Conceals reports whether redaction can change what a path of a query leads to.
func (r *Rules) Conceals(path string) bool {
	if !r.ConcealsFields() {
		return false
	}
	f := r.concealed
	for name := range strings.SplitSeq(path, ".") {
		if isIndex(name) {
			continue
		}
		if f = f.inside[name]; f == nil || f.hidden || f.masked {
			break
		}
	}
	return f != nil
}

// field is a node in the tree of concealed paths.
type field struct {
	hidden, masked bool
	keepLast       int
	inside         map[string]*field
}

// at returns the node of a path, and adds it if necessary.
func (f *field) at(path string) *field {
	for name := range strings.SplitSeq(path, ".") {
		if f.inside == nil {
			f.inside = map[string]*field{}
		}
		if f.inside[name] == nil {
			f.inside[name] = &field{}
		}
		f = f.inside[name]
	}
	return f
}

// redact applies the rules of the fields inside f to a value. It returns nil if nothing changes.
func (f *field) redact(v doc.Raw) doc.Raw {
	var parts []byte // those before copied
	isArray, it := v.Kind() == doc.KindArray, v.Iter()
	head := it.End()
	copied, n := head, v.Len()
	for it.Next() {
		rule := f
		if !isArray {
			rule = f.inside[string(it.Key())]
		}
		var value doc.Raw
		switch {
		case rule == nil:
			continue
		case rule.hidden:
			parts, copied, n = append(parts, v[copied:it.Start()]...), it.End(), n-1
			continue
		case rule.masked:
			value = masked(it.Value(), rule.keepLast)
		default:
			value = rule.redact(it.Value())
		}
		if value != nil {
			parts, copied = append(append(parts, v[copied:it.End()-len(it.Value())]...), value...), it.End()
		}
	}
	if copied == head {
		return nil
	}
	out := make(doc.Raw, 0, head+len(parts)+len(v)-copied)
	if isArray {
		out = doc.AppendArrayHead(out, n)
	} else {
		out = doc.AppendMapHead(out, n)
	}
	return append(append(out, parts...), v[copied:it.End()]...)
}

// stars begins every masked value.
const stars = "****"

// masked reveals neither the type nor the length of a value, and never a whole string.
func masked(v doc.Raw, keepLast int) doc.Raw {
	if text, ok := v.Str(); ok && keepLast > 0 {
		if chars := []rune(text); len(chars) > keepLast {
			return doc.AppendString(nil, stars+string(chars[len(chars)-keepLast:]))
		}
	}
	return doc.AppendString(nil, stars)
}

// EncodeReads returns what a shard group needs to read under the rules; nil: they do not limit reads.
func (r *Rules) EncodeReads() doc.Raw {
	if r == nil {
		return nil
	}
	return r.reads
}

// DecodeReads returns rules for reading from the result of EncodeReads.
func DecodeReads(b []byte) (*Rules, error) {
	if err := checkBytes(b); err != nil {
		return nil, err
	}
	r := Rules{Policy: true}
	var parts []doc.Raw
	for it := doc.Raw(b).Iter(); it.Next(); {
		if string(it.Key()) == indexedSearch {
			r.IndexedSearch = true
		} else {
			parts = append(parts, object(string(it.Key()), it.Value()))
		}
	}
	if doc.Raw(b).Kind() != doc.KindMap {
		return nil, errors.New("the rules of a forwarded request are damaged")
	}
	bound, err := parseRule(merge(parts...), 1)
	if err != nil {
		return nil, err
	}
	bound.write = nil
	return compile(bound, r), nil
}

// indexedSearch is the field of EncodeReads for Rules.IndexedSearch.
const indexedSearch = "indexedSearch"
