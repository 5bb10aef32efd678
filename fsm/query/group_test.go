package query

import (
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// A sum of ints is the same in whatever order documents and parts of groups come, also if it leaves
// the 64 bits on the way.
func TestSumInAnyOrder(t *testing.T) {
	by, err := ParseGrouping(parse(t, `{"_id":null,"sum":{"$sum":"$n"}}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		numbers [3]string
		want    string
	}{
		{[3]string{"9223372036854775807", "1", "-1"}, `{"_id":null,"sum":9223372036854775807}`},
		{[3]string{"9223372036854775807", "1", "-9223372036854775808"}, `{"_id":null,"sum":{"$numberLong":"0"}}`},
		{[3]string{"9223372036854775807", "7", `{"$numberDecimal":"0"}`}, `{"_id":null,"sum":{"$numberDecimal":"9223372036854775814"}}`},
	} {
		for _, order := range [][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
			one, parts := by.Begin(), by.Begin()
			for _, i := range order {
				d, part := parse(t, fmt.Sprintf(`{"n":%s}`, c.numbers[i])), by.Begin()
				for _, groups := range []*Groups{one, part} {
					if err := groups.Add(d, doc.Meta{}); err != nil {
						t.Fatal(err)
					}
				}
				if err := parts.Merge(part.Partial(nil, 0)); err != nil {
					t.Fatal(err)
				}
			}
			for _, groups := range []*Groups{one, parts} {
				if got := string(doc.Form2.AppendJSON(nil, groups.Result(0))); got != c.want {
					t.Errorf("%v in the order %v: got %s, want %s", c.numbers, order, got, c.want)
				}
			}
		}
	}
}

// A long $or between an $unwind and a $group tests each element, not the whole document.
func TestLongOrAfterUnwind(t *testing.T) {
	or := `{"$or":[` + strings.Repeat(`{"l.a":0,"l.b":0},`, manyBranches) + `{"l.a":1,"l.b":2}]}`
	by, err := ParsePushedGrouping(parse(t, `[{"$unwind":["l",false,""]},{"$match":`+or+`},{"_id":null,"n":{"$sum":1}}]`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	groups := by.Begin()
	if err := groups.Add(parse(t, `{"l":[{"a":1,"b":2},{"a":1,"b":1},{"a":2,"b":2}]}`), doc.Meta{}); err != nil || groups.Len() != 1 {
		t.Fatalf("%d groups, %v", groups.Len(), err)
	}
	if got, want := string(doc.Form2.AppendJSON(nil, groups.Result(0))), `{"_id":null,"n":1}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
