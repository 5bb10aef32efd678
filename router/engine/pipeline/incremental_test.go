package pipeline

import "testing"

func TestComparesText(t *testing.T) {
	for want, pipelines := range map[bool][]string{
		false: {
			``,
			`{"$project":{"name":1,"upper":{"$toUpper":"$name"},"kind":"user"}},{"$unset":"upper"}`,
			`{"$match":{"age":{"$gt":17,"$nin":[20,null]},"tags":[],"name":{"$regex":"^a","$type":"string"}}}`,
			`{"$match":{"$expr":{"$gt":[{"$add":["$a",1]},"$b"]}}}`,
			`{"$set":{"size":{"$cond":[{"$gte":["$n",10]},"large","small"]},"floor":{"$max":["$n",0]}}}`,
			`{"$group":{"_id":"all","n":{"$sum":"$n"}}},{"$match":{"n":{"$gt":1}}}`,
			`{"$group":{"_id":{"year":{"$year":"$at"},"day":{"$dateToString":{"date":"$at","format":"%d"}}}}}`,
		},
		true: {
			`{"$match":{"city":"paris"}}`,
			`{"$match":{"$or":[{"n":1},{"city":{"$not":{"$in":[1,"paris"]}}}]}}`,
			`{"$match":{"tags":{"$all":["a"]}}}`,
			`{"$match":{"tags":{"$elemMatch":{"name":{"$lt":"b"}}}}}`,
			`{"$match":{"address":{"city":["paris"]}}}`,
			`{"$match":{"$expr":{"$eq":["$a","$b"]}}}`,
			`{"$project":{"same":{"$eq":["a","A"]}}}`,
			`{"$set":{"known":{"$in":["$city",["paris"]]}}}`,
			`{"$set":{"first":{"$min":"$names"}}}`,
			`{"$set":{"names":{"$sortArray":{"input":"$names","sortBy":1}}}}`,
			`{"$set":{"same":{"$setEquals":["$a","$b"]}}}`,
			`{"$group":{"_id":"$city"}}`,
			`{"$group":{"_id":{"year":{"$year":"$at"},"city":{"$toLower":"$city"}}}}`,
			`{"$group":{"_id":null,"n":{"$sum":{"$cond":[{"$eq":["$city","paris"]},1,0]}}}}`,
		},
	} {
		for _, stages := range pipelines {
			p, err := ParseIncremental(fromJSON(t, "["+stages+"]"))
			if err != nil {
				t.Fatalf("%s: %v", stages, err)
			}
			if p.ComparesText != want {
				t.Errorf("%s: ComparesText is %v", stages, p.ComparesText)
			}
		}
	}
}
