package parquet

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go"

	"github.com/impossibledb/idb/client/doc"
)

// stringType is the type of values that a column has as strings. The file's metadata has these types, so that
// an import restores them. Other programs keep the metadata when they reorder, rename or drop columns.
type stringType string

const (
	// columnsKey has a JSON array of typedColumn.
	columnsKey = "idb.columns"
	// typesKey has a JSON array with a type for each column, by position. Version 0.3.0 knows only this key.
	typesKey = "idb.types"
)

// jsonType repeats the logical type of a column, which many programs drop.
const jsonType stringType = "json"

var stringTypes = map[kind]stringType{isObjectID: "objectid", isUUID: "uuid", isDecimal: "decimal"}

type typedColumn struct {
	Path []string   `json:"path"`
	Type stringType `json:"type"`
}

// typesMetadata returns the options that record the types of columns.
func typesMetadata(columns []*field) []parquet.WriterOption {
	named, positional := []typedColumn{}, make([]stringType, len(columns))
	for i, c := range columns {
		positional[i] = stringTypes[c.kinds]
		if c.isJSON {
			named = append(named, typedColumn{c.path, jsonType})
		} else if positional[i] != "" {
			named = append(named, typedColumn{c.path, positional[i]})
		}
	}
	namedText, _ := json.Marshal(named) // strings: never fails
	positionalText, _ := json.Marshal(positional)
	return []parquet.WriterOption{
		parquet.KeyValueMetadata(columnsKey, string(namedText)),
		parquet.KeyValueMetadata(typesKey, string(positionalText)),
	}
}

// loadTypes gives the columns the types that the file's metadata records.
func (r *Reader) loadTypes(f *parquet.File) {
	var named []typedColumn
	text, _ := f.Lookup(columnsKey)
	if json.Unmarshal([]byte(text), &named) != nil {
		r.loadTypesByPosition(f)
		return
	}
	r.exported = true
	var missing []string
	for _, c := range named {
		leaf, ok := f.Schema().Lookup(c.Path...)
		if ok {
			r.columns[leaf.ColumnIndex].stringType = c.Type
		} else {
			missing = append(missing, strings.Join(c.Path, "."))
		}
	}
	if len(missing) > 0 {
		r.notes = append(r.notes, fmt.Sprintf("the file has types for columns that it lacks (%d, the first is %q); "+
			"the values of a renamed column remain strings", len(missing), missing[0]))
	}
}

func (r *Reader) loadTypesByPosition(f *parquet.File) {
	var types []stringType
	text, _ := f.Lookup(typesKey)
	if json.Unmarshal([]byte(text), &types) != nil {
		return
	}
	r.exported = len(types) == len(r.columns)
	if !slices.ContainsFunc(types, func(t stringType) bool { return t != "" }) {
		return
	}
	const changed = "another program has changed this export of version 0.3.0: its decimals, object IDs and UUIDs "
	if !r.exported {
		r.notes = append(r.notes, changed+"remain strings")
		return
	}
	for i, t := range types {
		r.columns[i].stringType = t
	}
	if !strings.HasPrefix(f.Metadata().CreatedBy, "github.com/parquet-go/") {
		r.notes = append(r.notes, changed+"were restored by position, which is wrong if the columns were reordered")
	}
}

func (t stringType) parse(text []byte) (doc.Raw, error) {
	switch t {
	case stringTypes[isObjectID]:
		id, err := doc.ParseObjectID(string(text))
		return doc.AppendObjectID(nil, id), err
	case stringTypes[isUUID]:
		u, err := doc.ParseUUID(string(text))
		return u.Append(nil), err
	case stringTypes[isDecimal]:
		return decimal(string(text))
	case jsonType:
		return doc.Form2.FromJSON(text)
	}
	return doc.AppendText(nil, text), nil
}
