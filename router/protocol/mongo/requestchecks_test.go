package mongo

import (
	"regexp"
	"testing"

	"github.com/impossibledb/idb/router/catalog"
)

const someUUID = `{"$binary":{"base64":"AAAAAAAAQACAAAAAAAAAAA==","subType":"04"}}`

func TestViewDefinitions(t *testing.T) {
	_, k := indexedCluster(t, 1)
	k.steps(
		step{`{"create":"v","viewOn":"c","pipeline":[null,{"$match":{"a":1}}]}`, succeeds},
		step{`{"collMod":"v","viewOn":"v"}`, failsWith(5)},
		step{`{"collMod":"v","pipeline":[{"$facet":{"f":[{"$unionWith":"v"}]}}]}`, failsWith(5)},
		step{`{"collMod":"v","pipeline":[{"$changeStream":{}}]}`, failsWith(167)},
		step{`{"count":"v"}`, `"n":1`},
		step{`{"create":"w","viewOn":""}`, failsWith(2)},
		step{`{"create":"w","pipeline":[]}`, failsWith(72)},
		step{`{"create":"w","viewOn":"c","capped":true}`, failsWith(72)},
		step{`{"create":"w","viewOn":"c","validationLevel":"x"}`, failsWith(2)},
		step{`{"create":"w","viewOn":"c","encryptedFields":{"fields":[]}}`, failsWith(6346401)},
	)
	source := "v"
	for range 19 {
		k.steps(step{`{"create":"` + source + `v","viewOn":"` + source + `"}`, succeeds})
		source += "v"
	}
	k.steps(
		step{`{"count":"` + source + `"}`, `"n":1`},
		step{`{"create":"w","viewOn":"` + source + `"}`, failsWith(165)},
		step{`{"collMod":"v","viewOn":"vvv"}`, failsWith(5)},
	)
}

func TestRequestChecks(t *testing.T) {
	_, k := indexedCluster(t, 1)
	bulk := func(op, more string) string {
		return `{"bulkWrite":1,"ops":[` + op + `],"nsInfo":[{"ns":"d.c"` + more + `}],"$db":"admin"}`
	}
	numbered := func(command, number string) string {
		return `{` + command + `,"lsid":{"id":` + someUUID + `},"txnNumber":` + number + `,"$db":"admin"}`
	}
	k.steps(
		step{bulk(`{"delete":0,"filter":{}}`, `,"collectionUUID":`+someUUID), failsWith(361)},
		step{`{"drop":"c","collectionUUID":` + someUUID + `}`, failsWith(361)},
		step{bulk(`{"update":0,"filter":{},"updateMods":null}`, ``), failsWith(9)},
		step{bulk(`{"remove":0}`, ``), failsWith(40415)},
		step{`{"count":"c"}`, `"n":2`},
		step{numbered(`"commitTransaction":1`, `1`), failsWith(14)},
		step{numbered(`"commitTransaction":1`, `{"$numberLong":"-1"}`), failsWith(72)},
		step{numbered(`"commitTransaction":1`, `9223372036854775807`), failsWith(50768)},
		step{numbered(`"insert":"c","documents":[{}]`, `1`), succeeds},
		step{`{"dropIndexes":"c","index":null}`, failsWith(14)},
		step{`{"collMod":"c","dryRun":true}`, failsWith(72)},
		step{`{"convertToCapped":"a$b","size":1}`, failsWith(26)},
		step{`{"validateDBMetadata":1,"apiParameters":{"version":"1"},"db":"a b"}`, failsWith(13280)},
		step{`{"create":"e","clusteredIndex":{"key":{"_id":1},"unique":true}}`, succeeds},
		step{`{"collMod":"e","expireAfterSeconds":"off"}`, succeeds},
		step{`{"collMod":"e","expireAfterSeconds":1}`, failsWith(72)},
		step{`{"collMod":"e","index":{"name":"_id_","hidden":true}}`, failsWith(6011800)},
		step{`{"collMod":"e","index":{"name":"_id_","expireAfterSeconds":1}}`, failsWith(27)},
		step{`{"explain":{"count":"c","query":{"a":1}},"verbosity":"queryPlanner"}`, `"COUNT_SCAN","keyPattern":{"a":1`},
	)
}

func TestRejectedCommandsKeepTheCursor(t *testing.T) {
	_, k := indexedCluster(t, 1)
	id := regexp.MustCompile(`"id":(\d+)`).FindStringSubmatch(k.ask(`{"find":"c","batchSize":0,"$db":"d"}`))[1]
	k.steps(
		step{`{"killCursors":"c","cursors":[` + id + `,"x"]}`, failsWith(14)},
		step{`{"killCursors":"c","cursors":[null,` + id + `]}`, `"cursorsKilled":[` + id},
	)
}

func TestHintedSpecialIndexes(t *testing.T) {
	c, k := indexedCluster(t, 1)
	k.steps(step{`{"insert":"c","documents":[{"_id":3,"at":[1,2]},{"_id":4,"at":null},{"_id":5,"at":[]}]}`, `"n":3`})
	for _, kind := range []string{"2d", "2dsphere"} {
		c.CreateIndex(t, "d.c", catalog.Index(parsed(t, `{"key":{"at":"`+kind+`","a":1},"name":"`+kind+`"}`)).Spec)
		got := k.ids(`"find":"c","hint":"` + kind + `"`)
		if got != "3" {
			t.Errorf("the %s index has %s, want 3", kind, got)
		}
	}
}
