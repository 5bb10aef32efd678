package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

func init() { sdks["../python/src/impossibledb/_messages_gen.py"] = (*schema).python }

// pythonKinds are the requests that the Python SDK sends.
var pythonKinds = strings.Fields(`hello ping cancel login topology collection write get history find aggregate
	create_collection alter describe indexes watch hold live live_interrupt read_events
	session_begin session_get session_query session_write session_commit session_rollback call
	session_aggregate`)

// pythonReserved are keywords, and the names of types that a field would hide.
var pythonReserved = strings.Fields("as class from global in is return with bool bytes int list str")

// pythonScalars has the annotation and the zero value of each type that is not an integer or a message.
var pythonScalars = map[string][2]string{
	"bool":     {"bool", "False"},
	"string":   {"str", `""`},
	"bytes":    {"bytes", `b""`},
	"id":       {"str | bytes", `""`},
	"document": {"Any", "None"},
}

const pythonPreamble = `from __future__ import annotations

import dataclasses
import enum
from typing import Any, Generic, TypeVar

Request = TypeVar("Request")
Reply = TypeVar("Reply")


@dataclasses.dataclass(frozen=True, slots=True)
class Kind(Generic[Request, Reply]):
    number: int
    request: type[Request]
    reply: type[Reply]


class Empty:
    """The body of a frame that has none."""
`

// python returns a dataclass for each message, and a table of the fields' types that _codec.py interprets.
func (s *schema) python() []byte {
	var p printer
	p.line("# %s\n\n%s", generatedBy, pythonPreamble)
	p.line("\nclass Code(enum.IntEnum):\n    \"\"\"The error codes of docs/errors.md.\"\"\"\n")
	for _, c := range s.Codes {
		p.line("    %s = %d", strings.ToUpper(c.Name), c.Number)
	}

	kinds := slices.DeleteFunc(slices.Clone(s.Kinds), func(k kind) bool { return !slices.Contains(pythonKinds, k.Name) })
	names := []string{"Error"}
	for _, k := range kinds {
		names = append(names, k.Request, k.Reply)
	}
	messages := s.reachable(names...)
	enums := map[string]bool{}
	for _, m := range messages {
		p.line("\n\n@dataclasses.dataclass(slots=True)\nclass %s:", m.name)
		for _, f := range m.fields {
			p.line("    %s", pythonField(f))
			enums[f.Enum] = f.Enum != ""
		}
	}

	p.line("\n")
	for _, k := range kinds {
		p.line("KIND_%s = Kind(%d, %s, %s)", strings.ToUpper(k.Name), k.Number, cmp.Or(k.Request, "Empty"), cmp.Or(k.Reply, "Empty"))
	}
	p.line("")
	for _, c := range s.Constants {
		if enums[c.Type] {
			p.line("%s = %v", strings.ToUpper(words(c.Name, "_")), c.Value)
		}
	}

	p.line("\n# The types of each message's fields. A prefix marks a list ([]) or a nullable message (*), and ? an optional field.")
	p.line("LAYOUTS: dict[type[Any], str] = {")
	for _, m := range messages {
		var types []string
		for _, f := range m.fields {
			types = append(types, pythonLayout(f))
		}
		p.line("    %s: %q,", m.name, strings.Join(types, " "))
	}
	p.line("}")
	return p.Bytes()
}

func pythonField(f field) string {
	name := words(f.Name, "_")
	if slices.Contains(pythonReserved, name) {
		name += "_"
	}
	annotation, zero := "int", "0"
	switch scalar, ok := pythonScalars[f.Type]; {
	case f.Size > 0:
		annotation, zero = "bytes", fmt.Sprintf("bytes(%d)", f.Size)
	case ok:
		annotation, zero = scalar[0], scalar[1]
	case f.Nullable:
		annotation, zero = f.Type+" | None", "None"
	case f.message:
		annotation, zero = f.Type, fmt.Sprintf("dataclasses.field(default_factory=lambda: %s())", f.Type)
	}
	if f.List {
		annotation, zero = "list["+annotation+"]", "dataclasses.field(default_factory=list)"
	}
	return fmt.Sprintf("%s: %s = %s", name, annotation, zero)
}

func pythonLayout(f field) string {
	layout := f.Type
	if f.Nullable {
		layout = "*" + layout
	}
	if f.List {
		layout = "[]" + layout
	}
	if f.Optional {
		layout += "?"
	}
	return layout
}
