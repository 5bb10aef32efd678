package mongo

import (
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/catalog"
)

// indexOptions are the fields of an index's definition.
var indexOptions = shapes{
	"key": object, "name": text, "ns": text, "v": whole, "unique": flag, "background": anything, "sparse": flag, "hidden": boolean,
	"expireAfterSeconds": anything, "partialFilterExpression": object, "collation": object, "storageEngine": object, "weights": object | text | array, "default_language": text,
	"language_override": text, "textIndexVersion": whole, "2dsphereIndexVersion": whole, "bits": whole, "min": anything, "max": anything, "wildcardProjection": object,
	"dropDups": anything, "prepareUnique": flag, "clustered": flag, "global": flag,
}

// ignoredOptions have had a meaning once.
var ignoredOptions = []string{"v", "ns", "dropDups"}

// indexKinds are what a field of an index may have instead of a direction.
var indexKinds = []string{"hashed", "text", "2d", "2dsphere", "2dsphere_bucket"}

// wildcardPath stands for all paths.
const wildcardPath = catalog.WildcardPath

// indexSpec is an index's definition on its way to being kept.
type indexSpec struct {
	fields
	key   doc.Raw
	kinds []string // of the key's fields; empty: a direction
	wild  int      // fields that stand for all paths
}

// checkIndex gives an index's definition as it is kept and listed.
func checkIndex(index doc.Raw, lenient bool) (doc.Raw, error) {
	if index.Kind() != doc.KindMap {
		return nil, refuse(codeTypeMismatch, "BSON field 'createIndexes.indexes.0' is the wrong type '%s', expected type 'object'", query.TypeName(index))
	}
	var list []field
	for it := index.Iter(); it.Next(); {
		name := string(it.Key())
		if _, known := indexOptions[name]; !known {
			if lenient {
				continue
			}
			return nil, refuse(197, "The field '%s' is not valid for an index specification. Specification: %s", name, shown(index))
		}
		if isNull(it.Value()) && name != "expireAfterSeconds" && name != "background" && !slices.Contains(ignoredOptions, name) {
			return nil, refuse(codeTypeMismatch, "The field '%s' must not be null. Specification: %s", name, shown(index))
		}
		list = append(list, field{name, it.Value()})
	}
	f, err := checkFields("createIndexes.indexes", list, indexOptions, nil)
	if err != nil {
		return nil, err
	}
	for _, name := range []string{"key", "name"} {
		if !f.has(name) {
			return nil, refuse(codeFailedToParse, "The '%s' field is a required property of an index specification", name)
		}
	}
	s := &indexSpec{fields: f, key: f.get("key")}
	for _, check := range []func() error{s.checkKey, s.checkOptions, s.checkExpiry, s.checkPartial, s.checkText, s.checkProjection} {
		if err := check(); err != nil {
			return nil, err
		}
	}
	return s.kept()
}

func cannot(format string, args ...any) error { return refuse(codeCannotCreateIndex, format, args...) }

// checkKey looks at the fields and their kinds.
func (s *indexSpec) checkKey() error {
	if s.key.Len() == 0 {
		return cannot("Index keys cannot be empty.")
	}
	if s.key.Len() > 32 {
		return refuse(13103, "too many compound keys")
	}
	for it := s.key.Iter(); it.Next(); {
		path, v := string(it.Key()), it.Value()
		kind, isText := v.Str()
		switch {
		case path == "":
			return cannot("Index keys cannot be an empty field.")
		case isNumber(v) && (doc.Compare(v, doc.AppendInt(nil, 0)) == 0 || doc.Compare(v, doc.AppendFloat(nil, math.NaN())) == 0):
			return cannot("Values in the index key pattern cannot be 0.")
		case !isNumber(v) && !isText:
			return cannot("Values in v:2 index key pattern cannot be of type %s. Only numbers > 0, numbers < 0, and strings are allowed.", query.TypeName(v))
		}
		names := strings.Split(path, ".")
		last := len(names) - 1
		wild := names[last] == wildcardPath
		for i, name := range names {
			if name == "" || strings.HasPrefix(name, "$") && !(wild && i == last) && !(i > 0 && query.IsDBRefField(name)) {
				return cannot("Index key contains an illegal field name: field name '%s' has an empty part, or one that starts with '$'.", path)
			}
		}
		switch {
		case wild && isText && kind != "text":
			return cannot("A wildcard index cannot have the kind '%s'", kind)
		case kind == "wildcard":
			return refuse(7246202, "The index type 'wildcard' cannot be given as a value of the key")
		case isText && !slices.Contains(indexKinds, kind):
			return cannot("Unknown index plugin '%s'", kind)
		}
		if wild && !isText {
			s.wild++
		}
		s.kinds = append(s.kinds, kind)
	}
	return nil
}

