package wasmtest

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
)

// The memory has the table of headTable, a null, the constants, the previous message, and then the heap,
// which starts with the message.
const (
	nullAt     = 4 * 256
	previousAt = 32 << 10
	inputAt    = 64 << 10
)

// headTable has four bytes for each first byte of a msgpack value: the size of its fixed part, the size of
// its length, the length that is in the first byte itself, and the values per unit of length (0 if it counts
// bytes).
func headTable() []byte {
	var table [256][4]byte
	for i := range table {
		table[i] = [4]byte{1}
	}
	for n := range byte(16) {
		table[0x80+n], table[0x90+n] = [4]byte{1, 0, n, 2}, [4]byte{1, 0, n, 1}
		table[0xa0+n], table[0xb0+n] = [4]byte{1, 0, n}, [4]byte{1, 0, 16 + n}
	}
	copy(table[0xc4:], [][4]byte{
		{2, 1}, {3, 2}, {5, 4}, {3, 1}, {4, 2}, {6, 4}, // bin, ext
		{5}, {9}, {2}, {3}, {5}, {9}, {2}, {3}, {5}, {9}, // float, uint, int
		{3}, {4}, {6}, {10}, {18}, {2, 1}, {3, 2}, {5, 4}, // fixext, str
		{3, 2, 0, 1}, {5, 4, 0, 1}, {3, 2, 0, 2}, {5, 4, 0, 2}, // array, map
	})
	var data []byte
	for _, entry := range table {
		data = append(data, entry[:]...)
	}
	return append(data, 0xc0)
}

// function has only i32 parameters and results, and two more locals. One without a body is an import.
type function struct {
	name            string
	params, results int
	body            string
}

var globals = []string{"top", "reply", "length", "values"}

var functions = []function{
	{"read", 1, 0, ""}, {"result", 2, 0, ""}, {"fail", 2, 0, ""}, {"log", 2, 0, ""}, {"host", 2, 1, ""},
	// reserve(n) returns n bytes of the heap.
	{"reserve", 1, 1, `global.get $top  global.get $top local.get 0 add global.set $top
		global.get $top const 16 shr_u const 1 add memory.size sub local.tee 1
		const 0 gt_s if local.get 1 memory.grow drop end`},
	// put(address, n) appends bytes to the heap.
	{"put", 2, 0, `local.get 1 call $reserve local.get 0 local.get 1 memory.copy`},
	// head(value) returns the end of the value's fixed part, and sets length and values.
	{"head", 1, 1, `local.get 0 load8 0 const 4 mul local.set 1
		local.get 1 load8 2 global.set $length  local.get 1 load8 3 global.set $values
		loop local.get 2 local.get 1 load8 1 lt_s if
			global.get $length const 256 mul local.get 0 local.get 2 add load8 1 add global.set $length
			local.get 2 const 1 add local.set 2 br 1
		end end
		local.get 0 local.get 1 load8 0 add`},
	// skip(value) returns its end.
	{"skip", 1, 1, `const 1 local.set 1
		loop
			local.get 0 call $head const 0 global.get $length global.get $values select add local.set 0
			local.get 1 global.get $length global.get $values mul add const 1 sub local.tee 1 br_if 0
		end local.get 0`},
	// equal(value, value)
	{"equal", 2, 1, `local.get 0 call $skip local.set 2
		loop
			local.get 0 load8 0 local.get 1 load8 0 sub if const 0 return end
			local.get 1 const 1 add local.set 1
			local.get 0 const 1 add local.tee 0 local.get 2 lt_s br_if 0
		end const 1`},
	// child(value, name, index) returns a field or element, or null.
	{"child", 3, 1, `local.get 0 call $head local.set 0 global.get $length local.set 3 global.get $values local.tee 4
		if loop local.get 3 if
			local.get 4 const 1 sub if
				local.get 0 local.get 1 call $equal local.get 0 call $skip local.set 0 if local.get 0 return end
			else
				local.get 2 eqz if local.get 0 return end local.get 2 const 1 sub local.set 2
			end
			local.get 0 call $skip local.set 0 local.get 3 const 1 sub local.set 3 br 1
		end end end const ` + strconv.Itoa(nullAt)},
	{"recurse", 0, 0, `call $recurse`},
	{"branch", 1, 0, `local.get 0 if local.get 0 const 1 sub local.tee 0 call $branch local.get 0 call $branch end`},
}

