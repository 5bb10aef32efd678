package node

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// TestMongoExplain: MongoDB's tools read plans and what they took, and nothing is written.
func TestMongoExplain(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	ask := mongoClient(t, d.MongoAddrs()[0])
	var docs []string
	for i := range 200 {
		docs = append(docs, fmt.Sprintf(`{"_id":%d,"city":"c%d","n":%d}`, i, i%50, i))
	}
	if got := ask(`{"insert":"c","documents":[` + strings.Join(docs, ",") + `],"$db":"shop"}`); !strings.Contains(got, `"n":200`) {
		t.Fatal(got)
	}
	if got := ask(`{"createIndexes":"c","indexes":[{"key":{"city":1},"name":"by_city"}],"$db":"shop"}`); !strings.Contains(got, `"ok":1.0`) {
		t.Fatal(got)
	}
	times := regexp.MustCompile(`"executionTimeMillis(Estimate)?":\d+,?`)
	for _, tc := range []struct {
		ask, verbosity string
		want           []string
		not            string
	}{
		{`{"find":"c","filter":{"city":"c7"}}`, "queryPlanner",
			[]string{`"explainVersion":"1","queryPlanner":{"namespace":"shop.c"`, `"winningPlan":{"stage":"FETCH"`, `"inputStage":{"stage":"IXSCAN","keyPattern":{"city":1},"indexName":"by_city"`, `"command":{"find":"c","filter":{"city":"c7"}}`, `"serverInfo":{"host":"127.0.0.1"`}, "executionStats"},
		{`{"find":"c","filter":{"city":"c7"},"sort":{"n":-1}}`, "executionStats",
			[]string{`"executionSuccess":true,"nReturned":4,"totalKeysExamined":4,"totalDocsExamined":4`, `"stage":"SORT","nReturned":4,"sortPattern":{"n":-1}`}, "COLLSCAN\",\"nReturned"},
		{`{"find":"c","filter":{"n":{"$gte":10}}}`, "executionStats", []string{`"winningPlan":{"stage":"COLLSCAN"`, `"nReturned":190,"totalKeysExamined":0,"totalDocsExamined":200`}, "IXSCAN\",\"nReturned"},
		{`{"find":"c","filter":{"_id":5}}`, "executionStats", []string{`"stage":"IDHACK"`, `"totalDocsExamined":1`}, "IXSCAN"},
		{`{"count":"c","query":{"city":"c7"}}`, "executionStats", []string{`"winningPlan":{"stage":"COUNT","inputStage":{"stage":"COUNT_SCAN"`, `"totalKeysExamined":4,"totalDocsExamined":0`}, "FETCH\",\"nReturned"},
		{`{"distinct":"c","key":"city","query":{"n":{"$lt":3}}}`, "executionStats", []string{`"nReturned":3,`, "COLLSCAN"}, "EOF"},
		{`{"aggregate":"c","pipeline":[{"$match":{"city":"c7"}},{"$set":{"x":1}},{"$sort":{"x":1}}],"cursor":{}}`, "executionStats",
			[]string{`"stages":[{"$cursor":{"queryPlanner"`, `"totalDocsExamined":4`, `{"$set":{"x":1},"nReturned":4,"usedDisk":false},{"$sort":{"x":1},"nReturned":4,"usedDisk":false}]`}, "EOF"},
		{`{"aggregate":"c","pipeline":[{"$match":{"city":"c7"}},{"$out":"copy"}],"cursor":{}}`, "executionStats", []string{`"queryPlanner"`, `"nReturned":4`}, `"stages"`},
		{`{"update":"c","updates":[{"q":{"city":"c7"},"u":{"$set":{"gone":1}},"multi":true}]}`, "executionStats", []string{`"stage":"UPDATE","nReturned":4`, "by_city"}, "EOF"},
		{`{"delete":"c","deletes":[{"q":{"city":"c7"},"limit":1}]}`, "executionStats", []string{`"stage":"DELETE","nReturned":1`}, "EOF"},
		{`{"find":"none"}`, "executionStats", []string{`"winningPlan":{"stage":"EOF"}`}, "COLLSCAN"},
		{`{"insert":"c","documents":[{}]}`, "queryPlanner", []string{`"code":59`}, "winningPlan"},
		{`{"find":"c"}`, "all", []string{`"code":2`}, "winningPlan"},
	} {
		got := times.ReplaceAllString(ask(fmt.Sprintf(`{"explain":%s,"verbosity":%q,"$db":"shop"}`, tc.ask, tc.verbosity)), "")
		for _, want := range tc.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s %s: no %s in\n%s", tc.ask, tc.verbosity, want, got)
			}
		}
		if strings.Contains(got, tc.not) {
			t.Errorf("%s %s: there is %s in\n%s", tc.ask, tc.verbosity, tc.not, got)
		}
	}
	if got := ask(`{"aggregate":"c","pipeline":[{"$match":{"city":"c7"}}],"explain":true,"$db":"shop"}`); !strings.Contains(got, `"indexName":"by_city"`) || strings.Contains(got, "executionStats") {
		t.Error(got)
	}
	for command, want := range map[string]string{`{"count":"c","query":{"gone":{"$exists":false}},"$db":"shop"}`: `{"n":200,"ok":1.0}`, `{"count":"copy","$db":"shop"}`: `{"n":0,"ok":1.0}`} {
		if got := ask(command); got != want {
			t.Errorf("%s after all explanations: %s", command, got)
		}
	}
}
