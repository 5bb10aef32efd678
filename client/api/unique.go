package api

// KindUniqueValues lets a transaction detect a duplicate value before its commit.
const KindUniqueValues Kind = 53 // UniqueValuesRequest → UniqueValuesReply: which documents hold the unique values of others

// UniqueValuesRequest has documents as a transaction would write them.
type UniqueValuesRequest struct {
	Collection string
	Docs       []Document `wire:"items"`
}

// UniqueValuesReply has the unique values of the documents, in their order.
type UniqueValuesReply struct {
	Values []UniqueValue `wire:"items"`
}

// UniqueValue is a value of a unique field or index.
type UniqueValue struct {
	Doc   uint32 // the position of its document in the request
	Key   string // the same for equal values of one constraint
	Text  string // the fields and their values, for messages
	Index string // empty for a unique field
	// Error is what a commit would return, because another stored document holds the value; nil if none does.
	Error  *Error
	Holder string `wire:"id"` // that document; empty if the user may not read it
	Since  uint64 // when it took the value
}

// Duplicate returns the error for a document whose value another one holds. Both are named as in messages.
func (v *UniqueValue) Duplicate(document, holder string) *Error {
	e := Refuse(CodeDuplicateValue, "%s: %s is held by %s", document, v.Text, holder)
	if v.Index != "" {
		e.Message += " (unique index " + v.Index + ")"
	}
	return e
}
