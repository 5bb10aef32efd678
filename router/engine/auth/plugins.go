package auth

import (
	"slices"

	"github.com/impossibledb/idb/client/api"
)

// changesPluginRecords reports whether a request would change the modules of plugins or the positions of their
// triggers. No client may, even in a cluster without users. The placement group decides on a drop.
func changesPluginRecords(req api.Message) bool {
	switch q := req.(type) {
	case *api.WriteRequest, *api.LockRequest, *api.CreateIndexRequest:
		name, _ := collectionOf(req)
		return name == api.PluginRecords
	case *api.CommitRequest:
		return slices.ContainsFunc(q.Collections, func(c api.TxnCollection) bool { return c.Name == api.PluginRecords && len(c.Writes) > 0 })
	case *api.CreateCollectionRequest:
		return q.Name == api.PluginRecords
	case *api.AlterRequest:
		return q.Name == api.PluginRecords && q.Action != api.AlterDrop && q.Action != api.AlterPurge || q.To == api.PluginRecords
	}
	return false
}

// MayExecute reports whether the scope may call the functions and procedures of a plugin.
func (s Scope) MayExecute(plugin string) bool {
	return s.all || s.user != nil && s.view.Allowed(s.user, api.RightExecute, plugin)
}
