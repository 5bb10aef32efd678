//go:build ignore

// This program writes the plugin of datadir-v9.sh into the directory that its argument names.
package main

import (
	"encoding/json"
	"errors"
	"log"
	"os"
	"path/filepath"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

func main() {
	manifest, err := json.Marshal(api.PluginManifest{
		Name: "tally", Version: "1.0.0", ABI: api.PluginABI,
		Functions:    []api.PluginHandler{{Name: "first"}},
		Hooks:        []api.PluginHandler{{Name: "mark", Collection: "hooked"}},
		Triggers:     []api.PluginHandler{{Name: "count", Collection: "hooked"}},
		Procedures:   []api.PluginHandler{{Name: "add"}},
		Capabilities: api.PluginCapabilities{Read: []string{"sums"}, Write: []string{"sums"}},
	})
	increment := func(id string, by any) wasmtest.Step {
		update := doc.D{"$inc": doc.D{"n": by}}
		return wasmtest.Host("update", doc.D{"collection": "sums", "id": id, "update": update, "upsert": true})
	}
	module := wasmtest.Module(wasmtest.Handlers{
		"function/first": {wasmtest.Return(wasmtest.Input("0"))},
		"hook/mark":      {wasmtest.Return(doc.D{"n": wasmtest.Input("new.n"), "marked": true})},
		"trigger/count":  {increment("triggers", 1)},
		"procedure/add": {
			increment("calls", wasmtest.Input("")),
			wasmtest.Host("get", doc.D{"collection": "sums", "id": "calls"}),
			wasmtest.Return(doc.D{"n": wasmtest.Reply("n")}),
		},
	})
	err = errors.Join(err,
		os.WriteFile(filepath.Join(os.Args[1], "plugin.json"), manifest, 0o644),
		os.WriteFile(filepath.Join(os.Args[1], "plugin.wasm"), module, 0o644))
	if err != nil {
		log.Fatal(err)
	}
}
