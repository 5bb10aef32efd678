package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// schema is the protocol as the Go declarations define it. Its exported fields are schema.json.
type schema struct {
	Kinds     []kind
	Codes     []code
	Constants []namedValue
	Messages  []*message

	pkg     *types.Package
	msgpack []string // messages that also implement the custom coders of vmihailenco/msgpack
}

type kind struct {
	Number  uint64 `json:"number"`
	Name    string `json:"name"`
	Request string `json:"request,omitempty"`
	Reply   string `json:"reply,omitempty"`
	Stream  bool   `json:"stream,omitempty"`
	Peer    bool   `json:"peer,omitempty"`

	ident string
}

type code struct {
	Number uint64 `json:"number"`
	Name   string `json:"name"`

	ident string
}

type namedValue struct {
	Name  string `json:"name"`
	Type  string `json:"type,omitempty"`
	Value any    `json:"value"`
}

type message struct {
	name   string
	fields []field
}

// field is one position in a message's array. For a list, Type describes the entries.
type field struct {
	Name     string `json:"name"`
	Type     string `json:"type"`           // a scalar, or the name of a message
	Enum     string `json:"enum,omitempty"` // the type of the constants that name its values
	Size     int64  `json:"size,omitempty"` // of fixed-length bytes
	List     bool   `json:"list,omitempty"`
	MaxItems uint64 `json:"maxItems,omitempty"`
	Nullable bool   `json:"nullable,omitempty"`
	Optional bool   `json:"optional,omitempty"`
	Inline   bool   `json:"inline,omitempty"`

	limit                           string // the constant behind MaxItems
	message, pointer, shared, reuse bool
}

var signature = regexp.MustCompile(`^(\w+)[^→:;]* → (stream of )?(\w+)`)

// load reads the schema from the hand-written files in dir.
func load(dir string) (*schema, error) {
	paths, _ := filepath.Glob(filepath.Join(dir, "*.go"))
	fset := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") || strings.HasSuffix(path, "_gen.go") {
			continue
		}
		f, err := parser.ParseFile(fset, path, nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("no Go files in %s", dir)
	}
	// Type errors are expected: imports and the generated declarations are missing.
	config := types.Config{IgnoreFuncBodies: true, Error: func(error) {}}
	s := new(schema)
	s.pkg, _ = config.Check(dir, fset, files, nil)

	skipped, comments := map[string]bool{}, map[string]string{}
	for _, f := range files {
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.Comment:
				if names, ok := strings.CutPrefix(n.Text, "//wire:msgpack "); ok {
					s.msgpack = append(s.msgpack, strings.Fields(names)...)
				}
			case *ast.GenDecl:
				if n.Tok == token.TYPE && n.Doc != nil && n.Doc.List[len(n.Doc.List)-1].Text == "//wire:skip" {
					skipped[n.Specs[0].(*ast.TypeSpec).Name.Name] = true
				}
			case *ast.ValueSpec:
				comments[n.Names[0].Name] = n.Comment.Text()
			}
			return true
		})
	}

	var errs []error
	for _, name := range s.pkg.Scope().Names() {
		object := s.pkg.Scope().Lookup(name)
		if !object.Exported() || skipped[name] {
			continue
		}
		switch object := object.(type) {
		case *types.Const:
			s.addConstant(object, comments[name])
		case *types.TypeName:
			if fields, ok := object.Type().Underlying().(*types.Struct); ok && !object.IsAlias() {
				errs = append(errs, s.addMessage(name, fields))
			}
		}
	}
	slices.SortStableFunc(s.Kinds, func(a, b kind) int { return cmp.Compare(a.Number, b.Number) })
	slices.SortFunc(s.Codes, func(a, b code) int { return cmp.Compare(a.Number, b.Number) })
	for i, k := range s.Kinds {
		if i > 0 && s.Kinds[i-1].Number == k.Number {
			errs = append(errs, fmt.Errorf("%s: the number %d is taken", k.ident, k.Number))
		}
		if !k.Peer && !signature.MatchString(comments[k.ident]) {
			errs = append(errs, fmt.Errorf(`%s: the comment must begin with "Request → Reply"`, k.ident))
		}
		for _, name := range []string{k.Request, k.Reply} {
			if name != "" && s.message(name) == nil {
				errs = append(errs, fmt.Errorf("%s: %s is not a message", k.ident, name))
			}
		}
	}
	return s, errors.Join(errs...)
}

func (s *schema) message(name string) *message {
	for _, m := range s.Messages {
		if m.name == name {
			return m
		}
	}
	return nil
}

// number is the value of an integer constant of the package.
func (s *schema) number(name string) uint64 {
	n, _ := constant.Uint64Val(s.pkg.Scope().Lookup(name).(*types.Const).Val())
	return n
}

func (s *schema) addConstant(c *types.Const, comment string) {
	switch typ := typeName(c.Type()); typ {
	case "Kind":
		k := kind{Number: s.number(c.Name()), Name: words(strings.TrimPrefix(c.Name(), typ), "_"), ident: c.Name()}
		k.Peer = k.Number >= s.number("firstPeerKind") && k.Number <= s.number("lastPeerKind")
		if m := signature.FindStringSubmatch(comment); m != nil {
			k.Request, k.Stream, k.Reply = strings.TrimPrefix(m[1], "empty"), m[2] != "", strings.TrimPrefix(m[3], "empty")
		}
		s.Kinds = append(s.Kinds, k)
	case "Code":
		s.Codes = append(s.Codes, code{s.number(c.Name()), words(strings.TrimPrefix(c.Name(), typ), "_"), c.Name()})
	default:
		s.Constants = append(s.Constants, namedValue{c.Name(), typ, constant.Val(c.Val())})
	}
}

