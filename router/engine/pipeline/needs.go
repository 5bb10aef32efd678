package pipeline

import (
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
)

// needs are the fields at the top of documents that some stages look at. The store then sends no
// others. It names too many rather than too few: whatever could be a path is one.
type needs struct {
	names []string
	all   bool // whole documents, or what is not known
}

// maxNeeded is how many fields are named at most.
const maxNeeded = 500

// needsOf reads stages up to one whose results have nothing but what it names, as $group.
func needsOf(steps []doc.Raw, opts query.Options) (n needs) {
	for _, step := range steps {
		spec := stageSpec(step)
		switch stageName(step) {
		case "$limit", "$skip", "$sample", "$unset":
		case "$match":
			n.filter(spec)
		case "$sort":
			n.keys(spec)
		case "$set", "$addFields", "$unwind":
			n.expression(spec)
		case "$lookup":
			if local, ok := doc.Field(spec, "localField"); ok {
				path, _ := local.Str()
				n.path(path)
			}
			let, _ := doc.Field(spec, "let")
			n.expression(let)
		case "$group", "$sortByCount", "$bucket", "$bucketAuto", "$replaceWith", "$replaceRoot":
			n.expression(spec)
			return n
		case "$searchMeta":
			for facets := valueAt(spec, []string{"facet", "facets"}).Iter(); facets.Next(); {
				path, _ := valueAt(facets.Value(), []string{"path"}).Str()
				n.path(path)
			}
			return n
		case "$count":
			return n
		case "$project":
			p, err := query.ParseStage(spec, opts)
			n.all = err != nil || p.Excludes()
			n.keys(spec)
			n.path(doc.FieldID)
			return n
		default:
			n.all = true
		}
		if n.all {
			return n
		}
	}
	n.all = true // the results are whole documents
	return n
}

func (n *needs) path(path string) {
	name, _, _ := strings.Cut(path, ".")
	switch {
	case name == "":
	case strings.HasPrefix(name, "_") && name != doc.FieldID:
		n.all = true // the database keeps it
	case len(n.names) > maxNeeded:
		n.all = true
	case !slices.Contains(n.names, name):
		n.names = append(n.names, name)
	}
}

func (n *needs) keys(v doc.Raw) {
	for it := v.Iter(); it.Next(); {
		if name := string(it.Key()); name != query.IndexOrder {
			n.path(name)
			n.expression(it.Value())
		}
	}
}

func (n *needs) filter(v doc.Raw) {
	for it := v.Iter(); it.Next(); {
		switch name := string(it.Key()); {
		case name == "$and" || name == "$or" || name == "$nor":
			for each := it.Value().Iter(); each.Next(); {
				n.filter(each.Value())
			}
		case name == "$expr":
			n.expression(it.Value())
		case strings.HasPrefix(name, "$"):
			n.all = true
		default:
			n.path(name)
		}
	}
}

// expression finds the paths in an expression, or in a map of them.
func (n *needs) expression(v doc.Raw) {
	if text, ok := v.Str(); ok {
		switch {
		case strings.HasPrefix(text, "$$ROOT"), strings.HasPrefix(text, "$$CURRENT"):
			n.all = true
		case strings.HasPrefix(text, "$") && !strings.HasPrefix(text, "$$"):
			n.path(text[1:])
		}
		return
	}
	kind := v.Kind()
	if kind != doc.KindMap && kind != doc.KindArray {
		return
	}
	for it := v.Iter(); it.Next(); {
		if kind == doc.KindMap {
			switch string(it.Key()) {
			case "$getField", "$setField", "$unsetField", "$rand":
				n.all = true
			case "sortBy": // of $topN and the like
				n.keys(it.Value())
			}
		}
		n.expression(it.Value())
	}
}
