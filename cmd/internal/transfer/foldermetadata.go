package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/backup"
	"github.com/impossibledb/idb/cmd/internal/dataset"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/definition"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// metadataFile is NAME.metadata.json as idb export writes it: mongodump's fields, and some of its own.
type metadataFile struct {
	Options json.RawMessage `json:"options"`
	// Indexes has a MongoDB definition of every index and unique field, for mongorestore.
	Indexes []json.RawMessage `json:"indexes"`
	Name    string            `json:"collectionName"`
	Type    string            `json:"type"`
	Own     *backup.Options   `json:"idb"`
	// Native are the indexes that no MongoDB client created. idb import prefers them to the definitions of
	// the same name.
	Native []nativeIndex `json:"idbIndexes,omitempty"`
	// Policies are those that Options cannot express.
	Policies []filePolicy `json:"idbPolicies,omitempty"`
	Audited  api.Audited  `json:"idbAudit,omitempty"`
}

// nativeIndex is a client.Index in a file. Documents are strings of idb's JSON, which keeps every type.
type nativeIndex struct {
	Name        string   `json:"name"`
	Fields      []string `json:"fields"`
	Sparse      bool     `json:"sparse,omitempty"`
	Hidden      bool     `json:"hidden,omitempty"`
	Unique      bool     `json:"unique,omitempty"`
	Global      bool     `json:"global,omitempty"`
	Expire      bool     `json:"expire,omitempty"`
	ExpireAfter int64    `json:"expireSeconds,omitempty"`
	Where       string   `json:"where,omitempty"`
	Collation   string   `json:"collation,omitempty"`
	Project     string   `json:"project,omitempty"`
	Include     []string `json:"include,omitempty"`
	Version     uint32   `json:"version,omitempty"` // absent: the latest
	Kind        string   `json:"kind,omitempty"`
	Options     string   `json:"options,omitempty"`
}

func nativeIndexOf(x client.Index) nativeIndex {
	text := func(v any) string { return string(display.JSON(v)) }
	return nativeIndex{
		Name: x.Name, Fields: x.Fields, Sparse: x.Sparse, Hidden: x.Hidden, Unique: x.Unique, Global: x.Global, Include: x.Include, Version: x.Version, Kind: x.Kind,
		Expire: x.Expire, ExpireAfter: int64(x.ExpireAfter / time.Second), Where: text(x.Where), Collation: text(x.Collation), Project: text(x.Project), Options: text(x.Options),
	}
}

// create creates the index and waits for its build.
func (n nativeIndex) create(ctx context.Context, coll *client.Collection) (err error) {
	value := func(text string) any {
		if text == "" {
			return nil
		}
		raw, bad := doc.Form2.FromJSON([]byte(text))
		err = errors.Join(err, bad)
		return raw
	}
	x := client.Index{
		Name: n.Name, Fields: n.Fields, Sparse: n.Sparse, Hidden: n.Hidden, Unique: n.Unique, Global: n.Global, Include: n.Include, Version: n.Version, Kind: n.Kind,
		Expire: n.Expire, ExpireAfter: time.Duration(n.ExpireAfter) * time.Second, Where: value(n.Where), Collation: value(n.Collation), Project: value(n.Project), Options: value(n.Options),
	}
	if err != nil {
		return err
	}
	return buildIndex(ctx, coll, x)
}

// uniqueFieldIndexes returns the definition of the _id index and of a sparse unique index for each unique field.
// Their names avoid those of the other indexes. order is the default collation, or nil. MongoDB requires it of
// the _id index. Unique fields compare bytes, as mongorestore assumes of an index without a collation.
func uniqueFieldIndexes(unique []client.Unique, others []doc.Raw, order doc.Raw) (indexes []doc.Raw, err error) {
	all := []doc.Ordered{{{Name: "v", Value: 2}, {Name: "key", Value: client.D{doc.FieldID: 1}}, {Name: "name", Value: "_id_"}}}
	for _, u := range unique {
		var key doc.Ordered
		for _, f := range u.Fields {
			key = append(key, doc.E{Name: f, Value: 1})
		}
		name := strings.Join(u.Fields, "_1_") + "_1"
		if slices.ContainsFunc(others, func(d doc.Raw) bool { return indexName(d) == name }) {
			name += "_unique"
		}
		index := doc.Ordered{{Name: "v", Value: 2}, {Name: "key", Value: key}, {Name: "name", Value: name}, {Name: "unique", Value: true}, {Name: "sparse", Value: true}}
		if !slices.ContainsFunc(others, func(d doc.Raw) bool { return describesUniqueField(d, u) }) { // MongoDB rejects equal indexes
			all = append(all, index)
		}
	}
	for _, index := range all {
		raw, err := doc.Form2.Marshal(index)
		if err != nil {
			return nil, err
		}
		indexes = append(indexes, raw)
	}
	indexes[0] = catalog.WithOption(indexes[0], "collation", collation.Whole(order))
	return indexes, nil
}

