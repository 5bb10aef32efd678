package pipeline

import (
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// Incremental is a pipeline whose result can follow the changes of its source: stages that look at one
// document at a time, and at most one $group among them. One goroutine uses it.
type Incremental struct {
	// Before are the stages before the group, or all stages if there is none. After are those after it.
	Before, After DocumentStages
	Group         *query.Incremental // nil: each result has the _id of its source document
	// ComparesText is false if the result is the same under every collation.
	ComparesText bool
}

// DocumentStages are stages that make at most one document of each document.
type DocumentStages []stage

// ParseIncremental reads a pipeline, and rejects one that cannot be kept up to date.
func ParseIncremental(steps doc.Raw) (*Incremental, error) {
	env := &Env{Query: query.Options{Foreign: true, Deterministic: true}.Shared()}
	p := &parser{Pipeline: &Pipeline{env: env}, place: onTop}
	x := new(Incremental)
	all := elements(steps)
	grouping := slices.IndexFunc(all, func(step doc.Raw) bool { return stageName(step) == "$group" })
	for i, step := range all {
		p.step, p.name = i, stageName(step)
		var s stage
		var err error
		switch {
		case i == grouping:
			x.Group, err = query.ParseIncremental(stageSpec(step), env.Query)
		case !slices.Contains([]string{"$match", "$project", "$set", "$addFields", "$unset"}, p.name):
			err = notIncremental("a materialized view can have $match, $project, $set, $addFields, $unset and one $group")
		case i > grouping && changesID(p.name, stageSpec(step)):
			err = notIncremental("a materialized view keeps the _id of its source documents, or of its groups")
		default:
			s, err = p.stage(step, false)
		}
		switch {
		case err != nil:
			return nil, p.placed(err)
		case s != nil && x.Group == nil:
			x.Before = append(x.Before, s)
		case s != nil:
			x.After = append(x.After, s)
		}
	}
	x.ComparesText = env.Query.ComparesText()
	return x, nil
}

func notIncremental(text string) error { return &query.Error{Code: api.CodeNotLive, Text: text} }

// changesID reports whether a stage may change or remove _id.
func changesID(name string, spec doc.Raw) bool {
	isID := func(path string) bool { return path == doc.FieldID || strings.HasPrefix(path, doc.FieldID+".") }
	switch name {
	case "$match":
		return false
	case "$unset":
		return slices.ContainsFunc(append(elements(spec), spec), func(v doc.Raw) bool {
			path, _ := v.Str()
			return isID(path)
		})
	}
	for it := spec.Iter(); it.Next(); {
		one, _ := it.Value().Int()
		yes, _ := it.Value().Bool()
		included := name == "$project" && string(it.Key()) == doc.FieldID && (one == 1 || yes)
		if isID(string(it.Key())) && !included {
			return true
		}
	}
	return false
}

// Run returns what the stages make of a whole document. It returns nil for one that they filter out, and for nil.
func (stages DocumentStages) Run(ctx context.Context, d doc.Raw) (doc.Raw, error) {
	from := Single(d)
	for _, s := range stages {
		from = s(new(Env), from)
	}
	return from.Next(ctx)
}

// Single returns a source of one document, or of none for nil.
func Single(d doc.Raw) Source { return &single{d} }

type single struct{ d doc.Raw }

func (s *single) Next(context.Context) (d doc.Raw, err error) {
	d, s.d = s.d, nil
	return d, nil
}

func (s *single) Held(bool) int { return len(s.d) }
func (s *single) Close()        { s.d = nil }
