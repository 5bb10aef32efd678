package node

import "testing"

func TestMongoUniqueConversion(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	driver := mongoClient(t, d.MongoAddrs()[0])
	modify := func(options string) string { return `{"collMod":"c","index":{"name":"a",` + options + `}}` }
	create := func(index string) string { return `{"createIndexes":"c","indexes":[{` + index + `}]}` }
	listed := func(options string) answer {
		return answer{`{"listIndexes":"c"}`, `"_id_"},{"v":2,"key":{"a":1},"name":"a","expireAfterSeconds":9` + options + `}]`}
	}
	const insert, ok = `{"insert":"c","documents":[{"_id":2,"a":1}]}`, `"ok":1.0`
	remove := answer{`{"delete":"c","deletes":[{"q":{"_id":2},"limit":1}]}`, `"n":1`}
	mongoAnswers(t, driver, []answer{
		{`{"insert":"c","documents":[{"_id":1,"a":1},{"_id":2,"a":1}]}`, `"n":2`},
		{create(`"key":{"a":1},"name":"a","expireAfterSeconds":9`), ok},
		{modify(`"prepareUnique":true`), `"code":359`},
		listed(``),
		remove,
		{modify(`"unique":true`), `"code":72`},
		{modify(`"prepareUnique":true,"hidden":true`), `"code":72`},
		{modify(`"prepareUnique":true`), `"prepareUnique_old":false,"prepareUnique_new":true`},
		{insert, `index: a dup key`},
		{`{"explain":{"find":"c","filter":{"a":1}}}`, `"indexName":"a"`},
		{`{"collMod":"c","index":{"name":"a","unique":true},"dryRun":true}`, ok},
		listed(`,"prepareUnique":true`),
		{modify(`"prepareUnique":false`), `"prepareUnique_new":false`},
		{insert, `"n":1`},
		remove,

		// This index remains of an interrupted command, which is undone, and then repeated.
		{create(`"key":{"a":1},"name":"a~next","prepareUnique":true`), ok},
		{modify(`"prepareUnique":false`), ok},
		listed(``),
		{create(`"key":{"a":1},"name":"a~next","unique":true`), ok},
		{modify(`"prepareUnique":true`), ok},
		{modify(`"unique":true`), `"unique_new":true`},
		{modify(`"prepareUnique":false`), ok},
		listed(`,"unique":true`),
		{insert, `"code":11000`},
		{modify(`"forceNonUnique":true`), `"forceNonUnique_new":true`},
		listed(``),
		{insert, `"n":1`},
		remove,

		{create(`"key":{"b":1},"name":"b","prepareUnique":true`), ok},
		{insert, `index: b dup key`},
		{create(`"key":{"b":1},"name":"b","unique":true`), `"code":86`},
		{create(`"key":{"h":"hashed"},"name":"h","prepareUnique":true`), `"code":16764`},
		{create(`"key":{"g":1},"name":"g","global":true`), ok},
		{create(`"key":{"g":1},"name":"g"`), ok},
		{create(`"key":{"g":1},"name":"g","global":false`), `"code":85`},
		{`{"collMod":"c","index":{"name":"g","prepareUnique":true}}`, `"code":67`},

		// The drop of an index includes its successor, but no other index with such a name.
		{create(`"key":{"a":1},"name":"a~next","prepareUnique":true`), ok},
		{create(`"key":{"x":1},"name":"b~next"`), ok},
		{`{"dropIndexes":"c","index":["a","b"]}`, ok},
		{`{"dropIndexes":"c","index":"a~next"}`, `"code":27`},
		{`{"dropIndexes":"c","index":"b~next"}`, ok},
	})
}
