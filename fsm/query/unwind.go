package query

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// A Grouping can include the $unwind and $match stages before its $group. It builds no document for an
// element. The unwound paths become variables, and the evaluator loops over the elements as $map does, so
// the work for one element does not depend on the size of the document.

// Limits of Groups without an Overflow function, for one document.
const (
	maxUnwoundRows  = 1 << 20
	maxUnwoundBytes = 32 << 20 // of all groups
)

// rowStage is an $unwind or a $match before a $group.
type rowStage struct {
	// An $unwind finds its array by following names from source, through objects only.
	source      *expr
	names       []string
	slot, index int // of the element and of its index; index -1: none
	keep        bool

	// A $match tests an object of the fields that it reads, which are called names.
	filter *node
	fields []*expr

	reads []string
}

// UnwindStage returns an $unwind for ParsePushedGrouping. keep is preserveNullAndEmptyArrays, and index is
// includeArrayIndex or empty.
func UnwindStage(path string, keep bool, index string) doc.Raw {
	b := doc.AppendArrayHead(doc.AppendString(doc.AppendMapHead(nil, 1), "$unwind"), 3)
	return doc.AppendString(doc.AppendBool(doc.AppendString(b, path), keep), index)
}

// ParsePushedGrouping is ParseGrouping that also accepts an array: an UnwindStage, more of them or $match
// stages, and last the argument of a $group. It rejects stages that need a whole document for each
// element, such as those that use $$ROOT. Nodes of cluster level 3 cannot read such a grouping.
func ParsePushedGrouping(raw doc.Raw, opts Options) (*Grouping, error) {
	first, _ := doc.Element(raw, 0)
	if _, ok := doc.Field(first, "$unwind"); !ok {
		return ParseGrouping(raw, opts)
	}
	p, err := newParser(opts)
	if err != nil {
		return nil, err
	}
	all := items(raw)
	before := make([]rowStage, len(all)-1)
	for i := range before {
		if err := p.enter(nil, i); err != nil {
			return nil, err
		}
		if before[i], err = p.rowStage(all[i]); err != nil {
			return nil, err
		}
	}
	g, err := p.grouping(all[len(before)])
	if err != nil {
		return nil, err
	}
	g.raw, g.before = raw, before
	_, ok := g.Reads()
	if !ok || p.needsRow || slices.ContainsFunc(g.fields, func(a *Accumulator) bool { return a.sort != nil || !a.n.isConstant() }) {
		return nil, errNeedsRow()
	}
	return g, nil
}

func errNeedsRow() error {
	return (*queryPath)(nil).bad(codeBadValue, "these stages cannot be part of a group (use a pipeline)")
}

func (p *parser) rowStage(stage doc.Raw) (s rowStage, err error) {
	if filter, ok := doc.Field(stage, "$match"); ok && stage.Len() == 1 && filter.Kind() == doc.KindMap {
		return p.rowFilter(filter)
	}
	spec, _ := doc.Field(stage, "$unwind")
	args := items(spec)
	if len(args) != 3 {
		return s, errNeedsRow()
	}
	text, _ := args[0].Str()
	index, _ := args[2].Str()
	s.keep, _ = args[1].Bool()
	// Where a dotted path meets an array, a document that is kept has no single value at the path.
	if !stage.Equal(UnwindStage(text, s.keep, index)) || s.keep && strings.Contains(text, ".") || strings.Contains(index, ".") {
		return s, errNeedsRow()
	}
	if s.source, err = p.rowField(text); err != nil {
		return s, err
	}
	s.reads, _ = s.source.reads(nil)
	if s.names, s.source.path.names = s.source.path.names, nil; s.source.shape == shapeField {
		s.source.path.names, s.names = s.names[:1], s.names[1:]
	}
	s.slot, s.index = p.unwind(text), -1
	if index != "" {
		s.index = p.unwind(index)
	}
	return s, nil
}

