package noninterference

import (
	"fmt"
	"strings"
)

// This file generates filters, expressions, updates and pipelines as JSON. Many of them aim at concealed fields.

func (d dice) openPath() string {
	return d.pick("n", "n", "k", "x", "team", "owner", "tags", "profile.age", "items.qty", "_id")
}

func (d dice) concealedPath() string {
	return d.pick("secret", "secret", "secret.a", "level", "notes", "email", "card", "profile", "profile.ssn", "items", "items.cost", "items.0.cost", "items.0")
}

func (d dice) path() string { return d.pick(d.openPath(), d.concealedPath()) }

func (d dice) operand() string {
	return d.pick(d.value(), d.value(), d.email(), `"****"`, `"****0001"`, `"17-0001"`, `"red"`, `"corp:bob"`, `{"age": 1}`, `{"qty": 1}`, `{"ssn": 1, "age": 1}`)
}

func (d dice) condition() string {
	switch d.IntN(12) {
	case 0, 1, 2:
		return fmt.Sprintf(`{"n": {%q: %d}}`, d.pick("$gte", "$lt", "$ne"), 2+d.IntN(8))
	case 3:
		return fmt.Sprintf(`{%q: %q}`, d.pick("team", "tags"), d.pick("red", "green", "blue"))
	case 4:
		return fmt.Sprintf(`{"_id": {"$in": [%q, %q, %q]}}`, d.anyID(), d.anyID(), d.anyID())
	case 5:
		return fmt.Sprintf(`{%q: %s}`, d.path(), d.pick(d.operand(), "null"))
	case 6, 7:
		return fmt.Sprintf(`{%q: {%q: %s}}`, d.path(), d.pick("$gt", "$lte", "$ne", "$ne"), d.operand())
	case 8:
		return fmt.Sprintf(`{%q: %s}`, d.concealedPath(), d.pick(
			`{"$exists": true}`, `{"$exists": false}`, `{"$type": "string"}`, `{"$regex": "^[a1*]"}`, `{"$not": {"$size": 2}}`, `{"$nin": [1, "x"]}`, `{"$in": [null, 2]}`))
	case 9:
		return d.pick(`{"items": {"$elemMatch": {"cost": {"$ne": 1}}}}`, `{"$jsonSchema": {"maxProperties": 13}}`, `{"$jsonSchema": {"not": {"required": ["secret"]}}}`,
			fmt.Sprintf(`{%q: {"$geoWithin": {"$centerSphere": [[1.5, 1.5], 0.02]}}}`, d.pick("loc", "loc", "home")))
	}
	return fmt.Sprintf(`{"$expr": {%q: [%s, %s]}}`, d.pick("$gte", "$ne", "$lt"), d.expression(), d.pick("1", "2", "300"))
}

func (d dice) filter() string {
	switch d.IntN(8) {
	case 0:
		return "{}"
	case 1, 2:
		return fmt.Sprintf(`{%q: [%s, %s]}`, d.pick("$and", "$or", "$or", "$nor"), d.condition(), d.condition())
	}
	return d.condition()
}

// expression may fail on a hidden document, or on the value of a concealed field.
func (d dice) expression() string {
	path := fmt.Sprintf(`"$%s"`, d.pick("n", "k", "secret", "secret", "level", "email", "card", "profile.ssn", "items.cost", "profile"))
	return fmt.Sprintf(d.pick(
		`%s`, `%s`, `{"$type": %s}`, `{"$ifNull": [%s, 2]}`,
		`{"$divide": [6, {"$ifNull": [%s, 1]}]}`,
		`{"$toInt": %s}`,
		`{"$cond": [{"$eq": ["$owner", "eve"]}, {"$toInt": "$title"}, %s]}`,
		`{"$cond": [{"$gte": ["$level", 5]}, {"$divide": [1, {"$subtract": ["$n", "$n"]}]}, %s]}`,
		`{"$bsonSize": {"a": %s, "b": "$items"}}`,
		`{"$ifNull": [{"$getField": "secret"}, %s]}`,
		`{"$size": {"$objectToArray": {"$mergeObjects": ["$$ROOT", {"y": %s}]}}}`,
	), path)
}

func (d dice) sort() string {
	return fmt.Sprintf(`{%q: %s}`, d.pick("n", "n", "secret", "email", "card", "level", "profile", "profile.ssn", "items.cost", "tags", "_id"), d.pick("1", "-1"))
}