func (s *indexSpec) is(kind string) bool { return slices.Contains(s.kinds, kind) }

func (s *indexSpec) isUnique() bool { return s.flag("unique") || s.flag("prepareUnique") }

// searches reports whether the index is a text or geospatial one.
func (s *indexSpec) searches() bool {
	return slices.ContainsFunc(s.kinds, func(kind string) bool { return kind != "" && kind != "hashed" })
}

// byID says that the index is that of _id alone.
func (s *indexSpec) byID() bool { return named(s.key, doc.FieldID) && s.key.Len() == 1 }

// checkOptions looks at what goes together.
func (s *indexSpec) checkOptions() error {
	hashed := 0
	for _, kind := range s.kinds {
		if kind == "hashed" {
			hashed++
		}
	}
	name := s.text("name")
	if s.byID() && s.kinds[0] == "" {
		if direction, _ := doc.Field(s.key, doc.FieldID); doc.Compare(direction, doc.AppendInt(nil, 1)) != 0 {
			return refuse(codeBadValue, "The field 'key' for an _id index must be {_id: 1}, but got %s", shown(s.key))
		}
		for _, option := range []string{"hidden", "expireAfterSeconds", "partialFilterExpression", "sparse"} {
			if s.has(option) && (option != "hidden" && option != "sparse" || s.flag(option)) {
				return refuse(197, "The field '%s' is not valid for an _id index specification. Specification: %s", option, shown(s.key))
			}
		}
		if order, _ := collation.New(s.get("collation")); order != nil {
			return refuse(codeBadValue, "The _id index must have the same collation as the collection, which is the simple one")
		}
	} else if name == "_id_" {
		return refuse(codeBadValue, "The index name '_id_' is reserved for the _id index, which must have key pattern {_id: 1}, found key: %s", shown(s.key))
	}
	switch {
	case name == "":
		return cannot("index names cannot be empty")
	case name == "*": // dropIndexes would mean all
		return refuse(codeBadValue, "The index name '*' is not valid.")
	case strings.Contains(name, "\x00"):
		return cannot("index names cannot contain a zero byte")
	case s.isUnique() && s.is("2dsphere_bucket"):
		return cannot("a 2dsphere_bucket index cannot be unique")
	case s.has("expireAfterSeconds") && (s.searches() || hashed > 0):
		return cannot("a text, geospatial or hashed index cannot be a TTL index (create a separate TTL index)")
	case s.flag("clustered"):
		return cannot("the index option clustered is not supported")
	case s.flag("prepareUnique") && s.flag("unique"):
		return cannot("an index cannot have both the options unique and prepareUnique")
	case s.wild > 1:
		return refuse(7246201, "A compound wildcard index can have one wildcard field only")
	case hashed > 1:
		return refuse(31303, "A maximum of one index field is allowed to be hashed but found %d", hashed)
	case hashed > 0 && s.isUnique():
		return refuse(16764, "Currently hashed indexes cannot guarantee uniqueness. Use a regular index.")
	case s.wild > 0 && s.key.Len() > 1 && !s.has("wildcardProjection") && named(s.key, wildcardPath):
		return cannot("A compound wildcard index by all paths needs a wildcardProjection without the other fields")
	case s.has("partialFilterExpression") && s.flag("sparse"):
		return cannot("cannot mix \"partialFilterExpression\" and \"sparse\" options")
	case s.has("weights") && !s.is("text"):
		return cannot("the option \"weights\" is for text indexes only")
	case s.is("text") && s.has("collation") && !simpleCollation(s.get("collation")):
		return cannot("Index type 'text' does not support collation: %s", shown(s.get("collation")))
	}
	if s.wild > 0 {
		for _, option := range []string{"unique", "prepareUnique", "sparse", "expireAfterSeconds"} {
			if s.flag(option) || option == "expireAfterSeconds" && s.has(option) {
				return cannot("Index type 'wildcard' does not support the %s option", option)
			}
		}
		if v := s.get("v"); v != nil && wholeOf(v) < 2 {
			return cannot("Index type 'wildcard' needs the version 2")
		}
	}
	if _, err := collation.New(s.get("collation")); err != nil {
		var bad *collation.Error
		errors.As(err, &bad)
		return refuse(bad.Mongo, "%v", err)
	}
	if v := s.get("collation"); v != nil && v.Len() == 0 {
		return refuse(codeBadValue, "'collation' cannot be an empty object")
	}
	return s.checkFlat()
}

