package httpapi

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
)

func pluginRoutes() []*route {
	const path = "/v1/plugins/{name}"
	return []*route{
		mutation("POST "+path+"/procedures/{procedure}", "callProcedure", "Run a stored procedure as one transaction", callProcedure),
		endpoint("GET /v1/plugins", "listPlugins", "List the installed plugins", listPlugins),
		endpoint("GET "+path, "getPlugin", "Describe a plugin", getPlugin),
		endpoint("GET "+path+"/logs", "getPluginLogs", "Read the recent log lines of a plugin", getPluginLogs),
		mutation("PUT "+path, "installPlugin", "Install a plugin, unless an equal one is installed", installPlugin(api.PluginsInstall)),
		mutation("POST "+path+"/upgrade", "upgradePlugin", "Change the version or the settings of a plugin", installPlugin(api.PluginsUpgrade)),
		mutation("POST "+path+"/rollback", "rollbackPlugin", "Return to the previous version and settings", changePlugin(api.PluginsRollback)),
		mutation("POST "+path+"/disable", "disablePlugin", "Stop a plugin", changePlugin(api.PluginsDisable)),
		mutation("POST "+path+"/enable", "enablePlugin", "Start a disabled plugin", changePlugin(api.PluginsEnable)),
		mutation("POST "+path+"/triggers/{trigger}/skip", "skipTriggerChange", "Skip the change at which a trigger fails", skipTriggerChange),
		mutation("DELETE "+path, "removePlugin", "Remove a plugin", removePlugin).returns(http.StatusNoContent),
	}
}

type atPlugin struct {
	Name string `path:"name" example:"slug"`
}

type pluginChange struct {
	atPlugin
	idempotent
}

type callRequest struct {
	pluginChange
	Procedure string `path:"procedure" example:"transfer"`
	Input     value  `json:"input,omitzero" doc:"Any value; null by default"`
}

type callResponse struct {
	Result value `json:"result"`
}

func callProcedure(ctx context.Context, c *call, in *callRequest) (*callResponse, error) {
	request := &api.CallRequest{Name: in.Name + "." + in.Procedure, Input: in.Input}
	if in.Key != "" { // without a request ID, the engine need not record the result
		request.RequestID = c.attempt.ID
		defer func() { c.collections = c.readableBy(in.Name) }() // the procedure may create one
	}
	reply, err := operate[*api.CallReply](ctx, c, api.KindCall, request)
	if err != nil {
		return nil, err
	}
	if c.observe(reply.Time); len(reply.Result) == 0 {
		return &callResponse{doc.AppendNull(nil)}, nil
	}
	return &callResponse{reply.Result}, nil
}

// readableBy returns the collections from which the result of a plugin's procedure can have data.
func (c *call) readableBy(plugin string) (names []string) {
	v := c.server.o.Engine.Opts.Placement.View()
	if p := v.Plugin(plugin); p != nil {
		for collection := range v.Collections.All() {
			if p.Current.Grant.Allows(api.RightRead, collection.Name) {
				names = append(names, collection.Name)
			}
		}
	}
	return names
}

type pluginList struct {
	Plugins []api.PluginInfo `json:"plugins"`
}

func listPlugins(ctx context.Context, c *call, _ *struct{}) (*pluginList, error) {
	reply, err := operate[*api.PluginsReply](ctx, c, api.KindPlugins, &api.PluginsRequest{})
	if err != nil {
		return nil, err
	}
	return &pluginList{append([]api.PluginInfo{}, reply.Plugins...)}, nil
}

// onePlugin runs a request, and returns the plugin that it names.
func (c *call) onePlugin(ctx context.Context, request *api.PluginsRequest) (*api.PluginInfo, error) {
	if c.attempt != nil {
		request.RequestID = c.attempt.ID
	}
	switch reply, err := operate[*api.PluginsReply](ctx, c, api.KindPlugins, request); {
	case err != nil:
		return nil, err
	case len(reply.Plugins) == 0:
		return nil, api.Refuse(api.CodePluginNotFound, "plugin %.80q is not installed", request.Name)
	default:
		return &reply.Plugins[0], nil
	}
}

