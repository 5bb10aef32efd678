package catalog

import (
	"github.com/impossibledb/idb/client/doc"
)

// TimeIndex is the name of the index on the time field of a time series. It has the collection's TTL. MongoDB has
// no such index, so its clients do not see it.
const TimeIndex = "_timeseries_"

// TimeField returns the name of the time field in MongoDB's option timeseries.
func TimeField(series doc.Raw) string {
	name, _ := field(series, "timeField").Str()
	return name
}

// TimeIndexOf returns the definition of the TimeIndex for the options of a collection, as listCollections reports
// them. It is nil if they are not those of a time series, or if the time is the _id.
func TimeIndexOf(options doc.Raw) doc.Raw {
	name := TimeField(field(options, "timeseries"))
	if name == "" || name == doc.FieldID {
		return nil
	}
	definition := WithOption(WithOption(nil, "key", WithOption(nil, name, doc.AppendInt(nil, 1))), "name", doc.AppendString(nil, TimeIndex))
	return WithOption(WithOption(definition, "collation", field(options, "collation")), "expireAfterSeconds", field(options, "expireAfterSeconds"))
}