func (p *parser) rowFilter(filter doc.Raw) (s rowStage, err error) {
	if s.filter, err = p.filter(nil, filter, 1); err != nil {
		return s, err
	}
	var ok bool
	if s.reads, ok = s.filter.reads(nil); !ok {
		return s, errNeedsRow()
	}
	for _, text := range s.reads {
		name, _, _ := strings.Cut(text, ".")
		if slices.Contains(s.names, name) {
			continue
		}
		x, err := p.rowField(name)
		if err != nil {
			return s, err
		}
		s.names, s.fields = append(s.names, name), append(s.fields, x)
	}
	return s, nil
}

// rowField is the expression of a path.
func (p *parser) rowField(text string) (*expr, error) {
	if strings.HasPrefix(text, "$") {
		return nil, errNeedsRow()
	}
	return p.reference(nil, "$"+text)
}

// unwind makes a path a variable for what is parsed afterwards, and returns its slot.
func (p *parser) unwind(text string) int {
	p.needsRow = p.needsRow || text[0] == '_' || text[0] == '$' // it may be metadata
	p.vars, p.unwound = append(p.vars, ""), append(p.unwound, strings.Split(text, "."))
	return len(p.vars) - 1
}

// bindUnwound turns a field into a variable if it is, or lies in, an unwound path.
func (p *parser) bindUnwound(x *expr) {
	for slot, unwound := range slices.Backward(p.unwound) {
		n := min(len(unwound), len(x.path.names))
		if !slices.Equal(unwound[:n], x.path.names[:n]) {
			continue
		}
		p.needsRow = p.needsRow || n < len(unwound) // the field contains the element
		if x.shape, x.slot, x.path.names = shapeVariable, slot, x.path.names[n:]; len(x.path.names) == 0 {
			x.path.names = nil
		}
		return
	}
}

// addRows adds the rows that stages make of the matcher's document.
func (g *Groups) addRows(m *matcher, stages []rowStage) error {
	e := &m.eval
	if len(stages) == 0 {
		if err := g.add(m); err != nil || g.Overflow == nil {
			return err
		}
		return g.Overflow()
	}
	s, rest := &stages[0], stages[1:]
	if s.filter != nil {
		if ok, err := s.matches(m); !ok || err != nil {
			return err
		}
		return g.addRows(m, rest)
	}
	v, err := e.run(s.source)
	if err != nil {
		return err
	}
	for _, name := range s.names {
		v, _ = doc.Field(v, name)
	}
	if v.Kind() != doc.KindArray || v.Len() == 0 {
		if v.Kind() == doc.KindArray {
			v = nil
		}
		if nullish(v) && !s.keep {
			return nil
		}
		if e.set(s.slot, v); s.index >= 0 {
			e.set(s.index, null)
		}
		return g.addRows(m, rest)
	}
	start := e.mark()
	for it, i := v.Iter(), int64(0); it.Next(); i++ {
		if g.rows++; g.Overflow == nil && (g.rows > maxUnwoundRows || g.size > maxUnwoundBytes) {
			return &Error{Code: api.CodeQueryTooLarge, Text: "the document unwinds into too many rows or groups (use a pipeline)"}
		}
		if e.steps = 0; !e.spend(stepWork) { // each row has the limits of a document
			return e.err
		}
		if e.set(s.slot, it.Value()); s.index >= 0 {
			e.set(s.index, e.long(i))
		}
		if err := g.addRows(m, rest); err != nil {
			return err
		}
		e.release(start)
	}
	return nil
}

func (s *rowStage) matches(m *matcher) (bool, error) {
	e := &m.eval
	defer e.release(e.mark())
	first := len(e.args)
	for _, x := range s.fields {
		v, err := e.run(x)
		if err != nil {
			return false, err
		}
		e.args = append(e.args, v)
	}
	row := e.object(s.names, e.args[first:])
	e.args = e.args[:first]
	return m.match(s.filter, row), m.failure()
}
