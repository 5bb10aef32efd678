// Package wasm is the sandbox in which plugins run. It knows the guest ABI (docs/plugin-abi.md) and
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
package wasm
