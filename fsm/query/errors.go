package query

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// Error is the rejection of a query. Its code is one of
//
//	CodeBadQuery     the query is invalid for any document
//	CodeQueryFailed  it failed on a document that it examined
//	CodeNotLive      its result cannot be kept up to date (Options.Deterministic)
//
// or, for an update whose result cannot be stored, CodeDocumentTooLarge or CodeTooDeep.
type Error struct {
	Code api.Code
	// Mongo is the number that MongoDB gives the same error; 0 if it has none.
	Mongo int32
	Path  string // where in the query, such as `$and[1].age.$gt`; empty: the query itself
	Text  string
}

// Error is the path, if there is one, and the text.
func (e *Error) Error() string {
	if e.Path == "" {
		return e.Text
	}
	return e.Path + ": " + e.Text
}

// WithMongoCode returns an *Error with another code of MongoDB's. It returns other errors, and nil, unchanged.
func WithMongoCode(err error, code int32) error {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	return &Error{Code: e.Code, Mongo: code, Path: e.Path, Text: e.Text}
}

var variableSyntax = regexp.MustCompile(`^[a-zA-Z[:^ascii:]][\w[:^ascii:]]*$`)

// variableCode returns the code of an error about a variable. MongoDB reports a malformed name first.
func variableCode(name string, code int32) int32 {
	if !variableSyntax.MatchString(name) {
		return codeFailedToParse
	}
	return code
}

// MongoDB's codes that many errors share.
const (
	codeBadValue         = 2
	codeFailedToParse    = 9
	codeTypeMismatch     = 14
	codeOverflow         = 15
	codeConversionFailed = 241
	codeUnknownOperator  = 168
	codeMemory           = 146
)

// queryPath is the parser's position in a query, for error messages. It is linked from the innermost name outward.
type queryPath struct {
	up    *queryPath
	name  string
	index int // of an array's element, if name is empty
}

func (p *queryPath) field(name string) *queryPath { return &queryPath{up: p, name: name} }
func (p *queryPath) element(i int) *queryPath     { return &queryPath{up: p, index: i} }

func (p *queryPath) String() string {
	if p == nil {
		return ""
	}
	const most = 200
	before := p.up.String()
	switch {
	case len(before) > most:
		return before
	case p.name == "" && p.up != nil:
		return before + "[" + strconv.Itoa(p.index) + "]"
	}
	name := p.name
	if len(name) > most {
		name = strings.ToValidUTF8(name[:most], "") + "…"
	}
	if before != "" {
		return before + "." + name
	}
	return name
}

func (p *queryPath) bad(mongo int32, format string, args ...any) *Error {
	return &Error{Code: api.CodeBadQuery, Mongo: mongo, Path: p.String(), Text: fmt.Sprintf(format, args...)}
}

func (p *queryPath) failed(mongo int32, format string, args ...any) *Error {
	return &Error{Code: api.CodeQueryFailed, Mongo: mongo, Path: p.String(), Text: fmt.Sprintf(format, args...)}
}

// withoutJavaScript has the alternatives to the operators that run JavaScript.
var withoutJavaScript = map[string]string{
	"$where":       "$expr with aggregation operators",
	"$function":    "aggregation operators such as $switch, $map and $reduce, or a plugin's function",
	"$accumulator": "built-in accumulators, or $push and then $reduce",
}

// unknown is the error for an operator that does not exist here. what names its kind.
func (p *queryPath) unknown(code int32, name, what string) error {
	if instead := withoutJavaScript[name]; instead != "" {
		return p.bad(code, "%s is not supported, because server-side JavaScript is not (use %s)", name, instead)
	}
	return p.bad(code, "%s is no %s that is supported", clip(name), what)
}
