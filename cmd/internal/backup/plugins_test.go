package backup

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// TestPluginBackup in cmd/internal/node backs up and restores the plugins of real clusters.

func (w *world) Plugins(context.Context) ([]client.PluginInfo, error) { return nil, nil }

func (t *target) PluginRequest(context.Context, api.PluginsRequest) (*api.PluginsReply, error) {
	return nil, errors.ErrUnsupported
}
