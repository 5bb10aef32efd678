package query

import (
	"runtime"
	"strings"
	"testing"
)

func TestParsedQueriesShareABudget(t *testing.T) {
	parsedQueries.mu.Lock()
	runtime.GC()
	parsedQueries.sweepLocked()
	taken := parsedQueries.free - 3<<20
	parsedQueries.free -= taken
	parsedQueries.mu.Unlock()
	defer func() { parsedQueries.free += taken }()

	large := anyOf(t, 5000, func(int) string { return "1" })
	first, err := ParseFilter(large, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := ParseFilter(large, Options{}); err == nil || !strings.Contains(err.Error(), "other queries") {
		t.Errorf("a second large query: %v", err)
	}
	if _, err := ParseFilter(parse(t, `{"x":{"$regex":"a+"}}`), Options{}); err != nil {
		t.Errorf("a small query: %v", err)
	}
	if _, err := ParseFilter(large, Options{Stored: true}); err != nil {
		t.Errorf("a policy: %v", err)
	}
	runtime.KeepAlive(first)
	if _, err := ParseFilter(large, Options{}); err != nil {
		t.Errorf("after the first query has ended: %v", err)
	}
}
