package query

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/testutil"
	"github.com/impossibledb/idb/fsm/testutil/race"
)

// anyOf is a filter with a condition on x for each number below count.
func anyOf(t *testing.T, count int, condition func(i int) string) doc.Raw {
	var branches []string
	for i := range count {
		branches = append(branches, `{"x":`+condition(i)+`}`)
	}
	return parse(t, `{"$or":[`+strings.Join(branches, ",")+`]}`)
}

func TestCountedRepetitionsAreNotUnrolled(t *testing.T) {
	for _, repeats := range []int{20, 200} { // within the limit of one pattern, and above
		raw := anyOf(t, 40, func(i int) string {
			return fmt.Sprintf(`{"$regex":"%d:%s"}`, i, strings.Repeat("[a-z]{1000}", repeats))
		})
		var f *Filter
		var err error
		// Under the race detector, sync.Pool drops the buffers of Go's regexp package at random.
		if n := testutil.Allocated(func() { f, err = ParseFilter(raw, Options{}) }); err != nil || n > 64<<20 && !race.Enabled {
			t.Fatalf("%d bytes, %v", n, err)
		}
		for length, want := range map[int]bool{repeats * 1000: true, repeats*1000 - 1: false} {
			got, err := f.Match(parse(t, `{"x":"39:`+strings.Repeat("a", length)+`"}`), doc.Meta{})
			if got != want || err != nil {
				t.Errorf("%d letters: %v, %v", length, got, err)
			}
		}
	}
}

func multiPoint(positions int) doc.Raw {
	v := doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 2), "type"), "MultiPoint")
	v = doc.AppendArrayHead(doc.AppendString(v, "coordinates"), positions)
	for range positions {
		v = doc.AppendInt(doc.AppendInt(doc.AppendArrayHead(v, 2), 1), 1)
	}
	return v
}

func under(v doc.Raw, path ...string) doc.Raw {
	var head []byte
	for _, name := range path {
		head = doc.AppendString(doc.AppendMapHead(head, 1), name)
	}
	return append(head, v...)
}

func TestLargeGeometryIsRejectedBeforeItIsParsed(t *testing.T) {
	large := multiPoint(1_100_000)
	small, err := ParseFilter(under(multiPoint(1), "x", "$geoIntersects", "$geometry"), Options{})
	if err != nil {
		t.Fatal(err)
	}
	var inQuery, inDocument error
	allocated := testutil.Allocated(func() {
		_, inQuery = ParseFilter(under(large, "x", "$geoIntersects", "$geometry"), Options{})
		_, inDocument = small.Match(under(large, "x"), doc.Meta{})
	})
	for _, err := range []error{inQuery, inDocument} {
		if e, ok := errors.AsType[*Error](err); !ok || e.Mongo != codeMemory || allocated > 32<<20 {
			t.Errorf("%v, after %d bytes", err, allocated)
		}
	}
}

// Go's engine takes the product of the pattern's and the text's length.
func TestLongMatchIsCanceled(t *testing.T) {
	f, err := ParseFilter(parse(t, `{"x":{"$regex":"[a-z]{1000}[0-9]"}}`), Options{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, err := f.MatchContext(ctx, parse(t, `{"x":"`+strings.Repeat("a", 200_000)+`"}`), doc.Meta{}); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
}
