package api

import (
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Kinds of policies.
const (
	// PolicySchema is a collection's validator. Its body has jsonSchema (JSON Schema 2020-12) or validator
	// (a filter), and optionally validationLevel and validationAction.
	PolicySchema = "schema"
	// PolicyReferences has the references of a collection to others. Package reference defines its body.
	PolicyReferences = "references"
	// PolicyCascades names the references whose actions observe the collection's access policy. Package reference
	// defines its body. Released clients could not read a new option of PolicyReferences.
	PolicyCascades = "cascades"
	// PolicyAccess has the row and field rules of each role. docs/policies.md defines its body.
	PolicyAccess = "access"
	// PolicyCollation is a collection's default collation. It cannot be changed or removed.
	PolicyCollation = "collation"
	// PolicyTimeSeries is MongoDB's option timeseries. Every document needs a date in its timeField.
	PolicyTimeSeries = "timeseries"
	// PolicyMongoOptions has the options of a MongoDB collection that are only listed, such as clusteredIndex.
	PolicyMongoOptions = "mongodb"
)

// CollatedIDIndex is the unique index of the string IDs of a collection with a default collation.
const CollatedIDIndex = "_id_"

// MaxPolicyBytes bounds the body of a policy.
const MaxPolicyBytes = 256 << 10

// Policy is one version of a rule that all writes of a collection observe. A collection has at most one
// policy of each kind.
type Policy struct {
	Kind    string
	Version uint64 // counts the changes of this kind in this collection, from 1
	Time    uint64 // of the change
	Body    []byte // a document in canonical bytes; empty: this version removed the policy
}

// PolicyChange sets or removes a policy. Setting the current body again changes nothing.
type PolicyChange struct {
	Kind string
	Body []byte // empty: remove it
	// Conditional requires that the policy is at IfVersion, or does not exist if that is 0.
	Conditional bool
	IfVersion   uint64
}

// FindPolicy returns the policy of a kind, or nil.
func FindPolicy(all []Policy, kind string) *Policy {
	for i := range all {
		if all[i].Kind == kind {
			return &all[i]
		}
	}
	return nil
}

// Policy returns the current policy of a kind, or nil.
func (d *Descriptor) Policy(kind string) *Policy { return FindPolicy(d.Policies, kind) }

// Validation says why a document does not satisfy a schema.
type Validation struct {
	ID         string `wire:"id"` // of the document
	Violations []Violation
	Omitted    uint32 // how many more violations there are
	Info       []byte // MongoDB's errInfo, in canonical bytes
}

// Violation is one rule that a document fails.
type Violation struct {
	Path     string // of the value, as in "address.lines.0"; empty: the document itself
	Rule     string // the keyword or query operator, as in "minimum"
	Location string // of the rule in the schema, as a JSON Pointer: "/properties/age/minimum"
	Message  string // what the rule requires, as in "must be at least 0"
	Value    []byte // in canonical bytes; empty if it is missing or large, or if the user may not read it
}

// SchemaViolated begins the message of a Validation.
const SchemaViolated = "the document violates the schema"

// String describes the first violations.
func (v *Validation) String() string {
	const most = 10
	var parts []string
	for i := range v.Violations[:min(len(v.Violations), most)] {
		parts = append(parts, v.Violations[i].String())
	}
	if more := len(v.Violations) - len(parts) + int(v.Omitted); more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}
	return SchemaViolated + ": " + strings.Join(parts, "; ")
}

// String returns the path, the requirement, the value and the rule: "age must be at least 0, but is -1 (minimum)".
func (v *Violation) String() string {
	subject, value := v.Path, ""
	if subject == "" {
		subject = "the document"
	} else if len(v.Value) > 0 {
		if value = string(doc.Form2.AppendJSON(nil, v.Value)); len(value) > 80 {
			value = strings.ToValidUTF8(value[:80], "") + "…"
		}
		value = ", but is " + value
	}
	if strings.ContainsFunc(v.Path, func(r rune) bool { return r <= ' ' || r >= 0x7f && r < 0xa0 }) {
		subject = fmt.Sprintf("%q", subject)
	}
	return fmt.Sprintf("%s %s%s (%s)", subject, v.Message, value, v.Rule)
}
