package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/reference"
)

// DiffSide is what Diff compares: a collection or a whole database, such as a branch, at a timestamp.
type DiffSide struct {
	Collection string
	Database   string
	At         Timestamp // zero: now, which is one instant for both sides
}

// Kinds of differences, besides those of policies, such as "schema".
const (
	DiffCollection = "collection" // only one database has it; its documents are not listed
	DiffOptions    = "options"
	DiffIndex      = "index"
	DiffDocument   = "document"
)

// Difference is something that was added (Old is nil), removed (New is nil) or changed.
type Difference struct {
	Collection string // its name on the second side, unless only the first has it
	Kind       string
	ID         string // of a document, or the name of an index
	Old, New   Raw
}

// FieldChange is a value that was added (Old is nil), removed (New is nil) or changed.
type FieldChange struct {
	Path     string // dotted, with the positions of array elements; empty: the whole document
	Old, New Raw
}

// Change is "added", "removed" or "changed".
func (d *Difference) Change() string {
	switch {
	case d.Old == nil:
		return "added"
	case d.New == nil:
		return "removed"
	}
	return "changed"
}

// Fields lists the innermost values that differ. Values of different types differ, as 1 and 1.0 do. An
// object that differs only in the order of its fields is listed whole.
func (d *Difference) Fields() []FieldChange { return appendFieldChanges(nil, "", d.Old, d.New) }

func appendFieldChanges(all []FieldChange, path string, old, now Raw) []FieldChange {
	if bytes.Equal(old, now) {
		return all
	}
	listed := len(all)
	if old != nil && now != nil && old.Kind() == now.Kind() && (old.Kind() == doc.KindMap || old.Kind() == doc.KindArray) {
		prefix := path
		if path != "" {
			prefix += "."
		}
		rest := maps.Collect(members(now))
		for name, value := range members(old) {
			all = appendFieldChanges(all, prefix+name, value, rest[name])
			delete(rest, name)
		}
		for name, value := range members(now) {
			if rest[name] != nil {
				all = append(all, FieldChange{Path: prefix + name, New: value})
			}
		}
	}
	if len(all) == listed {
		all = append(all, FieldChange{path, old, now})
	}
	return all
}

// members yields the fields of an object, or the elements of an array by their positions.
func members(v Raw) iter.Seq2[string, Raw] {
	return func(yield func(string, Raw) bool) {
		for it, i := v.Iter(), 0; it.Next(); i++ {
			name := string(it.Key())
			if v.Kind() == doc.KindArray {
				name = strconv.Itoa(i)
			}
			if !yield(name, it.Value()) {
				return
			}
		}
	}
}

// Diff yields what differs between two collections or two databases: for each collection its options,
// indexes and policies, and then its documents in order of ID. It reads both sides once, and holds a page
// of each. It ignores _version, _createdAt and _updatedAt, views, and the collections that a branch has
// not copied from the other side. An error ends the iteration.
func (db *DB) Diff(ctx context.Context, from, to DiffSide) iter.Seq2[*Difference, error] {
	return func(yield func(*Difference, error) bool) {
		x := &differ{db: db, emit: func(d Difference) error {
			if !bytes.Equal(d.Old, d.New) && !yield(&d, nil) {
				return errDiffStopped
			}
			return nil
		}}
		if err := x.run(ctx, from, to); err != nil && !errors.Is(err, errDiffStopped) {
			yield(nil, err)
		}
	}
}

var errDiffStopped = errors.New("client: the caller has stopped the diff")

// differ is the state of one Diff. emit ignores a Difference whose sides are equal.
type differ struct {
	db       *DB
	emit     func(Difference) error
	from, to Timestamp
}

