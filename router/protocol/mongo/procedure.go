package mongo

import (
	"context"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/engine"
)

// codePluginFailed is what MongoDB reports for a failure of a user's JavaScript.
const codePluginFailed = 139

func init() {
	codeNames[codePluginFailed] = "JSInterpreterFailure"
	register("callProcedure", command{writes: true, fields: shapes{"callProcedure": text | required, "input": anything}, run: runProcedure})
}

// runProcedure runs a stored procedure. Drivers do not retry the command, so it needs no request ID.
func runProcedure(ctx context.Context, c *call, r *reply) error {
	name, _ := c.get("callProcedure").Str()
	done, e := engine.Do[*api.CallReply](ctx, c.engine, api.KindCall, &api.CallRequest{Name: name, Input: c.get("input")})
	if e != nil {
		return e
	}
	return r.value("result", done.Result)
}
