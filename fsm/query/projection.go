package query

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Projection selects the fields of a document that are returned, and computes new ones. It is read only and safe for
// concurrent use.
type Projection struct {
	root     *shown
	exclude  bool // fields that are not named are kept
	position path // of "a.$"
	elements bool // it has an $elemMatch
	raw      doc.Raw
	opts     Options
	stage    bool // of a pipeline's $project
	sets     bool // of a pipeline's $set
	plain    bool // it shows some fields as they are, and nothing that the database keeps beside the body but the ID
	showsID  bool // of a plain one
}

// treatment is what a projection does with a field.
type treatment uint8

const (
	treatInside   treatment = iota + 1 // kids say
	treatInclude                       // it is shown
	treatExclude                       // it is not
	treatCompute                       // an expression takes its place
	treatSlice                         // a part of the array is shown
	treatElement                       // the first element that matches is shown
	treatPosition                      // the element that the filter matched is shown
)

// shown is a field of a projection; the root is the document.
type shown struct {
	name     string
	treat    treatment
	kids     []*shown
	index    map[string]int // of kids, if they are many
	computes bool           // it, or something below it, is computed
	expr     *expr
	match    *node
	skip     int64 // $slice: from the end if below 0
	most     int64 // $slice
}

// ParseProjection reads the projection of a find: {"name": 1, "tags": {"$slice": 3}}.
func ParseProjection(raw doc.Raw, opts Options) (*Projection, error) {
	return parseProjection(nil, raw, opts, false)
}

// ParseStage reads the projection of a pipeline's $project, where $slice is that of
// expressions, and there is neither $elemMatch nor a positional $.
func ParseStage(raw doc.Raw, opts Options) (*Projection, error) {
	return parseProjection(nil, raw, opts, true)
}

// Excludes reports whether the projection keeps the fields that it does not name.
func (p *Projection) Excludes() bool { return p.exclude }

// ParseSet reads the fields of a pipeline's $set (also called $addFields): every
// value is an expression, numbers and bools too, and takes its place in the document.
func ParseSet(raw doc.Raw, opts Options) (*Projection, error) { return parseSet(nil, raw, opts) }

func parseSet(top *queryPath, raw doc.Raw, opts Options) (*Projection, error) {
	if raw.Kind() != doc.KindMap {
		return nil, top.bad(40272, `$set wants a document of fields, not %s`, raw.Kind().Phrase())
	}
	out := &Projection{root: &shown{treat: treatInside}, raw: raw, opts: opts, exclude: true, sets: true}
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	out.opts = p.Options
	b := projectionParser{parser: p, out: out}
	if err := b.set(top, "", raw, 1); err != nil {
		return nil, err
	}
	out.root.mark()
	return out, nil
}

// set reads fields that lie in a map; before is the path to it, and a dot.
func (b *projectionParser) set(at *queryPath, before string, fields doc.Raw, depth int) error {
	for it := fields.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		here := at.field(name)
		if err := b.enter(here, depth); err != nil {
			return err
		}
		if first := firstName(v); first != "" && first[0] != '$' {
			if err := b.set(here, before+name+".", v, depth+1); err != nil {
				return err
			}
			continue
		}
		where, err := b.fieldPath(here, before+name, true)
		if err != nil {
			return err
		}
		x, err := b.expression(here, v, depth)
		if v.Kind() == doc.KindMap && v.Len() > 1 { // an operator beside other fields
			err = WithMongoCode(err, 40181)
		}
		if err != nil {
			return err
		}
		if err := b.add(here, where, &shown{treat: treatCompute, expr: x}); err != nil {
			return err
		}
	}
	return nil
}

func parseProjection(top *queryPath, raw doc.Raw, opts Options, stage bool) (*Projection, error) {
	if raw == nil {
		raw = doc.EmptyMap()
	}
	if raw.Kind() != doc.KindMap {
		return nil, top.bad(15969, `a projection is a document such as {"name": 1}, not %s`, raw.Kind().Phrase())
	}
	if stage && raw.Len() == 0 {
		return nil, top.bad(51272, "a projection needs at least one field")
	}
	out := &Projection{root: &shown{treat: treatInside}, raw: raw, opts: opts, stage: stage}
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	out.opts = p.Options
	b := projectionParser{parser: p, out: out}
	for it := raw.Iter(); it.Next(); {
		if err := b.field(top.field(string(it.Key())), string(it.Key()), it.Value(), 1); err != nil {
			return nil, err
		}
	}
	out.exclude = b.mode == treatExclude
	if b.mode == 0 { // of $slice, $elemMatch, or _id alone
		out.exclude = b.id != treatInclude && !out.elements && !(b.meta && stage)
	}
	if !out.exclude && b.id == 0 {
		out.root.adopt(&shown{name: doc.FieldID, treat: treatInclude})
	}
	out.root.mark()
	_, paths := out.Paths()
	out.plain, out.showsID = paths, b.id != treatExclude
	return out, nil
}

