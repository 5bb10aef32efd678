// Package link connects routertest to the engine. Tests import it for its side effect.
package link

import (
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/native"
	"github.com/impossibledb/idb/router/routertest"
)

func init() {
	routertest.NewFakeNode = func(o router.Options) *routertest.FakeNode {
		e := engine.New(engine.Options{Router: o})
		server := native.NewServer(e)
		return &routertest.FakeNode{
			Router: e.Router, Serve: server.Serve, Close: e.Close, BuildUnique: e.Tasks.BuildUniqueOnce,
			Components: []any{e, e.Auth, e.Commits, e.Reads, e.Writes, e.Feeds, e.Tasks, e.Admin, server},
		}
	}
}
