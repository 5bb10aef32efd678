package collation

import "github.com/impossibledb/idb/client/doc"

// Whole returns a collation with all its options, as MongoDB lists it. What leaves idb must have this form, because
// MongoDB takes omitted options from the locale. An omitted or the simple collation is returned unchanged.
func Whole(raw doc.Raw) doc.Raw {
	locale, _ := doc.Field(raw, "locale")
	if name, _ := locale.Str(); Omitted(raw) || name == "simple" {
		return raw
	}
	all := doc.Ordered{
		{Name: "locale", Value: ""},
		{Name: "caseLevel", Value: false},
		{Name: "caseFirst", Value: caseOff},
		{Name: "strength", Value: 3},
		{Name: "numericOrdering", Value: false},
		{Name: "alternate", Value: "non-ignorable"},
		{Name: "maxVariable", Value: "punct"},
		{Name: "normalization", Value: false},
		{Name: "backwards", Value: false},
	}
	for i := range all {
		if given, ok := doc.Field(raw, all[i].Name); ok && !given.IsNull() {
			all[i].Value = plainValue(given)
		}
	}
	whole, err := doc.Form2.Marshal(append(all, doc.E{Name: "version", Value: "57.1"}))
	if err != nil { // its user rejects it
		return raw
	}
	return whole
}

// plainValue returns a strength of any numeric type as an integer, and another value unchanged.
func plainValue(v doc.Raw) any {
	for strength := int64(1); strength <= 5; strength++ {
		if doc.Compare(v, doc.AppendInt(nil, strength)) == 0 {
			return strength
		}
	}
	return v
}