// checkFlat looks at the options of indexes for geometry.
func (s *indexSpec) checkFlat() error {
	bound := func(name string, other float64) float64 {
		if v := s.get(name); v != nil {
			return floatOf(v)
		}
		return other
	}
	geo := s.is("2d") || s.is("2dsphere")
	switch {
	case geo && slices.ContainsFunc(s.kinds, func(kind string) bool { return kind != "" && kind != slices.Max(s.kinds) }), geo && s.wild > 0:
		return cannot("Can't use more than one index plugin for a single index.")
	case s.is("2d") && slices.Contains(s.kinds[1:], "2d"):
		return refuse(map[bool]int32{true: 16800, false: 16801}[s.kinds[0] == "2d"], "a 2d index has one 2d field, which comes first")
	case s.is("2d") && s.has("collation") && !simpleCollation(s.get("collation")):
		return cannot("Index type '2d' does not support collation: %s", shown(s.get("collation")))
	case s.is("2d") && (s.has("min") && !isNumber(s.get("min")) || s.has("max") && !isNumber(s.get("max"))):
		return refuse(codeTypeMismatch, "The fields 'min' and 'max' must be numbers")
	case s.is("2dsphere") && s.has("2dsphereIndexVersion") && (s.number("2dsphereIndexVersion") < 1 || s.number("2dsphereIndexVersion") > 4):
		return cannot("unsupported geo index version { 2dsphereIndexVersion : %d }", s.number("2dsphereIndexVersion"))
	case s.is("2d") && s.has("bits") && (s.number("bits") < 1 || s.number("bits") > 32):
		return refuse(codeInvalidOptions, "bits for hash must be > 0 and <= 32, but %d bits were specified", s.number("bits"))
	case s.is("2d") && bound("min", -180) >= bound("max", 180):
		return refuse(codeInvalidOptions, "region for hash must be valid and have positive area")
	}
	return nil
}

// floatOf is a number's value, near enough to compare it.
func floatOf(v doc.Raw) float64 {
	if f, ok := v.Float(); ok {
		return f
	}
	return float64(wholeOf(v))
}

func simpleCollation(v doc.Raw) bool {
	order, err := collation.New(v)
	return order == nil && err == nil
}

// maxExpiry is how many seconds documents may live.
const maxExpiry = math.MaxInt32

// expiryOf is after how many seconds documents expire.
func expiryOf(v doc.Raw) (int64, bool) {
	if !isNumber(v) || doc.Compare(v, doc.AppendInt(nil, 0)) < 0 || doc.Compare(v, doc.AppendInt(nil, maxExpiry+1)) >= 0 {
		return 0, false // NaN is below all numbers
	}
	var whole int64
	for bit := int64(1) << 30; bit > 0; bit >>= 1 { // without its fraction, whatever its type
		if doc.Compare(doc.AppendInt(nil, whole|bit), v) <= 0 {
			whole |= bit
		}
	}
	return whole, true
}

func (s *indexSpec) checkExpiry() error {
	if !s.named("expireAfterSeconds") {
		return nil
	}
	if _, ok := expiryOf(s.get("expireAfterSeconds")); !ok {
		return cannot("TTL index 'expireAfterSeconds' option must be a number from 0 to %d. Index spec: %s", maxExpiry, shown(s.key))
	}
	if s.key.Len() != 1 {
		return cannot("TTL indexes are single-field indexes, compound indexes do not support TTL. Index spec: %s", shown(s.key))
	}
	return nil
}

// checkPartial looks at the filter of a partial index.
func (s *indexSpec) checkPartial() error {
	filter := s.get("partialFilterExpression")
	if filter == nil {
		return nil
	}
	if err := partialOperators(filter); err != nil {
		return err
	}
	_, err := query.ParseFilter(filter, query.Options{Foreign: true})
	return err
}

