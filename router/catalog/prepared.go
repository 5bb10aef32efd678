package catalog

import "github.com/impossibledb/idb/client/doc"

// An index with MongoDB's option prepareUnique is a unique index. Its stored definition has both options, so every
// copy enforces it. MongoDB allows only one of them.

// IsPrepared reports whether a stored definition is that of such an index.
func IsPrepared(definition doc.Raw) bool {
	return isSet(definition, "prepareUnique") && isSet(definition, "unique")
}

// WithUniqueness returns a stored definition with other values of both options.
func WithUniqueness(definition doc.Raw, unique, prepared bool) doc.Raw {
	return withFlag(withFlag(definition, "prepareUnique", prepared), "unique", unique || prepared)
}

// WithoutImpliedUnique returns a stored definition as MongoDB accepts it.
func WithoutImpliedUnique(definition doc.Raw) doc.Raw {
	if IsPrepared(definition) {
		return WithOption(definition, "unique", nil)
	}
	return definition
}
