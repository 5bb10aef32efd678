// Package expand keeps two shapes of a document equal while a migration renames, splits or converts
// fields. docs/migrations.md describes the behavior.
//
// A write may come from an application version that knows only one shape. It then lacks the other shape, or
// carries a copy that may be stale. The stored document cannot tell a stale copy from an edit, so each
// document has a marker with a hash of both shapes. A writer that carries unknown fields also carries the
// marker, and the shape that differs from it is the one that was edited.
package expand

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/fsm/query"
)

// maxFields bounds the fields of one shape.
const maxFields = 100

// Expansion is a parsed api.Expansion. It is safe for concurrent use.
type Expansion struct {
	Migration string
	Keep      string

	old, new shape
	tag      string // begins this expansion's markers
}

// shape is the fields of one application version, each computed from the other shape.
type shape []field

type field struct {
	name   string
	path   path
	value  *query.Expression
	inputs []path // the fields of the other shape that value reads
}

// Error is a mistake in a definition.
type Error struct {
	Key string // "forward" or "reverse"; empty: the definition as a whole
	Err error
}

func (e *Error) Error() string { return strings.TrimPrefix(e.Key+": "+e.Err.Error(), ": ") }

// Parse reads the body of a policy.
func Parse(body doc.Raw) (*Expansion, error) {
	var spec api.Expansion
	if err := body.Decode(&spec); err != nil {
		return nil, &Error{Err: err}
	}
	if spec.Keep != api.KeepBoth && spec.Keep != api.KeepOld && spec.Keep != api.KeepNew {
		return nil, &Error{Err: fmt.Errorf("keep is %q, not both, old or new", spec.Keep)}
	}
	x := &Expansion{Migration: spec.Migration, Keep: spec.Keep, tag: fmt.Sprintf("%04x", uint16(xxhash.Sum64String(spec.Migration)))}
	var err error
	if x.new, err = parseShape(spec.Forward, nil); err != nil {
		return nil, &Error{"forward", err}
	}
	if x.old, err = parseShape(spec.Reverse, x.new); err != nil {
		return nil, &Error{"reverse", err}
	}
	if err := x.new.compile(spec.Forward, x.old, "reverse"); err != nil {
		return nil, &Error{"forward", err}
	}
	if err := x.old.compile(spec.Reverse, x.new, "forward"); err != nil {
		return nil, &Error{"reverse", err}
	}
	return x, nil
}

func parseShape(fields doc.Raw, other shape) (s shape, err error) {
	if fields.Kind() != doc.KindMap || fields.Len() == 0 || fields.Len() > maxFields {
		return nil, fmt.Errorf("expected an object with 1 to %d fields, each with its expression", maxFields)
	}
	for it := fields.Iter(); it.Next(); {
		f := field{name: string(it.Key()), path: strings.Split(string(it.Key()), ".")}
		reserved := []string{doc.FieldID, doc.FieldVersion, doc.FieldCreatedAt, doc.FieldUpdatedAt, api.ExpansionMarker}
		if slices.Contains(reserved, f.path[0]) || len(f.path) > doc.Form2.MaxDepth() || slices.ContainsFunc(f.path, func(name string) bool { return name == "" || name[0] == '$' }) {
			return nil, fmt.Errorf("%.100q cannot be the name of an expanded field", f.name)
		}
		for _, g := range slices.Concat(s, other) {
			if f.path.within(g.path) || g.path.within(f.path) {
				return nil, fmt.Errorf("%s overlaps %s: a document holds both shapes at once, so a field that changes its form needs a new name", f.name, g.name)
			}
		}
		s = append(s, f)
	}
	return s, nil
}

// compile parses the expressions. They may depend only on the other shape and the ID, because nothing else
// causes them to be evaluated again.
func (s shape) compile(fields doc.Raw, other shape, otherKey string) (err error) {
	for i := range s {
		f := &s[i]
		raw, _ := doc.Field(fields, f.name)
		if bytes.Contains(raw, doc.AppendString(nil, "$rand")) {
			return fmt.Errorf("%s: the expression cannot use $rand", f.name)
		}
		if f.value, err = query.ParseExpression(raw, query.Options{}); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
		reads, ok := f.value.Reads()
		if !ok {
			return fmt.Errorf("%s: the expression must name the fields that it reads, without $$ROOT or metadata", f.name)
		}
		for _, name := range reads {
			read := path(strings.Split(name, "."))
			if at := slices.IndexFunc(other, func(g field) bool { return read.within(g.path) }); at >= 0 {
				f.inputs = append(f.inputs, other[at].path)
			} else if read[0] != doc.FieldID {
				return fmt.Errorf("%s reads %s, which is not a field of %s", f.name, name, otherKey)
			}
		}
	}
	return nil
}