// describesUniqueField reports whether a definition is the one that stands for a unique field, whatever its name.
func describesUniqueField(index doc.Raw, u client.Unique) bool {
	var x struct {
		Key    doc.Raw `idb:"key"`
		Unique bool    `idb:"unique"`
		Sparse bool    `idb:"sparse"`
	}
	if index.Len() != 5 || index.Decode(&x) != nil || !x.Unique || !x.Sparse { // with v and name
		return false
	}
	var fields []string
	for it := x.Key.Iter(); it.Next(); {
		if direction, _ := it.Value().Int(); direction != 1 {
			return false
		}
		fields = append(fields, string(it.Key()))
	}
	return slices.Equal(fields, u.Fields)
}

// writeMetadataFile completes file with MongoDB's fields, and writes it.
func writeMetadataFile(ctx context.Context, path string, file metadataFile, collection string, options doc.Raw, indexes []doc.Raw) (err error) {
	_, file.Name = splitName(collection)
	file.Own = cmp.Or(file.Own, new(backup.Options))
	if stored, ok := doc.Field(options, "collation"); ok {
		options = catalog.WithOption(options, "collation", collation.Whole(stored))
	}
	if file.Options, err = doc.AppendExtendedJSON(nil, mongodb.WithCap(options, file.Own.Client()), doc.Canonical); err != nil {
		return exit.Refusedf("the options of %s: %w", collection, err)
	}
	file.Indexes = make([]json.RawMessage, len(indexes))
	for i, index := range indexes {
		if file.Indexes[i], err = doc.AppendExtendedJSON(nil, index, doc.Canonical|doc.CutTimes); err != nil {
			return exit.Refusedf("index %s of %s: %w", indexName(index), collection, err)
		}
	}
	return WriteTarget(ctx, path, func(w io.Writer) error { return json.NewEncoder(w).Encode(file) })
}

// dumpMetadata is a metadata file that has been read.
type dumpMetadata struct {
	own         bool    // idb export wrote it
	view        doc.Raw // the options of a view; nil for a collection
	options     client.CollectionOptions
	unsupported []string  // MongoDB's options
	indexes     []doc.Raw // MongoDB's definitions
	native      []nativeIndex
	policies    []api.Policy
	audited     api.Audited
	timeIndex   *api.IndexInfo // of a time series; descriptor sets it
}

func isMetadata(path string) bool { return strings.HasSuffix(withoutPacking(path), metadataEnding) }

// metadataPath is the metadata file of a data file.
func metadataPath(path string) string {
	plain := withoutPacking(path)
	return strings.TrimSuffix(plain, filepath.Ext(plain)) + metadataEnding
}

