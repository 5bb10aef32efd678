package node

import "testing"

// TestOwnOperations: a user without the permission to monitor lists its own operations, and no others.
func TestOwnOperations(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	list := func(options string) string {
		return `{"aggregate":1,"pipeline":[{"$currentOp":{` + options + `}}],"cursor":{},"$db":"admin"}`
	}
	const idle = `"idleCursors":true,"idleConnections":true`
	const txn = `"lsid":{"id":1},"txnNumber":{"$numberLong":"1"},"autocommit":false,"startTransaction":true`
	as := mongoUsers(t, d)
	as("", "", "")(`{"createUser":"root","pwd":"p","roles":["root"],"$db":"admin"}`, mongoOK)
	root := as("root", "p", "admin")
	root(`{"createUser":"owner","pwd":"p","roles":["dbOwner"]}`, mongoOK)
	root(`{"insert":"secret","documents":[{},{}]}`, mongoOK)
	root(`{"find":"secret","batchSize":1}`, mongoOK)
	root(`{"insert":"secret","documents":[{}],`+txn+`}`, mongoOK)
	owner := as("owner", "p", "shop")
	owner(`{"insert":"mine","documents":[{},{}]}`, mongoOK)
	owner(`{"find":"mine","batchSize":1}`, mongoOK)

	for _, options := range []string{idle, idle + `,"allUsers":false`} {
		owner(list(options), `"active":true`, "shop.mine", "!secret", `!"active":false`, "!docsExamined")
	}
	owner(list(`"allUsers":true`), mongoDenied)
	owner(`{"currentOp":1,"$ownOps":true,"$db":"admin"}`, mongoOK)
	owner(`{"currentOp":1,"$db":"admin"}`, mongoDenied)
	root(list(idle), "shop.secret", "shop.mine", "idleSession")
	root(list(idle+`,"allUsers":false`), "shop.secret", "!shop.mine")

	root(`{"dropUser":"owner"}`, mongoOK)
	root(`{"createUser":"owner","pwd":"p","roles":["dbOwner"]}`, mongoOK)
	as("owner", "p", "shop")(list(idle), mongoOK, "!shop.mine")
	root(list(idle), "shop.mine")
}
