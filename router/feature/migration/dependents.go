package migration

import (
	"bytes"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
	"github.com/impossibledb/idb/fsm/access"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/feature/views"
)

// fieldChanges is what the text of a step says about its fields.
type fieldChanges struct {
	written []string // set or removed
	gained  []string // set
	removed []string
	// moves has the fields that get the value of another one. copied are those of the latter that the access policy protects better.
	moves  map[string][]string
	copied []string
	// inputs has the fields that a pipeline computes from another one. The empty name is the whole document.
	inputs map[string][]string
	// sources has the fields that a rename, a pipeline or an expansion derives from another one, as inputs does.
	sources map[string][]string
	// pipeline says that it may also write and remove any other field. reads are those that it names.
	pipeline bool
	reads    []string
}

func changesOfUpdate(update doc.Raw) (c fieldChanges) {
	c.moves = map[string][]string{}
	if update.Kind() == doc.KindArray {
		c.pipeline, c.reads = true, appendFields(nil, update)
		c.noteCopies(update)
		c.inputs = map[string][]string{}
		c.noteInputs("", update)
		c.sources = c.inputs
		for stage := update.Iter(); stage.Next(); {
			for _, name := range []string{"$set", "$addFields", "$project"} {
				fields, _ := doc.Field(stage.Value(), name)
				for it := fields.Iter(); it.Next(); {
					if kind := it.Value().Kind(); name != "$project" || kind == doc.KindString || kind == doc.KindMap {
						c.gained = append(c.gained, string(it.Key()))
					}
				}
			}
		}
		return c
	}
	for operator := update.Iter(); operator.Next(); {
		for it := operator.Value().Iter(); it.Next(); {
			field := positions.ReplaceAllString(string(it.Key()), "")
			switch string(operator.Key()) {
			case "$rename":
				to, _ := it.Value().Str()
				c.moves[field] = []string{to}
				c.gained = append(c.gained, to)
				c.removed = append(c.removed, field)
			case "$unset":
				c.removed = append(c.removed, field)
			default:
				c.gained = append(c.gained, field)
			}
		}
	}
	c.written, c.sources = slices.Concat(c.gained, c.removed), c.moves
	return c
}

// positions matches the positional operators of a path.
var positions = regexp.MustCompile(`\.\$(\[\w*\])?`)

// noteCopies adds the fields that a pipeline sets to the value of another one, in whatever stage.
func (c *fieldChanges) noteCopies(v doc.Raw) {
	for it := v.Iter(); it.Next(); {
		to := string(it.Key())
		if from := fieldOfReference(it.Value()); from != "" && to != "" && to[0] != '$' && to != from {
			c.moves[from] = append(c.moves[from], to)
		}
		c.noteCopies(it.Value())
	}
}

// noteInputs adds what an expression for a field reads. to is empty outside of any field.
func (c *fieldChanges) noteInputs(to string, v doc.Raw) {
	text, _ := v.Str()
	from, whole := fieldOfReference(v), text == "$$ROOT" || text == "$$CURRENT"
	if to != "" && (from != "" || whole) {
		c.inputs[from] = append(c.inputs[from], to)
	}
	for it := v.Iter(); it.Next(); {
		key := string(it.Key())
		_, hasInput := doc.Field(it.Value(), "input")
		if key == "$getField" && !hasInput && to != "" {
			c.inputs[""] = append(c.inputs[""], to)
		}
		if to == "" && key != "" && key[0] != '$' && key != "newRoot" {
			c.noteAssigned(key, it.Value())
		} else {
			c.noteInputs(to, it.Value())
		}
	}
}

// noteAssigned is noteInputs for a value that may be an object of nested fields.
func (c *fieldChanges) noteAssigned(to string, v doc.Raw) {
	first := v.Iter()
	if v.Kind() != doc.KindMap || !first.Next() || bytes.HasPrefix(first.Key(), []byte("$")) {
		c.noteInputs(to, v)
		return
	}
	for it := v.Iter(); it.Next(); {
		c.noteAssigned(to+"."+string(it.Key()), it.Value())
	}
}

// fieldOfReference returns the field that an expression such as "$a.b" names, or "".
func fieldOfReference(v doc.Raw) string {
	text, _ := v.Str()
	for _, prefix := range []string{"$$ROOT.", "$$CURRENT.", "$"} {
		if field, ok := strings.CutPrefix(text, prefix); ok && !strings.HasPrefix(field, "$") {
			return field
		}
	}
	return ""
}

