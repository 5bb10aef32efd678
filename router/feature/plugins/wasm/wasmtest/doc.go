// Package wasmtest makes guests for tests, with no toolchain but Go.
//
// Module assembles a real module of about 1 kB from a script of steps. It compiles in about a millisecond,
// so the simulator can afford it:
//
//	code := wasmtest.Module(wasmtest.Handlers{
//		"procedure/balance": {
//			wasmtest.Host("get", doc.D{"collection": "accounts", "id": wasmtest.Input("id")}),
//			wasmtest.Return(wasmtest.Reply("balance")),
//		},
//		"function/spin": {wasmtest.Loop()},
//	})
//
// Go builds a guest with the Go library, which takes seconds.
package wasmtest