// readDumpMetadata reads a metadata file, or the one of a data file. It returns nil if there is none.
func readDumpMetadata(path string) (*dumpMetadata, error) {
	if path == "-" || !slices.Contains(dataEndings, strings.ToLower(filepath.Ext(withoutPacking(path)))) {
		return nil, nil
	}
	base := metadataPath(path)
	if isMetadata(path) {
		base = path
	}
	name := base
	f, err := os.Open(name)
	for _, ending := range packedEndings {
		if errors.Is(err, fs.ErrNotExist) {
			name = base + ending
			f, err = os.Open(name)
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, exit.Refusedf("%s cannot be read: %w", name, exit.Bare(err))
	}
	defer f.Close()
	text, _, err := dataset.Unpack(f)
	if err != nil {
		return nil, exit.Refusedf("%s: %w", name, exit.Bare(err))
	}
	const most = 16 << 20
	b, err := io.ReadAll(io.LimitReader(text, most))
	if err != nil {
		return nil, exit.Refusedf("%s: %w", name, exit.Bare(err))
	}
	if len(b) == 0 {
		return nil, nil
	}
	m, err := parseMetadata(b)
	if err != nil {
		return nil, exit.Refusedf("%s: %w (without this file the collection gets default options and no indexes)", name, err)
	}
	return m, nil
}

// exported says that idb export wrote a file of a folder, perhaps a newer one.
func exported(path string) bool {
	m, err := readDumpMetadata(path)
	return errors.Is(err, errCopiedNewer) || m != nil && m.own
}

func parseMetadata(text []byte) (*dumpMetadata, error) {
	raw, err := doc.FromExtendedJSON(text, true)
	if err != nil {
		return nil, err
	}
	m := &dumpMetadata{}
	if _, m.own = doc.Field(raw, "idb"); m.own {
		var exact struct{ IDB json.RawMessage } // a retention of forever is no number of Extended JSON
		if err := json.Unmarshal(text, &exact); err != nil {
			return nil, err
		}
		if m.options, err = parseCopiedJSON(exact.IDB); err != nil {
			return nil, fmt.Errorf("the options %w", err)
		}
	}
	if native, ok := doc.Field(raw, "idbIndexes"); ok {
		dec := json.NewDecoder(strings.NewReader(native.String()))
		dec.DisallowUnknownFields() // an option that this build does not know must not be lost
		if dec.Decode(&m.native) != nil {
			return nil, fmt.Errorf("the indexes %w", errCopiedNewer)
		}
	}
	options, _ := doc.Field(raw, "options")
	if _, ok := doc.Field(options, "viewOn"); ok {
		m.view = options
	}
	if m.policies, err = parsePolicies(raw); err != nil {
		return nil, err
	}
	audited, _ := doc.Field(raw, "idbAudit")
	uses, _ := audited.Int()
	m.audited = api.Audited(uses)
	if !m.own {
		if m.options, err = mongodb.OrderOptions(options); err != nil {
			return nil, err
		}
	}
	m.unsupported = mongodb.UnsupportedOptions(options)
	unique := slices.Clone(m.options.Unique)
	indexes, _ := doc.Field(raw, "indexes")
	for it := indexes.Iter(); it.Next(); {
		index := it.Value()
		name := indexName(index)
		if name == "_id_" || slices.ContainsFunc(m.native, func(n nativeIndex) bool { return n.Name == name }) {
			continue
		}
		if i := slices.IndexFunc(unique, func(u client.Unique) bool { return describesUniqueField(index, u) }); i >= 0 {
			unique = slices.Delete(unique, i, i+1)
			continue
		}
		m.indexes = append(m.indexes, index)
	}
	if index := catalog.TimeIndexOf(options); index != nil {
		m.indexes = append(m.indexes, index)
	}
	return m, nil
}

// descriptor returns the definition for a plan. Its indexes have only their names, because the target decides what
// a definition of MongoDB becomes.
func (m *dumpMetadata) descriptor(collection string) *api.Descriptor {
	d := &api.Descriptor{Collection: api.CollectionInfo{Name: collection, Options: m.options, Audited: m.audited}, Policies: m.policies}
	for _, x := range m.native {
		d.Indexes = append(d.Indexes, api.IndexInfo{Spec: api.IndexSpec{Name: x.Name}})
	}
	for _, x := range m.indexes {
		d.Indexes = append(d.Indexes, api.IndexInfo{Spec: api.IndexSpec{Name: indexName(x)}, Definition: x})
	}
	if x := definition.IndexNamed(d, catalog.TimeIndex); x != nil {
		m.timeIndex = new(*x)
		d.Indexes = slices.DeleteFunc(d.Indexes, func(x api.IndexInfo) bool { return x.Spec.Name == catalog.TimeIndex })
	}
	if p := d.Policy(api.PolicyMaterialized); p != nil { // its source is in the database that it is imported to
		database, _ := catalog.Namespace(collection)
		for _, field := range []string{"on", "renamed"} {
			value, _ := doc.Field(p.Body, field)
			source, _ := value.Str()
			if exported, name := catalog.Namespace(source); source != "" && exported != database {
				p.Body = catalog.WithOption(p.Body, field, doc.AppendString(nil, catalog.Name(database, name)))
			}
		}
	}
	return d
}

// createIndex creates an index of the descriptor, and waits for its build.
func (m *dumpMetadata) createIndex(ctx context.Context, coll *client.Collection, x *api.IndexInfo) error {
	if x.Definition != nil {
		problems, err := addIndexes(ctx, coll, []doc.Raw{x.Definition})
		return errors.Join(append(problems, err)...)
	}
	i := slices.IndexFunc(m.native, func(n nativeIndex) bool { return n.Name == x.Spec.Name })
	if err := m.native[i].create(ctx, coll); err != nil {
		return fmt.Errorf("index %s was not created: %w", x.Spec.Name, err)
	}
	return nil
}

// indexName is the name in MongoDB's definition of an index.
func indexName(index doc.Raw) string {
	text, _ := doc.Field(index, "name")
	name, _ := text.Str()
	return name
}
