package pipeline

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
)

// Merging says how $merge writes a document.
type Merging struct {
	On []string // fields that tell which document it belongs to
	// Matched is replace, keepExisting, merge, fail or pipeline; Missing is insert, discard
	// or fail.
	Matched, Missing string
	Collation        doc.Raw // with which On is compared; nil: by bytes
	// Update is the pipeline; Variables gives its variables for a document.
	Update    doc.Raw
	Variables func(ctx context.Context, d doc.Raw) (doc.Raw, error)
}

// readNamespace reads the name of a collection, or a document of db and coll.
func readNamespace(v doc.Raw) (db, name string, err error) {
	if v.Kind() != doc.KindMap {
		name, _ = v.Str()
		return "", name, nil
	}
	options := map[string]func(doc.Raw) error{"db": text("db", &db, 14), "coll": text("coll", &name, 14)}
	err = readOptions(v, 40415, options)
	return db, name, err
}

// readTarget reads where a stage writes to.
func (p *parser) readTarget(v doc.Raw, empty, special, reserved int32) (string, error) {
	db, name, err := readNamespace(v)
	switch {
	case err != nil:
		return "", err
	case name == "":
		return "", bad(empty, "the name of the collection is empty")
	case strings.HasPrefix(name, "system."):
		return "", bad(special, "%s is a collection of the system", name)
	case db == "admin" || db == "config" || db == "local":
		return "", bad(reserved, "the database %s is reserved", db)
	}
	name, err = p.env.name(db, name)
	if name == api.SessionRecords {
		return "", bad(special, "%s is a collection of the system", name)
	}
	return name, err
}

func readOut(p *parser, spec doc.Raw) (stage, error) {
	if kind := spec.Kind(); kind != doc.KindString && kind != doc.KindMap {
		return nil, bad(16990, "expected the name of a collection, or a document of db and coll, not %s", show(spec))
	}
	if spec.Kind() == doc.KindMap {
		spec = withoutNulls(spec)
		var skipped doc.Raw
		if err := readOptions(spec, 40415, map[string]func(doc.Raw) error{"db": keep(&skipped), "coll": keep(&skipped)}); err != nil {
			return nil, err
		}
		if db, ok := doc.Field(spec, "db"); ok && db.Equal(doc.AppendString(nil, "")) {
			return nil, bad(73, "the name of the database is empty")
		}
		for _, name := range []string{"db", "coll"} {
			if _, ok := doc.Field(spec, name); !ok {
				return nil, bad(40414, "it needs the field %s", name)
			}
		}
	}
	name, err := p.readTarget(spec, 73, 17385, 31321)
	if err != nil {
		return nil, err
	}
	p.target = name
	return func(env *Env, from Source) Source {
		return &writing{from: from, write: func(ctx context.Context) error { return env.Writer.Replace(ctx, name, from) }}
	}, nil
}

// withoutDefaultNew removes {"new": "$$ROOT"} from the variables of a $merge, which has that one anyway.
func withoutDefaultNew(let doc.Raw) doc.Raw {
	if textOf(let, "new") != "$$ROOT" {
		return let
	}
	var others []any
	for it := let.Iter(); it.Next(); {
		if string(it.Key()) != "new" {
			others = append(others, string(it.Key()), it.Value())
		}
	}
	return object(others...)
}

func (p *parser) readMergeLet(v doc.Raw) ([]variable, error) {
	v = withoutDefaultNew(v)
	let, err := p.readLet(v)
	if _, redefines := doc.Field(v, "new"); redefines {
		err = query.WithMongoCode(err, 51273)
	}
	return let, err
}

