package wasm

import (
	"bytes"
	"slices"
)

// MaxModuleBytes is the size limit of a module.
const MaxModuleBytes = 16 << 20

// These limits bound the time and memory that wazero needs to compile and instantiate a module.
const (
	maxTypes         = 5_000
	maxParameters    = 128
	maxImports       = 200
	maxFunctions     = 100_000
	maxGlobals       = 1_000
	maxTableEntries  = 2 * maxFunctions
	maxSegments      = 200_000
	maxFunctionBytes = 1 << 20
	maxLocals        = 10_000
	// A function's complexity is its branches and calls times its variables and operands.
	maxFunctionComplexity = 5_000_000
	maxModuleComplexity   = 100_000_000
	// Register allocation takes up to 20 ns times the square of a function's blocks. This bounds their sum.
	maxSquaredBlocks = 1_500_000_000
	// These bound what the compiler allocates (see compilerBytes). It reuses that memory for the next function,
	// and keeps about a hundredth as machine code.
	maxFunctionCompilerBytes = 768 << 20
	maxModuleCompilerBytes   = 24 << 30
)

const (
	header    = "\x00asm\x01\x00\x00\x00"
	pageBytes = 64 << 10
)

// Section IDs.
const (
	sectionCustom = iota
	sectionType
	sectionImport
	sectionFunction
	sectionTable
	sectionMemory
	sectionGlobal
	sectionExport
	sectionStart
	sectionElement
	sectionCode
	sectionData
	sectionDataCount
	sectionTag
)

var sectionOrder = []byte{sectionType, sectionImport, sectionFunction, sectionTable, sectionMemory, sectionGlobal,
	sectionExport, sectionStart, sectionElement, sectionDataCount, sectionCode, sectionData}

// Exports. The rewriter adds the last three.
const (
	exportMemory     = "memory"
	exportCall       = "idb_call"
	exportInitialize = "_initialize"
	exportStart      = "start"
	exportFuel       = "fuel"
	exportStack      = "stack"
)

// Kinds of imports and exports.
const (
	externFunction = 0
	externMemory   = 2
	externGlobal   = 3
)

// signature is a function type. Each byte is a value type.
type signature struct{ params, results string }

// section is a list of the rewritten module.
type section struct {
	count   int
	entries []byte
}

func (s *section) add(entry []byte) { s.count, s.entries = s.count+1, append(s.entries, entry...) }

// rewriter adds metering to a module. The tick function becomes the last import, so the module's own
// functions move up by one. The meter's globals follow the module's, whose code cannot name them. Custom
// sections and unknown exports are dropped. The start function becomes an export, so that it runs metered.
type rewriter struct {
	reader
	out       map[byte]*section
	installed bool // see Runtime.CompileInstalled

	types         []signature
	functions     []signature // the imports first
	imports       int
	globals       int
	tableEntries  int
	memoryBytes   int // at the start
	complexity    int
	squaredBlocks int
	compilerBytes int64
	exported      map[string]bool
}

// rewritten is a metered module.
type rewritten struct {
	code         []byte
	memoryBytes  int
	tableEntries int
}

// Check reports why a module cannot be a plugin, without compiling it. Compile can find more.
func Check(code []byte) error {
	_, err := rewrite(code, false)
	return err
}