// manyFields is from how many fields on a projection finds them by an index.
const manyFields = 32

// adopt adds a field.
func (s *shown) adopt(kid *shown) {
	if s.kids = append(s.kids, kid); len(s.kids) == manyFields {
		s.index = map[string]int{}
		for i, kid := range slices.Backward(s.kids) {
			s.index[kid.name] = i
		}
	} else if _, known := s.index[kid.name]; s.index != nil && !known {
		s.index[kid.name] = len(s.kids) - 1
	}
}

// mark notes where something is computed.
func (s *shown) mark() bool {
	s.computes = s.treat == treatCompute || s.treat == treatElement
	for _, kid := range s.kids {
		s.computes = kid.mark() || s.computes
	}
	return s.computes
}

type projectionParser struct {
	*parser
	out  *Projection
	mode treatment // treatInclude or treatExclude, once a field decided it
	id   treatment // what was said of _id
	meta bool      // a field is a $meta value
}

// field reads one field; name is the whole path.
func (b *projectionParser) field(at *queryPath, name string, v doc.Raw, depth int) error {
	if err := b.enter(at, depth); err != nil {
		return err
	}
	if strings.HasSuffix(name, ".$") && b.out.stage {
		return at.bad(31324, "a pipeline has no positional $")
	}
	if strings.HasSuffix(name, ".$") || name == "$" {
		return b.positional(at, name, v)
	}
	if strings.Contains(name, ".$.") && !b.out.stage {
		return at.bad(31394, "$ must be the last name of the path")
	}
	where, err := b.fieldPath(at, name, true)
	if err != nil {
		return err
	}
	kind := v.Kind()
	switch {
	case kind == doc.KindBool || isNumber(v):
		if truth(v) {
			return b.plain(at, where, treatInclude)
		}
		return b.plain(at, where, treatExclude)
	case kind == doc.KindMap && v.Len() == 0:
		return at.bad(51270, "an empty document says nothing of the field")
	case kind == doc.KindMap && firstName(v) != "" && (firstName(v)[0] != '$' || IsDBRefField(firstName(v))):
		for it := v.Iter(); it.Next(); {
			inner := string(it.Key())
			if err := b.field(at.field(inner), name+"."+inner, it.Value(), depth+1); err != nil {
				return err
			}
		}
		return nil
	case kind == doc.KindMap && !b.out.stage:
		switch firstName(v) {
		case "$elemMatch":
			if v.Len() == 1 {
				inner, _ := doc.Field(v, "$elemMatch")
				return b.elemMatch(at, where, inner, depth)
			}
			return at.bad(16410, "$elemMatch must stand alone")
		case "$slice":
			inner, _ := doc.Field(v, "$slice")
			skip, most, ok, err := sliceOf(at, inner)
			if err != nil {
				return err
			}
			if ok {
				return b.add(at, where, &shown{treat: treatSlice, skip: skip, most: most})
			}
		}
	}
	if first := firstName(v); kind == doc.KindMap && v.Len() > 1 {
		return at.bad(16410, "an expression has one operator; %s stands beside other fields", clip(first))
	} else if kind == doc.KindMap && operators[first] == nil && first != "$elemMatch" {
		return at.field(first).unknown(31325, first, "operator of expressions")
	}
	meta := firstName(v) == "$meta" // it fits both modes
	if b.mode == treatExclude && !meta {
		code := int32(31310)
		if kind == doc.KindMap {
			code = 31252
		}
		return at.bad(code, "a projection that leaves fields out cannot compute others")
	}
	x, err := b.expression(at, v, depth)
	if err != nil {
		return err
	}
	if len(where.names) == 1 && where.kept == keptID {
		b.id = treatCompute
	}
	if b.meta = b.meta || meta; !meta {
		b.mode = treatInclude
	}
	return b.add(at, where, &shown{treat: treatCompute, expr: x})
}

// plain includes or excludes a field.
func (b *projectionParser) plain(at *queryPath, where path, treat treatment) error {
	if len(where.names) == 1 && where.kept == keptID {
		b.id = treat
		return b.add(at, where, &shown{treat: treat})
	}
	switch {
	case b.mode == 0:
		b.mode = treat
	case b.mode != treat && treat == treatInclude:
		return at.bad(31253, "a projection that leaves fields out cannot name one to show")
	case b.mode != treat:
		return at.bad(31254, "a projection that shows named fields cannot leave out others than _id")
	}
	return b.add(at, where, &shown{treat: treat})
}