var mnemonics = map[string]string{
	"unreachable": "\x00", "block": "\x02\x40", "loop": "\x03\x40", "if": "\x04\x40", "else": "\x05", "end": "\x0b",
	"br": "\x0c", "br_if": "\x0d", "return": "\x0f", "call": "\x10", "drop": "\x1a", "select": "\x1b",
	"local.get": "\x20", "local.set": "\x21", "local.tee": "\x22", "global.get": "\x23", "global.set": "\x24",
	"load8": "\x2d\x00", "memory.size": "\x3f\x00", "memory.grow": "\x40\x00", "const": "\x41", "eqz": "\x45",
	"lt_s": "\x48", "gt_s": "\x4a", "add": "\x6a", "sub": "\x6b", "mul": "\x6c", "shr_u": "\x76",
	"memory.copy": "\xfc\x0a\x00\x00", "memory.fill": "\xfc\x0b\x00",
}

// assemble encodes words: a key of mnemonics, $ and the name of a function or global, a byte such as 0xfd,
// or a signed number.
func assemble(text string) (code []byte) {
	for word := range strings.FieldsSeq(text) {
		n, err := strconv.ParseInt(word, 0, 32)
		f := slices.IndexFunc(functions, func(f function) bool { return "$"+f.name == word })
		switch {
		case mnemonics[word] != "":
			code = append(code, mnemonics[word]...)
		case f >= 0:
			code = append(code, byte(f))
		case slices.Contains(globals, word[1:]):
			code = append(code, byte(slices.Index(globals, word[1:])))
		case err != nil:
			panic("wasmtest: unknown instruction " + word)
		case strings.HasPrefix(word, "0x"):
			code = append(code, byte(n))
		default:
			for ; n < -0x40 || n >= 0x40; n >>= 7 {
				code = append(code, byte(n)|0x80)
			}
			code = append(code, byte(n)&0x7f)
		}
	}
	return code
}

func sized(b []byte) []byte { return append(binary.AppendUvarint(nil, uint64(len(b))), b...) }

func (b *builder) module() []byte {
	if len(b.data) > previousAt {
		panic("wasmtest: the constants have more than 32 KiB")
	}
	const typeID, importID, functionID, memoryID, globalID, exportID, codeID, dataID = 1, 2, 3, 5, 6, 7, 10, 11
	var sections [12][][]byte
	add := func(id int, parts ...[]byte) { sections[id] = append(sections[id], slices.Concat(parts...)) }
	i32s := func(n int) []byte { return sized(bytes.Repeat([]byte{0x7f}, n)) }
	for i, f := range append(slices.Clip(functions), function{"idb_call", 1, 0, b.text.String()}) {
		add(typeID, []byte{0x60}, i32s(f.params), i32s(f.results))
		if f.body == "" {
			add(importID, sized([]byte("idb")), sized([]byte(f.name)), []byte{0, byte(i)})
			continue
		}
		add(functionID, []byte{byte(i)})
		add(codeID, sized(assemble("1 2 0x7f "+f.body+" end")))
	}
	add(memoryID, []byte{0, 2})
	for range globals {
		add(globalID, assemble("0x7f 1 const 0 end"))
	}
	add(exportID, sized([]byte("memory")), []byte{2, 0})
	add(exportID, sized([]byte("idb_call")), []byte{0, byte(len(functions))})
	add(dataID, assemble("0 const 0 end"), sized(b.data))

	code := []byte("\x00asm\x01\x00\x00\x00")
	for id, entries := range sections {
		if entries != nil {
			code = append(append(code, byte(id)), sized(append([]byte{byte(len(entries))}, slices.Concat(entries...)...))...)
		}
	}
	return code
}
