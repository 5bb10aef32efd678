// Package feature lists the features of a node. Each package below it declares an engine.Feature.
package feature

import (
	"sync"

	"github.com/impossibledb/idb/router/definition"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/feature/advisor"
	"github.com/impossibledb/idb/router/feature/branch"
	"github.com/impossibledb/idb/router/feature/cdc"
	"github.com/impossibledb/idb/router/feature/erasure"
	"github.com/impossibledb/idb/router/feature/links"
	"github.com/impossibledb/idb/router/feature/migration"
	"github.com/impossibledb/idb/router/feature/plugins"
	"github.com/impossibledb/idb/router/feature/views"
)

// Options connect the features to what is outside the cluster. Clients that only need declarations leave them zero.
type Options struct {
	OpenSink   cdc.OpenSink
	DialLink   links.Dialer
	DialPlugin plugins.Dialer
}

// All returns the features of a node.
func All(o Options) []engine.Feature {
	return []engine.Feature{
		advisor.Feature(),
		branch.Feature(),
		cdc.Feature(o.OpenSink),
		erasure.Feature(),
		links.Feature(o.DialLink),
		migration.Feature(),
		plugins.Feature(o.DialPlugin),
		views.Feature(),
	}
}

// CopyRules returns the rules of all kinds of policies, for clients that copy collections. They must not be changed.
var CopyRules = sync.OnceValue(func() definition.Rules { return engine.CopyRules(All(Options{})) })