// add puts a field into the tree.
func (b *projectionParser) add(at *queryPath, where path, leaf *shown) error {
	s := b.out.root
	names := strings.Split(where.text, ".") // as they are shown
	last := len(names) - 1
	for i, name := range names {
		leaf.name = name
		found := s.find([]byte(name))
		switch {
		case found == nil && i == last:
			s.adopt(leaf)
			return nil
		case found == nil:
			found = &shown{name: leaf.name, treat: treatInside}
			s.adopt(found)
		case i == last && found.treat == treatPosition && leaf.treat == treatSlice:
			return at.bad(28667, "a field cannot have both a positional $ and a $slice")
		case i == last:
			return at.bad(b.conflict(31250), "the projection already speaks of %q, or of a field in it", clip(where.text))
		case found.treat != treatInside:
			return at.bad(b.conflict(31249), "the projection already speaks of a field around %q", clip(where.text))
		}
		s = found
	}
	return nil
}

// conflict is MongoDB's number for two fields of which one lies in the other.
func (b *projectionParser) conflict(code int32) int32 {
	if b.out.sets {
		return 40176
	}
	return code
}

// positional reads "a.$": 1.
func (b *projectionParser) positional(at *queryPath, name string, v doc.Raw) error {
	if name == "$" {
		return at.bad(16410, "a $ alone is no field")
	}
	if b.out.position.names != nil {
		return at.bad(31276, "a projection has one positional $ at most")
	}
	if b.out.elements {
		return at.bad(31256, "a projection cannot have both a positional $ and an $elemMatch")
	}
	where, err := b.fieldPath(at, strings.TrimSuffix(name, ".$"), true)
	if err != nil {
		return err
	}
	switch kind := v.Kind(); {
	case kind == doc.KindMap:
		return at.bad(31271, "a positional $ wants 1, not %s", show(v))
	case kind != doc.KindBool && !isNumber(v):
		return at.bad(31308, "a positional $ wants 1, not %s", show(v))
	case !truth(v):
		return at.bad(31395, "a positional $ shows an element and cannot leave it out")
	}
	if b.mode == treatExclude {
		return at.bad(31395, "a projection that leaves fields out cannot have a positional $")
	}
	b.mode = treatInclude
	b.out.position = where
	return b.add(at, where, &shown{treat: treatPosition})
}

func (b *projectionParser) elemMatch(at *queryPath, where path, v doc.Raw, depth int) error {
	at = at.field("$elemMatch")
	if v.Kind() != doc.KindMap {
		return at.bad(31274, "$elemMatch wants a document, not %s", v.Kind().Phrase())
	}
	if len(where.names) > 1 {
		return at.bad(31275, "$elemMatch works on fields at the top of a document only")
	}
	if _, ok := doc.Field(v, "$jsonSchema"); ok {
		return at.bad(224, "$jsonSchema cannot stand in the $elemMatch of a projection")
	}
	if b.out.position.names != nil {
		return at.bad(31255, "a projection cannot have both a positional $ and an $elemMatch")
	}
	n, err := b.parser.elemMatch(at, path{}, v, depth+1)
	if err != nil {
		return err
	}
	b.out.elements = true
	return b.add(at, where, &shown{treat: treatElement, match: n})
}

// sliceOf reads the operand of a find's $slice: how many, or from where and how
// many. ok is false if it is that of expressions.
func sliceOf(at *queryPath, v doc.Raw) (skip, most int64, ok bool, err error) {
	at = at.field("$slice")
	if isNumber(v) {
		n, ok := clamped(v)
		if !ok {
			return 0, 0, false, at.bad(28724, "$slice wants a number of elements, not %s", show(v))
		}
		if n < 0 {
			return n, -n, true, nil
		}
		return 0, n, true, nil
	}
	first, _ := doc.Element(v, 0)
	second, _ := doc.Element(v, 1)
	if v.Kind() != doc.KindArray || v.Len() != 2 || !isNumber(first) || !isNumber(second) {
		return 0, 0, false, nil // that of expressions
	}
	skip, ok = clamped(first)
	most, ok2 := clamped(second)
	if !ok || !ok2 || most <= 0 {
		return 0, 0, false, at.bad(28724, "$slice wants where to begin and a number of elements above 0, not %s", show(v))
	}
	return skip, most, true, nil
}

// clamped is a number as one of 32 bits.
func clamped(v doc.Raw) (int64, bool) {
	if !isNumber(v) {
		return 0, false
	}
	n, ok := truncated(v)
	if !ok {
		if isNaN(v) {
			return 0, true
		}
		n = 1<<31 - 1
		if Compare(v, doc.AppendInt(nil, 0)) < 0 {
			n = -1 << 31
		}
	}
	return min(max(n, -1<<31), 1<<31-1), true
}