func (x *differ) run(ctx context.Context, from, to DiffSide) error {
	const op = "diff"
	if (from.Collection == "") == (from.Database == "") || (to.Collection == "") == (to.Database == "") || (from.Database == "") != (to.Database == "") {
		return refused(api.CodeBadRequest, op, "", "", "compare two collections or two databases")
	}
	old, err := x.describe(ctx, from)
	if err != nil {
		return err
	}
	current, err := x.describe(ctx, to)
	if err != nil {
		return err
	}
	if err := checkSources(from, old, current); err != nil {
		return err
	}
	if len(old) == 0 || len(current) == 0 {
		missing := from
		if len(old) > 0 {
			missing = to
		}
		name := missing.Collection + missing.Database
		return refused(api.CodeCollectionNotFound, op, name, "", "there is no such collection, or no collection in such a database")
	}
	now, err := x.db.StrictNow(ctx)
	if err != nil {
		return err
	}
	x.from, x.to = cmp.Or(from.At, now), cmp.Or(to.At, now)
	omitUncopied(old, from.Database, current)
	omitUncopied(current, to.Database, old)
	for _, key := range unionOfKeys(old, current) {
		switch a, b := old[key], current[key]; {
		case a == nil:
			err = x.emit(Difference{Collection: b.Collection.Name, Kind: DiffCollection, New: doc.EmptyMap()})
		case b == nil:
			err = x.emit(Difference{Collection: a.Collection.Name, Kind: DiffCollection, Old: doc.EmptyMap()})
		case a.Redacted || b.Redacted:
			err = refused(api.CodeNotAllowed, op, "", "", "permission denied: it needs the read permission on %s and %s", a.Collection.Name, b.Collection.Name)
		default:
			if err = x.definitions(a, b); err == nil {
				err = x.documents(ctx, a.Collection.Name, b.Collection.Name)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// describe returns the collections of a side, under keys that are equal for those to compare.
func (x *differ) describe(ctx context.Context, side DiffSide) (map[string]*api.Descriptor, error) {
	all, err := x.collections(ctx, side)
	byKey := map[string]*api.Descriptor{}
	for i := range all {
		switch d := &all[i]; {
		case d.View != nil:
		case side.Database == "":
			byKey[""] = d
		case strings.HasPrefix(d.Collection.Name, side.Database+".system."): // such as a branch's migration records
		default:
			byKey[api.InDatabase("", d.Collection.Name)] = d
		}
	}
	return byKey, err
}

// collections lists the collections of a side under their names at its time. Those that were created later are empty then.
func (x *differ) collections(ctx context.Context, side DiffSide) (all []api.Descriptor, err error) {
	req := api.DescribeRequest{Indexes: true, Policies: true, AtTime: uint64(side.At), NamedAt: uint64(side.At)}
	if side.At != 0 {
		if all, err = x.db.describeDatabase(ctx, "diff", side.Database, req); err != nil {
			return nil, err
		}
		all = slices.DeleteFunc(all, func(d api.Descriptor) bool { return side.Collection != "" && d.Collection.Name != side.Collection })
	}
	if side.Collection != "" && len(all) > 0 {
		return all, nil
	}
	req.Name, req.NamedAt = side.Collection, 0
	present, err := x.db.describeDatabase(ctx, "diff", side.Database, req)
	ids, names := map[uint32]bool{}, map[string]bool{}
	for _, d := range all {
		ids[d.Collection.ID], names[d.Collection.Name] = true, true
	}
	return append(all, slices.DeleteFunc(present, func(d api.Descriptor) bool { return ids[d.Collection.ID] || names[d.Collection.Name] })...), err
}

// checkSources fails if a side is the source of the other one at the time of its copy, and has lost a collection of that time.
func checkSources(side DiffSide, source, other map[string]*api.Descriptor) error {
	for key, d := range other {
		b, ok := branchOf(d)
		name := api.InDatabase(b.Source, d.Collection.Name)
		if !ok || b.Source != side.Database || b.At != side.At || !slices.Contains(b.Sources, name) {
			continue
		}
		if then := source[key]; then == nil || Timestamp(then.Collection.CreatedAt) > b.At {
			return refused(api.CodeHistoryExpired, "diff", name, "", "its documents at the time of the copy are no longer in the history "+
				"(compare with its present state: idb diff --branches %s %s)", b.Source, b.Name)
		}
	}
	return nil
}

// omitUncopied removes the collections of a database that the other side, if it is its branch, never had.
func omitUncopied(source map[string]*api.Descriptor, database string, other map[string]*api.Descriptor) {
	for _, d := range other {
		if b, ok := branchOf(d); ok && b.Source == database {
			maps.DeleteFunc(source, func(key string, d *api.Descriptor) bool {
				return other[key] == nil && !slices.Contains(b.Sources, d.Collection.Name)
			})
			return
		}
	}
}

func unionOfKeys[V any](a, b map[string]V) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

func (x *differ) definitions(a, b *api.Descriptor) error {
	old, now := definitionParts(asCopied(a, b)), definitionParts(asCopied(b, a))
	for _, key := range unionOfKeys(old, now) {
		d := now[key]
		if d.New == nil {
			d = old[key]
		}
		d.Collection, d.Old, d.New = b.Collection.Name, old[key].New, now[key].New
		if err := x.emit(d); err != nil {
			return err
		}
	}
	return nil
}

// asCopied omits the definitions that a branch does not copy, if the other side is a branch's copy of d.
func asCopied(d, other *api.Descriptor) *api.Descriptor {
	branch, ok := branchOf(other)
	if !ok || !slices.Contains(branch.Sources, d.Collection.Name) {
		return d
	}
	copied := *d
	copied.Policies = nil
	for _, p := range d.Policies {
		if all, err := reference.Decode(p.Body); p.Kind == api.PolicyReferences && err == nil {
			omitted := func(r Reference) bool { return r.State == reference.Failed || !slices.Contains(branch.Sources, r.To) }
			p.Body = reference.Encode(slices.DeleteFunc(all, omitted))
		}
		if p.Kind != api.PolicyMaterialized && len(p.Body) > 0 {
			copied.Policies = append(copied.Policies, p)
		}
	}
	return &copied
}

// definitionParts has a collection's options, indexes and policies, each as if it were added.
func definitionParts(d *api.Descriptor) map[string]Difference {
	parts := map[string]Difference{}
	add := func(kind, id string, value Raw) { parts[kind+" "+id] = Difference{Kind: kind, ID: id, New: value} }
	add(DiffOptions, "", setFields(d.Collection.Options))
	for i := range d.Indexes {
		x := newIndexInfo(&d.Indexes[i]).Index
		name := x.Name
		if x.Name, x.Version = "", 0; !x.Unbuilt {
			x.Definition = nil // the other fields say the same
		}
		if d.Indexes[i].Failed == "" && !d.Indexes[i].Spec.IsAutomatic() {
			add(DiffIndex, name, setFields(x))
		}
	}
	for _, p := range d.Policies {
		switch p.Kind {
		case api.PolicyBranch:
		case api.PolicyReferences:
			add(p.Kind, "", relativeReferences(p.Body, api.DatabaseOf(d.Collection.Name)))
		default:
			add(p.Kind, "", p.Body)
		}
	}
	return parts
}

// relativeReferences names the targets in a collection's own database without it, as they are in a branch too.
func relativeReferences(body Raw, database string) Raw {
	all, err := reference.Decode(body)
	if err != nil {
		return body // a newer server wrote it
	}
	for i := range all {
		if target := &all[i].To; api.DatabaseOf(*target) == database {
			*target = strings.TrimPrefix(*target, database+".")
		} else {
			*target = api.DatabaseOf(*target) + api.InDatabase("", *target)
		}
	}
	return reference.Encode(all)
}

// setFields encodes the fields of a struct that are not zero, under names that begin in lower case.
func setFields(v any) Raw {
	fields, value := D{}, reflect.ValueOf(v)
	for field, v := range value.Fields() {
		name := strings.ToLower(field.Name[:1]) + field.Name[1:]
		if !field.IsExported() || v.IsZero() || v.Kind() == reflect.Slice && v.Len() == 0 {
			continue
		}
		switch n := v.Interface().(type) {
		case time.Duration:
			fields[name] = n.String()
		case uint64:
			if fields[name] = n; n == RetainForever {
				fields[name] = "forever"
			}
		default:
			fields[name] = n
		}
	}
	raw, _ := doc.Form2.Marshal(fields) // the server has accepted these values
	return raw
}

// scan returns an iterator at its first document. A collection that was dropped since needs the manage permission.
func (x *differ) scan(ctx context.Context, collection string, at Timestamp) *Iterator {
	it := x.db.Collection(collection).Iterator(AtTimestamp(at))
	if !it.Next(ctx) && errors.Is(it.Err(), ErrCollectionNotFound) {
		it.r.dropped = true
		it.Resume()
		it.Next(ctx)
	}
	return it
}

// documents merges two scans.
func (x *differ) documents(ctx context.Context, from, to string) error {
	a, b := x.scan(ctx, from, x.from), x.scan(ctx, to, x.to)
	for {
		old, now := a.Document(), b.Document()
		if err := cmp.Or(a.Err(), b.Err()); err != nil || old == nil && now == nil {
			return err
		}
		d := Difference{Collection: to, Kind: DiffDocument}
		takeOld, takeNew := old != nil && (now == nil || old.ID <= now.ID), now != nil && (old == nil || now.ID <= old.ID)
		if takeOld {
			d.ID, d.Old = old.ID, old.Body()
			a.Next(ctx)
		}
		if takeNew {
			d.ID, d.New = now.ID, now.Body()
			b.Next(ctx)
		}
		if takeOld && takeNew && !bytes.Equal(old.idValue(), now.idValue()) { // as 1 and 1.0, which name the same document
			d.Old, d.New = old.Foreign(), now.Foreign()
		}
		if err := x.emit(d); err != nil {
			return err
		}
	}
}

// idValue returns _id with the type that it was written with.
func (d *Document) idValue() Raw {
	value, ok := doc.BodyID(d.body)
	if !ok {
		value, _ = doc.IDValue(d.ID)
	}
	return value
}
