package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/txn/session"
)

// Errors of plugins.
var (
	// ErrPluginNotFound means that no such plugin is installed, or that it has no such function or procedure.
	ErrPluginNotFound = errors.New("client: plugin not found")
	// ErrPluginRejected means that a procedure or a function has rejected its input. Nothing was changed.
	ErrPluginRejected = errors.New("client: rejected by a plugin")
	// ErrPluginFailed means that a plugin has trapped, exceeded a limit or left its grant. Nothing was changed.
	ErrPluginFailed = errors.New("client: plugin failed")
)

type (
	// PluginSpec is a plugin's manifest and module, with its settings and its grant.
	PluginSpec = api.PluginSpec
	// PluginInfo describes an installed plugin.
	PluginInfo = api.PluginInfo
	// PluginLogLine is a line that a plugin has logged, or a failure of one of its calls.
	PluginLogLine = api.PluginLogLine
)

// PluginRequest sends any request about plugins. The other methods are shorter.
func (db *DB) PluginRequest(ctx context.Context, req api.PluginsRequest) (*api.PluginsReply, error) {
	req.RequestID = cmp.Or(req.RequestID, db.NewRequestID())
	return request[api.PluginsReply](ctx, db, "plugins", api.KindPlugins, &req)
}

func (db *DB) onePlugin(ctx context.Context, req api.PluginsRequest) (*PluginInfo, error) {
	reply, err := db.PluginRequest(ctx, req)
	if err != nil {
		return nil, err
	}
	if len(reply.Plugins) != 1 || req.Name != reply.Plugins[0].Name {
		return nil, refused(api.CodePluginNotFound, "plugins", "", "", "plugin %q is not installed", req.Name)
	}
	return &reply.Plugins[0], nil
}

// InstallPlugin installs a plugin. spec.Grant must cover spec.Manifest.Needs(spec.Settings).
// It succeeds if an equal plugin is installed.
func (db *DB) InstallPlugin(ctx context.Context, spec PluginSpec) (*PluginInfo, error) {
	return db.onePlugin(ctx, api.PluginsRequest{Action: api.PluginsInstall, Name: spec.Manifest.Name, Spec: spec})
}

// UpgradePlugin replaces the version of a plugin, or without a manifest and a module only its settings.
// spec.Grant must cover the capabilities that the plugin did not have.
func (db *DB) UpgradePlugin(ctx context.Context, name string, spec PluginSpec) (*PluginInfo, error) {
	return db.onePlugin(ctx, api.PluginsRequest{Action: api.PluginsUpgrade, Name: name, Spec: spec})
}

// RollbackPlugin returns to the version, the settings and the grant from before the last upgrade or rollback.
func (db *DB) RollbackPlugin(ctx context.Context, name string) (*PluginInfo, error) {
	return db.onePlugin(ctx, api.PluginsRequest{Action: api.PluginsRollback, Name: name})
}

// DisablePlugin stops a plugin. Writes skip its hooks, its functions and procedures fail, and its triggers
// keep their positions.
func (db *DB) DisablePlugin(ctx context.Context, name string) error {
	_, err := db.PluginRequest(ctx, api.PluginsRequest{Action: api.PluginsDisable, Name: name})
	return err
}

// EnablePlugin starts a disabled plugin again.
func (db *DB) EnablePlugin(ctx context.Context, name string) error {
	_, err := db.PluginRequest(ctx, api.PluginsRequest{Action: api.PluginsEnable, Name: name})
	return err
}

// RemovePlugin removes a plugin. The documents that it has written stay.
func (db *DB) RemovePlugin(ctx context.Context, name string) error {
	_, err := db.PluginRequest(ctx, api.PluginsRequest{Action: api.PluginsRemove, Name: name})
	return err
}

// SkipTriggerChange makes a failing trigger skip the change at which it fails.
func (db *DB) SkipTriggerChange(ctx context.Context, plugin, trigger string) error {
	_, err := db.PluginRequest(ctx, api.PluginsRequest{Action: api.PluginsSkip, Name: plugin, Trigger: trigger})
	return err
}

// Plugins lists the plugins that the user may see, with the state of their triggers.
func (db *DB) Plugins(ctx context.Context) ([]PluginInfo, error) {
	reply, err := db.PluginRequest(ctx, api.PluginsRequest{})
	if err != nil {
		return nil, err
	}
	return reply.Plugins, nil
}

// Plugin describes one plugin.
func (db *DB) Plugin(ctx context.Context, name string) (*PluginInfo, error) {
	return db.onePlugin(ctx, api.PluginsRequest{Name: name})
}

// PluginLogs returns a plugin's recent log lines after a timestamp, from all nodes and oldest first. unreachable
// names the nodes that did not respond.
func (db *DB) PluginLogs(ctx context.Context, name string, after Timestamp) (lines []PluginLogLine, unreachable []string, err error) {
	reply, err := db.PluginRequest(ctx, api.PluginsRequest{Action: api.PluginsLogs, Name: name, After: uint64(after)})
	if err != nil {
		return nil, nil, err
	}
	return reply.Logs, reply.Missing, nil
}

// Call runs the stored procedure PLUGIN.PROCEDURE as one transaction on the server, and decodes its result
// into result unless that is nil. The server retries conflicts, and a retried request is applied once.
func (db *DB) Call(ctx context.Context, name string, input, result any) error {
	return db.call(ctx, api.CallRequest{Name: name}, input, result)
}

// Call is DB.Call at the leader of a document that the procedure writes, which is faster.
func (c *Collection) Call(ctx context.Context, id, name string, input, result any) error {
	return c.db.call(ctx, api.CallRequest{Name: name, Collection: c.name, ID: id}, input, result)
}

func (db *DB) call(ctx context.Context, req api.CallRequest, input, result any) (err error) {
	if req.Input, err = encode(input); err != nil {
		return refused(api.CodeBadDocument, "call", "", "", "the input of %s: %v", req.Name, err)
	}
	ctx, cancel := db.bound(ctx)
	defer cancel()
	var reply api.CallReply
	for newIDs := 0; ; newIDs++ {
		req.RequestID = db.NewRequestID()
		err := db.c.Do(ctx, api.KindCall, route.Write, &call{control{&req, &reply}, &req})
		if err == nil {
			break
		}
		// If no attempt was lost, an expired ID only means that the client's clock was behind.
		if !expired(err) || newIDs == session.MaxNewIDs {
			return ofFailure(err, "call", "", "")
		}
	}
	db.c.Clock().Observe(reply.Time)
	if result == nil {
		return nil
	}
	if len(reply.Result) == 0 {
		reply.Result = doc.AppendNull(nil)
	}
	return doc.Raw(reply.Result).Decode(result)
}

// call is the exchange of a procedure.
type call struct {
	control
	req *api.CallRequest
}

func (x *call) Place(v *route.View) (uint32, bool) {
	if x.req.ID == "" {
		return 0, false
	}
	return v.Partition(x.req.Collection, x.req.ID)
}

// Read copies the body, because the result points into it.
func (x *call) Read(body []byte, more bool) error { return x.control.Read(bytes.Clone(body), more) }
