package mongo

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	keys "github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

// duplicateKey is what MongoDB's clients learn of a value that another document has.
type duplicateKey struct{ pattern, value doc.Raw }

func (d *duplicateKey) write(r *reply) error {
	if err := r.value("keyPattern", d.pattern); err != nil {
		return err
	}
	return r.value("keyValue", d.value)
}

// parseDuplicate returns the other document and the unique index that a duplicate key error names. ok is false for
// any other error, and for that of a unique field.
func parseDuplicate(err error) (holder, index string, ok bool) {
	if !hasCode(err, api.CodeDuplicateValue) {
		return "", "", false
	}
	const of, by = " (unique index ", " is held by "
	text := err.Error()
	from, at := strings.LastIndex(text, by), strings.LastIndex(text, of)
	if from < 0 || at < from {
		return "", "", false
	}
	index, _, _ = strings.Cut(text[at+len(of):], ")")
	return text[from+len(by) : at], index, true
}

// duplicated words that another document has the value of a unique index. document is the one
// that was to be written; nil: it is not known, and the values are those of the other one.
func (c *call) duplicated(ctx context.Context, collection string, document doc.Raw, err error) error {
	holder, name, ok := parseDuplicate(err)
	if !ok {
		return err
	}
	text := err.Error()
	var have []api.IndexInfo
	if described, _ := c.describe(ctx, collection); described != nil {
		have = slices.Clone(described.Indexes)
	} else if stored, exists := c.s.o.Engine.Opts.Placement.View().Collection(collection); exists {
		have = stored.IndexInfos() // the user may only write, but the error names the index and its fields
	} else {
		return err
	}
	for i := range have {
		have[i].Failed = "" // a failed build rejects writes until it is removed
	}
	for _, index := range definitionsOf(have) {
		if catalog.IndexName(indexName(index)) != name {
			continue
		}
		if id, bad := doc.ParseID(holder); bad == nil && name == api.CollatedIDIndex && !auth.IsRedactedID(holder) {
			return duplicateID(collection, doc.AppendString(nil, id))
		}
		other := c.holder(ctx, collection)(holder)
		if document == nil && other == nil { // a policy hides it, so only the message has the value
			e := refuseDuplicate(collection, index, doc.EmptyMap(), nil)
			e.Text = strings.TrimSuffix(e.Text, shellKey(e.duplicate.value)) + text
			return e
		}
		if document == nil {
			document, other = other, nil
		}
		return refuseDuplicate(collection, index, document, other)
	}
	db, short, _ := mongoName(collection)
	return refuse(codeDuplicateKey, "E11000 duplicate key error collection: %s.%s index: %s, which is being dropped: %s", db, short, name, text)
}

// holder gives the documents that errors name; nil: there is none.
func (c *call) holder(ctx context.Context, collection string) func(id string) doc.Raw {
	return func(text string) doc.Raw {
		if id, bad := doc.ParseID(text); bad == nil {
			if d, _ := c.document(ctx, collection, id); d != nil {
				return d.Body
			}
		}
		return nil
	}
}

// duplicateID is the error of a document whose _id exists.
func duplicateID(collection string, id doc.Raw) *Error {
	db, name, _ := mongoName(collection)
	e := refuse(codeDuplicateKey, "E11000 duplicate key error collection: %s.%s index: _id_ dup key: { _id: %s }", db, name, shown(id))
	e.duplicate = &duplicateKey{idKey, append(doc.AppendString(doc.AppendMapHead(nil, 1), doc.FieldID), id...)}
	return e
}

// statementError adds the key to the error of a statement that has met a duplicate.
func (c *call) statementError(ctx context.Context, st *engine.Statement, err error) error {
	holder, index, _ := parseDuplicate(err)
	if hasCode(err, api.CodeAlreadyExists) || index == api.CollatedIDIndex && auth.IsRedactedID(holder) {
		if id := st.NewID(); id != nil {
			return duplicateID(st.Collection, id)
		}
	}
	if st.Insert != nil {
		return c.duplicated(ctx, st.Collection, st.Insert.Body, err)
	}
	return c.duplicated(ctx, st.Collection, nil, err)
}

