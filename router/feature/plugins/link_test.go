package plugins_test

import _ "github.com/impossibledb/idb/router/routertest/link"
