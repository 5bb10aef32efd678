package cli

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/router/routertest"
)

func TestIndexAdvice(t *testing.T) {
	t.Parallel()
	_, addr := devCluster(t)
	r := &restoreRig{t: t, env: []string{"IDB_ADDR=" + addr, "IDB_TIMEOUT=60s"}}
	var orders strings.Builder
	for i := range 600 {
		fmt.Fprintf(&orders, `{"_id":"o%d","n":%d,"odd":%d}`+"\n", i, i, i%2)
	}
	r.run("import orders %s", writeFile(t, "orders.ndjson", orders.String()))
	r.run("find orders {} --sort -n --limit 1")
	command := regexp.MustCompile(`idb (index create orders .*)`).FindStringSubmatch(r.run("index advise"))
	if command == nil {
		t.Fatal(r.run("index advise orders -o json"))
	}
	r.says(r.run("%s", command[1]), `"name":"n_-1"`)
	r.says(r.run("index advise orders"), "0 proposals")

	r.says(r.exits(exit.Usage, "index mode orders sometimes"), "expected off, advise or auto")
	r.run("index mode orders --max-space 1MiB --unused-after 2d")
	const settings = `{"mode":"auto","maxBytes":1048576,"unusedSeconds":172800}`
	name := (&api.IndexSpec{Fields: []api.IndexField{{Path: "odd"}}}).AutomaticName()
	r.run("index create orders odd --name %s --wait 1m", name)
	r.says(r.run("index mode orders auto"), settings)

	dir := t.TempDir()
	r.run("backup create %s", dir)
	r.run("collection drop orders --yes")
	r.run("backup restore %s", dir)
	r.says(r.run("index mode orders"), settings)
	r.says(r.run("index list orders"), "automatic")
	routertest.Until(t, "a decision", func() bool { return strings.Contains(r.run("index decisions orders"), "adopt "+name) })
}
