package access

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/placement"
)

// A write under a policy is evaluated on the document that its user sees:
//
//	stored ─► Visible ─► conditions and operators ─► Merge ─► hooks ─► Admit
//
// Whether a change of fields is rejected depends only on the visible document, so a rejection reveals nothing.

// ForWrites returns the rules that a collection's policy gives a subject, or nil if writes need none. ID
// prefixes alone need none, because the gateway checks the IDs of a write.
func ForWrites(v *placement.View, c *placement.Collection, s *Subject) *Rules {
	if c.Policy(api.PolicyAccess) == nil {
		return nil
	}
	if r := Bind(v, c.Name, c, s); r != nil && r.Policy {
		return r
	}
	return nil
}

// Guard applies rules to the write of one document. Its rejections are final, and have no subject.
type Guard struct {
	// Visible is the stored document as the user sees it. It is zero if the document is absent or hidden.
	Visible api.Document

	rules  *Rules // nil: everything is allowed
	stored api.Document
	next   api.Document // the system fields of the new version

	written, merged doc.Raw // what Merge got and returned, if it has restored concealed fields
}

// Guard begins a write at a timestamp. stored has no body if the document does not exist.
func (r *Rules) Guard(id string, stored api.Document, now uint64) Guard {
	g := Guard{Visible: stored, rules: r, stored: stored}
	if stored.Body != nil && !r.Show(&g.Visible) {
		g.Visible = api.Document{}
	}
	g.next = api.Document{ID: id, Version: g.Visible.Version + 1, CreatedAt: cmp.Or(g.Visible.CreatedAt, now), UpdatedAt: now}
	return g
}

func denied(format string, args ...any) *api.Error {
	return api.Refuse(api.CodeNotAllowed, "permission denied: the access policy "+format+" (see idb access why)", args...)
}

// CheckUpdate rejects a $push with $slice on an array whose elements have concealed fields. It can put a new
// element in the place of a removed one, which Merge cannot tell from an edit. r may be nil.
func (r *Rules) CheckUpdate(update doc.Raw) *api.Error {
	if !r.ConcealsFields() {
		return nil
	}
	push, _ := doc.Field(update, "$push")
	for it := push.Iter(); push.Kind() == doc.KindMap && it.Next(); {
		names := strings.Split(string(it.Key()), ".")
		names = slices.DeleteFunc(names, func(name string) bool { return strings.HasPrefix(name, "$") }) // positional
		path := strings.Join(names, ".")
		_, sliced := doc.Field(it.Value(), "$slice")
		if sliced && r.Conceals(path) {
			return denied("protects fields in the elements of %.200s, so $slice cannot remove them", path)
		}
	}
	return nil
}

// Merge returns the body to store when the user turns the visible document into next. A nil body is a delete.
func (g *Guard) Merge(next doc.Raw, maxBytes int) (doc.Raw, *api.Error) {
	r := g.rules
	switch {
	case r == nil:
		return next, nil
	case g.Visible.Body == nil:
		return next, g.checkInsert(next)
	case !r.CanWrite(&g.stored):
		return nil, denied("does not allow changing this document")
	case next == nil && !matches(r.operations.delete, &g.stored):
		return nil, denied("does not allow deleting this document")
	case next == nil:
		return nil, nil
	}
	for _, path := range r.unchangeable() {
		was, is := valuesAt(g.Visible.Body, path), valuesAt(next, path)
		if !slices.EqualFunc(was, is, sameValue) {
			return nil, denied("does not allow changing the field %s", path)
		}
		next = withValues(next, is, was)
	}
	if !r.ConcealsFields() || mutant.On(mutant.ReplaceErasesHidden) {
		return next, nil
	}
	merged, e := r.concealed.restore("", g.stored.Body, g.Visible.Body, next)
	if e == nil {
		e = r.checkMasks(g.Visible.Body, next)
	}
	if e == nil && len(merged) > maxBytes {
		e = api.Refuse(api.CodeDocumentTooLarge, "with its hidden and masked fields, the document would have more than %d bytes", maxBytes)
	}
	g.written, g.merged = next, merged
	return merged, e
}

// knowsPart reports whether the new version may have fields that the user has neither seen nor written.
func (g *Guard) knowsPart() bool {
	return g.rules.ConcealsFields() && (g.Visible.Body != nil || g.merged != nil)
}

// Known returns what the user knows of a body that is about to be stored: the visible fields, and what the
// user has written.
func (g *Guard) Known(body doc.Raw) doc.Raw {
	switch {
	case !g.knowsPart() || body == nil:
		return body
	case body.Equal(g.merged):
		return g.written
	}
	return g.rules.Redact(body)
}

// Complete puts the concealed fields of a body back into a changed version of what Known has returned.
func (g *Guard) Complete(body, changed doc.Raw) (doc.Raw, *api.Error) {
	if !g.knowsPart() {
		return changed, nil
	}
	return g.rules.concealed.restore("", body, g.Known(body), changed)
}

// Stored returns the body that the write replaces, or nil.
func (g *Guard) Stored() doc.Raw { return g.stored.Body }

// Reads identifies what the user may read; nil is everything.
func (g *Guard) Reads() doc.Raw { return g.rules.EncodeReads() }

