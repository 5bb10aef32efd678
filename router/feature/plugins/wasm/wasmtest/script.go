package wasmtest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client/doc"
)

// Handlers are the scripts of a guest, by "kind/name".
type Handlers map[string][]Step

// Step is a part of a script.
type Step func(*builder)

// Hole stands for a value that is known only when the guest runs. It can be anywhere in a doc.D,
// doc.Ordered or []any. Its path has names and array indexes between dots; "" is the whole value, and what
// is missing is null.
type Hole struct{ root, path string }

// Input is a part of the call's input.
func Input(path string) Hole { return Hole{fmt.Sprint("const ", inputAt), "1." + path} }

// Reply is a part of the reply to the last Host step.
func Reply(path string) Hole { return Hole{"global.get $reply", path} }

// Previous is the input of the instance's previous call, if it had less than 32 KiB.
func Previous() Hole { return Hole{fmt.Sprint("const ", previousAt), "1"} }

// Host makes a request, and ends the script if it fails.
func Host(op string, args any) Step {
	return func(b *builder) {
		b.value([]any{op, args})
		b.emit(`call $host local.tee 0 const 0 lt_s if return end
			local.get 0 call $reserve global.set $reply global.get $reply call $read`)
	}
}

// Return ends the script with a result.
func Return(value any) Step {
	return func(b *builder) {
		b.value(value)
		b.emit("call $result return")
	}
}

// Fail ends the script with an error.
func Fail(message string) Step {
	return func(b *builder) { b.emit("%s call $fail return", b.constant([]byte(message))) }
}

// Log writes a line to the log.
func Log(line string) Step {
	return func(b *builder) { b.emit("%s call $log", b.constant([]byte(line))) }
}

// If runs steps if two values have equal bytes.
func If(x, y any, steps ...Step) Step {
	return func(b *builder) {
		for _, v := range []any{x, y} {
			b.value(v)
			b.emit("drop")
		}
		b.emit("call $equal if")
		b.steps(steps)
		b.emit("end")
	}
}

// Loop repeats steps, or nothing, without end.
func Loop(steps ...Step) Step {
	return func(b *builder) {
		b.emit("loop")
		b.steps(steps)
		b.emit("br 0 end")
	}
}

// Recurse calls a function that calls itself without end.
func Recurse() Step { return Code("call $recurse") }

// Branch calls a function that calls itself twice, to a depth of 60. It has no loop, and needs little stack.
func Branch() Step { return Code("const 60 call $branch") }

// Allocate grows the memory without end.
func Allocate() Step { return Loop(Code("const 16 memory.grow drop")) }

// Garbage returns bytes that are no value.
func Garbage() Step {
	return func(b *builder) { b.emit("%s call $result return", b.constant([]byte{0x93, 0xc1, 0xff})) }
}

// Flood returns a result of 17 MiB.
func Flood() Step {
	return Code(fmt.Sprintf("const %d call $reserve const %[1]d call $result return", 17<<20))
}

// Trap executes an unreachable instruction.
func Trap() Step { return Code("unreachable") }

// Code is instructions in the notation of assemble.
func Code(text string) Step { return func(b *builder) { b.emit("%s", text) } }

// Module returns a module that implements handlers. It panics if a value cannot be encoded.
func Module(handlers Handlers) []byte {
	b := &builder{data: headTable()}
	// The previous message is saved before the next one replaces it.
	b.emit("const %d const %d const %d memory.copy", previousAt, inputAt, inputAt-previousAt)
	b.emit("const %d global.set $top local.get 0 call $reserve call $read const %d global.set $reply", inputAt, nullAt)
	names := slices.Sorted(maps.Keys(handlers))
	handler := Hole{fmt.Sprint("const ", inputAt), "0"}
	If(handler, "describe", Return(names))(b)
	for _, name := range names {
		If(handler, name, append(slices.Clip(handlers[name]), Code("return"))...)(b)
	}
	Fail("no such handler")(b)
	return b.module()
}

// builder collects the body of idb_call and its constants.
type builder struct {
	text strings.Builder
	data []byte
}

func (b *builder) emit(format string, args ...any) { fmt.Fprintf(&b.text, format+" ", args...) }

func (b *builder) steps(steps []Step) {
	for _, step := range steps {
		step(b)
	}
}

// constant returns the code that pushes the address and length of some bytes.
func (b *builder) constant(data []byte) string {
	b.data = append(b.data, data...)
	return fmt.Sprintf("const %d const %d", len(b.data)-len(data), len(data))
}

// value encodes a value at the top of the heap, and pushes its address and length.
func (b *builder) value(v any) {
	b.emit("global.get $top local.tee 1")
	b.encode(v)
	b.emit("global.get $top local.get 1 sub")
}

func (b *builder) encode(v any) {
	put := func(data []byte) { b.emit("%s call $put", b.constant(data)) }
	switch v := v.(type) {
	case Hole:
		b.emit("%s", v.root)
		for name := range strings.FieldsFuncSeq(v.path, func(r rune) bool { return r == '.' }) {
			index, err := strconv.Atoi(name)
			if err != nil {
				index = -1
			}
			b.emit("%s drop const %d call $child", b.constant(doc.AppendString(nil, name)), index)
		}
		b.emit("local.tee 0 local.get 0 call $skip local.get 0 sub call $put")
	case doc.D:
		put(doc.AppendMapHead(nil, len(v)))
		for _, name := range slices.Sorted(maps.Keys(v)) {
			b.encode(name)
			b.encode(v[name])
		}
	case doc.Ordered:
		put(doc.AppendMapHead(nil, len(v)))
		for _, field := range v {
			b.encode(field.Name)
			b.encode(field.Value)
		}
	case []any:
		put(doc.AppendArrayHead(nil, len(v)))
		for _, element := range v {
			b.encode(element)
		}
	default:
		raw, err := doc.Form2.Marshal(v)
		if err != nil {
			panic(err)
		}
		put(raw)
	}
}
