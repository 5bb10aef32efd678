package noninterference

import (
	"bytes"
	"fmt"
	"reflect"
	"regexp"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// treatment is how a field of a message is compared. The default is as it is, so a new field cannot be overlooked.
type treatment int

const (
	ignored treatment = iota + 1 // a clock, or a random ID
	present                      // a version or a timestamp: only whether it is zero
	opaque                       // a cursor or a token: only whether it is empty; it must not name a hidden document
)

var treatments = map[string]treatment{
	"Now": ignored, "Time": ignored, "To": ignored, "ReadVersion": ignored, "WaitMicros": ignored, "Micros": ignored, "Born": ignored,
	"Version": present, "CreatedAt": present, "UpdatedAt": present, "Timestamp": present,
	"Cursor": opaque, "Place": opaque, "From": opaque, "Until": opaque, "Token": opaque,
}

// incidental matches versions, timestamps, transaction IDs and random temporary names in documents and error messages.
var incidental = regexp.MustCompile(`"_version":\d+|"_(created|updated)At":("[^"]*"|\{[^}]*\})|\d{4}-\d\d-\d\dT[\d:.]+Z|version (is )?\d+|` +
	`transaction [0-9a-f-]{8,}|system\.tmp\.out\.[\w.]+`)

// observe records all that the user can see of a response.
func (x *trial) observe(v any) {
	x.render(&x.observed, reflect.ValueOf(v))
	x.observed.WriteByte('\n')
}

func (x *trial) checkOpaque(token []byte) {
	if bytes.Contains(token, []byte(hiddenPrefix)) {
		x.t.Errorf("a cursor, a token or an error names a hidden document: %q", token)
	}
}

// isRace reports whether an error is about the first visible document on which any shard group has failed. With
// one group, the whole error is compared.
func (x *trial) isRace(e *api.Error) bool {
	return len(x.Groups) > 1 && (e.Code == api.CodeQueryFailed || e.Code == api.CodeUpdateFailed)
}

func (x *trial) render(b *bytes.Buffer, v reflect.Value) {
	switch v.Kind() {
	case reflect.Invalid:
	case reflect.Pointer, reflect.Interface:
		if err, ok := v.Interface().(error); ok && !v.IsNil() && api.CodeOf(err) == api.CodeInternal {
			fmt.Fprintf(b, "%q", err) // the fields of other errors may be unexported
		}
		if e, ok := v.Interface().(*api.Error); ok && e != nil && x.isRace(e) {
			x.checkOpaque([]byte(e.Message))
			fmt.Fprint(b, e.Code)
			return
		}
		x.render(b, v.Elem())
	case reflect.Struct:
		if v.Type() != reflect.TypeFor[api.RequestID]() {
			x.renderStruct(b, v)
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			b.Write(doc.Form2.AppendJSON(nil, v.Bytes()))
			return
		}
		for i := range v.Len() {
			x.render(b, v.Index(i))
		}
	default:
		fmt.Fprint(b, v)
	}
}

func (x *trial) renderStruct(b *bytes.Buffer, v reflect.Value) {
	b.WriteString("(")
	for f, value := range v.Fields() {
		how := treatments[f.Name]
		if f.Name == "Cost" && !x.withholdsCosts() {
			how = ignored
		}
		if !f.IsExported() || value.IsZero() || value.Kind() == reflect.Slice && value.Len() == 0 || how == ignored {
			continue
		}
		start := b.Len()
		fmt.Fprintf(b, "%s=", f.Name)
		if how == opaque && value.Kind() == reflect.Slice {
			x.checkOpaque(value.Bytes())
		} else if how != present {
			x.render(b, value)
		}
		if bytes.HasSuffix(b.Bytes(), []byte("=()")) {
			b.Truncate(start)
			continue
		}
		x.found = x.found || isResult(f.Name, value)
		b.WriteString(" ")
	}
	b.WriteString(")")
}

// isResult reports whether a field that is not zero shows that a request has found or written something.
func isResult(name string, v reflect.Value) bool {
	switch name {
	case "Values", "Results":
		return v.Type().Elem().Kind() == reflect.Uint8 && doc.Raw(v.Bytes()).Len() > 0
	case "Body", "Count", "Matched", "CreatedAt":
		return true
	}
	return false
}

// clone copies a part of a response, whose memory the server may reuse.
func clone(t *testing.T, m api.Message) api.Message {
	own := reflect.New(reflect.TypeOf(m).Elem()).Interface().(api.Message)
	if err := api.Decode(api.Append(nil, m), own); err != nil {
		t.Fatal(err)
	}
	return own
}

// excerpt returns the part of a long observation around its first difference from another.
func excerpt(text, other []byte) []byte {
	at := 0
	for at < min(len(text), len(other)) && text[at] == other[at] {
		at++
	}
	return text[max(0, at-200):min(len(text), at+400)]
}
