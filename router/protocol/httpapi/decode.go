package httpapi

import (
	"cmp"
	"context"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"mime"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

const (
	// maxBody is the size of the largest request body: a document of 16 MiB, as Extended JSON.
	maxBody = 48 << 20
	// maxInteger is the largest integer that every JSON parser reads exactly.
	maxInteger = 1<<53 - 1
)

// field is a field of a request or a response. Its struct tags are:
//
//	path:"name"           a wildcard of the path
//	header:"Name"         an optional header
//	body:"name"           the whole body
//	json:"name"           a member of the body; a query parameter if the method has no body or a field is the body
//	json:"name,omitzero"  the same, but optional; so is omitempty
//	choice:"true"         an object has exactly one of its members with this tag
//	enum:"a,b"            the values of a string
//	min:"1" max:"10"      the range of an integer, or of a list's length
//	doc:"…" example:"…"   for the OpenAPI document
type field struct {
	reflect.StructField
	name     string
	in       string // "path", "header", "body" or "json"
	required bool
	choice   bool
	enum     []string
	min, max uint64
}

var fieldCache sync.Map // of []*field, by reflect.Type

// fieldsOf returns the tagged fields of a struct, with those of embedded structs.
func fieldsOf(t reflect.Type) []*field {
	if known, ok := fieldCache.Load(t); ok {
		return known.([]*field)
	}
	var fields []*field
	for _, sf := range reflect.VisibleFields(t) {
		for _, in := range []string{"path", "header", "body", "json"} {
			if tag, ok := sf.Tag.Lookup(in); ok && tag != "-" {
				fields = append(fields, newField(sf, in, tag))
			}
		}
	}
	fieldCache.Store(t, fields)
	return fields
}

func newField(sf reflect.StructField, in, tag string) *field {
	name, _, optional := strings.Cut(tag, ",")
	f := &field{StructField: sf, name: name, in: in, required: !optional && in != "header", choice: sf.Tag.Get("choice") != ""}
	if enum := sf.Tag.Get("enum"); enum != "" {
		f.enum = strings.Split(enum, ",")
	}
	f.min, _ = strconv.ParseUint(sf.Tag.Get("min"), 10, 64)
	if f.max, _ = strconv.ParseUint(sf.Tag.Get("max"), 10, 64); f.max != 0 {
		return f
	}
	t := sf.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch t.Kind() {
	case reflect.Slice:
		f.max = api.MaxItems
	case reflect.Uint32:
		f.max = math.MaxUint32
	default:
		f.max = maxInteger
	}
	return f
}

// requestShape says where the fields of a request struct come from.
type requestShape struct {
	outside []*field // in the path or the headers
	query   []*field
	members []*field // of the body, which is an object
	body    *field   // or the field that is the whole body
}

func newRequestShape(t reflect.Type, hasBody bool) *requestShape {
	s := &requestShape{}
	for _, f := range fieldsOf(t) {
		switch f.in {
		case "json":
			s.members = append(s.members, f)
		case "body":
			s.body = f
		default:
			s.outside = append(s.outside, f)
		}
	}
	if !hasBody || s.body != nil {
		s.query, s.members = s.members, nil
	}
	return s
}

// decodeRequest returns the request of a call.
func decodeRequest[In any](ctx context.Context, c *call, shape *requestShape) (*In, error) {
	in := new(In)
	return in, shape.decode(ctx, c, reflect.ValueOf(in).Elem())
}

// decode fills a request struct. It rejects what the OpenAPI document does not allow, such as unknown fields.
func (s *requestShape) decode(ctx context.Context, c *call, into reflect.Value) error {
	if text := c.r.Header.Get(tokenHeader); text != "" {
		if err := (*timestamp)(&c.token).UnmarshalText([]byte(text)); err != nil {
			return invalid(tokenHeader, err)
		}
	}
	for _, f := range s.outside {
		texts := c.r.Header.Values(f.name)
		if f.in == "path" {
			texts = []string{c.r.PathValue(f.name)}
		}
		if len(texts) == 0 {
			continue
		}
		if err := f.setText(into.FieldByIndex(f.Index), strings.Join(texts, ",")); err != nil {
			return invalid(f.name, err)
		}
	}
	if err := s.decodeQuery(c.r.URL.RawQuery, into); err != nil {
		return err
	}
	if s.body == nil && s.members == nil {
		return nil
	}
	return s.decodeBody(ctx, c, into)
}

func (s *requestShape) decodeQuery(query string, into reflect.Value) error {
	values, err := url.ParseQuery(query)
	if err != nil {
		return invalid("the query string", err)
	}
	for _, f := range s.query {
		switch texts := values[f.name]; {
		case len(texts) > 1:
			err = errRepeated
		case len(texts) == 1:
			err = f.setText(into.FieldByIndex(f.Index), texts[0])
		case f.required:
			err = errMissing
		}
		if err != nil {
			return invalid(f.name, err)
		}
		delete(values, f.name)
	}
	for name := range values {
		return invalid("the query string", unknownField(name, s.query))
	}
	return nil
}

func (s *requestShape) decodeBody(ctx context.Context, c *call, into reflect.Value) error {
	if c.r.ContentLength == 0 && s.body == nil {
		return invalid("the body", decodeMembers(newDecoder(strings.NewReader("{}")), s.members, into))
	}
	if kind, _, _ := mime.ParseMediaType(c.r.Header.Get("Content-Type")); kind != jsonType {
		return withStatus(http.StatusUnsupportedMediaType, badRequest("the body must be JSON (send Content-Type: %s)", jsonType))
	}
	body, err := c.openBody(ctx, maxBody)
	if err != nil {
		return err
	}
	dec := newDecoder(body)
	if s.body != nil {
		err = s.body.decodeJSON(dec, into.FieldByIndex(s.body.Index))
	} else {
		err = decodeMembers(dec, s.members, into)
	}
	if err == nil {
		err = expectEnd(dec)
	}
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return bodyTooLarge(maxBody)
	}
	if read := dec.InputOffset(); read < c.charged {
		c.server.o.Engine.Memory.Messages.Release(c.charged - read)
		c.charged = read
	}
	return invalid("the body", err)
}

