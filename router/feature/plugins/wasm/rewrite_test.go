package wasm

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	w "github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

func withCode(text string) []byte { return w.Module(w.Handlers{"function/f": {w.Code(text)}}) }

func withSection(id byte, body string) []byte {
	return appendBytes(append([]byte(header), id), []byte(body))
}

// minimal has a start function that runs the given code, a table, and an empty idb_call.
func minimal(locals, start string) []byte {
	code := []byte(header)
	for _, s := range []struct {
		id   byte
		body string
	}{
		{sectionType, "\x02\x60\x00\x00\x60\x01\x7f\x00"},
		{sectionFunction, "\x02\x00\x01"},
		{sectionTable, "\x01\x70\x00\x01"},
		{sectionMemory, "\x01\x00\x01"},
		{sectionExport, "\x03\x06memory\x02\x00\x08idb_call\x00\x01\x04fuel\x00\x00"},
		{sectionStart, "\x00"},
		{sectionElement, "\x01\x00\x41\x00\x0b\x01\x00"},
		{sectionCustom, "\x04name\xff\xff"},
		{sectionCode, "\x02" + string(appendBytes(nil, []byte(locals+start+"\x0b"))) + "\x02\x00\x0b"},
	} {
		code = appendBytes(append(code, s.id), []byte(s.body))
	}
	return code
}

func TestRejectedModules(t *testing.T) {
	valid := withCode("")
	replaced := func(old, new string) []byte { return bytes.Replace(valid, []byte(old), []byte(new), 1) }
	r := NewRuntime(Options{})
	defer r.Close()
	for _, tc := range []struct {
		code []byte
		want string
	}{
		{nil, "not a WebAssembly module"},
		{[]byte("\x00asm\x0d\x00\x01\x00"), "component"},
		{make([]byte, MaxModuleBytes+1), "the limit is 16777216"},
		{valid[:len(valid)-1], "truncated"},
		{replaced("idb_call", "idb_cell"), `does not export "idb_call"`},
		{replaced("memory", "_start"), "-buildmode=c-shared"},
		{replaced("\x03idb\x04read", "\x03env\x04read"), `imports "env.read"`},
		{replaced("\x04read", "\x04host"), "imports idb.host with the wrong type"},
		{withSection(sectionImport, "\x01\x09idb.meter\x04tick\x00\x00"), `imports "idb.meter.tick"`},
		{withSection(sectionType, "\x01\x60\x00\x02\x7f\x7f"), "multiple return values"},
		{withSection(sectionType, "\xff\xff\xff\xff\x0f"), "4294967295 types"},
		{withSection(sectionMemory, "\x01\x03\x01\x01"), "threads"},
		{withSection(sectionMemory, "\x01\x04\x01"), "64-bit memory"},
		{withSection(sectionMemory, "\x02\x00\x01\x00\x01"), "2 memories"},
		{withSection(sectionTable, "\x01\x70\x00\xff\xff\xff\x3f"), "table entries"},
		{withSection(sectionTag, "\x00"), "exception handling"},
		{append(withSection(sectionMemory, "\x00"), sectionMemory, 1, 0), "misplaced section"},
		{withCode("0xfd 12"), "SIMD"},
		{withCode("0xfe 3 0"), "threads"},
		{withCode("0x12 0"), "tail calls"},
		{withCode("0xfc 15 0"), "table instructions"},
		{withCode("const 1 global.set 4"), "global 4, which does not exist"}, // the fuel
		{withCode("br 2"), "label 2"},
		{withCode("end end loop br 0 end"), "trailing bytes"},
		{withCode("loop else end"), "else without an if"},
		{withCode("add"), "not valid WebAssembly"},
		{minimal("\x01\xff\xff\xff\x7f\x7f", ""), "locals in a function"},
		{minimal("\x01\x88\x27\x7f", strings.Repeat("\x02\x40\x0b", 1000)), "too complex"},
		{minimal("\x00", strings.Repeat("\x03\x40\x0b", 20_000)), "too complex"},
		{minimal("\x00", "\x41\x00"+strings.Repeat("\xb2\xa9", 500_000)+"\x1a"), "too complex"},
		{minimal("\x00", "\x41\x00"+strings.Repeat("\x28\x00\x00", 300_000)+"\x1a"), "too complex"},
		{withCode(strings.Repeat("const 1 ", 3000) + strings.Repeat("call $recurse ", 3000) + "return"), "too complex"},
	} {
		_, err := r.Compile(t.Context(), tc.code)
		if e := (*Error)(nil); !errors.As(err, &e) || e.Reason != Invalid || !strings.Contains(e.Message, tc.want) {
			t.Errorf("got %v, want %q", err, tc.want)
		}
	}
}

