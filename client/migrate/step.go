package migrate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"gopkg.in/yaml.v3"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/jsonschema"
	"github.com/impossibledb/idb/client/reference"
)

// Kinds of steps, as files name them.
const (
	Update           = "update"
	Expand           = "expand"
	SetSchema        = "setSchema"
	RemoveSchema     = "removeSchema"
	CreateIndex      = "createIndex"
	DropIndex        = "dropIndex"
	CreateCollection = "createCollection"
	RenameCollection = "renameCollection"
	AddReference     = "addReference"
	DropReference    = "dropReference"
)

// Step is one step of a migration.
type Step struct {
	Kind       string  `json:"kind"`
	Collection string  `json:"collection"`
	Args       doc.Raw `json:"args"` // the step's other keys

	positions map[string]position // of the keys; "" is the step itself
}

// key describes a key of a mapping in a file.
type key struct {
	name     string
	kind     valueKind
	required bool
}

type valueKind string

const (
	aString   valueKind = "a string"
	aBool     valueKind = "true or false"
	anObject  valueKind = "an object"
	anUpdate  valueKind = "an object of operators or a pipeline"
	aList     valueKind = "a list"
	aNameList valueKind = "a list of field names"
	aDuration valueKind = "a duration in whole seconds, such as 90s or 24h"
	aReverse  valueKind = "an object with an update"
)

var (
	collectionKey = key{"collection", aString, true}
	updateKeys    = []key{{"filter", anObject, false}, {"update", anUpdate, true}, {"arrayFilters", aList, false}}

	stepKeys = map[string][]key{
		Update:       append([]key{collectionKey, {"reverse", aReverse, false}}, updateKeys...),
		Expand:       {collectionKey, {"forward", anObject, true}, {"reverse", anObject, true}},
		SetSchema:    {collectionKey, {"jsonSchema", anObject, false}, {"validator", anObject, false}, {"validationLevel", aString, false}, {"validationAction", aString, false}},
		RemoveSchema: {collectionKey},
		CreateIndex: {
			collectionKey, {"fields", aNameList, true}, {"name", aString, false}, {"unique", aBool, false}, {"sparse", aBool, false},
			{"global", aBool, false}, {"hidden", aBool, false}, {"where", anObject, false}, {"ttl", aDuration, false},
			{"collation", anObject, false}, {"project", anObject, false}, {"include", aNameList, false},
			{"kind", aString, false}, {"options", anObject, false},
		},
		DropIndex:        {collectionKey, {"name", aString, true}},
		CreateCollection: {collectionKey},
		RenameCollection: {collectionKey, {"to", aString, true}},
		AddReference:     {collectionKey, {"field", aString, true}, {"to", aString, true}, {"onDelete", aString, false}, {"ignorePolicy", aBool, false}},
		DropReference:    {collectionKey, {"field", aString, true}},
	}
	stepKinds = strings.Join([]string{
		Update, Expand, SetSchema, RemoveSchema, CreateIndex, DropIndex, CreateCollection, RenameCollection, AddReference, DropReference,
	}, ", ")
)

// maxSteps bounds the steps of one file.
const maxSteps = 1000

func (p *parser) migration(root *yaml.Node, m *Migration) error {
	if root.Kind != yaml.MappingNode {
		return p.errorAt(root, "a migration is an object with the keys description and steps")
	}
	err := p.eachKey(root, func(k, value *yaml.Node) error {
		switch {
		case k.Value == "description" && value.Kind == yaml.ScalarNode:
			m.Description = value.Value
		case k.Value == "description":
			return p.errorAt(value, "description must be a string")
		case k.Value != "steps":
			return p.errorAt(k, "unknown key %.100q (a migration has description and steps)", k.Value)
		case value.Tag == "!!null":
		case value.Kind != yaml.SequenceNode || len(value.Content) > maxSteps:
			return p.errorAt(value, "steps must be a list of at most %d steps", maxSteps)
		default:
			for _, n := range value.Content {
				step, err := p.step(resolved(n))
				if err != nil {
					return err
				}
				m.Steps = append(m.Steps, step)
			}
		}
		return nil
	})
	if err == nil && len(m.Steps) == 0 {
		return p.errorAt(root, "the migration has no steps")
	}
	return err
}

func (p *parser) step(n *yaml.Node) (s Step, err error) {
	if n.Kind != yaml.MappingNode || len(n.Content) == 0 {
		return s, p.errorAt(n, "a step is an object with one of the keys %s", stepKinds)
	}
	s = Step{Kind: n.Content[0].Value, positions: map[string]position{"": positionOf(n)}}
	switch {
	case stepKeys[s.Kind] == nil:
		return s, p.errorAt(n.Content[0], "unknown step %.100q (expected one of %s)", s.Kind, stepKinds)
	case len(n.Content) > 2:
		return s, p.errorAt(n.Content[2], "a step has one key (indent %.100q below %s, or begin a new step)", n.Content[2].Value, s.Kind)
	}
	if s.Args, err = p.object(resolved(n.Content[1]), s.Kind, stepKeys[s.Kind], s.positions); err != nil {
		return s, err
	}
	s.Collection = s.text("collection")
	s.Args = without(s.Args, "collection")
	switch {
	case s.Kind == SetSchema && (s.arg("jsonSchema") == nil) == (s.arg("validator") == nil):
		return s, p.errorAt(n, "setSchema needs either jsonSchema or validator")
	case len(s.Args) > maxStepBytes:
		return s, p.errorAt(n, "the step has %d bytes, the limit is %d", len(s.Args), maxStepBytes)
	}
	return s, nil
}

// maxStepBytes leaves room for what a job's arguments or a policy add.
const maxStepBytes = api.MaxPolicyBytes - 2<<10