func getPlugin(ctx context.Context, c *call, in *atPlugin) (*api.PluginInfo, error) {
	return c.onePlugin(ctx, &api.PluginsRequest{Name: in.Name})
}

type pluginLogsRequest struct {
	atPlugin
	After timestamp `json:"after,omitzero" doc:"Only lines with a later time"`
}

type pluginLogs struct {
	Lines       []api.PluginLogLine `json:"lines"`
	Unreachable []string            `json:"unreachable,omitempty" doc:"The nodes whose lines are missing"`
}

func getPluginLogs(ctx context.Context, c *call, in *pluginLogsRequest) (*pluginLogs, error) {
	reply, err := operate[*api.PluginsReply](ctx, c, api.KindPlugins, &api.PluginsRequest{Action: api.PluginsLogs, Name: in.Name, After: uint64(in.After)})
	if err != nil {
		return nil, err
	}
	return &pluginLogs{append([]api.PluginLogLine{}, reply.Logs...), reply.Missing}, nil
}

// module is a WebAssembly module, in base64.
type module []byte

func (m *module) UnmarshalText(text []byte) (err error) {
	if *m, err = base64.StdEncoding.AppendDecode(nil, text); err != nil {
		return errors.New("expected base64")
	}
	return nil
}

func (module) schema() schema { return schema{"type": "string", "contentEncoding": "base64"} }

type settingValue struct {
	Name  string `json:"name"`
	Value string `json:"value" doc:"As text, whatever the type; commas separate a list"`
}

type installPluginRequest struct {
	pluginChange
	Manifest api.PluginManifest     `json:"manifest,omitzero" doc:"The content of plugin.json. An upgrade without it and the module changes only settings."`
	Module   module                 `json:"module,omitzero"`
	Settings []settingValue         `json:"settings,omitzero" doc:"An upgrade keeps those that it does not name"`
	Grant    api.PluginCapabilities `json:"grant,omitzero" doc:"Must cover the capabilities that the plugin needs and does not have yet"`
}

func installPlugin(action api.PluginsAction) func(context.Context, *call, *installPluginRequest) (*api.PluginInfo, error) {
	return func(ctx context.Context, c *call, in *installPluginRequest) (*api.PluginInfo, error) {
		spec := api.PluginSpec{Manifest: in.Manifest, Module: in.Module, Grant: in.Grant}
		for _, s := range in.Settings {
			spec.Settings = append(spec.Settings, api.PluginValue{Name: s.Name, Value: s.Value})
		}
		return c.onePlugin(ctx, &api.PluginsRequest{Action: action, Name: in.Name, Spec: spec})
	}
}

func changePlugin(action api.PluginsAction) func(context.Context, *call, *pluginChange) (*api.PluginInfo, error) {
	return func(ctx context.Context, c *call, in *pluginChange) (*api.PluginInfo, error) {
		return c.onePlugin(ctx, &api.PluginsRequest{Action: action, Name: in.Name})
	}
}

type skipRequest struct {
	pluginChange
	Trigger string `path:"trigger" example:"count"`
}

func skipTriggerChange(ctx context.Context, c *call, in *skipRequest) (*api.PluginInfo, error) {
	return c.onePlugin(ctx, &api.PluginsRequest{Action: api.PluginsSkip, Name: in.Name, Trigger: in.Trigger})
}

func removePlugin(ctx context.Context, c *call, in *pluginChange) (*noContent, error) {
	request := &api.PluginsRequest{Action: api.PluginsRemove, Name: in.Name, RequestID: c.attempt.ID}
	_, e := engine.Do[*api.PluginsReply](ctx, c.session, api.KindPlugins, request)
	return c.noContent(e)
}
