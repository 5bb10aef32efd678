package mongo

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/routertest"
)

var numericID = regexp.MustCompile(`"_id":(\d+)`)

// ids returns the numeric IDs in the response to a command of the database d.
func (k *talker) ids(command string) string {
	k.t.Helper()
	got := k.ask(`{` + command + `,"$db":"d"}`)
	if !strings.Contains(got, succeeds) {
		return got
	}
	var all []string
	for _, match := range numericID.FindAllStringSubmatch(got, -1) {
		all = append(all, match[1])
	}
	return strings.Join(all, " ")
}

func hintedCollection(t *testing.T, c *routertest.FakeCluster) *talker {
	k := talkTo(t, c, "n1")
	k.steps(
		step{`{"create":"c","insertionOrder":true}`, succeeds},
		step{`{"insert":"c","documents":[
			{"_id":3,"n":1,"g":2,"s":"b","tags":8,"p":5,"l":[{"x":4}]},
			{"_id":1,"n":4,"g":1,"s":"C","tags":[1,9],"l":[{"x":1},{"x":9}]},
			{"_id":4,"n":3,"g":2,"s":"a","tags":[6,20],"p":7,"l":[{"x":2},{"x":5}]},
			{"_id":2,"n":2,"g":1,"s":"D","tags":[2,7],"p":1}]}`, `"n":4`},
	)
	for name, spec := range map[string]api.IndexSpec{
		"n": routertest.By("n"), "down": routertest.By("-n"), "both": routertest.By("g", "-n"), "tags": routertest.By("tags"),
		"nested": routertest.By("l.x"), "arrays": routertest.By("tags", "l.x"), "wild": routertest.By("$**"),
		"sparse":   {Fields: routertest.By("-p").Fields, Sparse: true},
		"partial":  {Fields: routertest.By("n", "s").Fields, Partial: routertest.Value(t, `{"g":1}`)},
		"caseless": {Fields: routertest.By("s").Fields, Collation: routertest.Value(t, `{"locale":"en","strength":2}`)},
		"bytes":    routertest.By("-s"),
	} {
		spec.Name = name
		c.CreateIndex(t, "d.c", spec)
	}
	return k
}