// Fits returns an error if the expansion would reveal what an access policy hides.
func (x *Expansion) Fits(p *access.Policy) (err error) {
	for _, f := range slices.Concat(x.new, x.old) {
		for _, input := range f.inputs {
			err = cmp.Or(err, p.Derives(f.name, strings.Join(input, ".")))
		}
	}
	for _, f := range map[string]shape{api.KeepOld: x.new, api.KeepNew: x.old}[x.Keep] {
		err = cmp.Or(err, p.Outlasts(f.name))
	}
	return err
}

// Pending reports whether a stored document still has to be rewritten.
func (x *Expansion) Pending(body doc.Raw) bool {
	_, marked := x.marker(body)
	switch x.Keep {
	case api.KeepOld:
		return marked || x.new.in(body) && !x.old.in(body) // both without a marker: the expansion never reached it
	case api.KeepNew:
		return marked || x.old.in(body)
	}
	return !marked && (x.old.in(body) || x.new.in(body))
}

// PrecedesBackfill reports whether a write adds the new shape to a document that has only the old one.
func (x *Expansion) PrecedesBackfill(stored, next doc.Raw) bool {
	return x.Keep == api.KeepBoth && x.new.in(next) && !x.new.in(stored) && x.Pending(stored)
}

// Sync returns the body to store for a write, without a marker. stored is nil for an insert. Writing a
// pending document unchanged converts it.
func (x *Expansion) Sync(ctx context.Context, id string, stored, next doc.Raw) (doc.Raw, error) {
	read, carried := x.marker(next)
	if !carried && x.untouched(stored, next) {
		return next, nil
	}
	if err := x.CheckPaths(next); err != nil {
		return nil, err
	}
	next = markerPath.remove(next)
	base := stored
	if _, synced := x.marker(stored); !synced {
		base = nil
	}
	hasOld, hasNew := x.old.in(next), x.new.in(next)
	var now hashes
	if carried {
		now = x.hashes(next)
	} else if hasOld && hasNew { // otherwise the only shape is the edited one
		read, now = x.hashes(stored), x.hashes(next)
	}
	oldEdited, newEdited := now.old != read.old, now.new != read.new
	var err error
	switch {
	case carried && !oldEdited && !newEdited, !hasOld && !hasNew:
	case !carried && !hasNew, carried && !newEdited:
		next, err = x.new.derive(ctx, id, base, next)
	case !carried && !hasOld, carried && !oldEdited:
		next, err = x.old.derive(ctx, id, base, next)
	case x.consistent(ctx, id, next), base != nil && now == x.hashes(base):
	case oldEdited && !newEdited:
		next, err = x.new.derive(ctx, id, base, next)
	case newEdited && !oldEdited:
		if !x.new.in(stored) { // an update of a document that the backfill has not reached
			next, err = x.new.complete(ctx, id, next)
		}
		if err == nil {
			next, err = x.old.derive(ctx, id, base, next)
		}
	default:
		err = errors.New("the old fields (" + x.old.String() + ") and the new fields (" + x.new.String() + ") do not agree (write only one of the shapes)")
	}
	switch {
	case err != nil:
		return nil, err
	case x.Keep == api.KeepOld:
		return x.new.remove(next), nil
	case x.Keep == api.KeepNew:
		return x.old.remove(next), nil
	}
	return next, nil
}

// Written prepares a body for Sync if an access policy has put hidden fields back. known is the part that its writer
// knows. If that has only one shape, the hidden fields must neither count as the other one, nor be lost with it.
func (x *Expansion) Written(ctx context.Context, id string, stored, known, body doc.Raw) (_ doc.Raw, err error) {
	written, omitted := x.old, x.new
	if !written.in(known) {
		written, omitted = omitted, written
	}
	if !written.in(known) || omitted.in(known) || !omitted.in(body) {
		return body, nil
	}
	if _, synced := x.marker(stored); synced { // the written shape has all hidden values
		return omitted.remove(body), nil
	}
	if body, err = written.complete(ctx, id, body); err != nil {
		return nil, err
	}
	return omitted.complete(ctx, id, body)
}

// CheckPaths returns an error if the name of a field leads through an array of a document.
func (x *Expansion) CheckPaths(body doc.Raw) error {
	for _, f := range slices.Concat(x.old, x.new) {
		if f.path.crossesArray(body) {
			return fmt.Errorf("%s leads through an array (expand the whole array, with $map)", f.name)
		}
	}
	return nil
}

