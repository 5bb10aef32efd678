package validator

import (
	"context"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Bounds of an explanation.
const (
	maxViolations  = 100
	maxPerLocation = 10 // so that one rule of a long array hides no other rule
	maxValueBytes  = 1 << 10
	maxValueDepth  = 20
	maxTextBytes   = 200      // of a path, and of a value in a message
	maxInfoBytes   = 32 << 10 // of the values in errInfo
)

// explanation collects the violations of one document, while its methods build MongoDB's errInfo.
type explanation struct {
	api.Validation
	ctx         context.Context
	whole       doc.Raw // the document with its _id
	perLocation map[string]int
	bytesLeft   int // for values in errInfo
	truncated   bool
}

func (x *explanation) add(v api.Violation, value doc.Raw) {
	if len(x.Violations) == maxViolations || x.perLocation[v.Location] == maxPerLocation {
		x.Omitted++
		return
	}
	if x.perLocation[v.Location]++; len(value) <= maxValueBytes && doc.Depth(value) <= maxValueDepth {
		v.Value = append(v.Value, value...)
	}
	x.Violations = append(x.Violations, v)
}

// fields makes a document of names and values.
func fields(pairs ...any) (d doc.Ordered) {
	for i := 0; i < len(pairs); i += 2 {
		d = append(d, doc.E{Name: pairs[i].(string), Value: pairs[i+1]})
	}
	return d
}

// with adds a value of the document or the schema to a part of errInfo, if it exists and fits.
func (x *explanation) with(d doc.Ordered, name string, v doc.Raw) doc.Ordered {
	if len(v) > x.bytesLeft {
		x.truncated = true
	} else if v != nil {
		d, x.bytesLeft = append(d, doc.E{Name: name, Value: v}), x.bytesLeft-len(v)
	}
	return d
}

// info returns errInfo. If the details are too large or too deep, it has only their operator.
func (x *explanation) info(details doc.Ordered) doc.Raw {
	id, _ := doc.Field(x.whole, doc.FieldID)
	info := fields("failingDocumentId", id, "details", details)
	if x.truncated {
		info = append(info, fields("truncated", true)...)
	}
	raw, err := doc.Form2.Marshal(info)
	if err != nil || len(raw) > 2*maxInfoBytes {
		raw, _ = doc.Form2.Marshal(fields("failingDocumentId", id, "details", details[:1], "truncated", true)) // nil if the ID is too deep
	}
	return raw
}

// one returns the document {name: v}.
func one(name string, v doc.Raw) doc.Raw {
	return append(doc.AppendString(doc.AppendMapHead(nil, 1), name), v...)
}

func clip(text string) string {
	if len(text) <= maxTextBytes {
		return text
	}
	return strings.ToValidUTF8(text[:maxTextBytes], "") + "…"
}

// show returns a part of the schema for a message.
func show(v doc.Raw) string {
	if len(v) > maxValueBytes {
		return "what the schema specifies"
	}
	return clip(string(doc.Form2.AppendJSON(nil, v)))
}
