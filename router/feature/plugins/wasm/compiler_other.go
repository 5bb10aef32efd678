//go:build !unix

package wasm

func probeExecutableMemory() error { return nil }