// Mark adds the marker to the result of Sync. Validators run between the two, and so do not see it.
func (x *Expansion) Mark(stored, next doc.Raw) doc.Raw {
	if x.Keep != api.KeepBoth || x.untouched(stored, next) || !x.old.in(next) && !x.new.in(next) {
		return next
	}
	h := x.hashes(next)
	marked, _ := markerPath.set(next, doc.AppendString(nil, x.tag+h.old+h.new), nil) // a top-level field can always be set
	return marked
}

// Unmarked returns a stored document as validators see it.
func Unmarked(body doc.Raw) doc.Raw { return markerPath.remove(body) }

// Lossy reports whether the old shape of a synchronized document cannot be computed from its new shape.
func (x *Expansion) Lossy(ctx context.Context, id string, body doc.Raw) bool {
	back, err := x.old.derive(ctx, id, nil, body)
	return err != nil || x.old.hash(back) != x.old.hash(body)
}

// untouched reports whether a write changes only other fields of a document without a marker. It is left to
// the job, so that a value which an expression rejects does not block unrelated writes.
func (x *Expansion) untouched(stored, next doc.Raw) bool {
	_, synced := x.marker(stored)
	if stored == nil || synced || stored.Equal(next) || x.new.in(stored) != x.new.in(next) {
		return false
	}
	return x.hashes(stored) == x.hashes(next)
}

// consistent reports whether one shape of a document follows from the other.
func (x *Expansion) consistent(ctx context.Context, id string, body doc.Raw) bool {
	forward, err := x.new.derive(ctx, id, nil, body)
	return err == nil && x.new.hash(forward) == x.new.hash(body) || !x.Lossy(ctx, id, body)
}

var markerPath = path{api.ExpansionMarker}

type hashes struct{ old, new string }

const hashDigits = 16

func (x *Expansion) hashes(body doc.Raw) hashes { return hashes{x.old.hash(body), x.new.hash(body)} }

func (x *Expansion) marker(body doc.Raw) (hashes, bool) {
	text, _ := markerPath.get(body).Str()
	if text, ok := strings.CutPrefix(text, x.tag); ok && len(text) == 2*hashDigits {
		return hashes{text[:hashDigits], text[hashDigits:]}, true
	}
	return hashes{}, false
}

// hash ignores the order of fields and the types of numbers, which drivers do not preserve.
func (s shape) hash(body doc.Raw) string {
	key := make([]byte, 0, 128)
	for _, f := range s {
		if v := f.path.get(body); v == nil {
			key = append(key, 0)
		} else {
			key = doc.AppendOrderedKey(append(key, 1), doc.Sorted(v))
		}
	}
	return fmt.Sprintf("%0*x", hashDigits, xxhash.Sum64(key))
}

func (s shape) in(body doc.Raw) bool {
	return slices.ContainsFunc(s, func(f field) bool { return f.path.get(body) != nil })
}

func (s shape) remove(body doc.Raw) doc.Raw {
	for _, f := range s {
		body = f.path.remove(body)
	}
	return body
}

func (s shape) String() string {
	names := make([]string, len(s))
	for i, f := range s {
		names[i] = f.name
	}
	return strings.Join(names, ", ")
}

// derive computes the shape from the other one. A field whose inputs are as in base, a synchronized document
// or nil, keeps its value from there: the expressions need not be exact inverses.
func (s shape) derive(ctx context.Context, id string, base, body doc.Raw) (_ doc.Raw, err error) {
	for _, f := range s {
		var value doc.Raw
		present := slices.IndexFunc(f.inputs, func(p path) bool { return p.get(body) != nil })
		switch {
		case base != nil && !slices.ContainsFunc(f.inputs, func(p path) bool { return !p.get(body).Equal(p.get(base)) }):
			value = f.path.get(base)
		case present >= 0 || len(f.inputs) == 0:
			if value, err = f.value.EvalContext(ctx, body, doc.Meta{ID: id}); err != nil {
				return nil, fmt.Errorf("computing %s: %w", f.name, err)
			}
		}
		var before path
		if present >= 0 {
			before = f.inputs[present]
		}
		if value == nil {
			body = f.path.remove(body)
		} else if body, err = f.path.set(body, value, before); err != nil {
			return nil, fmt.Errorf("setting %s: %w", f.name, err)
		}
	}
	return body, nil
}

// complete derives the fields that a document lacks.
func (s shape) complete(ctx context.Context, id string, body doc.Raw) (doc.Raw, error) {
	missing := slices.DeleteFunc(slices.Clone(s), func(f field) bool { return f.path.get(body) != nil })
	return missing.derive(ctx, id, nil, body)
}