func changesOfExpansion(body doc.Raw) (c fieldChanges) {
	var x api.Expansion
	_ = body.Decode(&x) // it was parsed
	if x.Keep == api.KeepOld {
		x.Forward, x.Reverse = x.Reverse, x.Forward
	}
	forward := fieldChanges{inputs: map[string][]string{}}
	for it := x.Forward.Iter(); it.Next(); {
		c.gained = append(c.gained, string(it.Key()))
		forward.noteAssigned(string(it.Key()), it.Value())
	}
	c.sources = forward.inputs
	c.moves = map[string][]string{}
	for it := x.Reverse.Iter(); it.Next() && x.Keep != api.KeepBoth; {
		c.removed = append(c.removed, string(it.Key()))
		c.moves[string(it.Key())] = nil // setting the expansion checks the access policy
	}
	c.written = slices.Concat(c.gained, c.removed)
	return c
}

// dependents lists the parts of a collection's definition, and the views on it, that use a field which a step may remove.
// later are the indexes that the following steps create.
func (c *fieldChanges) dependents(v *placement.View, coll *placement.Collection, references []reference.Reference, later []placement.Index) []api.Dependent {
	var all []api.Dependent
	add := func(what string, fields ...string) {
		for _, field := range fields {
			i := slices.IndexFunc(c.removed, func(removed string) bool { return within(field, removed) })
			d := api.Dependent{What: what, Field: field}
			if i >= 0 {
				_, d.Renamed = c.moves[c.removed[i]]
			}
			if (i >= 0 || c.pipeline) && !slices.Contains(all, d) {
				all = append(all, d)
			}
		}
	}
	// A schema or a view that also reads the successor of a field has been prepared for its removal.
	addText := func(what string, definition doc.Raw) {
		reads := appendReads(nil, definition)
		for _, field := range appendFields(nil, definition) {
			if !slices.ContainsFunc(reads, func(next string) bool { return c.replaces(next, field) }) {
				add(what, field)
			}
		}
	}
	for _, u := range coll.Options.Unique {
		add("unique constraint "+u.Name(), u.Fields...)
	}
	for _, x := range coll.Indexes {
		if slices.ContainsFunc(slices.Concat(coll.Indexes, later), func(other placement.Index) bool { return c.succeeds(&other.Spec, &x.Spec) }) {
			continue
		}
		for _, f := range x.Spec.Fields {
			add(indexWhat(x.Spec.Name), strings.TrimSuffix(f.Path, ".$**"))
		}
		add(indexWhat(x.Spec.Name), x.Spec.Include...)
		add(indexWhat(x.Spec.Name), appendFields(appendFields(nil, x.Spec.Partial), x.Spec.Options)...)
	}
	for _, r := range references {
		add(referenceWhat(r.Field), r.Field)
	}
	if p := coll.Policy(api.PolicySchema); p != nil {
		addText("schema", p.Body)
	}
	if p, err := access.Parse(engine.PolicyBody(v, coll.Name, api.PolicyAccess)); err == nil {
		c.copied = c.exposed(p)
		for _, field := range c.copied {
			all = append(all, api.Dependent{What: api.DependentPolicy, Field: field, Renamed: true})
		}
		add(api.DependentPolicy, slices.DeleteFunc(c.unprotected(p), func(field string) bool { return slices.Contains(c.copied, field) })...)
	}
	for other := range v.Collections.WithAccessPolicy() {
		if p, err := access.Parse(other.Policy(api.PolicyAccess).Body); err == nil {
			add(api.DependentPolicy+" of "+other.Name, p.LookedUp(other.Name, coll.Name)...)
		}
	}
	for _, view := range viewsOn(v, coll.Name) {
		addText(view.what, view.pipeline)
	}
	return all
}

// reader is an ordinary or a materialized view.
type reader struct {
	what, name, on string
	pipeline       doc.Raw
}

// viewsOn returns the views that read a collection: as their source, in a stage such as $lookup, or through other views.
func viewsOn(v *placement.View, collection string) (found []reader) {
	var rest []reader
	for _, view := range v.Views {
		rest = append(rest, reader{"view " + view.Name, view.Name, view.On, view.Pipeline})
	}
	for view := range v.Collections.Materialized() {
		d := views.DefinitionOf(view)
		rest = append(rest, reader{"materialized view " + view.Name, view.Name, d.Source(v), d.Pipeline})
	}
	for names := []string{collection}; len(names) > 0; names = names[1:] {
		name := names[0]
		local := doc.AppendString(nil, strings.TrimPrefix(name, api.DatabaseOf(name)+"."))
		rest = slices.DeleteFunc(rest, func(view reader) bool {
			reads := view.on == name || api.DatabaseOf(view.name) == api.DatabaseOf(name) && bytes.Contains(view.pipeline, local)
			if reads {
				found, names = append(found, view), append(names, view.name)
			}
			return reads
		})
	}
	return found
}

