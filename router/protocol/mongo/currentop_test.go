package mongo

import (
	"testing"

	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/router/running"
)

func currentOpOf(options string) string {
	return `{"aggregate":1,"pipeline":[{"$currentOp":{` + options + `}}],"cursor":{},"$db":"admin"}`
}

func TestIdleOperations(t *testing.T) {
	const uuid = "AAAAAAAAAAAAAAAAAAAAAQ=="
	const id = `{"id":{"$binary":{"base64":"` + uuid + `","subType":"04"}}}`
	const txn = `"lsid":` + id + `,"txnNumber":{"$numberLong":"1"},"autocommit":false`
	const sessions = `{"aggregate":1,"pipeline":[{"$listLocalSessions":{}}],"cursor":{}}`
	_, addr := serve(t, Options{Running: running.New("n1")})
	k, other := dial(t, addr), dial(t, addr)
	k.steps(
		step{`{"insert":"c","documents":[{},{}],"lsid":` + id + `}`, succeeds},
		step{sessions, uuid},
		step{`{"find":"c","batchSize":1}`, succeeds},
		step{currentOpOf(`"idleConnections":true`), `!"active":false`},
		step{currentOpOf(`"idleCursors":true`), `"type":"idleCursor"`},
		step{`{"insert":"c","documents":[{}],"startTransaction":true,` + txn + `}`, succeeds},
		step{currentOpOf(""), `"type":"idleSession"`},
		step{currentOpOf(`"idleSessions":false`), `!idleSession`},
		step{`{"endSessions":[` + id + `]}`, succeeds},
		step{currentOpOf(""), `!idleSession`},
		step{sessions, "!" + uuid},
		step{currentOpOf(`"localOps":true,"targetAllNodes":true`), failsWith(9)},
	)
	other.until(currentOpOf(`"idleConnections":true`), `"client":"`+k.conn.LocalAddr().String()+`","active":false`)
}

func TestLocalOperations(t *testing.T) {
	nodes := routertest.NewFakeCluster(t, 2, 1).Nodes
	_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](nodes["n1"].Router)})
	for name, n := range nodes {
		info := running.Info{Collection: "on." + string(name), What: "find", Shape: func() string { return "{}" }}
		n.Router.Opts.Running.Begin(info, func() {})
	}
	dial(t, addr).steps(
		step{currentOpOf(""), `"on.n2"`},
		step{currentOpOf(`"localOps":true`), `"on.n1"`},
		step{currentOpOf(`"localOps":true`), `!"on.n2"`},
	)
}
