package mongo

import (
	"strings"
	"testing"
)

// aggregateOf is an aggregate on the collection c. Each option is a field of the command.
func aggregateOf(stages string, options ...string) string {
	return `{"aggregate":"c","pipeline":[` + stages + `],` + strings.Join(append(options, `"cursor":{}}`), ",")
}

// TestStageErrorCodes has the codes of MongoDB 8.0.
func TestStageErrorCodes(t *testing.T) {
	const windows = `{"$setWindowFields":{"sortBy":{"a":-1},"output":{"x":`
	_, k := indexedCluster(t, 1)
	for _, c := range []struct {
		stages string
		code   int
	}{
		{`{"$group":{"_id":{"$mod":[1,0]}}}`, 16610},
		{`{"$set":{"x":"$$a-b"}}`, 9},
		{`{"$set":{"x":"$$."}}`, 9},
		{`{"$set":{"x":"$$Ab"}}`, 17276},
		{`{"$set":{"x":{"$add":[1],"b":1}}}`, 40181},
		{`{"$unset":["$a","a\u0000"]}`, 9527900},
		{`{"$unwind":""}`, 28812},
		{`{"$unwind":"$a\u0000"}`, 16419},
		{`{"$sample":{"size":"x","other":1}}`, 28746},
		{`{"$lookup":{}}`, 9},
		{`{"$lookup":{"From":"c","localField":"a","foreignField":"a","as":"x"}}`, 9},
		{`{"$lookup":{"from":{"x":1},"pipeline":[],"as":"x"}}`, 40415},
		{`{"$lookup":{"from":{"db":1},"pipeline":[],"as":"x"}}`, 14},
		{`{"$lookup":{"from":"c","pipeline":null,"as":"x"}}`, 14},
		{`{"$merge":""}`, 73},
		{`{"$merge":{"into":""}}`, 5786800},
		{`{"$merge":{"into":{"coll":null}}}`, 5786801},
		{`{"$merge":{"into":{"x":1}}}`, 40415},
		{`{"$merge":{"into":"o","whenMatched":[],"let":{"new":"$$root"}}}`, 51273},
		{`{"$merge":"a$b"}`, 73},
		{`{"$out":"a$b"}`, 20},
		{`{"$out":"` + strings.Repeat("a", 254) + `"}`, 20},
		{`{"$out":".a"}`, 73},
		{windows + `{"$sum":1,"window":{"range":[0,1]}}}}}`, 8947401},
		{`{"$geoNear":{"near":[0,0],"distanceField":"` + strings.Repeat("a.", 199) + `a"}}`, 5984700},
		{`{"$facet":{"f":[{"$listLocalSessions":{}}]}}`, 73},
		{`{"$facet":{"f":[{"$listClusterCatalog":{}}]}}`, 9621301},
		{`{"$facet":{"f":[{"$querySettings":{}}]}}`, 40600},
		{`{"$unionWith":{"coll":"c","pipeline":[{"$querySettings":{}}]}}`, 73},
		{`{"$changeStream":{}},{"$fill":{"output":{"a":{"method":"locf"}}}}`, 20},
	} {
		k.steps(step{aggregateOf(c.stages), failsWith(c.code)})
	}
}

func TestInvalidReadOptions(t *testing.T) {
	_, k := indexedCluster(t, 1)
	k.steps(
		step{aggregateOf("", `"let":{"NOW":1}`), failsWith(4738901)},
		step{`{"aggregate":"c","pipeline":[],"cursor":null}`, failsWith(14)},
		step{`{"aggregate":"system.views","pipeline":[{"$changeStream":{}}],"cursor":{}}`, failsWith(73)},
		step{`{"distinct":"c","key":"a\u0000"}`, failsWith(31032)},
	)
}

func TestExpressionResults(t *testing.T) {
	_, k := indexedCluster(t, 1)
	for _, c := range [][2]string{
		{`{"$pow":[{"$numberDecimal":"-3"},3]}`, `"-27.00000000000000000000000000000000"`},
		{`{"$pow":[{"$numberDecimal":"0"},"$a"]}`, `"0E-6176"`},
		{`{"$pow":[3,{"$numberDecimal":"Infinity"}]}`, `"Infinity"`},
		{`{"$pow":[-3,{"$numberDecimal":"-Infinity"}]}`, `"0E-6176"`},
		{`{"$pow":[{"$numberDecimal":"1.00000000000000000001"},{"$numberDecimal":"Infinity"}]}`, `"Infinity"`},
		{`{"$pow":[-1,{"$numberDecimal":"Infinity"}]}`, `"1.000000000000000000000000000000000"`},
		{`{"$pow":[{"$numberDecimal":"-Infinity"},3]}`, `"-Infinity"`},
		{`{"$pow":[{"$numberDecimal":"-Infinity"},0.5]}`, `"Infinity"`},
		{`{"$sqrt":{"$numberDecimal":"1.000000000000000000000000000000000E+40"}}`, `"1.00000000000000000E+20"`},
		{`{"$avg":[9007199254740993,-9007199254740992]}`, `"x":0.5`},
		{`{"$toDouble":"-0xff"}`, `"x":-255.0`},
		{`{"$toDouble":"+0X1.8"}`, `"x":1.5`},
		{`{"$toDouble":"0xff"}`, failsWith(241)},
		{`{"$convert":{"input":null,"to":{"type":"binData","subtype":999}}}`, `"x":null`},
		{`{"$convert":{"input":"` + strings.Repeat("x", 16<<20) + `","to":"int"}}`, failsWith(16493)},
		{`{"$acos":0.9999999999}`, `414213620`},
	} {
		k.steps(step{aggregateOf(`{"$project":{"x":` + c[0] + `}}`), c[1]})
	}
	k.steps(step{aggregateOf(`{"$changeStream":{}},{"$fill":{"output":{"a":{"value":1}}}}`), succeeds})
}

// MongoDB rejects these options. Release 0.3.0 accepted them, so programs may send them.
func TestNullOptionsAreAbsent(t *testing.T) {
	_, k := indexedCluster(t, 1)
	k.steps(
		step{aggregateOf("", `"explain":null`, `"allowDiskUse":null`, `"hint":null`), succeeds},
		step{aggregateOf(`{"$changeStream":{"showExpandedEvents":null}}`), succeeds},
		step{`{"count":"c","hint":null,"limit":null}`, succeeds},
		step{`{"distinct":"c","key":"a","hint":null}`, succeeds},
		step{`{"findAndModify":"c","remove":true,"hint":null}`, succeeds},
		step{`{"collMod":"c","expireAfterSeconds":null}`, succeeds},
	)
}

func TestSliceSkipsNestedArrays(t *testing.T) {
	_, k := indexedCluster(t, 1)
	k.steps(
		step{`{"insert":"n","documents":[{"_id":1,"l":[[{"v":[5,4]}],{"v":[1,2]}]}]}`, succeeds},
		step{`{"find":"n","projection":{"l.v":{"$slice":1}}}`, `"l":[[{"v":[5,4]}],{"v":[1]}]`},
	)
}

func TestSetUnionKeepsItsOrderUnderACollation(t *testing.T) {
	const stage = `{"$project":{"x":{"$setUnion":[4,"$missing"]}}}`
	_, k := indexedCluster(t, 1)
	k.steps(
		step{aggregateOf(stage), `"x":null`},
		step{aggregateOf(stage, `"collation":{"locale":"en"}`), failsWith(17043)},
	)
}