// unchangeable returns the hidden and read-only paths, and the masked ones that contain such a path.
func (r *Rules) unchangeable() []string {
	paths := slices.Concat(r.Hidden, r.ReadOnly)
	for _, outer := range r.Masked {
		if slices.ContainsFunc(paths, func(path string) bool { return strings.HasPrefix(path, outer+".") }) {
			paths = append(paths, outer)
		}
	}
	return paths
}

// checkInsert checks a new document. It may have a hidden or read-only field only if the write filter decides
// on its value, as for an owner. Otherwise a delete and an insert would change any such field.
func (g *Guard) checkInsert(body doc.Raw) *api.Error {
	r := g.rules
	var filtered []string
	if deciding := cmp.Or(r.operations.insert, r.Write); deciding != nil {
		filtered, _ = deciding.Reads()
	}
	for _, path := range slices.Concat(r.Hidden, r.ReadOnly) {
		decides := func(read string) bool { return strings.HasPrefix(read+".", path+".") }
		if len(valuesAt(body, path)) > 0 && !slices.ContainsFunc(filtered, decides) {
			return denied("does not allow setting the field %s", path)
		}
	}
	if e := r.checkMasks(nil, body); e != nil || g.stored.Body == nil {
		return e
	}
	return cmp.Or(g.Admit(body), api.Refuse(api.CodeAlreadyExists, "the ID is taken by a document that the user may not read (choose another ID)"))
}

// Admit checks the body that will be stored against the write filter, and the rule for inserts or updates.
func (g *Guard) Admit(body doc.Raw) *api.Error {
	g.next.Body = body
	switch r := g.rules; {
	case r == nil || body == nil:
	case !r.CanWrite(&g.next):
		return denied("does not allow the document that this write would store")
	case g.Visible.Body == nil && !matches(r.operations.insert, &g.next):
		return denied("does not allow inserting this document")
	case g.Visible.Body != nil && !r.operations.allowsUpdate(&g.stored, &g.next):
		return denied("does not allow this update")
	}
	return nil
}

// Undelete is Merge for a document that the user restores. The protected fields are those of its last version, which
// the user may read. Admit then treats it as an insert.
func (g *Guard) Undelete(last api.Document, next doc.Raw, maxBytes int) (doc.Raw, *api.Error) {
	before := g.rules.Guard(g.next.ID, last, g.next.UpdatedAt)
	merged, e := before.Merge(next, maxBytes)
	g.written, g.merged = before.written, before.merged
	return merged, e
}

// checkMasks rejects a write that would store a mask in place of a value: in a masked field that has none, or
// in another field, as after a rename. seen is nil for an insert.
func (r *Rules) checkMasks(seen, next doc.Raw) *api.Error {
	for _, path := range r.Masked {
		was, is := valuesAt(seen, path), valuesAt(next, path)
		shown := map[string]bool{}
		for _, v := range was {
			shown[fmt.Sprint(v.positions)] = true
		}
		if slices.ContainsFunc(is, func(v located) bool { return isMask(v.value) && !shown[fmt.Sprint(v.positions)] }) {
			return denied("masks the field %s, which has no stored value that a mask could stand for", path)
		}
		masks := map[string]bool{}
		for _, v := range was {
			if text, _ := v.value.Str(); text != stars || len(is) < len(was) { // stars alone may be ordinary text
				masks[text] = true
			}
		}
		if len(masks) > 0 && r.concealed.copiesOf(masks, next) > r.concealed.copiesOf(masks, seen) {
			return denied("masks the field %s, so its value cannot be copied or moved", path)
		}
	}
	return nil
}

// located is a value with its positions in the arrays that lead to it.
type located struct {
	positions []int
	value     doc.Raw
	end       int // the offset of the value's end in the body
}

// sameValue ignores the order of fields and the types of numbers, which drivers do not preserve.
func sameValue(a, b located) bool {
	return slices.Equal(a.positions, b.positions) && doc.Compare(doc.Sorted(a.value), doc.Sorted(b.value)) == 0
}

// valuesAt returns the values that a path reaches, in order.
func valuesAt(body doc.Raw, path string) (found []located) {
	var walk func(at located, names []string)
	walk = func(at located, names []string) {
		if len(names) == 0 {
			found = append(found, at)
			return
		}
		for i, it := 0, at.value.Iter(); it.Next(); i++ {
			inner := located{at.positions, it.Value(), at.end - len(at.value) + it.End()}
			if at.value.Kind() == doc.KindArray {
				inner.positions = append(slices.Clip(at.positions), i)
				walk(inner, names)
			} else if string(it.Key()) == names[0] {
				walk(inner, names[1:])
			}
		}
	}
	walk(located{value: body, end: len(body)}, strings.Split(path, "."))
	return found
}

// HasPath reports whether a path of a rule reaches a value in a document.
func HasPath(body doc.Raw, path string) bool { return len(valuesAt(body, path)) > 0 }

// withValues replaces values of a body with as many others.
func withValues(body doc.Raw, old, others []located) doc.Raw {
	if len(old) == 0 {
		return body
	}
	out, copied := make(doc.Raw, 0, len(body)), 0
	for i, at := range old {
		out, copied = append(append(out, body[copied:at.end-len(at.value)]...), others[i].value...), at.end
	}
	return append(out, body[copied:]...)
}
