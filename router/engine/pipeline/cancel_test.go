package pipeline

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/impossibledb/idb/client/doc"
)

// ending cancels a context when its last document is taken.
type ending struct {
	Source
	cancel func()
	left   int
}

func (e *ending) Next(ctx context.Context) (doc.Raw, error) {
	if e.left--; e.left == 0 {
		e.cancel()
	}
	return e.Source.Next(ctx)
}

// A pipeline that is cancelled ends also where it reads nothing more.
func TestCancelled(t *testing.T) {
	var docs []doc.Raw
	for i := range 3000 {
		docs = append(docs, object("_id", int64(i)))
	}
	const window = `{"$setWindowFields":{"sortBy":{"_id":1},"output":{"x":{%q:%s,"window":{"documents":[-1000,0]}}}}}`
	atLast, atEnd := len(docs), len(docs)+1
	for _, tc := range []struct {
		stages string
		when   int
	}{
		{`{"$match":{"_id":2999}},{"$set":{"a":{"$range":[0,300]}}},{"$unwind":"$a"},{"$set":{"b":{"$range":[0,300]}}},{"$unwind":"$b"},{"$count":"n"}`, atLast},
		{fmt.Sprintf(window, "$sum", `"$_id"`), atEnd},
		{fmt.Sprintf(window, "$integral", `{"input":"$_id"}`), atEnd},
		{fmt.Sprintf(window, "$covariancePop", `["$_id","$_id"]`), atEnd},
	} {
		p, err := Parse(fromJSON(t, "["+tc.stages+"]"), &Env{Dir: t.TempDir()}, "")
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		from := p.Over(&ending{List(docs), cancel, tc.when})
		if d, err := from.Next(ctx); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %s and the error %v", tc.stages, show(d), err)
		}
		from.Close()
		cancel()
	}
}
