package chaos

// The orders of a shop.
func init() {
	indexWorkloads["shop"] = &indexWorkload{
		document: `{"number":<1000000>,"customer":<4000>,"email":"u<20000>@example.com","phone":<50000>,"shop":<200>,"status":"s<5>",
			"created":<100000>,"total":<1000>,"gift":false,"address":{"city":<500>,"zip":<9000>},"courier":<300>,"sku":[<5000>,<5000>],
			"coupon":<3000>,"views":0,"scans":[<99999>,<99999>,<99999>,<99999>,<99999>,<99999>,<99999>,<99999>],"note":"leave it at the door"}`,
		before: []indexOperation{
			{kind: "find", query: `{"number":<1000000>}`},
			{kind: "find", query: `{"email":"u<20000>@example.com"}`, limit: 1},
			{kind: "find", query: `{"$or":[{"email":"u<20000>@example.com"},{"phone":<50000>}]}`},
			{kind: "find", query: `{"customer":<4000>}`},
			{kind: "find", query: `{"customer":<4000>}`, sort: "-created", limit: 10},
			{kind: "find", query: `{"customer":<4000>,"status":"s<5>"}`},
			{kind: "find", query: `{"customer":{"$in":[<4000>,<4000>,<4000>]}}`, sort: "-total", limit: 5},
			{kind: "count", query: `{"customer":<4000>}`},
			{kind: "find", query: `{"shop":<200>,"status":"s<5>"}`, sort: "-created", limit: 10},
			{kind: "count", query: `{"shop":<200>,"status":"s<5>"}`},
			{kind: "find", query: `{"shop":<200>,"status":"s<5>","total":{"$gt":<500>}}`, sort: "-created", limit: 5},
			{kind: "aggregate", query: `[{"$match":{"shop":<200>}},{"$group":{"_id":"$status","sum":{"$sum":"$total"}}}]`},
			{kind: "find", query: `{}`, sort: "-created", limit: 20},
			{kind: "find", query: `{"created":{"$lt":<100000>}}`, sort: "-created", limit: 20},
			{kind: "find", query: `{"address.city":<500>}`, fields: "number,total"},
			{kind: "distinct", query: `{"address.city":<500>}`, fields: "total"},
			{kind: "find", query: `{"sku":<5000>}`},
			{kind: "find", query: `{"courier":<300>,"gift":false}`, sort: "created", limit: 5},
			{kind: "updateWhere", query: `{"number":<1000000>}`, update: `{"$set":{"status":"s<5>"}}`},
			{kind: "deleteWhere", query: `{"phone":<50000>,"status":"s9"}`},
			{kind: "put", weight: 2},
			{kind: "update", weight: 3, update: `{"$inc":{"views":1},"$set":{"status":"s<5>"}}`},
		},
		best: []string{"number", "email", "phone", "customer,-created", "shop,status,-created total", "-created", "address.city number,total", "sku", "courier,created"},
		after: []indexOperation{
			{kind: "find", query: `{"number":<1000000>}`},
			{kind: "find", query: `{"coupon":<3000>}`},
			{kind: "find", query: `{"address.zip":<9000>}`, sort: "-total", limit: 5},
			{kind: "get", weight: 5},
			{kind: "update", weight: 8, update: `{"$set":{"scans":[<99999>,<99999>,<99999>,<99999>,<99999>,<99999>,<99999>,<99999>]}}`},
		},
		harmful: "scans",
	}
}
