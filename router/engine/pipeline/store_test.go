package pipeline

import (
	"errors"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine/jobs"
	"github.com/impossibledb/idb/txn"
)

// A message shows an _id as people write it, and not its bytes, which are no text.
func TestOutTwice(t *testing.T) {
	one := object(doc.FieldID, int64(5))
	_, _, err := (&CollectionWriter{}).readAll(t.Context(), new(jobs.Run), List([]doc.Raw{one, one}))
	if want := "two documents have the _id :5"; err == nil || err.Error() != want {
		t.Errorf("got the error %q, want %q", err, want)
	}
}

// $out says when its results are more than a transaction holds.
func TestOutTooMany(t *testing.T) {
	var all []doc.Raw
	for i := range txn.OldMaxItems + 1 {
		all = append(all, object(doc.FieldID, int64(i)))
	}
	if _, _, err := (&CollectionWriter{}).readAll(t.Context(), new(jobs.Run), List(all)); err == nil || !strings.Contains(err.Error(), "use $merge for more") {
		t.Errorf("got the error %v", err)
	}
}

// What MongoDB refuses of $merge is refused, and an _id may be null.
func TestMergeRefusals(t *testing.T) {
	for _, tc := range []struct {
		stage string
		want  int32
	}{
		{`{"into":"c","whenMatched":"keepExisting","whenNotMatched":"insert"}`, 0},
		{`{"into":"c","whenMatched":"keepExisting","whenNotMatched":"fail"}`, 51181},
		{`{"into":"c","whenMatched":"fail","whenNotMatched":"fail"}`, 51181},
		{`{"into":"c","whenMatched":"fail","whenNotMatched":"discard"}`, 51181},
	} {
		_, err := Parse(fromJSON(t, `[{"$merge":`+tc.stage+`}]`), &Env{Dir: t.TempDir()}, "from")
		var refusal *query.Error
		if errors.As(err, &refusal); (err == nil) != (tc.want == 0) || err != nil && refusal.Mongo != tc.want {
			t.Errorf("%s: %v, want code %d", tc.stage, err, tc.want)
		}
	}
	m := &Merging{On: []string{doc.FieldID}}
	if target, err := m.target(fromJSON(t, `{"_id":null}`)); err != nil || string(target.JSON()) != `{"_id":{"$eq":null}}` {
		t.Errorf("an _id that is null: %s, %v", show(target), err)
	}
	m.On = []string{"a"}
	if _, err := m.target(fromJSON(t, `{"_id":1,"a":null}`)); err == nil {
		t.Error("a field that is null tells a document")
	}
}
