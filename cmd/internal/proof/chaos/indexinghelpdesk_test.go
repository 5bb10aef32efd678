package chaos

// The tickets of a help desk, with many tenants. The advisor was not developed against this workload.
func init() {
	indexWorkloads["helpdesk"] = &indexWorkload{
		document: `{"tenant":<150>,"key":"HD-<9000>-<90>","state":"s<4>","priority":<5>,"assignee":<1200>,"reporter":{"id":<6000>,"org":<700>},
			"updated":<500000>,"due":<500000>,"labels":["l<2500>","l<2500>"],"links":[{"type":"t<3>","to":<15000>}],"spam":false,
			"asset":<8000>,"sprint":<900>,"replies":0,"seenBy":[<99999>,<99999>,<99999>,<99999>,<99999>,<99999>],"title":"the printer is on fire"}`,
		before: []indexOperation{
			{kind: "find", query: `{"key":"HD-<9000>-<90>"}`, limit: 1},
			{kind: "find", query: `{"key":{"$regex":"^HD-<9000>-"}}`},
			{kind: "find", query: `{"key":{"$in":["HD-<9000>-<90>","HD-<9000>-<90>"]}}`, fields: "title,state"},
			{kind: "find", query: `{"tenant":<150>}`, sort: "-updated", limit: 15, weight: 2},
			{kind: "find", query: `{"tenant":<150>,"updated":{"$gt":<400000>}}`, sort: "updated", limit: 10},
			{kind: "find", query: `{"tenant":<150>,"state":"s<4>"}`, sort: "-priority,due", limit: 10},
			{kind: "count", query: `{"tenant":<150>,"state":"s<4>","priority":{"$gte":<5>}}`},
			{kind: "aggregate", query: `[{"$match":{"tenant":<150>,"state":"s<4>"}},{"$group":{"_id":"$priority","n":{"$sum":1}}}]`},
			{kind: "find", query: `{"assignee":<1200>,"state":{"$ne":"s3"}}`, sort: "due", limit: 10, weight: 2},
			{kind: "count", query: `{"assignee":<1200>,"spam":false}`},
			{kind: "distinct", query: `{"assignee":<1200>}`, fields: "tenant"},
			{kind: "find", query: `{"$or":[{"assignee":<1200>},{"reporter.id":<6000>}]}`, sort: "-updated", limit: 10},
			{kind: "find", query: `{"reporter.id":<6000>}`},
			{kind: "aggregate", query: `[{"$match":{"reporter.org":<700>}},{"$sort":{"updated":-1}},{"$limit":5},{"$project":{"key":1,"title":1}}]`},
			{kind: "find", query: `{"due":{"$lt":<500>},"state":{"$in":["s0","s1"]}}`},
			{kind: "find", query: `{"spam":false}`, sort: "due", limit: 10},
			{kind: "find", query: `{"labels":{"$all":["l<2500>","l<2500>"]}}`},
			{kind: "find", query: `{"links":{"$elemMatch":{"type":"t<3>","to":<15000>}}}`},
			{kind: "updateWhere", query: `{"key":"HD-<9000>-<90>"}`, update: `{"$set":{"assignee":<1200>,"updated":<500000>}}`},
			{kind: "deleteWhere", query: `{"reporter.id":<6000>,"spam":true}`},
			{kind: "put"},
			{kind: "update", weight: 5, update: `{"$inc":{"replies":1},"$set":{"updated":<500000>}}`},
		},
		best: []string{"key", "tenant,-updated", "tenant,state,-priority,due", "assignee,due state,spam,tenant", "reporter.id", "reporter.org,-updated", "due", "labels", "links.to"},
		after: []indexOperation{
			{kind: "find", query: `{"key":"HD-<9000>-<90>"}`, limit: 1},
			{kind: "count", query: `{"asset":<8000>,"state":{"$ne":"s3"}}`},
			{kind: "find", query: `{"sprint":<900>,"priority":{"$gte":<5>}}`, sort: "due", limit: 5},
			{kind: "get", weight: 4},
			{kind: "update", weight: 8, update: `{"$set":{"seenBy":[<99999>,<99999>,<99999>,<99999>,<99999>,<99999>]}}`},
		},
		harmful: "seenBy",
	}
}
