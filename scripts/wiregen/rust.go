package main

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
)

func init() { sdks["../rust/src/net/messages_gen.rs"] = (*schema).rust }

// rustKinds are the requests that the Rust SDK sends.
var rustKinds = strings.Fields(`hello ping cancel login topology write get history find aggregate watch
	live live_interrupt read_events collection create_collection drop_collection describe alter
	create_index change_index indexes
	session_begin session_get session_query session_write session_commit session_rollback call
	session_aggregate`)

var rustScalars = map[string]string{
	"bool": "bool", "uint8": "u8", "uint16": "u16", "uint32": "u32", "uint64": "u64", "int64": "i64",
	"string": "String", "bytes": "Box<[u8]>", "id": "Id", "document": "Raw",
}

var rustKeywords = strings.Fields("as final in let match move ref return type use where")

// rust renders the input of the macro "messages" in client/rust/src/net/codec.rs, and the constants.
func (s *schema) rust() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "// %s\n\nuse super::codec::{Id, Raw, Wire, messages};\n\n", generatedBy)
	roots := []string{"Error"}
	for _, k := range s.Kinds {
		if slices.Contains(rustKinds, k.Name) {
			fmt.Fprintf(&b, "pub const %s: u8 = %d;\n", strings.ToUpper(k.Name), k.Number)
			roots = append(roots, k.Request)
			if k.Name != "alter" { // the SDK ignores this reply
				roots = append(roots, k.Reply)
			}
		}
	}

	enums := map[string]string{}
	b.WriteString("\nmessages! {\n")
	for _, m := range s.reachable(roots...) {
		var required, optional []string
		for _, f := range m.fields {
			name := words(f.Name, "_")
			if slices.Contains(rustKeywords, name) {
				name = "r#" + name
			}
			if f.Optional {
				optional = append(optional, name+": "+rustType(f))
			} else {
				required = append(required, name+": "+rustType(f))
			}
			if f.Enum != "" {
				enums[f.Enum] = rustScalars[f.Type]
			}
		}
		fmt.Fprintf(&b, "    %s { %s } [%s]\n", m.name, strings.Join(required, ", "), strings.Join(optional, ", "))
	}
	b.WriteString("}\n\n")

	for _, c := range s.Constants {
		if scalar := enums[c.Type]; scalar != "" {
			fmt.Fprintf(&b, "pub const %s: %s = %v;\n", strings.ToUpper(words(c.Name, "_")), scalar, c.Value)
		}
	}
	b.WriteString("\n#[allow(missing_docs)]\nimpl crate::Code {\n")
	for _, c := range s.Codes {
		fmt.Fprintf(&b, "    pub const %s: Self = Self(%d);\n", strings.ToUpper(c.Name), c.Number)
	}
	b.WriteString("}\n")
	return b.Bytes()
}

func rustType(f field) string {
	name := rustScalars[f.Type]
	switch {
	case f.Size > 0:
		name = fmt.Sprintf("[u8; %d]", f.Size)
	case f.Nullable:
		name = "Option<Box<" + f.Type + ">>"
	case f.message:
		name = f.Type
	}
	if f.List {
		return "Vec<" + name + ">"
	}
	return name
}