// succeeds reports whether an index does for the step's new fields what another one does for the removed ones.
func (c *fieldChanges) succeeds(next, old *api.IndexSpec) bool {
	same := func(a, b api.IndexField) bool { return a.Path == b.Path || c.replaces(a.Path, b.Path) }
	differs := !slices.Equal(next.Fields, old.Fields)
	return differs && next.Kind == old.Kind && (next.Unique || !old.Unique) && next.Expires == old.Expires && slices.EqualFunc(next.Fields, old.Fields, same)
}

// replaces reports whether the step derives the path next from the path old.
func (c *fieldChanges) replaces(next, old string) bool {
	for from, targets := range c.sources {
		inner, isInner := strings.CutPrefix(old, from+".")
		for _, to := range targets {
			if isInner && next == to+"."+inner || (from == "" || within(from, old)) && within(next, to) {
				return true
			}
		}
	}
	return false
}

// unprotected returns the fields that a policy filters by, or from which a pipeline may compute fields with weaker rules.
func (c *fieldChanges) unprotected(p *access.Policy) (fields []string) {
	for _, field := range slices.Concat(c.removed, c.reads) {
		if p.Outlasts(field) != nil || c.pipeline && exposes(p, field, c.gained) {
			fields = append(fields, field)
		}
	}
	return fields
}

// exposed returns the fields whose values a step gives to a field with weaker rules.
func (c *fieldChanges) exposed(p *access.Policy) (fields []string) {
	for _, field := range slices.Sorted(maps.Keys(c.moves)) {
		if exposes(p, field, c.moves[field]) {
			fields = append(fields, field)
		}
	}
	for _, field := range p.Concealed() {
		for from, to := range c.inputs {
			reads := from == "" || within(from, field) || within(field, from)
			if reads && exposes(p, field, to) && !slices.Contains(fields, field) {
				fields = append(fields, field)
			}
		}
	}
	return fields
}

func exposes(p *access.Policy, field string, to []string) bool {
	return slices.ContainsFunc(to, func(to string) bool { return p.Derives(to, field) != nil })
}

func indexWhat(name string) string      { return "index " + name }
func referenceWhat(field string) string { return "reference " + field }

// within reports whether a path is another one, or leads into it.
func within(path, of string) bool { return strings.HasPrefix(path+".", of+".") }

// hasField reports whether a document has a value other than null at a path, which may lead through arrays.
func hasField(body doc.Raw, path string) bool {
	return len((&reference.Reference{Field: path}).Values(body)) > 0
}

// appendFields appends the fields that a filter, a pipeline or a schema policy may name.
func appendFields(all []string, v doc.Raw) []string { return appendNames(all, v, true) }

// appendReads is appendFields without the names that a pipeline gives to its results.
func appendReads(all []string, v doc.Raw) []string { return appendNames(all, v, false) }

// isComputed reports whether a value refers to a field.
func isComputed(v doc.Raw) bool {
	for it := v.Iter(); it.Next(); {
		if isComputed(it.Value()) {
			return true
		}
	}
	return fieldOfReference(v) != ""
}

func appendNames(all []string, v doc.Raw, results bool) []string {
	if field := fieldOfReference(v); field != "" {
		return append(all, field)
	}
	for it := v.Iter(); it.Next(); {
		switch key := string(it.Key()); {
		case key == "jsonSchema" || key == "$jsonSchema":
			all = appendSchemaFields(all, "", it.Value())
			continue
		case key == "localField" || key == "foreignField" || key == "path" || key == "$unset":
			all = appendStrings(all, "", it.Value())
		case key != "" && key[0] != '$' && (results || !isComputed(it.Value())):
			all = append(all, key)
		}
		all = appendNames(all, it.Value(), results)
	}
	return all
}

// appendSchemaFields appends the paths of a JSON Schema's properties.
func appendSchemaFields(all []string, prefix string, schema doc.Raw) []string {
	for it := schema.Iter(); it.Next(); {
		switch string(it.Key()) {
		case "required":
			all = appendStrings(all, prefix, it.Value())
		case "properties":
			for property := it.Value().Iter(); property.Next(); {
				path := prefix + string(property.Key())
				all = appendSchemaFields(append(all, path), path+".", property.Value())
			}
		default:
			all = appendSchemaFields(all, prefix, it.Value())
		}
	}
	return all
}

// appendStrings appends a string, or those of an array.
func appendStrings(all []string, prefix string, v doc.Raw) []string {
	if text, ok := v.Str(); ok {
		return append(all, prefix+text)
	}
	for it := v.Iter(); it.Next(); {
		all = appendStrings(all, prefix, it.Value())
	}
	return all
}