func rewrite(code []byte, installed bool) (rewritten, error) {
	switch {
	case len(code) > MaxModuleBytes:
		return rewritten{}, errorf(Invalid, "the module has %d bytes; the limit is %d", len(code), MaxModuleBytes)
	case !bytes.HasPrefix(code, []byte(header[:4])):
		return rewritten{}, errorf(Invalid, "the file is not a WebAssembly module")
	case !bytes.HasPrefix(code, []byte(header)):
		return rewritten{}, errorf(Invalid, "the file is a WebAssembly component or of an unknown version; a plugin is a core module")
	}
	w := &rewriter{reader: reader{rest: code[len(header):]}, out: map[byte]*section{}, exported: map[string]bool{}, installed: installed}
	for _, id := range []byte{sectionType, sectionImport, sectionGlobal, sectionExport} {
		w.out[id] = &section{}
	}
	for next := 0; len(w.rest) > 0; {
		id := w.byte()
		switch at := slices.Index(sectionOrder, id); {
		case id == sectionCustom:
			w.bytes()
		case id == sectionTag:
			w.unsupported("exception handling")
		case at < next:
			w.fail("the module has an unknown or misplaced section %d", id)
		default:
			next = at + 1
			w.within(func() { w.section(id) })
		}
	}
	for _, name := range []string{exportCall, exportMemory} {
		if !w.exported[name] {
			w.fail("the module does not export %q", name)
		}
	}
	if w.err != nil {
		return rewritten{}, w.err
	}
	return rewritten{w.finish(), w.memoryBytes, w.tableEntries}, nil
}

func (w *rewriter) section(id byte) {
	switch id {
	case sectionType:
		w.copyList(id, maxTypes, "types", w.functionType)
	case sectionImport:
		w.copyList(id, maxImports, "imports", w.functionImport)
	case sectionFunction:
		w.copyList(id, maxFunctions, "functions", func() {
			sig, _ := w.typeUse()
			w.functions = append(w.functions, sig)
		})
	case sectionTable:
		w.copyList(id, 1, "tables", func() {
			if w.byte() != typeFunc {
				w.unsupported("reference types")
			}
			w.tableEntries = w.limits(maxTableEntries, "table entries")
		})
	case sectionMemory:
		w.copyList(id, 1, "memories", func() { w.memoryBytes = pageBytes * w.limits(1<<16, "pages of memory") })
	case sectionGlobal:
		w.copyList(id, maxGlobals, "globals", func() {
			w.valueType()
			w.byte() // mutability
			w.constant()
			w.globals++
		})
	case sectionExport:
		for range w.count(maxFunctions, "exports") {
			w.export()
		}
	case sectionStart:
		w.exportFunction(exportStart, signature{})
	case sectionElement:
		w.elements()
	case sectionDataCount:
		w.out[id] = &section{count: w.atMost(maxSegments, "data segments")}
	case sectionCode:
		w.code()
	case sectionData:
		w.copyList(id, maxSegments, "data segments", w.dataSegment)
	}
}

// copyList checks each entry of a section with read, and passes the section on unchanged.
func (w *rewriter) copyList(id byte, limit int, what string, read func()) {
	n := w.count(limit, what)
	w.out[id] = &section{n, slices.Clip(w.rest)}
	for ; n > 0 && w.err == nil; n-- {
		read()
	}
}

func (w *rewriter) functionType() {
	if w.byte() != 0x60 {
		w.unsupported("garbage-collected types")
	}
	var lists [2][]byte
	for i := range lists {
		for range w.count(maxParameters, "parameters in a function") {
			lists[i] = append(lists[i], w.valueType())
		}
	}
	if len(lists[1]) > 1 {
		w.unsupported("multiple return values")
	}
	w.types = append(w.types, signature{string(lists[0]), string(lists[1])})
}

func (w *rewriter) typeUse() (signature, int) {
	if i := w.index(len(w.types), "type"); w.err == nil {
		return w.types[i], i
	}
	return signature{}, 0
}

func (w *rewriter) functionImport() {
	module, name := string(w.bytes()), string(w.bytes())
	host, known := hostFunctions[module][name]
	if w.byte() != externFunction || !known {
		w.fail("the module imports %.80q, which is not part of the plugin ABI", module+"."+name)
	}
	if sig, _ := w.typeUse(); sig != host.signature {
		w.fail("the module imports %s.%s with the wrong type", module, name)
	}
	w.functions = append(w.functions, host.signature)
	w.imports++
}

