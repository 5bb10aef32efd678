package wasm

import (
	"cmp"
	"context"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
)

// Options configure a Runtime.
type Options struct {
	// MemoryBytes bounds the memory of all instances. Idle ones are discarded first, and then calls fail
	// with Busy. Zero means 512 MiB.
	MemoryBytes int
	// CPUShare is the fraction of the cores that long calls get in total. Too little slows them down; too
	// much lets endless loops delay other requests. Zero means 1/16.
	CPUShare float64
}

// Runtime runs the guests of one node. It starts no goroutines.
type Runtime struct {
	pool      pool
	pacer     pacer
	compiling chan struct{} // one compilation at a time

	mu      sync.Mutex
	modules map[*Module]bool // nil after Close
}

// engine is shared by the runtimes of a process, so equal modules have one copy of their machine code.
var engine = sync.OnceValues(func() (wazero.Runtime, error) {
	ctx := context.Background()
	features := api.CoreFeaturesV2 &^ (api.CoreFeatureSIMD | api.CoreFeatureMultiValue)
	r := wazero.NewRuntimeWithConfig(ctx, runtimeConfig().WithCoreFeatures(features).WithDebugInfoEnabled(false))
	return r, defineHostModules(ctx, r)
})

// NewRuntime returns a runtime without modules.
func NewRuntime(opts Options) *Runtime {
	r := &Runtime{compiling: make(chan struct{}, 1), modules: map[*Module]bool{}}
	r.pool.freeBytes = cmp.Or(opts.MemoryBytes, 512<<20)
	r.pool.idle = map[poolKey][]*instance{}
	r.pacer.cores = cmp.Or(opts.CPUShare, 1.0/16) * float64(runtime.GOMAXPROCS(0))
	return r
}

// Close closes all modules.
func (r *Runtime) Close() {
	r.mu.Lock()
	modules := r.modules
	r.modules = nil
	r.mu.Unlock()
	for m := range modules {
		m.Close()
	}
}

// Module is a compiled guest. Its methods may be called concurrently.
type Module struct {
	runtime       *Runtime
	compiled      wazero.CompiledModule
	memoryBytes   int  // of a new instance
	overheadBytes int  // of an instance, beside its memory
	closed        bool // guarded by the pool's mutex
}

// Compile checks and compiles a module. A compilation that has started cannot be canceled; the limits of
// Check bound it.
func (r *Runtime) Compile(ctx context.Context, code []byte) (*Module, error) {
	return r.build(ctx, code, false)
}

// CompileInstalled is Compile for a module that the cluster has accepted. Release 0.3.0 had no limit on the
// compiler's memory, so that limit does not apply.
func (r *Runtime) CompileInstalled(ctx context.Context, code []byte) (*Module, error) {
	return r.build(ctx, code, true)
}

func (r *Runtime) build(ctx context.Context, code []byte, installed bool) (*Module, error) {
	select {
	case r.compiling <- struct{}{}:
		defer func() { <-r.compiling }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	metered, err := rewrite(code, installed)
	if err != nil {
		return nil, err
	}
	compiled, err := compile(metered.code)
	if err != nil {
		return nil, err
	}
	m := &Module{runtime: r, compiled: compiled, memoryBytes: metered.memoryBytes, overheadBytes: 128<<10 + 64*metered.tableEntries}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.modules == nil {
		_ = compiled.Close(ctx)
		return nil, ErrClosed
	}
	r.modules[m] = true
	return m, nil
}

func compile(code []byte) (compiled wazero.CompiledModule, err error) {
	e, err := engine()
	if err != nil {
		return nil, err
	}
	defer func() {
		if r := recover(); r != nil {
			err = errorf(Invalid, "the module cannot be compiled: %v", r)
		}
	}()
	if compiled, err = e.CompileModule(context.Background(), code); err != nil {
		return nil, errorf(Invalid, "the module is not valid WebAssembly: %s", printable([]byte(err.Error())))
	}
	return compiled, nil
}

// Close frees the module. Running calls finish, and later ones fail with ErrClosed.
func (m *Module) Close() {
	r := m.runtime
	if !r.pool.closeModule(m) {
		return
	}
	_ = m.compiled.Close(context.Background()) // it cannot fail
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.modules, m)
}

// Call runs a handler. The error is an *Error, ErrClosed, that of ctx, or one that c.Host has returned.
func (m *Module) Call(ctx context.Context, c *Call) (Result, error) {
	if err := ctx.Err(); err != nil {
		return Result{}, err
	}
	limits, pool := c.Limits.withDefaults(), &m.runtime.pool
	key := poolKey{m, c.Pool, limits.MemoryBytes}
	in, err := pool.take(key)
	if err != nil {
		return Result{}, err
	}
	if in == nil {
		in = &instance{key: key}
		if err := in.start(ctx, c, limits); err != nil {
			pool.discard(in)
			return Result{}, err
		}
	}
	result, err := in.invoke(ctx, c, limits)
	// A guest that leaks, or that once needed much memory, starts afresh before it reaches its limit.
	if in.interrupted || len(in.memory) > max(limits.MemoryBytes/2, m.memoryBytes) {
		pool.discard(in)
	} else {
		pool.put(in, time.Now())
	}
	return result, err
}

// Handlers asks the guest what it implements.
func (m *Module) Handlers(ctx context.Context) ([]Handler, error) {
	result, err := m.Call(ctx, &Call{Kind: "describe", Pool: "describe", Limits: Limits{OutputBytes: 64 << 10}})
	if err != nil {
		return nil, err
	}
	var names []string
	if err := result.Value.Decode(&names); err != nil {
		return nil, errorf(BadOutput, "the list of handlers is not an array of strings")
	}
	handlers := make([]Handler, len(names))
	for i, full := range names {
		kind, name, _ := strings.Cut(printable([]byte(full)), "/")
		handlers[i] = Handler{Kind(kind), name}
	}
	return handlers, nil
}
