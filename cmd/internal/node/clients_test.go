package node

import (
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router/routertest"
)

func TestClientSessions(t *testing.T) {
	t.Parallel()
	s := startSecured(t)
	web := newAPIClient(t, s.Nodes()[0], basicAuth("admin"))
	await := func(protocol string, listed bool) {
		t.Helper()
		routertest.Until(t, "the session on "+protocol, func() bool {
			text := web.want("GET /v1/clients", "200 …").text
			return strings.Contains(text, `"user":"ada","protocol":"`+protocol+`"`) == listed
		})
	}
	native := s.user("ada", client.Grant{Rights: api.RightRead, On: "tasks"})
	mongo := s.mongo("ada")
	await("native", true)
	await("mongodb", true)
	s.must(native.Close())
	mongo(`{"logout":1,"$db":"admin"}`)
	await("native", false)
	await("mongodb", false)
}