// object converts a mapping that may have only the given keys, and notes their positions.
func (p *parser) object(n *yaml.Node, what string, keys []key, positions map[string]position) (doc.Raw, error) {
	names := make([]string, len(keys))
	for i, k := range keys {
		names[i] = k.name
	}
	if n.Kind != yaml.MappingNode {
		return nil, p.errorAt(n, "%s must be an object with the keys %s", what, strings.Join(names, ", "))
	}
	object := doc.Raw(doc.AppendMapHead(nil, len(n.Content)/2))
	err := p.eachKey(n, func(k, value *yaml.Node) (err error) {
		at := slices.Index(names, k.Value)
		if at < 0 {
			return p.errorAt(k, "unknown key %.100q (%s has %s)", k.Value, what, strings.Join(names, ", "))
		}
		positions[k.Value] = positionOf(k)
		var v doc.Raw
		if keys[at].kind == aReverse {
			v, err = p.object(value, k.Value, updateKeys, map[string]position{})
		} else if v, err = p.value(value); err == nil && !keys[at].kind.accepts(v) {
			err = p.errorAt(value, "%s must be %s", k.Value, keys[at].kind)
		}
		object = append(doc.AppendString(object, k.Value), v...)
		return err
	})
	for _, k := range keys {
		if _, found := positions[k.name]; err == nil && k.required && !found {
			err = p.errorAt(n, "%s needs the key %s", what, k.name)
		}
	}
	return object, err
}

func (k valueKind) accepts(v doc.Raw) bool {
	text, _ := v.Str()
	switch k {
	case aString:
		return text != ""
	case aBool:
		return v.Kind() == doc.KindBool
	case aList:
		return v.Kind() == doc.KindArray
	case aNameList:
		for it := v.Iter(); it.Next(); {
			if it.Value().Kind() != doc.KindString {
				return false
			}
		}
		return v.Kind() == doc.KindArray && v.Len() > 0
	case aDuration:
		d, err := time.ParseDuration(text)
		return err == nil && d >= 0 && d%time.Second == 0
	case anUpdate: // a document without operators would replace every match
		first := v.Iter()
		return first.Next() && (v.Kind() == doc.KindArray || strings.HasPrefix(string(first.Key()), "$"))
	}
	return v.Kind() == doc.KindMap
}

// without returns an object without one field.
func without(object doc.Raw, name string) doc.Raw {
	var fields []byte
	n := 0
	for it := object.Iter(); it.Next(); {
		if string(it.Key()) != name {
			fields, n = append(fields, object[it.Start():it.End()]...), n+1
		}
	}
	return append(doc.AppendMapHead(nil, n), fields...)
}

func (s *Step) arg(name string) doc.Raw {
	v, _ := doc.Field(s.Args, name)
	return v
}

func (s *Step) text(name string) string {
	text, _ := s.arg(name).Str()
	return text
}

// String describes the step in a few words.
func (s *Step) String() string {
	switch s.Kind {
	case CreateIndex:
		return fmt.Sprintf("createIndex %s (%s)", s.Collection, strings.Join(s.index().Fields, ", "))
	case DropIndex:
		return fmt.Sprintf("dropIndex %s (%s)", s.Collection, s.text("name"))
	case RenameCollection:
		return fmt.Sprintf("renameCollection %s to %s", s.Collection, s.text("to"))
	case AddReference, DropReference:
		return fmt.Sprintf("%s %s (%s)", s.Kind, s.Collection, s.text("field"))
	}
	return s.Kind + " " + s.Collection
}

func (s *Step) warnings() []string {
	if s.Kind != SetSchema {
		return nil
	}
	return jsonschema.Warnings(s.Args)
}

// sameEffect reports whether two steps differ at most in their reverses.
func (s *Step) sameEffect(other *Step) bool {
	if s.Kind == Update && other.Kind == Update {
		return s.Collection == other.Collection && without(s.Args, "reverse").Equal(without(other.Args, "reverse"))
	}
	return s.Kind == other.Kind && s.Collection == other.Collection && s.Args.Equal(other.Args)
}

// reference returns what an addReference step adds, with the present name of its target.
func (s *Step) reference(to string) client.Reference {
	r := client.Reference{Field: s.text("field"), To: to, OnDelete: cmp.Or(reference.Action(s.text("onDelete")), client.Restrict)}
	r.IgnorePolicy, _ = s.arg("ignorePolicy").Bool()
	return r
}

func (s *Step) index() (x client.Index) {
	// The parser has checked the types.
	for name, to := range map[string]any{"fields": &x.Fields, "include": &x.Include, "name": &x.Name, "kind": &x.Kind, "unique": &x.Unique, "sparse": &x.Sparse, "global": &x.Global, "hidden": &x.Hidden} {
		if v := s.arg(name); v != nil {
			_ = v.Decode(to)
		}
	}
	for name, to := range map[string]*any{"where": &x.Where, "collation": &x.Collation, "project": &x.Project, "options": &x.Options} {
		if v := s.arg(name); v != nil {
			*to = v
		}
	}
	x.Expire = s.arg("ttl") != nil
	x.ExpireAfter, _ = time.ParseDuration(s.text("ttl"))
	return x
}

// update returns the arguments of an update step, or of its reverse.
func (s *Step) update(reverse bool, now time.Time) api.MigrationUpdate {
	from := *s
	if reverse {
		from.Args = s.arg("reverse")
	}
	return api.MigrationUpdate{Collection: s.Collection, Filter: from.arg("filter"), Update: from.arg("update"), ArrayFilters: from.arg("arrayFilters"), Now: now}
}

func (s *Step) expansion(migration, keep string) api.Expansion {
	return api.Expansion{Migration: migration, Forward: s.arg("forward"), Reverse: s.arg("reverse"), Keep: keep}
}
