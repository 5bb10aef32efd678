// Package plugins installs plugins, and runs them at the engine's extension points.
//
// The catalog has each plugin's manifest, settings and grant (placement.Plugin). Its module is stored in
// api.PluginRecords, from which every node loads it. Package wasm is the sandbox; this package decides what
// a guest gets to see and do. No guest runs in Apply.
package plugins
