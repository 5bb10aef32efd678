// Package wasm is the sandbox in which plugins run. It knows the guest ABI (client/plugin/README.md) and
// nothing of the database: a guest reaches only what the Host function of its Call serves.
//
// wazero compiles a module to machine code, which the Go scheduler cannot preempt. An endless loop would
// stop the whole process at the next garbage collection, and wazero's own time limit does not interrupt
// recursion. So Compile first rewrites the module: it counts fuel and stack depth in two globals of its
// own, and calls the host whenever a small amount of fuel is used up. There the host enforces the limits,
// notices cancellation, and slows long calls down to their share of the CPU.
//
// The rewriter parses every byte that it passes on, and rejects the instructions that it does not know.
// wazero validates the result.
//
// Life of a call: take an idle instance of the same pool or start one, run idb_call, check the result, and
// return the instance to the pool. An instance that was interrupted is discarded.
//
// CPU. A call that ends within 250 µs costs what any request does, and never waits. Longer calls take turns, and
// together get a sixteenth of the cores (pacer). Fuel decides when a call fails, so that does not depend on load.
// Time decides only how long it waits.
//
// Memory. All instances share one budget, which nothing waits for: a call that is nested in another's request could
// deadlock. An instance keeps its memory between calls, because starting a Go guest takes milliseconds. So the caller
// names a pool, and no instance serves two pools.
//
// An error of the host is final. The guest learns only that its request failed, and returns. So it cannot hide a
// conflict or a denial, and its instance stays usable.
package wasm
