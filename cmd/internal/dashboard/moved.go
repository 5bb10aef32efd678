package dashboard

// removedPages redirects the pages of released versions that no longer exist.
var removedPages = map[string]string{"operations": indexPage}

// movedSections maps, for each page, the anchors of released versions to the sections that
// replace them. A browser does not send the anchor, so docs.js follows these. It keeps the anchor
// across a redirect, which is why those of the removed page operations are under indexPage.
var movedSections = map[string]map[string]string{
	indexPage: {
		"start-a-cluster":               "deployment#start-a-cluster",
		"memory-and-files":              "deployment#memory",
		"stop-and-restart":              "deployment#stop-and-restart-a-node",
		"move-to-other-addresses":       "deployment#change-node-addresses",
		"packages":                      "deployment#install",
		"encrypted-connections":         "tls",
		"three-commands":                "security#secure-a-new-cluster",
		"the-http-port":                 "security#http-port",
		"limits":                        "security#limitations",
		"users-and-roles":               "users",
		"openid-connect":                "oidc",
		"audit-log":                     "audit",
		"where-leaders-are":             "leader-placement",
		"the-dashboard":                 "dashboard",
		"monitor":                       "monitoring",
		"a-file-for-whoever-helps":      "diagnostics#debug-bundle",
		"traces":                        "diagnostics#tracing",
		"recorded-traffic":              "diagnostics#record-and-replay-traffic",
		"large-reads":                   "query-planner#throttling-of-large-reads",
		"comparing-replicas":            "check",
		"when-something-fails":          "replication#failover",
		"when-machines-are-lost":        "disaster-recovery",
		"a-lost-disk":                   "disaster-recovery#replace-a-lost-disk",
		"a-lost-node":                   "disaster-recovery#replace-a-lost-node",
		"a-lost-majority":               "disaster-recovery#recover-from-a-lost-majority",
		"a-lost-cluster":                "disaster-recovery#rebuild-a-lost-cluster",
		"replace-add-and-remove-nodes":  "scaling",
		"more-or-fewer-shard-groups":    "scaling#change-the-number-of-shard-groups",
		"balance":                       "scaling#balance-load-automatically",
		"the-data-directory":            "storage#data-directory",
		"a-directory-that-is-not-whole": "storage#incomplete-data-directory",
		"full-disks":                    "storage#full-disks",
		"outcomes-of-writes":            "consistency#write-outcomes",
		"history-and-space":             "history",
		"clocks":                        "clocks",
		"copies":                        "backup",
		"restore-one-collection":        "restore#restore-one-collection",
		"a-lost-cluster-1":              "restore#restore-a-cluster",
		"single-collections-as-files":   "import-export",
		"upgrades":                      "upgrades",
	},
	"cli":           {"import-and-export": "import-export"},
	"client":        {"reading": "client-queries#reads", "queries": "client-queries#queries", "writes-by-a-filter": "client-queries#update-and-delete-by-filter", "aggregation": "client-queries#aggregation", "errors": "client-errors", "exactly-once": "client-errors#exactly-once-writes"},
	"configuration": {"disk-for-the-log": "storage#raft-log", "free-space": "storage#full-disks"},
	"indexes":       {"documents-that-expire": "ttl", "which-one-is-used": "query-planner", "columns-in-memory": "query-planner#column-cache"},
	"mongodb":       {"how-to-move": "migrate-from-mongodb", "change-streams": "mongodb#change-stream-differences", "commands-and-stages": "mongodb-commands"},
	"protocol":      {"requests-and-answers": "protocol#requests-and-responses"},
	"query":         {"updates": "updates", "expressions": "expressions", "read-levels": "consistency#read-levels", "queries-that-run": "slow-queries#cancel-a-running-query"},
	"troubleshooting": {
		"which-node-is-slow-and-why":        "troubleshooting#a-node-is-slow",
		"who-holds-a-lock":                  "troubleshooting#a-request-waits-for-a-lock",
		"which-index-is-missing":            "slow-queries",
		"how-do-i-get-yesterdays-data-back": "restore",
	},
}

// Moved returns the former anchors of the page, each with its replacement.
func (p *page) Moved() map[string]string { return movedSections[p.Name] }