var (
	errMissing  = errors.New("is required")
	errRepeated = errors.New("is given twice")
)

func unknownField(name string, known []*field) error {
	names := make([]string, len(known))
	for i, f := range known {
		names[i] = f.name
	}
	return fmt.Errorf("unknown field %.80q (known: %s)", name, cmp.Or(strings.Join(names, ", "), "none"))
}

// invalid names the part of the request that an error is about, and gives the error a code. nil stays nil.
func invalid(where string, err error) error {
	if err == nil {
		return nil
	}
	code := api.CodeBadRequest
	if e, ok := errors.AsType[*api.Error](err); ok {
		code = e.Code
	} else if errors.Is(err, doc.ErrTooDeep) {
		code = api.CodeTooDeep
	} else if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return api.Refuse(code, "%s: %v", where, err)
}

// isText reports whether a URL or a header has a type as plain text, and not as JSON.
func isText(t reflect.Type) bool {
	return t.Kind() == reflect.String || reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

// setText sets a field from a URL or a header.
func (f *field) setText(v reflect.Value, text string) error {
	if isText(v.Type()) {
		return f.setString(v, text)
	}
	dec := newDecoder(strings.NewReader(text))
	return cmp.Or(f.decodeJSON(dec, v), expectEnd(dec))
}

func (f *field) setString(v reflect.Value, text string) error {
	if u, ok := v.Addr().Interface().(encoding.TextUnmarshaler); ok {
		return u.UnmarshalText([]byte(text))
	}
	if f.enum != nil && !slices.Contains(f.enum, text) {
		return fmt.Errorf("expected one of %s", strings.Join(f.enum, ", "))
	}
	v.SetString(text)
	return nil
}

func newDecoder(r io.Reader) *json.Decoder {
	dec := json.NewDecoder(r)
	dec.UseNumber()
	return dec
}

func expectEnd(dec *json.Decoder) error {
	if dec.More() {
		return errors.New("there is more after the JSON value")
	}
	if _, err := dec.Token(); err != io.EOF {
		return err
	}
	return nil
}

// decodeJSON reads the next value into a field. json.Unmarshal would accept null, repeated names and names
// in any case, and lists of any length.
func (f *field) decodeJSON(dec *json.Decoder, v reflect.Value) error {
	if u, ok := v.Addr().Interface().(json.Unmarshaler); ok {
		return dec.Decode(u)
	}
	switch {
	case isText(v.Type()):
		text, err := next[string](dec, "a string")
		if err != nil {
			return err
		}
		return f.setString(v, text)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return f.decodeJSON(dec, v.Elem())
	case v.Kind() == reflect.Struct:
		return decodeMembers(dec, fieldsOf(v.Type()), v)
	case v.Kind() == reflect.Slice:
		return f.decodeList(dec, v)
	case v.Kind() == reflect.Bool:
		b, err := next[bool](dec, "true or false")
		v.SetBool(b)
		return err
	}
	number, err := next[json.Number](dec, "an integer")
	if err != nil {
		return err
	}
	n, err := number.Float64() // exact up to maxInteger
	if err != nil || n != math.Trunc(n) || n < float64(f.min) || n > float64(f.max) {
		return fmt.Errorf("expected an integer from %d to %d", f.min, f.max)
	}
	v.SetUint(uint64(n))
	return nil
}

// next reads a token of one type.
func next[T any](dec *json.Decoder, expected string) (T, error) {
	token, err := dec.Token()
	v, ok := token.(T)
	if err == nil && !ok {
		err = errors.New("expected " + expected)
	}
	return v, err
}

func expectOpening(dec *json.Decoder, opening json.Delim, expected string) error {
	token, err := dec.Token()
	if err == nil && token != opening {
		err = errors.New("expected " + expected)
	}
	return err
}

func (f *field) decodeList(dec *json.Decoder, v reflect.Value) error {
	if err := expectOpening(dec, '[', "an array"); err != nil {
		return err
	}
	element := &field{max: api.MaxItems} // of a nested list
	for i := 0; dec.More(); i++ {
		if uint64(i) == f.max {
			return api.Refuse(api.CodeTooManyItems, "has more than %d items", f.max)
		}
		v.Grow(1)
		v.SetLen(i + 1)
		if err := element.decodeJSON(dec, v.Index(i)); err != nil {
			return fmt.Errorf("item %d: %w", i, err)
		}
	}
	if _, err := dec.Token(); err != nil {
		return err
	}
	if uint64(v.Len()) < f.min {
		return fmt.Errorf("has fewer than %d items", f.min)
	}
	return nil
}

func decodeMembers(dec *json.Decoder, fields []*field, into reflect.Value) error {
	if err := expectOpening(dec, '{', "an object"); err != nil {
		return err
	}
	seen := make([]bool, len(fields))
	for dec.More() {
		name, err := next[string](dec, "a name")
		if err != nil {
			return err
		}
		i := slices.IndexFunc(fields, func(f *field) bool { return f.name == name })
		switch {
		case i < 0:
			return unknownField(name, fields)
		case seen[i]:
			err = errRepeated
		default:
			seen[i] = true
			err = fields[i].decodeJSON(dec, into.FieldByIndex(fields[i].Index))
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if _, err := dec.Token(); err != nil {
		return err
	}
	var choices []string
	chosen := 0
	for i, f := range fields {
		if f.required && !seen[i] {
			return fmt.Errorf("%s: %w", f.name, errMissing)
		}
		if f.choice {
			choices = append(choices, f.name)
		}
		if f.choice && seen[i] {
			chosen++
		}
	}
	if choices != nil && chosen != 1 {
		return fmt.Errorf("expected exactly one of %s", strings.Join(choices, ", "))
	}
	return nil
}