// The orders are those of MongoDB 8.0, except for the index "arrays", in which it cannot have these documents.
func TestHintedOrder(t *testing.T) {
	k := hintedCollection(t, routertest.NewFakeCluster(t, 2, 3))
	k.steps(step{`{"create":"v","viewOn":"c","pipeline":[{"$set":{"n":0}}]}`, succeeds})
	for _, c := range []struct{ hint, filter, more, want string }{
		{`"_id_"`, `{}`, ``, "1 2 3 4"},
		{`{"n":1}`, `{}`, ``, "3 2 4 1"},
		{`"down"`, `{"n":{"$lt":4}}`, ``, "4 2 3"},
		{`"both"`, `{}`, ``, "1 2 4 3"},
		{`"sparse"`, `{}`, ``, "4 3 2"},
		{`"partial"`, `{}`, ``, "2 1"},
		{`"caseless"`, `{}`, ``, "4 3 1 2"},
		{`"caseless"`, `{"s":{"$gt":"C"}}`, ``, "4 3 2"},
		{`"bytes"`, `{}`, `,"collation":{"locale":"en"}`, "3 4 2 1"},
		{`"tags"`, `{}`, ``, "1 2 4 3"},
		{`"tags"`, `{"tags":{"$gt":5}}`, ``, "4 2 3 1"},
		{`"tags"`, `{"tags":{"$elemMatch":{"$gt":5,"$lt":10}}}`, ``, "4 2 1"},
		{`"tags"`, `{"$or":[{"tags":9},{"tags":{"$gt":10}},{"tags":7}]}`, ``, "2 1 4"},
		{`"nested"`, `{"l":{"$elemMatch":{"x":{"$gt":3}}}}`, ``, "3 4 1"},
		{`"arrays"`, `{"tags":{"$gt":5}}`, ``, "4 2 3 1"},
		{`"wild"`, `{"n":{"$gt":0}}`, ``, "3 2 4 1"},
	} {
		options := `"hint":` + c.hint + c.more
		for _, command := range []string{
			`"find":"c","filter":` + c.filter + `,` + options,
			`"aggregate":"c","pipeline":[{"$match":` + c.filter + `},{"$project":{"g":1}}],"cursor":{},` + options,
			`"aggregate":"c","pipeline":[{"$match":` + c.filter + `},{"$group":{"_id":null,"l":{"$push":{"_id":"$_id"}}}}],"cursor":{},` + options,
		} {
			if got := k.ids(command); got != c.want {
				t.Errorf("%s: %s, want %s", command, got, c.want)
			}
		}
		want := strings.Fields(c.want)
		if got := k.ids(`"find":"c","skip":1,"limit":1,"filter":` + c.filter + `,` + options); got != want[1] {
			t.Errorf("the second of %s by %s is %s, want %s", c.filter, c.hint, got, want[1])
		}
		if got := k.ids(`"findAndModify":"c","update":{"$inc":{"seen":1}},"query":` + c.filter + `,` + options); got != want[0] {
			t.Errorf("the first of %s by %s is %s, want %s", c.filter, c.hint, got, want[0])
		}
	}
	for command, want := range map[string]string{
		`"find":"c","hint":"n","sort":{"s":1}`:                                  "1 2 4 3",
		`"find":"c","hint":"tags","min":{"tags":5}`:                             "4 2 3 1",
		`"find":"c","hint":"tags","min":{"tags":7},"max":{"tags":9}`:            "2 3",
		`"find":"c","hint":"down","min":{"n":3}`:                                "4 2 3",
		`"find":"v","hint":"down"`:                                              "1 4 2 3",
		`"aggregate":"v","pipeline":[{"$limit":2}],"cursor":{},"hint":"sparse"`: "4 3",
	} {
		if got := k.ids(command); got != want {
			t.Errorf("%s: %s, want %s", command, got, want)
		}
	}
	k.steps(
		step{`{"find":"v","hint":"none"}`, failsWith(2)},
		step{`{"find":"c","sort":{"n":1,"$index":{}}}`, failsWith(16410)},
		step{`{"update":"c","updates":[{"q":{},"u":{"$set":{"first":true}},"hint":"down"}]}`, `"nModified":1`},
		step{`{"count":"c","query":{"_id":1,"first":true}}`, `"n":1`},
		step{`{"delete":"c","deletes":[{"q":{},"limit":1,"hint":"caseless"}]}`, `"n":1`},
		step{`{"count":"c","query":{"_id":4}}`, `"n":0`},
	)

	const txn = `"lsid":{"id":{"$binary":{"base64":"AAAAAAAAQACAAAAAAAAAAQ==","subType":"04"}}},"txnNumber":{"$numberLong":"1"},"autocommit":false`
	k.steps(step{`{"insert":"c","documents":[{"_id":5,"tags":[0,7.5]}],"startTransaction":true,` + txn + `}`, `"n":1`})
	if got := k.ids(`"find":"c","filter":{"tags":{"$gt":5}},"hint":"tags",` + txn); got != "2 5 3 1" {
		t.Errorf("in a transaction: %s", got)
	}
}

// Older nodes know only ordinary sorts.
func TestHintedOrderBelowLevel5(t *testing.T) {
	k := hintedCollection(t, routertest.NewClusterAtLevel(t, 1, 2, placement.Level4))
	if got := k.ids(`"find":"c","hint":"both"`); got != "1 2 4 3" {
		t.Errorf("the order is %s", got)
	}
}

// The gateway sorts a result of several pages if no index can, as with arrays.
func TestHintedOrderOfManyPages(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 2)
	k := talkTo(t, c, "n1")
	const count = 200
	var want []string
	for i := range count {
		id := i * 7 % count
		want = append(want, fmt.Sprint(id))
		insert := fmt.Sprintf(`{"insert":"c","documents":[{"_id":%d,"a":[%d,%d],"pad":"%s"}]}`, id, -1-i, i, strings.Repeat("x", 60_000))
		k.steps(step{insert, `"n":1`})
	}
	spec := routertest.By("a")
	spec.Name = "a"
	c.CreateIndex(t, "d.c", spec)
	got := strings.Fields(k.ids(`"find":"c","filter":{"a":{"$gte":0}},"hint":"a","batchSize":1000`))
	if !slices.Equal(got, want) {
		t.Errorf("the order is %v, want %v", got, want)
	}
}
