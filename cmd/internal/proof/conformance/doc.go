// Package conformance runs the scenarios of testdata/conformance with every client: Go, TypeScript, Python and
// Rust. It has only tests. That directory's README describes the scenarios and the adapters.
package conformance