func refuseDuplicate(in string, index, document, other doc.Raw) *Error {
	order, _ := collation.New(fieldOf(index, "collation")) // it was checked when the index was created
	d := &duplicateKey{indexKey(index), keyValue(indexKey(index), order, document, other)}
	of, collection, _ := mongoName(in)
	return &Error{Code: codeDuplicateKey, duplicate: d,
		Text: "E11000 duplicate key error collection: " + of + "." + collection + " index: " + indexName(index) + " dup key: " + shellKey(d.value)}
}

// refuseUnique words that a unique index cannot be. why ends with the documents that are in its way:
// "… 5 is held by :1 and by :2 (change …)".
func refuseUnique(in string, index doc.Raw, why string, get func(id string) doc.Raw) *Error {
	const by, and = " is held by ", " and by "
	e := refuse(codeDuplicateKey, "%s", why)
	from, second, end := strings.LastIndex(why, by), strings.LastIndex(why, and), strings.LastIndex(why, " (")
	if from >= 0 && from+len(by) <= second && second+len(and) <= end {
		one, two := why[from+len(by):second], why[second+len(and):end]
		if document := get(two); document != nil {
			e = refuseDuplicate(in, index, document, get(one))
			e.Text += " (documents " + strings.TrimPrefix(one, ":") + " and " + strings.TrimPrefix(two, ":") + ")"
		}
	}
	e.Text = "Index build failed: " + e.Text
	return e
}

// shellKey writes values as MongoDB's errors do: { email: "a@x.org" }. Programs look for that.
func shellKey(values doc.Raw) string {
	var parts []string
	for it := values.Iter(); it.Next(); {
		parts = append(parts, string(it.Key())+": "+shown(it.Value()))
	}
	return "{ " + strings.Join(parts, ", ") + " }"
}

// keyValue is what a document has in an index's fields: of an array the first element that the
// other document has too, by the index's collation (nil: none).
func keyValue(key doc.Raw, order *collation.Order, document, other doc.Raw) doc.Raw {
	var out doc.Ordered
	shared := sharedKey(key, document, other)
	for it := key.Iter(); it.Next(); {
		path := string(it.Key())
		inKey, rest, err := doc.DecodeOrderedKey(shared)
		if shared = rest; err != nil {
			inKey = doc.AppendNull(nil)
		}
		v, ok := doc.Get(document, path)
		if !ok { // it is missing, or inside an array
			v = inKey
		}
		if v.Kind() == doc.KindArray && v.Len() > 0 {
			with, _ := doc.Get(other, path)
			v = sharedElement(v, with, order)
		}
		out = append(out, doc.E{Name: path, Value: v})
	}
	raw, err := doc.Form2.Marshal(out)
	if err != nil {
		return doc.EmptyMap()
	}
	return raw
}

// sharedKey is an index key that two documents have, or else the first one of document.
func sharedKey(key, document, other doc.Raw) []byte {
	spec := api.IndexSpec{Version: keys.Version}
	for it := key.Iter(); it.Next(); {
		spec.Fields = append(spec.Fields, api.IndexField{Path: keys.QueryPath(string(it.Key()))})
	}
	var mine, others keys.Keys
	x, err := keys.New(&spec)
	if err != nil || !x.Values(&mine, "", document) || len(mine.List()) == 0 {
		return nil
	}
	x.Values(&others, "", other)
	for _, k := range mine.List() {
		if _, both := slices.BinarySearchFunc(others.List(), k, bytes.Compare); both {
			return k
		}
	}
	return mine.List()[0]
}

// sharedElement returns the first element of an array that with is or has, or else its first one.
func sharedElement(array, with doc.Raw, order *collation.Order) doc.Raw {
	all, others := pipeline.Elements(array), []doc.Raw{with}
	if with.Kind() == doc.KindArray || len(with) == 0 {
		others = pipeline.Elements(with)
	}
	keyOf := func(v doc.Raw) string {
		if order != nil {
			v = order.Append(nil, v)
		}
		return string(doc.AppendOrderedKey(nil, v))
	}
	held := map[string]bool{}
	for _, v := range others {
		held[keyOf(v)] = true
	}
	shared := slices.IndexFunc(all, func(v doc.Raw) bool { return held[keyOf(v)] })
	return all[max(shared, 0)]
}
