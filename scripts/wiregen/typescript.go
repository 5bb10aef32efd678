package main

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
)

func init() { sdks["../typescript/src/messages_gen.ts"] = (*schema).typescript }

// typescriptKinds are the requests that the TypeScript SDK sends.
var typescriptKinds = strings.Fields(`hello ping cancel login topology write get history find aggregate watch
	collection create_collection drop_collection describe alter create_index change_index indexes live live_interrupt
	read_events session_begin session_get session_query session_write session_commit session_rollback call
	session_aggregate`)

var typescriptTypes = map[string]string{
	"bool": "boolean", "string": "string", "id": "string | Uint8Array", "bytes": "Uint8Array", "document": "Uint8Array | null",
	"uint8": "number", "uint16": "number", "uint32": "number", "uint64": "bigint", "int64": "bigint",
}

// typescript renders the codes, the kinds, and for each message an interface and the layout that codec.ts interprets.
func (s *schema) typescript() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "// %s\n\nimport type { Field, KindOf } from \"./codec.js\";\n\nexport const Code = {\n", generatedBy)
	for _, c := range s.Codes {
		fmt.Fprintf(&b, "  %s: %d,\n", typescriptCase(c.Name), c.Number)
	}
	b.WriteString("} as const;\n\nexport const Kind = {\n")
	roots := []string{"Error"}
	for _, k := range s.Kinds {
		if !k.Peer && slices.Contains(typescriptKinds, k.Name) {
			roots = append(roots, k.Request, k.Reply)
			fmt.Fprintf(&b, "  %s: { number: %d, request: %q, reply: %q } as KindOf<%s, %s>,\n",
				typescriptCase(k.Name), k.Number, k.Request, k.Reply, cmp.Or(k.Request, "object"), cmp.Or(k.Reply, "object"))
		}
	}
	b.WriteString("};\n\n")
	var layouts []string
	for _, m := range s.reachable(roots...) {
		var members, fields []string
		for _, f := range m.fields {
			member, layout := f.typescript()
			members, fields = append(members, member), append(fields, layout)
		}
		fmt.Fprintf(&b, "export interface %s { %s }\n", typescriptName(m.name), strings.Join(members, "; "))
		layouts = append(layouts, fmt.Sprintf("  %s: [%s],\n", m.name, strings.Join(fields, ", ")))
	}
	fmt.Fprintf(&b, "\nexport const layouts: Record<string, Field[]> = {\n%s};\n", strings.Join(layouts, ""))
	return b.Bytes()
}

// typescript returns the field as a member of an interface, and as a Field of codec.ts.
func (f field) typescript() (member, layout string) {
	name := typescriptCase(words(f.Name, "_"))
	name = strings.ToLower(name[:1]) + name[1:]
	typ, flags := cmp.Or(typescriptTypes[f.Type], typescriptName(f.Type)), ""
	if f.Nullable {
		typ, flags = typ+" | null", ", nullable: true"
	}
	if f.List {
		typ, flags = "Array<"+typ+">", flags+", list: true"
	}
	if f.Optional {
		flags += ", optional: true"
	}
	if f.Size > 0 {
		flags += fmt.Sprintf(", size: %d", f.Size)
	}
	return name + ": " + typ, fmt.Sprintf("{ name: %q, type: %q%s }", name, f.Type, flags)
}

// typescriptName avoids the name of JavaScript's Error.
func typescriptName(message string) string {
	if message == "Error" {
		return "ErrorMessage"
	}
	return message
}

// typescriptCase converts "bad_id" to "BadId".
func typescriptCase(snake string) string {
	var b strings.Builder
	for word := range strings.SplitSeq(snake, "_") {
		b.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	return b.String()
}