func (d dice) projection() string {
	return d.pick(`{"n": 1, "secret": 1}`, `{"n": 1, "secret": 1, "email": 1, "profile": 1, "_id": 0}`, `{"v": 0, "loc": 0}`, `{"items": {"$slice": 1}, "v": 0}`,
		`{"items": {"$elemMatch": {"cost": 1}}}`, fmt.Sprintf(`{"y": %s}`, d.expression()))
}

func (d dice) update() string {
	if !d.oneIn(3) {
		return d.pick(`{"$inc": {"k": 1}}`, fmt.Sprintf(`{"$set": {"n": %d}}`, d.IntN(12)), fmt.Sprintf(`{"$set": {"title": %q}}`, d.text()),
			fmt.Sprintf(`{"$set": {"profile.age": %d}}`, d.IntN(5)), fmt.Sprintf(`[{"$set": {"x": %s}}]`, d.expression()))
	}
	path := d.concealedPath()
	return d.pick(
		fmt.Sprintf(`{"$set": {%q: %s}}`, path, d.operand()), fmt.Sprintf(`{"$set": {"email": %s}}`, d.email()),
		fmt.Sprintf(`{%q: {%q: 1}}`, d.pick("$unset", "$unset", "$inc", "$min", "$max", "$push", "$addToSet", "$pop", "$pull"), path),
		fmt.Sprintf(`{"$rename": {%q: "x"}}`, d.pick("secret", "email", "card", "profile", "profile.ssn", "items")),
		fmt.Sprintf(`{"$set": {"code": %q}}`, d.pick("taken", "one", "two")),
		fmt.Sprintf(`[{"$set": {"x": "$%s"}}]`, d.pick("secret", "email", "profile", "items")),
		d.pick(`{"$set": {"owner": "eve"}}`, `{"$set": {"n": 99}}`, `{"$unset": {"profile.age": 1}}`, `{"$unset": {"title": 1}}`, `{"$set": {"card": "****0001"}}`),
		d.pick(`{"$push": {"items": {"qty": 1}}}`, `{"$pull": {"items": {"cost": 1}}}`, `{"$pull": {"items": {"qty": 1}}}`, `{"$addToSet": {"items": {"qty": 1}}}`, `{"$inc": {"items.$[].qty": 1}}`),
		d.pick(`[{"$project": {"owner": 1, "title": 1, "items": 1}}]`, `[{"$unset": ["profile", "secret"]}]`, `{"$push": {"items": {"$each": [], "$sort": {"qty": 1}}}}`),
	)
}

// newDocument is what the user inserts, or replaces a document with.
func (d dice) newDocument() string {
	more := d.pick("", "", "", "", `"level": 1, `, `"secret": 1, `, `"profile": {"age": 2}, `, `"profile": 3, `, `"email": "****", `, `"email": "a@x", `, `"code": "taken", `)
	items := strings.Repeat(`, {"qty": 2}`, d.IntN(3))
	return fmt.Sprintf(`{%s"owner": %q, "team": "red", "n": %d, "title": %q, "loc": %s, "v": %s, "items": [{"qty": 1}%s]}`, more, user, d.IntN(12), d.text(), d.point(), d.vector(), items)
}

func (d dice) group() string {
	return fmt.Sprintf(`{"_id": "$%s", "count": {"$sum": 1}, "y": {%q: %s}}`, d.pick("team", "k", "secret", "email", "card", "owner", "profile"), d.pick("$max", "$min"), d.expression())
}

