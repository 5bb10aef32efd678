package plan

import (
	"fmt"
	"testing"

	"github.com/impossibledb/idb/fsm/query"
)

// TestCache: a shape is planned once among all indexes. It is planned anew for values that make
// the plan dearer, when a plan read far more than it promised, and with other statistics.
func TestCache(t *testing.T) {
	orders := pools["orders"]
	indexes := orders.known(t)
	var c Cache
	choose := func(user string) Plan {
		filter, err := query.ParseFilter(raw(t, fmt.Sprintf(`{"user":%q,"total":{"$gte":7}}`, user)), query.Options{})
		if err != nil {
			t.Fatal(err)
		}
		return c.Choose(1, Query{Filter: filter, Documents: goldenDocuments}, indexes)
	}
	for _, step := range []struct {
		user     string
		do       func()
		made     uint64
		whatever string
	}{
		{"u3000", nil, 1, "the first"},
		{"u3001", nil, 1, "another value"},
		{"u0", nil, 2, "a value that many documents have"},
		{"u3000", nil, 2, "a cheaper one"},
		{"u3000", func() { p := choose("u3000"); c.RecordExecution(1, &p, 200, 200) }, 2, "a plan that read some more"},
		{"u3000", func() {
			p := choose("u3000")
			c.RecordExecution(1, &p, 90_000, 90_000)
		}, 3, "a plan that read far more"},
		{"u3000", c.Invalidate, 4, "other statistics"},
	} {
		if step.do != nil {
			step.do()
		}
		if p := choose(step.user); len(p.Scans) != 1 || p.Scans[0].Index.Spec().Name != "user_1_createdAt_-1" {
			t.Errorf("%s: %s", step.whatever, &p)
		}
		if s := c.Stats(); s.Misses != step.made {
			t.Errorf("%s: %d plans were made among all indexes, want %d", step.whatever, s.Misses, step.made)
		}
	}
	for i := range uint64(maxCachedPlans + 10) {
		filter, _ := query.ParseFilter(nil, query.Options{})
		c.Choose(i, Query{Filter: filter}, nil)
	}
	if len(c.plans) > maxCachedPlans {
		t.Errorf("%d shapes are remembered, want %d at most", len(c.plans), maxCachedPlans)
	}
}

// TestCacheOfOtherValues: a plan that was best because most documents match, or that was dear, is
// not taken for values that few documents have.
func TestCacheOfOtherValues(t *testing.T) {
	orders := pools["orders"]
	indexes := orders.known(t)
	for _, test := range []struct {
		first        uint64
		sort         string
		before, then string
		want         string
	}{
		{10, "", `{"total":{"$lt":500},"user":{"$gte":"u"}}`, `{"total":{"$lt":500},"user":{"$gte":"u9999"}}`, "user_1_createdAt_-1"},
		{10, `{"createdAt":-1}`, `{"status":{"$gte":"a"}}`, `{"status":{"$gte":"x"}}`, "status_1"},
		{0, "", `{"user":{"$gte":"u"},"status":"open"}`, `{"user":{"$gte":"u9999"},"status":"done"}`, "user_1_createdAt_-1"},
	} {
		var c Cache
		choose := func(text string) Plan {
			filter, err := query.ParseFilter(raw(t, text), query.Options{})
			if err != nil {
				t.Fatal(err)
			}
			q := Query{Filter: filter, Documents: goldenDocuments, First: test.first, InOrder: true}
			if test.sort != "" {
				if q.Sort, err = query.ParseSort(raw(t, test.sort), query.Options{}); err != nil {
					t.Fatal(err)
				}
			}
			return c.Choose(1, q, indexes)
		}
		before := choose(test.before)
		if p := choose(test.then); len(p.Scans) != 1 || p.Scans[0].Index.Spec().Name != test.want {
			t.Errorf("%s is planned as %v, %s, after %v for %s; want %s", test.then, p.Names(), &p, before.Names(), test.before, test.want)
		}
	}
}
