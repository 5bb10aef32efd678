package plugins

import (
	"net/http"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/sample"
	"github.com/impossibledb/idb/router/feature/plugins/wasm"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

// triggerLabel begins the labels of the transactions of triggers. A client could hide its writes from them with it.
const triggerLabel = "trigger:"

// Feature returns plugins. Its service is a *Service.
func Feature(dial Dialer) engine.Feature {
	return engine.Feature{Name: "plugins", Samples: samples(), Start: func(e *engine.Engine) engine.Parts {
		s := &Service{
			e: e, node: e.NewSession(nil), runtime: wasm.NewRuntime(wasm.Options{}),
			modules: map[string]*module{}, activities: map[string]*activity{},
			transport: &http.Transport{DialContext: dial, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: 64 << 10},
		}
		e.Handle(api.KindPluginPeer, s.servePeer)
		e.Reads.Plugins = s
		return engine.Parts{
			Service: s,
			Operations: []engine.Operation{
				engine.Serve(api.KindPlugins, engine.Ordinary, s.administer),
				engine.Serve(api.KindCall, engine.Ordinary, s.call),
			},
			Tasks:         []engine.TaskKind{{Name: "trigger", List: s.triggers, Unreserved: true}},
			Hooks:         []engine.StagedHook{{Stage: engine.StageCustom, Hook: writeHook{s}}},
			RejectOut:     rejectHooked,
			ReservesLabel: func(label string) bool { return strings.HasPrefix(label, triggerLabel) },
		}
	}}
}

// rejectHooked rejects $out, whose documents are written under another name.
func rejectHooked(v *placement.View, target string) *api.Error {
	if v.IsHooked(target) {
		return api.Refuse(api.CodeWriteRejected, "%s has the write hook of a plugin, which $out would bypass (use $merge)", target)
	}
	return nil
}

func samples() []sample.Sample {
	return []sample.Sample{
		{
			Name: "plugin hook", Term: "plugin", Scope: sample.Cluster,
			Fixture: sample.Steps{
				{Command: "write $DIR/plugin/plugin.json", Input: `{"name":"guard","version":"1.0.0","abi":1,"hooks":[{"name":"check","collection":"$C"}]}`},
				{Command: "write $DIR/plugin/plugin.wasm", Input: string(wasmtest.Module(wasmtest.Handlers{"hook/check": {
					wasmtest.If(wasmtest.Input("new.forbidden"), true, wasmtest.Fail("forbidden")),
					wasmtest.Return(doc.Raw{0xc0}),
				}}))},
				sample.Run("plugin install $DIR/plugin --grant"),
			},
			Probe: sample.Steps{sample.Fails(`put $C $ID {$FIELDS,"forbidden":true}`, "forbidden")},
		},
	}
}