func readMerge(p *parser, spec doc.Raw) (stage, error) {
	m := &Merging{On: []string{doc.FieldID}, Matched: "merge", Missing: "insert"}
	into := spec
	var let []variable
	if spec.Kind() == doc.KindMap {
		into = nil
		err := readOptions(withoutNulls(spec, "let", "whenNotMatched"), 40415, map[string]func(doc.Raw) error{
			"into": keep(&into),
			"on":   m.readOn,
			"let":  keepParsed(&let, p.readMergeLet),
			"whenMatched": func(v doc.Raw) error {
				if v.Kind() == doc.KindArray {
					m.Matched, m.Update = "pipeline", v
					return nil
				}
				return choice("whenMatched", &m.Matched, v, 51191, "replace", "keepExisting", "merge", "fail")
			},
			"whenNotMatched": func(v doc.Raw) error {
				return choice("whenNotMatched", &m.Missing, v, 14, "insert", "discard", "fail")
			},
		})
		if err != nil {
			return nil, err
		}
		if into.IsNull() {
			return nil, bad(51178, "into is the name of a collection, not null")
		}
		if into == nil {
			return nil, bad(40414, "it needs the field into")
		}
	} else if spec.Kind() != doc.KindString {
		return nil, bad(14, "expected the name of a collection, or a document of into and the like, not %s", show(spec))
	}
	if m.Missing != "insert" && (m.Matched == "keepExisting" || m.Matched == "fail") {
		return nil, bad(51181, "whenMatched %s with whenNotMatched %s writes nothing", m.Matched, m.Missing)
	}
	if !collation.Equal(p.env.Query.Collation, nil) {
		m.Collation = p.env.Query.Collation
	}
	if kind := into.Kind(); kind != doc.KindString && kind != doc.KindMap {
		return nil, bad(51178, "into is the name of a collection, or a document of db and coll, not %s", show(into))
	}
	if _, ok := doc.Field(into, "coll"); into.Kind() == doc.KindMap && !ok && !p.env.Query.Foreign {
		return nil, bad(5786801, "into needs the field coll")
	}
	empty := int32(5786800)
	if spec.Kind() == doc.KindString {
		empty = 73
	} else if into.Kind() == doc.KindMap {
		empty = 5786801
	}
	name, err := p.readTarget(withoutNulls(into), empty, 31319, 31320)
	if err != nil {
		return nil, err
	}
	if m.Matched != "pipeline" && let != nil {
		return nil, bad(51199, "let is for a pipeline in whenMatched")
	}
	if m.Matched == "pipeline" {
		for _, v := range let {
			if v.name == "new" {
				return nil, bad(51273, "the variable new is the document itself")
			}
		}
		env := p.env
		m.Variables = func(ctx context.Context, d doc.Raw) (doc.Raw, error) {
			values, err := evaluateAll(ctx, let, d)
			if err != nil {
				return nil, err
			}
			values = append(values, d)
			return env.with(append(let[:len(let):len(let)], variable{name: "new"}), values).Query.Let, nil
		}
		o := p.env.with(append(let[:len(let):len(let)], variable{name: "new"}), nil).Query
		if _, err := query.ParseUpdate(query.UpdateSpec{Update: m.Update}, nil, o); err != nil {
			return nil, err
		}
	}
	p.target = name
	return func(env *Env, from Source) Source {
		return &writing{from: from, write: func(ctx context.Context) error { return env.Writer.Merge(ctx, name, m, from) }}
	}, nil
}

func (m *Merging) readOn(v doc.Raw) error {
	names := []doc.Raw{v}
	switch v.Kind() {
	case doc.KindString:
	case doc.KindArray:
		if names = elements(v); len(names) == 0 {
			return bad(51187, "on needs at least one field")
		}
	default:
		return bad(51186, "on is the name of a field, or an array of names, not %s", show(v))
	}
	m.On = nil
	seen := map[string]bool{}
	for _, name := range names {
		t, ok := name.Str()
		if !ok {
			return bad(51134, "on has the names of fields, and not %s", show(name))
		}
		if _, err := fieldPath(t); err != nil {
			return err
		}
		if seen[t] {
			return bad(31465, "on has %s twice", t)
		}
		seen[t] = true
		m.On = append(m.On, t)
	}
	return nil
}

// choice reads one of some words.
func choice(name string, to *string, v doc.Raw, code int32, words ...string) error {
	if err := text(name, to, code)(v); err != nil || slices.Contains(words, *to) {
		return err
	}
	return bad(2, "%s is one of %v, and not %q", name, words, *to)
}

// writing writes all documents, and gives none.
type writing struct {
	from  Source
	write func(ctx context.Context) error
	done  bool
}

func (w *writing) Next(ctx context.Context) (doc.Raw, error) {
	if w.done {
		return nil, nil
	}
	w.done = true
	defer w.from.Close()
	return nil, w.write(ctx)
}

func (w *writing) Held(bool) int { return 0 }

func (w *writing) Close() {
	w.done = true
	w.from.Close()
}