func partialOperators(filter doc.Raw) error {
	for it := filter.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		switch {
		case name == "$and" || name == "$or":
			for kids := v.Iter(); kids.Next(); {
				if err := partialOperators(kids.Value()); err != nil {
					return err
				}
			}
			continue
		case name == "$expr":
			return refuse(224, "$expr is not allowed in the filter of a partial index")
		case name == "$text" || name == "$where":
			return refuse(codeBadValue, "%s is not allowed in the filter of a partial index", name)
		case strings.HasPrefix(name, "$"):
			return cannot("Expression not supported in partial index: %s", name)
		case v.Kind() == doc.KindRegex:
			return cannot("Expression not supported in partial index: %s: %s", name, shown(v))
		case v.Kind() != doc.KindMap:
			continue
		}
		for ops := v.Iter(); ops.Next(); {
			op := string(ops.Key())
			if !strings.HasPrefix(op, "$") {
				break
			}
			if !slices.Contains([]string{"$eq", "$gt", "$gte", "$lt", "$lte", "$in", "$type", "$exists"}, op) || op == "$exists" && !truth(ops.Value()) {
				return cannot("Expression not supported in partial index: %s: %s", name, shown(v))
			}
		}
	}
	return nil
}

// checkProjection looks at which paths an index by all of them has.
func (s *indexSpec) checkProjection() error {
	p := s.get("wildcardProjection")
	switch {
	case p == nil:
		return nil
	case s.wild == 0:
		return refuse(codeBadValue, "The field 'wildcardProjection' is only allowed in an 'wildcard' index")
	case !named(s.key, wildcardPath):
		return refuse(codeFailedToParse, "The field 'wildcardProjection' is only allowed when 'key' is {\"$**\": ±1}")
	case p.Len() == 0:
		return refuse(codeFailedToParse, "The 'wildcardProjection' field can't be an empty object")
	}
	var seen []string
	only := -1
	var look func(p doc.Raw, in string) error
	look = func(p doc.Raw, in string) error {
		for it := p.Iter(); it.Next(); {
			path, v := in+string(it.Key()), it.Value()
			if v.Kind() == doc.KindMap {
				if err := look(v, path+"."); err != nil {
					return err
				}
				continue
			}
			if !isNumber(v) && v.Kind() != doc.KindBool {
				return refuse(codeProjectionComputes, "Bad projection specification, cannot use computed fields when parsing a spec in kBanComputedFields mode: %s", shown(p))
			}
			for _, other := range seen {
				if strings.HasPrefix(path, other+".") {
					return refuse(31249, "Path collision at %s", path)
				}
			}
			seen = append(seen, path)
			if path == doc.FieldID {
				continue
			}
			on := 0
			if truth(v) {
				on = 1
			}
			if only >= 0 && on != only {
				return refuse(31254, "Cannot do exclusion on field %s in inclusion projection", path)
			}
			only = on
		}
		return nil
	}
	return look(p, "")
}

// kept is the definition as it is listed: the version first, and options in full.
func (s *indexSpec) kept() (doc.Raw, error) {
	kept := doc.Ordered{{Name: "v", Value: 2}}
	for _, one := range s.list {
		value := any(one.value)
		switch one.name {
		case "hidden", "prepareUnique", "clustered", "global":
			if !truth(one.value) {
				continue
			}
			value = true
		case "unique", "sparse", "background":
			value = truth(one.value)
		case "expireAfterSeconds":
			seconds, _ := expiryOf(one.value)
			value = seconds
		case "collation":
			if simpleCollation(one.value) {
				continue
			}
			value = collation.Whole(one.value)
		}
		if !slices.Contains(ignoredOptions, one.name) {
			kept = append(kept, doc.E{Name: one.name, Value: value})
		}
	}
	if s.is("2dsphere") && !s.has("2dsphereIndexVersion") {
		kept = append(kept, doc.E{Name: "2dsphereIndexVersion", Value: 3})
	}
	definition, err := doc.Form2.Marshal(kept)
	if s.flag("prepareUnique") {
		definition = catalog.WithUniqueness(definition, false, true)
	}
	return definition, err
}

func isGlobal(index doc.Raw) bool { return truth(fieldOf(index, "global")) }

func kindsOf(index doc.Raw) (kinds []string) {
	for it := indexKey(index).Iter(); it.Next(); {
		kind, _ := it.Value().Str()
		kinds = append(kinds, kind)
	}
	return kinds
}