func TestStartIsMetered(t *testing.T) {
	for start, want := range map[string]string{
		"":                     "null",
		"\x03\x40\x0c\x00\x0b": "out_of_fuel",
		// Rust pads the table index of call_indirect.
		"\x41\x00\x11\x00\x80\x80\x80\x80\x00": "stack_overflow",
	} {
		expect(t, outcome(t, compiled(t, Options{}, minimal("\x00", start)), Call{}), want)
	}
}

// TestEveryExitReturnsStack leaves the function in each way, more often than the stack has room for.
func TestEveryExitReturnsStack(t *testing.T) {
	for _, exit := range []string{"return", "br 1", "const 1 br_if 1", "const 0 0x0e 1 1 1"} {
		m := compiled(t, Options{}, withCode(exit))
		expect(t, outcome(t, m, Call{}), "null")
		if left := m.runtime.pool.byAge.Front().Value.(*instance).stack.Get(); left != stackBudget {
			t.Errorf("%s: %d of the stack is left", exit, left)
		}
	}
}

// checkModule passes if a module is rejected, or its call ends.
func checkModule(t *testing.T, code []byte) (ran bool) {
	r := NewRuntime(Options{CPUShare: 1})
	defer r.Close()
	m, err := r.Compile(t.Context(), code)
	if ran = err == nil; ran {
		_, err = m.Call(t.Context(), &Call{Kind: Function, Name: "f", Host: echoHost, Limits: Limits{Fuel: 300_000, MemoryBytes: 1 << 20}})
	}
	if e := (*Error)(nil); err != nil && (!errors.As(err, &e) || strings.Contains(e.Message, "runtime error")) {
		t.Errorf("%v\n%x", err, code)
	}
	return ran
}

var seedModules = [][]byte{
	w.Module(w.Handlers{"function/f": {w.Host("get", map[string]any{"id": w.Input("a")}), w.Log("x"), w.Loop(w.Branch())}}),
	minimal("\x01\x02\x7e", "\x02\x40\x41\x00\x0e\x01\x00\x01\x0b\x41\x00\x11\x00\x00"),
}

func TestDamagedModules(t *testing.T) {
	random, ran := rand.New(rand.NewPCG(1, 2)), 0
	for i := range 600 {
		code := bytes.Clone(seedModules[i%len(seedModules)])
		code[random.IntN(min(len(code), 900))] = byte(random.IntN(256) >> random.IntN(8))
		if checkModule(t, code) {
			ran++
		}
	}
	if ran < 20 {
		t.Errorf("only %d modules ran", ran)
	}
}

// FuzzModule needs -fuzzminimizetime 100x, as scripts/fuzz.sh passes. By default Go spends a minute on shrinking
// each input that reaches new code, and does not count those executions.
func FuzzModule(f *testing.F) {
	for _, code := range seedModules {
		f.Add(code)
	}
	f.Fuzz(func(t *testing.T, code []byte) { checkModule(t, code) })
}

// Release 0.3.0 has installed such modules.
func TestInstalledModuleMayExceedCompilerMemory(t *testing.T) {
	code := minimal("\x00", "\x41\x00"+strings.Repeat("\xb2\xa9", 100_000)+"\x1a")
	if _, err := rewrite(code, true); err != nil || Check(code) == nil {
		t.Errorf("an installed module: %v; a new one: %v", err, Check(code))
	}
}
