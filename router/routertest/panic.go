package routertest

import (
	"context"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine/hook"
)

// PanicHook panics at every write to the collection with this name.
type PanicHook string

// Applies implements hook.Hook.
func (h PanicHook) Applies(c *placement.Collection) bool { return c.Name == string(h) }

// Sees implements hook.Hook.
func (PanicHook) Sees(hook.Origin) bool { return true }

// Before implements hook.Hook.
func (PanicHook) Before(context.Context, *hook.Change) error { panic("a secret") }
