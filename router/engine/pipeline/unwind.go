package pipeline

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// unwinding is an $unwind.
type unwinding struct {
	path  []string
	keep  bool     // also documents without elements
	index []string // of the field that gets the element's index; nil: none
}

func readUnwind(p *parser, spec doc.Raw) (stage, error) {
	u := &unwinding{}
	path := spec
	switch spec.Kind() {
	case doc.KindString:
	case doc.KindMap:
		path = nil
		err := readOptions(spec, 28811, map[string]func(doc.Raw) error{
			"path": keepKind(&path, doc.KindString, 28808, `path is a field such as "$tags"`),
			"preserveNullAndEmptyArrays": func(v doc.Raw) (err error) {
				on, ok := v.Bool()
				if u.keep = on; !ok {
					err = bad(28809, "preserveNullAndEmptyArrays is true or false, not %s", show(v))
				}
				return err
			},
			"includeArrayIndex": func(v doc.Raw) (err error) {
				index, _ := v.Str()
				if index == "" {
					return bad(28810, "includeArrayIndex is the name of a field, not %s", show(v))
				}
				if index[0] == '$' {
					return bad(28822, "includeArrayIndex is the name of a field, without a $: %s", index)
				}
				u.index, err = fieldPath(index)
				return err
			},
		})
		if err != nil {
			return nil, err
		}
	default:
		return nil, bad(15981, `expected a field such as "$tags", or a document, not %s`, show(spec))
	}
	if path == nil {
		return nil, bad(28812, "it needs a path")
	}
	text, _ := path.Str()
	if !strings.HasPrefix(text, "$") {
		code := int32(28818)
		if text == "" {
			code = 28812
		}
		return nil, bad(code, "the path begins with a $: %s", show(path))
	}
	var err error
	u.path, err = fieldPath(text[1:])
	if hasZeroByte(path) {
		err = query.WithMongoCode(err, 16419)
	}
	if err != nil {
		return nil, err
	}
	p.unwound = append(p.unwound, query.UnwindStage(text[1:], u.keep, strings.Join(u.index, ".")))
	return func(env *Env, from Source) Source {
		return &unwound{Source: from, how: u, memory: stageMemory{env: env}}
	}, nil
}

// unwound gives a document for every element of an array in it. It replaces the element in place, so the
// other fields are not parsed again, and not copied while the elements are of one size.
type unwound struct {
	Source
	how    *unwinding
	memory stageMemory

	it         doc.Iter // of the array; at its end if there is none
	at         int64
	out        doc.Raw // the last document
	start, end int     // of the element in out
}

func (u *unwound) Next(ctx context.Context) (doc.Raw, error) {
	for !u.it.Next() {
		u.it, u.out = doc.Iter{}, nil
		u.memory.release()
		d, err := u.Source.Next(ctx)
		if d == nil || err != nil {
			return nil, err
		}
		v := valueAt(d, u.how.path)
		switch {
		case v.Kind() == doc.KindArray && v.Len() > 0:
			if err := u.memory.reserve(len(d)); err != nil {
				return nil, err
			}
			u.it, u.at = doc.Raw(bytes.Clone(v)).Iter(), 0
			if u.out = setPath(d, u.how.path, doc.AppendNull(nil)); len(v) > fileBuffer {
				u.out = bytes.Clone(u.out) // without room for the array
			}
			u.start, u.end = locate(u.out, u.how.path)
		case v.Kind() == doc.KindArray:
			if u.how.keep {
				return u.with(d, nil, doc.AppendNull(nil)), nil
			}
		case !isNull(v) || u.how.keep:
			return u.with(d, v, doc.AppendNull(nil)), nil
		}
	}
	element := u.it.Value()
	if len(element) == u.end-u.start {
		copy(u.out[u.start:], element)
	} else {
		u.out, u.end = slices.Replace(u.out, u.start, u.end, element...), u.start+len(element)
	}
	if u.at++; u.how.index != nil {
		return setPath(u.out, u.how.index, doc.AppendLong(nil, u.at-1)), nil
	}
	return u.out[:len(u.out):len(u.out)], nil
}

func (u *unwound) Held(lean bool) int { return u.Source.Held(lean) + u.memory.reserved }

func (u *unwound) Close() {
	u.it, u.out = doc.Iter{}, nil
	u.memory.free()
	u.Source.Close()
}

func (u *unwound) with(d, element, index doc.Raw) doc.Raw {
	d = setPath(d, u.how.path, element)
	if u.how.index != nil {
		d = setPath(d, u.how.index, index)
	}
	return d
}
