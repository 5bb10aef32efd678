package cdc

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/router/engine/sample"
)

// OpenSink validates the definition of a sink, and connects to nothing yet.
type OpenSink func(SinkConfig) (Destination, error)

// Feature returns consumer groups and sinks. If open is nil, there are no sinks.
func Feature(open OpenSink) engine.Feature {
	return engine.Feature{Name: "cdc", Samples: samples(), Start: func(e *engine.Engine) engine.Parts {
		open := open
		list := func(v *placement.View) []jobs.Job { return sinkJobs(e, v) }
		return engine.Parts{
			Service: &open,
			Operations: []engine.Operation{
				engine.Serve(api.KindConsume, engine.Ordinary, consume),
				engine.Serve(api.KindConsumers, engine.Ordinary, consumers),
			},
			Tasks: []engine.TaskKind{{Name: "sink", List: list}},
		}
	}}
}

func samples() []sample.Sample {
	return []sample.Sample{
		{
			Name: "sink", Term: "sink", Scope: sample.Cluster,
			Fixture: sample.Steps{
				sample.Run("sink create files $C $DIR/delivered --flush 1s"),
			},
			Probe: sample.Steps{
				sample.Run(`put $C $ID {$FIELDS,"probe":"$ID"}`),
				{Command: "read $DIR/delivered", Prints: `"probe":"$ID"`, Await: true},
			},
		},
	}
}