func (s *schema) addMessage(name string, fields *types.Struct) error {
	m := &message{name: name}
	for i := range fields.NumFields() {
		f, err := s.parseField(fields.Field(i), reflect.StructTag(fields.Tag(i)).Get("wire"))
		switch {
		case err != nil:
			return fmt.Errorf("%s.%s: %w", name, f.Name, err)
		case i > 0 && m.fields[i-1].Optional && !f.Optional:
			return fmt.Errorf("%s.%s: follows an optional field, so it must be optional too", name, f.Name)
		case f.Inline && fields.NumFields() > 1:
			return fmt.Errorf("%s.%s: an inline field must be the only one", name, f.Name)
		}
		m.fields = append(m.fields, f)
	}
	s.Messages = append(s.Messages, m)
	return nil
}

func (s *schema) parseField(v *types.Var, tag string) (field, error) {
	f, t := field{Name: v.Name()}, v.Type()
	if list, ok := t.Underlying().(*types.Slice); ok && !isByte(list.Elem()) {
		f.List, f.limit, t = true, "maxListed", list.Elem()
	}
	if pointer, ok := t.(*types.Pointer); ok {
		f.pointer, f.Nullable, t = true, true, pointer.Elem()
	}
	switch u := t.Underlying().(type) {
	case *types.Struct:
		f.Type, f.message = typeName(t), true
	case *types.Slice:
		if isByte(u.Elem()) {
			f.Type = "bytes"
		}
	case *types.Array:
		if isByte(u.Elem()) {
			f.Type, f.Size = "bytes", u.Len()
		}
	case *types.Basic:
		if name := types.Typ[u.Kind()].Name(); appenders[name] != "" {
			f.Type, f.Enum = name, typeName(t)
		}
	}
	if f.Type == "" || f.pointer && !f.message {
		return f, fmt.Errorf("the type %s has no encoding", v.Type())
	}
	for option := range strings.FieldsFuncSeq(tag, func(r rune) bool { return r == ',' }) {
		switch bytes := f.Type == "bytes" && f.Size == 0; {
		case option == "id" && f.Type == "string", option == "document" && bytes:
			f.Type = option
		case option == "shared" && (bytes || f.Type == "string" || f.Type == "id"):
			f.shared = true
		case option == "items" && f.List:
			f.limit = "MaxItems"
		case option == "txitems" && f.List:
			f.limit = "MaxTxItems"
		case option == "catalog" && f.List:
			f.limit = "maxCatalogItems"
		case option == "reuse" && f.List:
			f.reuse = true
		case option == "nullable" && f.message:
			f.Nullable = true
		case option == "optional":
			f.Optional = true
		case option == "inline":
			f.Inline = true
		default:
			return f, fmt.Errorf("the option %q is unknown, or does not apply to %s", option, v.Type())
		}
	}
	if f.List {
		f.MaxItems = s.number(f.limit)
	}
	return f, nil
}

func isByte(t types.Type) bool { return types.Identical(t, types.Typ[types.Byte]) }

// typeName is the name of a declared type, and empty for other types.
func typeName(t types.Type) string {
	if named, ok := types.Unalias(t).(*types.Named); ok {
		return named.Obj().Name()
	}
	return ""
}

var wordStart = regexp.MustCompile(`([a-z0-9])([A-Z])`)

// words splits an identifier: "BadID" becomes "bad_id".
func words(ident, separator string) string {
	return strings.ToLower(wordStart.ReplaceAllString(ident, "${1}"+separator+"${2}"))
}

// json renders the schema with one kind, code, constant or field on each line, for readable diffs.
func (s *schema) json() []byte {
	var messages []string
	for _, m := range s.Messages {
		messages = append(messages, fmt.Sprintf("  %q: %s", m.name, jsonLines(m.fields, "  ")))
	}
	var b bytes.Buffer
	fmt.Fprintf(&b, "{\n \"comment\": %q,\n \"kinds\": %s,\n \"codes\": %s,\n \"constants\": %s,\n \"messages\": {\n%s\n }\n}\n",
		generatedBy, jsonLines(s.Kinds, " "), jsonLines(s.Codes, " "), jsonLines(s.Constants, " "), strings.Join(messages, ",\n"))
	return b.Bytes()
}

func jsonLines[T any](values []T, indent string) string {
	var lines []string
	for _, v := range values {
		line, _ := json.Marshal(v) // strings, numbers and booleans only
		lines = append(lines, "\n "+indent+string(line))
	}
	return "[" + strings.Join(lines, ",") + "\n" + indent + "]"
}

// reachable returns the named messages and all that their fields contain, in the schema's order.
func (s *schema) reachable(names ...string) []*message {
	seen := map[string]bool{}
	for len(names) > 0 {
		name := names[0]
		names = names[1:]
		i := slices.IndexFunc(s.Messages, func(m *message) bool { return m.name == name })
		if i < 0 || seen[name] {
			continue
		}
		seen[name] = true
		for _, f := range s.Messages[i].fields {
			names = append(names, f.Type)
		}
	}
	return slices.DeleteFunc(slices.Clone(s.Messages), func(m *message) bool { return !seen[m.name] })
}