// limits reads the size of a table or memory, and returns the initial one.
func (w *rewriter) limits(limit int, what string) int {
	flags := w.byte()
	switch {
	case flags&2 != 0:
		w.unsupported("threads")
	case flags > 1:
		w.unsupported("64-bit memory")
	}
	initial := w.atMost(limit, what)
	if flags == 1 {
		w.uint()
	}
	return initial
}

// constant reads a constant expression, and returns its bytes.
func (w *rewriter) constant() []byte {
	start := w.rest
	if op := w.byte(); op >= opI32Const && op <= opF64Const {
		w.literal(op)
		if w.byte() == opEnd {
			return start[:len(start)-len(w.rest)]
		}
	}
	w.unsupported("extended constant expressions")
	return nil
}

// literal reads the operand of a const instruction.
func (w *rewriter) literal(op byte) []byte {
	switch op {
	case opI32Const:
		return w.integer(5)
	case opI64Const:
		return w.integer(10)
	case opF32Const:
		return w.take(4)
	}
	return w.take(8)
}

// function reads a function index, and returns its type and its index in the rewritten module.
func (w *rewriter) function() (signature, int) {
	i := w.index(len(w.functions), "function")
	switch {
	case w.err != nil:
		return signature{}, 0
	case i < w.imports:
		return w.functions[i], i
	}
	return w.functions[i], i + 1
}

func (w *rewriter) export() {
	name, kind := string(w.bytes()), w.byte()
	switch {
	case name == exportCall && kind == externFunction:
		w.exportFunction(name, signature{params: i32})
	case name == exportInitialize && kind == externFunction:
		w.exportFunction(name, signature{})
	case name == exportMemory && kind == externMemory:
		w.addExport(name, kind, w.uint())
	case name == "_start":
		w.fail("the module is a command, since it exports \"_start\"; build it as a library (in Go: -buildmode=c-shared)")
	default:
		w.uint()
	}
}

func (w *rewriter) exportFunction(name string, want signature) {
	got, index := w.function()
	if got != want || index < w.imports {
		w.fail("the module's function %q has the wrong type, or is an import", name)
	}
	w.addExport(name, externFunction, index)
}

func (w *rewriter) addExport(name string, kind byte, index int) {
	w.exported[name] = true
	w.out[sectionExport].add(appendUint(append(appendBytes(nil, []byte(name)), kind), index))
}

func (w *rewriter) elements() {
	out := &section{}
	w.out[sectionElement] = out
	room := maxTableEntries
	for range w.count(maxSegments, "element segments") {
		if w.uint() != 0 {
			w.unsupported("reference types")
		}
		entry := append([]byte{0}, w.constant()...)
		n := w.count(room, "table entries")
		room -= n
		entry = appendUint(entry, n)
		for range n {
			_, index := w.function()
			entry = appendUint(entry, index)
		}
		out.add(entry)
	}
}

func (w *rewriter) dataSegment() {
	switch w.uint() {
	case 0:
		w.constant()
	case 1: // passive
	default:
		w.unsupported("multiple memories")
	}
	w.bytes()
}

// finish adds the meter's import, globals and exports, and encodes the module.
func (w *rewriter) finish() []byte {
	w.out[sectionType].add([]byte{0x60, 0, 0})
	tick := appendBytes(appendBytes(nil, []byte(meterModule)), []byte(meterTick))
	w.out[sectionImport].add(appendUint(append(tick, externFunction), len(w.types)))
	for _, initial := range []int{globalFuel: 0, globalStack: stackBudget, globalScratch: 0} {
		w.out[sectionGlobal].add(append(appendConst([]byte{typeI32, 1}, initial), opEnd))
	}
	w.addExport(exportFuel, externGlobal, w.globals+globalFuel)
	w.addExport(exportStack, externGlobal, w.globals+globalStack)

	code := []byte(header)
	for _, id := range sectionOrder {
		if s := w.out[id]; s != nil {
			count := appendUint(nil, s.count)
			code = appendUint(append(code, id), len(count)+len(s.entries))
			code = append(append(code, count...), s.entries...)
		}
	}
	return code
}
