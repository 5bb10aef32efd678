package cli

import (
	"cmp"
	"net/url"
	"strings"
)

// clientSetting returns an environment variable as it applies to a connection to addr. The credentials and
// certificates in the URL of --addr override the environment, as any flag does.
func (a *app) clientSetting(addr, name string) string {
	value := a.getenv(name)
	if addr != a.addrFlag {
		return value
	}
	hosts, query, _ := strings.Cut(strings.TrimPrefix(addr, "idb://"), "?")
	options, _ := url.ParseQuery(query) // the client reports a malformed URL
	escaped, _, hasUser := strings.Cut(hosts, "@")
	switch name {
	case "IDB_TOKEN_FILE":
		if hasUser || options.Has("token_file") {
			return ""
		}
	case "IDB_USER":
		user, _ := url.PathUnescape(escaped)
		if options.Has("token_file") || hasUser && (user != value || options.Has("password_file")) {
			return ""
		}
	case "IDB_TLS_CA", "IDB_TLS_CERT", "IDB_TLS_KEY":
		given := options[strings.ToLower(strings.TrimPrefix(name, "IDB_"))]
		if len(given) > 0 {
			return cmp.Or(given[len(given)-1], value)
		}
	}
	return value
}
