package matrix

import _ "github.com/impossibledb/idb/router/routertest/link"
