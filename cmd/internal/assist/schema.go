package assist

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/infer"
)

const (
	// SampleDocuments is how many documents a schema is inferred from, at most.
	SampleDocuments = 1000
	sampleBytes     = 16 << 20

	maxCollections = 30       // of one question
	maxSchemaBytes = 48 << 10 // of all collections in a prompt
)

// Collection is a collection or a view.
type Collection struct {
	Name string `json:"name"`
	Type string `json:"type"` // "collection" or "view"
}

// Collections lists the collections and views that the user can see.
func Collections(ctx context.Context, db *client.DB) ([]Collection, error) {
	infos, err := db.Collections(ctx)
	if err != nil {
		return nil, err
	}
	views, err := db.Views(ctx)
	if err != nil {
		return nil, err
	}
	var all []Collection
	for _, info := range infos {
		if !info.Dropping && !strings.HasPrefix(info.Name, "system.") {
			all = append(all, Collection{info.Name, "collection"})
		}
	}
	for _, view := range views {
		all = append(all, Collection{view.Name, "view"})
	}
	return all, nil
}

// Field is one path of an inferred schema. In Path, [] stands for the elements of an array, and * for
// field names that are data.
type Field struct {
	Path    string  `json:"path"`
	Type    string  `json:"type"`
	Enum    doc.Raw `json:"enum,omitempty"`
	Minimum doc.Raw `json:"minimum,omitempty"`
	Maximum doc.Raw `json:"maximum,omitempty"`
}

// Fields infers the fields of a collection from its first documents, as the user sees them. Without values,
// the result has no enumerations, ranges, or field names that look like data.
func Fields(ctx context.Context, c *client.Collection, values bool) ([]Field, error) {
	var schema infer.Schema
	if err := sample(ctx, c, &schema); err != nil {
		return nil, err
	}
	if !values {
		schema.ForgetValues()
	}
	return appendChildren(nil, "", schema.JSONSchema()), nil
}

func sample(ctx context.Context, c *client.Collection, schema *infer.Schema) error {
	size := 0
	for d, err := range c.Find(ctx, nil, client.Limit(SampleDocuments)) {
		if CodeOf(err) == api.CodeBadQuery { // a view whose results have no document IDs
			page := &Page{MaxResults: SampleDocuments, MaxBytes: sampleBytes}
			err = Run(ctx, c, doc.AppendArrayHead(nil, 0), page)
			for _, result := range page.Results {
				schema.Add(result)
			}
			return err
		}
		if err != nil {
			return err
		}
		schema.Add(d.Body())
		if size += len(d.Body()); size > sampleBytes {
			break
		}
	}
	return nil
}

// appendChildren appends the fields below a path, given the JSON Schema of its values.
func appendChildren(fields []Field, path string, schema doc.Raw) []Field {
	add := func(path string, schema doc.Raw) {
		fields = appendChildren(append(fields, fieldOf(path, schema)), path, schema)
	}
	if items, ok := doc.Field(schema, "items"); ok {
		add(path+"[]", items)
	}
	if path != "" {
		path += "."
	}
	if properties, ok := doc.Field(schema, "properties"); ok {
		for it := properties.Iter(); it.Next(); {
			add(path+string(it.Key()), it.Value())
		}
	}
	if other, ok := doc.Field(schema, "additionalProperties"); ok {
		add(path+"*", other)
	}
	return fields
}

func fieldOf(path string, schema doc.Raw) Field {
	f := Field{Path: path}
	f.Enum, _ = doc.Field(schema, "enum")
	f.Minimum, _ = doc.Field(schema, "minimum")
	f.Maximum, _ = doc.Field(schema, "maximum")
	types, ok := doc.Field(schema, "type")
	if !ok {
		types, _ = doc.Field(schema, "bsonType")
	}
	var names []string
	if name, ok := types.Str(); ok {
		names = []string{name}
	} else if types.Kind() == doc.KindArray {
		_ = types.Decode(&names) // package infer writes strings
	}
	f.Type = cmp.Or(strings.Join(names, " or "), "any")
	return f
}

// String is the field's line in a prompt.
func (f Field) String() string {
	switch {
	case f.Enum != nil:
		return fmt.Sprintf("%s: %s, one of %s", f.Path, f.Type, f.Enum)
	case f.Minimum != nil:
		return fmt.Sprintf("%s: %s, from %s to %s", f.Path, f.Type, f.Minimum, f.Maximum)
	}
	return f.Path + ": " + f.Type
}

// describe returns the schemas of a question's collections as text for a model, and their names.
func describe(ctx context.Context, db *client.DB, q *Question) (text string, described []string, err error) {
	names := q.Collections
	if len(names) == 0 {
		all, err := Collections(ctx, db)
		if err != nil {
			return "", nil, err
		}
		for _, c := range all {
			names = append(names, c.Name)
		}
	}
	if len(names) > maxCollections {
		return "", nil, api.Refuse(api.CodeTooManyItems, "a question can cover %d collections, not %d (choose them with --collection)", maxCollections, len(names))
	}
	var b strings.Builder
	for _, name := range names {
		fields, err := Fields(ctx, db.Collection(name), q.SendValues)
		if code := CodeOf(err); len(q.Collections) == 0 && (code == api.CodeNotAllowed || code == api.CodeCollectionNotFound) {
			continue // listed, but not readable or just dropped
		}
		if err != nil {
			return "", nil, err
		}
		described = append(described, name)
		fmt.Fprintf(&b, "\nCollection %s has the fields:\n- _id\n", name)
		writeFields(&b, fields, maxSchemaBytes/len(names))
	}
	if len(described) == 0 {
		return "", nil, api.Refuse(api.CodeCollectionNotFound, "there is no collection that the user can read")
	}
	return b.String(), described, nil
}

// writeFields writes as many fields as fit in a number of bytes, the least nested first.
func writeFields(b *strings.Builder, fields []Field, room int) {
	slices.SortStableFunc(fields, func(x, y Field) int { return strings.Count(x.Path, ".") - strings.Count(y.Path, ".") })
	for i, f := range fields {
		line := "- " + f.String() + "\n"
		if room -= len(line); room < 0 {
			fmt.Fprintf(b, "(and %d more)\n", len(fields)-i)
			return
		}
		b.WriteString(line)
	}
}
