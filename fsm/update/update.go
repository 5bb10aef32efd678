package update

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// Limits that keep the cost of an update proportional to its size and the document's. Parse returns CodeBadUpdate if
// one is exceeded, except for maxPadding, which depends on the document.
const (
	maxPathParts  = 128    // names in one path
	maxSortFields = 8      // in one $sort
	maxConditions = 32     // in one $pull
	maxPadding    = 10_000 // nulls between an array's end and the index that is set
)

// Error is the rejection of an update. Its code is one of
//
//	CodeBadUpdate         the operators are invalid for any document
//	CodeUpdateFailed      they do not fit this document
//	CodeDocumentTooLarge  the result has too many bytes
//	CodeTooDeep           the result is nested too deep
type Error struct {
	Code api.Code
	Op   string // "$inc"; empty if the error is of no single operator
	Path string // the field; empty if the error is of no single field
	Text string
}

// Error is operator, path and text: `$inc "views": the field is a string, …`.
func (e *Error) Error() string {
	var sb strings.Builder
	sb.WriteString(e.Op)
	if e.Path != "" {
		if sb.Len() > 0 {
			sb.WriteByte(' ')
		}
		sb.WriteString(quote(e.Path))
	}
	if sb.Len() > 0 {
		sb.WriteString(": ")
	}
	sb.WriteString(e.Text)
	return sb.String()
}

// shown returns a stored path as users write it.
func shown(path []byte) string {
	if first := name(path, 0); isSystemField(first) {
		return "$" + string(path)
	}
	return string(path)
}

// isSystemField reports whether a name is that of a system field other than _id. A document's own field of that name
// is written and shown with a "$" prefix.
func isSystemField(name []byte) bool {
	return string(name) == doc.FieldVersion || string(name) == doc.FieldCreatedAt || string(name) == doc.FieldUpdatedAt
}

func quote(s string) string {
	const most = 200
	if len(s) > most {
		s = strings.ToValidUTF8(s[:most], "") + "…"
	}
	return strconv.Quote(s)
}

func bad(op, path, format string, args ...any) *Error {
	return &Error{Code: api.CodeBadUpdate, Op: op, Path: path, Text: fmt.Sprintf(format, args...)}
}

// Update is a parsed update. It is read only and safe for concurrent use; it
// refers to the bytes it was parsed from.
//
// Invariant: actions are in order of paths, component by component, and no
// path is another or lies inside another.
type Update struct {
	form    doc.Form // that results may have
	actions []action
	renames int       // how many $renames there are
	inline  [2]action // backing array of a short list of actions
}

// action is one operator on one path.
type action struct {
	path  []byte // as it is stored: the field that is shown as $_version is _version
	op    operator
	value doc.Raw // operand, if the operator has one
	depth int     // nesting of the operand
	other []byte  // $rename: the path at the other end
	push  *pushSpec
	pull  *matcher

	mongoTime bool // $currentDate makes MongoDB's internal timestamp
}

// operator is what to do at a path.
type operator uint8

const (
	opSet operator = iota + 1
	opSetOnInsert
	opUnset
	opInc
	opMul
	opMin
	opMax
	opRenameFrom
	opRenameTo
	opPush
	opPull
	opAddToSet
	opPop
	opCurrentDate
)

const operatorList = "$addToSet, $currentDate, $inc, $max, $min, $mul, $pop, $pull, $push, $rename, $set, $setOnInsert, $unset"

// operatorNames are the names that a user writes. $rename is parsed into its two ends.
var operatorNames = [...]string{
	opSet:         "$set",
	opSetOnInsert: "$setOnInsert",
	opUnset:       "$unset",
	opInc:         "$inc",
	opMul:         "$mul",
	opMin:         "$min",
	opMax:         "$max",
	opRenameFrom:  "$rename",
	opRenameTo:    "$rename",
	opPush:        "$push",
	opPull:        "$pull",
	opAddToSet:    "$addToSet",
	opPop:         "$pop",
	opCurrentDate: "$currentDate",
}

func (o operator) String() string { return operatorNames[o] }

// UsesTime reports whether the result depends on the time that is passed to Apply.
func (u *Update) UsesTime() bool {
	return slices.ContainsFunc(u.actions, func(a action) bool { return a.op == opCurrentDate })
}

// Paths lists the paths that the update may change, in order, as they are stored.
func (u *Update) Paths() []string {
	paths := make([]string, len(u.actions))
	for i := range u.actions {
		paths[i] = string(u.actions[i].path)
	}
	return paths
}