func (d dice) stage() string {
	from := d.pick("main", "other", "other", "view")
	switch d.IntN(14) {
	case 0, 1:
		return fmt.Sprintf(`{"$match": %s}`, d.filter())
	case 2:
		return fmt.Sprintf(`{"$sort": %s}, {"$skip": %d}, {"$limit": 4}`, d.sort(), d.IntN(3))
	case 3, 4:
		return fmt.Sprintf(`{"$group": %s}%s`, d.group(), d.pick("", `, {"$sort": {"_id": 1}}`))
	case 5:
		return fmt.Sprintf(`{"$project": {"n": 1, "y": %s}}`, d.expression())
	case 6:
		return fmt.Sprintf(`{"$unwind": "$%s"}`, d.pick("items", "items", "tags", "secret"))
	case 7, 8:
		return fmt.Sprintf(`{"$lookup": {"from": %q, "localField": %q, "foreignField": %q, "as": "j"}}, {"$project": {"j._id": 1, "j.secret": 1, "j.email": 1}}`,
			from, d.pick("n", "k", "secret", "email"), d.pick("n", "secret", "level", "email", "items.cost"))
	case 9:
		return fmt.Sprintf(`{"$limit": 3}, {"$lookup": {"from": %q, "let": {"k": "$k"}, "pipeline": [{"$match": {"$expr": {"$eq": ["$%s", "$$k"]}}}, {"$count": "c"}], "as": "j"}}`,
			from, d.pick("n", "secret", "level"))
	case 10:
		return fmt.Sprintf(`{"$limit": 2}, {"$graphLookup": {"from": %q, "startWith": "$k", "connectFromField": "k", "connectToField": %q, "as": "j"}}, {"$project": {"j": {"$size": "$j"}}}`,
			d.collection(), d.pick("n", "secret"))
	case 11:
		return fmt.Sprintf(`{"$unionWith": {"coll": %q, "pipeline": [{"$match": %s}, {"$limit": 3}]}}`, from, d.filter())
	case 12:
		return fmt.Sprintf(`{"$facet": {"a": [{"$count": "c"}], "b": [{"$sortByCount": "$%s"}, {"$sort": {"_id": 1}}]}}`, d.pick("secret", "card", "team"))
	}
	return d.pick(`{"$count": "c"}`, `{"$setWindowFields": {"sortBy": {"secret": 1}, "output": {"rank": {"$rank": {}}}}}, {"$limit": 5}`,
		`{"$bucketAuto": {"groupBy": "$n", "buckets": 2}}`, `{"$sample": {"size": 100}}, {"$count": "c"}`)
}

func (d dice) pipeline() string {
	if d.oneIn(2) {
		return "[" + d.stage() + "]"
	}
	return fmt.Sprintf(`[{"$match": %s}, %s]`, d.filter(), d.stage())
}

func (d dice) textSearch() string {
	words := d.word() + " " + d.word()
	if d.oneIn(2) {
		return fmt.Sprintf(`[{"$match": {"$text": {"$search": %q}}}, {"$sort": {"s": {"$meta": "textScore"}}}, {"$project": {"s": {"$meta": "textScore"}}}]`,
			d.pick(words, d.word()+" -"+d.word(), `"`+words+`"`))
	}
	path := d.pick(`"title"`, `"title"`, `"notes"`, `["title", "notes"]`, `{"wildcard": "*"}`)
	operator := d.pick(
		fmt.Sprintf(`"text": {"path": %s, "query": %q}`, path, words),
		fmt.Sprintf(`"text": {"path": %s, "query": "watter", "fuzzy": {}}`, path),
		fmt.Sprintf(`"phrase": {"path": %s, "query": %q}`, path, words),
		fmt.Sprintf(`"compound": {"must": [{"text": {"path": "title", "query": %q}}], "mustNot": [{"text": {"path": "notes", "query": %q}}]}`, words, d.word()))
	if d.oneIn(6) {
		return fmt.Sprintf(`[{"$searchMeta": {%s, "count": {"type": "total"}}}]`, operator)
	}
	return fmt.Sprintf(`[{"$search": {%s, "highlight": {"path": ["title", "notes"]}}}, {"$limit": 5}, {"$project": {"s": {"$meta": "searchScore"}, "h": {"$meta": "searchHighlights"}}}]`, operator)
}

func (d dice) vectorSearch() string {
	return fmt.Sprintf(`[{"$vectorSearch": {"index": "vector", "path": "v", "queryVector": %s, "limit": 3, %s%s}}, {"$project": {"secret": 1, "s": {"$meta": "vectorSearchScore"}}}]`,
		d.vector(), d.pick(`"exact": true`, `"numCandidates": 3`, `"numCandidates": 20`), d.pick("", "", `, "filter": {"k": 1}`, `, "filter": {"secret": {"$ne": 1}}`))
}

func (d dice) geoSearch() string {
	return fmt.Sprintf(`[{"$geoNear": {"near": %s, "key": %q, "distanceField": "d", "query": %s}}, {"$limit": 4}, {"$project": {"d": 1, "home": 1}}]`,
		d.point(), d.pick("loc", "loc", "loc", "home"), d.pick("{}", d.filter()))
}
