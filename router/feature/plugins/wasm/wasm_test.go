package wasm

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
	w "github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

func compiled(t testing.TB, opts Options, code []byte) *Module {
	t.Helper()
	if opts.CPUShare == 0 {
		opts.CPUShare = 1
	}
	r := NewRuntime(opts)
	t.Cleanup(r.Close)
	m, err := r.Compile(t.Context(), code)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func script(t testing.TB, steps ...w.Step) *Module {
	return compiled(t, Options{}, w.Module(w.Handlers{"function/f": steps, "function/previous": {w.Return(w.Previous())}}))
}

func raw(t testing.TB, v any) doc.Raw {
	t.Helper()
	r, err := doc.Form2.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// outcome is a call's result as JSON, or its reason and error.
func outcome(t testing.TB, m *Module, c Call) string {
	if c.Kind == "" {
		c.Kind = Function
	}
	if c.Name == "" {
		c.Name = "f"
	}
	result, err := m.Call(t.Context(), &c)
	if e := (*Error)(nil); errors.As(err, &e) {
		return fmt.Sprintf("%s: %v", e.Reason, e)
	} else if err != nil {
		return err.Error()
	}
	return string(doc.AppendJSON(nil, result.Value))
}

func expect(t testing.TB, got, want string) {
	t.Helper()
	if !strings.HasPrefix(got, want) {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func echoHost(_ context.Context, op string, args doc.Raw) (doc.Raw, error) {
	return doc.Form2.Marshal([]any{op, args})
}

func TestCall(t *testing.T) {
	m := compiled(t, Options{}, w.Module(w.Handlers{
		"function/f":   {w.Return(doc.D{"b": w.Input("a.1.b"), "none": w.Input("a.7")})},
		"procedure/p":  {w.Host("get", doc.D{"id": w.Input("")}), w.Return(w.Reply(""))},
		"hook/h":       {w.If(w.Input("bad"), true, w.Fail("no\x1b[2J\xff"))},
		"function/env": {w.Host("settings", nil), w.If(w.Reply("clock"), true, w.Host("now", nil)), w.Return(w.Reply(""))},
	}))
	long := strings.Repeat("x", 70_000)
	for _, tc := range []struct {
		call Call
		want string
	}{
		{Call{Input: raw(t, doc.D{"a": []any{long, doc.D{"a": 1.5, "b": []any{-7}}}})}, `{"b":[-7],"none":null}`},
		{Call{Kind: Procedure, Name: "p", Input: raw(t, 5), Host: echoHost}, `["get",{"id":5}]`},
		{Call{Kind: Procedure, Name: "p"}, `denied: the operation "get" is not available`},
		{Call{Kind: Hook, Name: "h"}, `null`},
		{Call{Kind: Hook, Name: "h", Input: raw(t, doc.D{"bad": true})}, "rejected: no [2J\ufffd"},
		{Call{Name: "env"}, `{}`},
		{Call{Name: "env", Settings: raw(t, doc.D{"clock": true}), Now: time.Unix(86400, 0)}, string(doc.AppendJSON(nil, raw(t, time.Unix(86400, 0))))},
	} {
		expect(t, outcome(t, m, tc.call), tc.want)
	}
	handlers, err := m.Handlers(t.Context())
	if want := []Handler{{Function, "env"}, {Function, "f"}, {Hook, "h"}, {Procedure, "p"}}; err != nil || !slices.Equal(handlers, want) {
		t.Errorf("handlers %v, %v", handlers, err)
	}
}

// TestLimits runs guests that misbehave. Each fails with its reason, and leaves no memory behind.
func TestLimits(t *testing.T) {
	const fuel = 30_000_000
	straight := strings.Repeat("local.get 0 const 1 add local.set 0 ", 500)
	// Each block is skipped just before the place where a charge would be due.
	skipping := strings.Repeat("block "+strings.Repeat("local.get 0 drop ", 25)+"const 1 br_if 0 "+strings.Repeat("local.get 0 drop ", 25)+"end ", 40)
	for _, tc := range []struct {
		name     string
		step     w.Step
		want     string
		maxTurns int // of the loop, which makes a request in each
	}{
		{"loop", w.Loop(), "out_of_fuel: exceeded the fuel limit of 30000000 instructions", 0},
		{"recursion without depth", w.Branch(), "out_of_fuel", 0},
		{"recursion", w.Recurse(), "stack_overflow", 0},
		{"allocation", w.Allocate(), "out_of_memory: exceeded the memory limit of 20971520 bytes", 0},
		{"one allocation", w.Code("const 60000 memory.grow drop"), "out_of_memory", 0},
		{"garbage", w.Garbage(), "bad_output: the result is not a valid value", 0},
		{"flood", w.Flood(), "too_large: produced 17825792 bytes", 0},
		{"trap", w.Trap(), "trapped: trapped: unreachable", 0},
		{"wild load", w.Code("const -1 load8 0 drop"), "trapped: trapped: out of bounds memory access", 0},
		{"wild result", w.Code("const -1 const 2 call $result"), "bad_output: passed 2 bytes at address 4294967295", 0},
		{"wild read", w.Code("const 131071 call $read"), "bad_output: passed", 0},
		{"garbage request", w.Code("const 0 const 9 call $host drop"), "bad_output: a request is not a valid value", 0},
		{"shapeless request", w.Host("get", 7), "bad_output: a request is not an array", 0},
		{"requests", w.Loop(w.Host("get", doc.D{})), "too_large: exceeded the limit of 10000 requests", 10_000},
		{"long body", w.Loop(w.Code(strings.Repeat(straight, 3)), w.Host("get", doc.D{})), "out_of_fuel", fuel / 6000},
		{"skipped charges", w.Loop(w.Code(strings.Repeat(skipping, 3)), w.Host("get", doc.D{})), "out_of_fuel", fuel / 6000},
		{"fill", w.Loop(w.Code("const 100000 const 0 const 30000 memory.fill"), w.Host("get", doc.D{})), "out_of_fuel", fuel / 7500},
		{"copy", w.Loop(w.Code("const 100000 const 0 const 30000 memory.copy"), w.Host("get", doc.D{})), "out_of_fuel", fuel / 7500},
	} {
		t.Run(tc.name, func(t *testing.T) {
			m, turns := script(t, tc.step), 0
			host := func(context.Context, string, doc.Raw) (doc.Raw, error) { turns++; return nil, nil }
			expect(t, outcome(t, m, Call{Host: host, Limits: Limits{Fuel: fuel, MemoryBytes: 20 << 20}}), tc.want)
			if turns > tc.maxTurns || turns < tc.maxTurns/2 {
				t.Errorf("%d turns, want nearly %d", turns, tc.maxTurns)
			}
			m.Close()
			if free := m.runtime.pool.freeBytes; free != 512<<20 {
				t.Errorf("%d bytes are still reserved", 512<<20-free)
			}
		})
	}
}

func TestLogIsBounded(t *testing.T) {
	var lines []string
	m := script(t, w.Loop(w.Log("a\nb"+strings.Repeat("x", 5000))))
	expect(t, outcome(t, m, Call{Limits: Limits{Fuel: 1e6}, Log: func(line string) { lines = append(lines, line) }}), "out_of_fuel")
	if len(lines) != 16 || len(lines[0]) != maxMessageBytes || lines[0][:3] != "a b" || !strings.Contains(lines[15], "dropped") {
		t.Errorf("%d lines: %.20q", len(lines), lines)
	}
}

// TestGuestYields would hang if a running guest kept the garbage collector from stopping the world.
func TestGuestYields(t *testing.T) {
	for _, step := range []w.Step{w.Loop(), w.Branch()} {
		m := script(t, w.Log("running"), step)
		ctx, cancel := context.WithCancel(t.Context())
		running, done := make(chan struct{}), make(chan error)
		go func() {
			_, err := m.Call(ctx, &Call{Kind: Function, Name: "f", Limits: Limits{Fuel: 1 << 62}, Log: func(string) { close(running) }})
			done <- err
		}()
		<-running
		runtime.GC()
		cancel()
		if err := <-done; !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
}

func TestHostErrorIsFinal(t *testing.T) {
	// The guest ignores the failure, repeats the request, and returns a result.
	m := script(t, w.Host("get", doc.D{}), w.Code("local.get 1 global.get $reply local.get 1 sub local.set 0 local.set 1"),
		w.Code(strings.Repeat("local.get 1 local.get 0 call $host drop ", 3)), w.Return("fine"))
	conflict, calls := errors.New("conflict"), 0
	_, err := m.Call(t.Context(), &Call{Kind: Function, Name: "f", Input: raw(t, 1), Host: func(context.Context, string, doc.Raw) (doc.Raw, error) {
		if calls++; calls == 1 {
			return nil, nil
		}
		return nil, conflict
	}})
	if err != conflict || calls != 2 {
		t.Errorf("%v after %d requests", err, calls)
	}
	expect(t, outcome(t, m, Call{Name: "previous"}), "1") // the instance is kept
}

func TestPools(t *testing.T) {
	m := script(t, w.If(w.Input(""), "trap", w.Trap()))
	remembered := func(pool string) string { return outcome(t, m, Call{Name: "previous", Pool: pool}) }
	outcome(t, m, Call{Pool: "ada", Input: raw(t, "secret")})
	expect(t, remembered("bob"), "null")
	expect(t, remembered("ada"), `"secret"`)
	outcome(t, m, Call{Pool: "ada", Input: raw(t, "trap")})
	expect(t, remembered("ada"), "null")

	pool := &m.runtime.pool
	in, _ := pool.take(poolKey{m, "ada", DefaultLimits.MemoryBytes})
	pool.put(in, time.Now().Add(2*maxIdle))
	if pool.byAge.Len() != 1 {
		t.Errorf("%d idle instances, want only the recent one", pool.byAge.Len())
	}
	m.Close()
	expect(t, remembered("ada"), ErrClosed.Error())
}

func TestMemoryBudget(t *testing.T) {
	m := compiled(t, Options{MemoryBytes: 1 << 20}, w.Module(w.Handlers{"function/f": {w.Host("nest", doc.D{})}, "function/idle": {}}))
	for i := range 20 { // idle instances make room
		expect(t, outcome(t, m, Call{Name: "idle", Pool: fmt.Sprint(i)}), "null")
	}
	depth := 0
	call := Call{Kind: Function, Name: "f"}
	call.Host = func(ctx context.Context, _ string, _ doc.Raw) (doc.Raw, error) {
		depth++
		_, err := m.Call(ctx, &call)
		return nil, err
	}
	expect(t, outcome(t, m, call), "busy")
	if depth != 4 {
		t.Errorf("%d instances of 256 KiB ran in 1 MiB", depth)
	}
	expect(t, outcome(t, m, Call{Name: "idle", Limits: Limits{MemoryBytes: pageBytes}}), "out_of_memory")
}

func TestCloseDuringCalls(t *testing.T) {
	m := script(t, w.Return(w.Input("")))
	var started, done sync.WaitGroup
	for i := range 8 {
		started.Add(1)
		done.Go(func() {
			for n := 0; ; n++ {
				got := outcome(t, m, Call{Input: raw(t, i), Pool: fmt.Sprint(n % 50)})
				if n == 0 {
					started.Done()
				}
				if got != fmt.Sprint(i) {
					expect(t, got, ErrClosed.Error())
					return
				}
			}
		})
	}
	started.Wait()
	m.runtime.Close()
	done.Wait()
	if free := m.runtime.pool.freeBytes; free != 512<<20 {
		t.Errorf("%d bytes are still reserved", 512<<20-free)
	}
}

func TestPacer(t *testing.T) {
	p, start := pacer{cores: 0.25}, time.Unix(1000, 0)
	now, used := start, time.Duration(0)
	for ; used < time.Second; used += time.Millisecond {
		now = now.Add(time.Millisecond)
		delay := p.charge(now, time.Millisecond)
		if delay > 0 && used < burst {
			t.Fatalf("a wait after %v", used)
		}
		now = now.Add(max(delay, 0))
	}
	if share := float64(used) / float64(now.Sub(start)); share < 0.25 || share > 0.26 {
		t.Errorf("the guest got %.3f cores", share)
	}
}

// TestGoGuest runs what the Go toolchain emits, with the Go library.
func TestGoGuest(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and compiles a Go guest")
	}
	m := compiled(t, Options{}, w.Go(t, `package main

import (
	"fmt"
	"os"
	"time"

	"github.com/impossibledb/idb/client/plugin/go/idb"
)

var kept [][]byte

func deep(n int) int { return deep(n+1) + 1 }

func init() {
	idb.Function("f", func(in idb.Value) (any, error) {
		switch mode, _ := in.Str(); mode {
		case "loop":
			for {
			}
		case "recurse":
			return deep(0), nil
		case "allocate":
			for {
				kept = append(kept, make([]byte, 1<<20))
			}
		case "garbage":
			kept = [][]byte{make([]byte, 1<<20)}
			return len(kept), nil
		case "panic":
			return kept[9], nil
		case "exit":
			os.Exit(3)
		case "world":
			fmt.Println("hello")
			time.Sleep(time.Hour)
			_, err := os.ReadFile("file")
			return []any{err != nil, len(os.Environ()), len(os.Args), time.Now().Unix(), idb.Settings()}, nil
		}
		found, err := idb.Get("c", in.Get("id"))
		return in.With("found", found), err
	})
}

func main() {}
`))
	for mode, want := range map[string]string{
		"recurse": "out_of_", // Go keeps its stacks in memory, and copies them as they grow
		"loop":    "out_of_fuel", "allocate": "out_of_memory", "exit": "trapped: exited with status 3",
		"panic": "trapped: trapped: panic: runtime error: index out of range",
	} {
		expect(t, outcome(t, m, Call{Input: raw(t, mode), Pool: mode}), want)
	}
	var lines []string
	log := func(line string) { lines = append(lines, line) }
	expect(t, outcome(t, m, Call{Input: raw(t, "world"), Now: time.Unix(77, 0), Log: log}), "[true,0,0,77,{}]")
	expect(t, strings.Join(lines, "|"), "hello")
	expect(t, outcome(t, m, Call{Input: raw(t, doc.Ordered{{Name: "z", Value: 1}, {Name: "id", Value: -300}}), Host: echoHost}),
		`{"z":1,"id":-300,"found":["get",{"collection":"c","id":-300}]}`)
	first := m.runtime.pool.byAge.Back().Value
	for range 100 { // the guest's garbage collector works between calls
		expect(t, outcome(t, m, Call{Input: raw(t, "garbage")}), "1")
	}
	if m.runtime.pool.byAge.Back().Value != first {
		t.Error("the instance has outgrown its memory")
	}
}

func BenchmarkCall(b *testing.B) {
	m := script(b, w.Return(w.Input("0")))
	call := &Call{Kind: Function, Name: "f", Input: raw(b, []any{"Hello, World"})}
	for b.Loop() {
		if _, err := m.Call(b.Context(), call); err != nil {
			b.Fatal(err)
		}
	}
}
