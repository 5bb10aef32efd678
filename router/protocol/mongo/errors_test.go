package mongo

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/pipeline"
)

func TestEngineErrors(t *testing.T) {
	failure := func(code api.Code) error { return api.Refuse(code, "failed") }
	yes := doc.AppendBool(nil, true)
	expired := call{limit: time.Millisecond, began: time.Now().Add(-time.Second)}
	for name, tc := range map[string]struct {
		call   call
		err    error
		code   int32
		labels []string
	}{
		"duplicate":        {err: failure(api.CodeDuplicateValue), code: codeDuplicateKey},
		"MongoDB's number": {err: &api.Error{Code: api.CodeBadQuery, Mongo: 40}, code: 40},
		"no leader":        {err: failure(api.CodeNotLeader), code: codeHostUnreachable, labels: []string{labelOverload, labelRetryable}},
		"partly done":      {err: pipeline.PartlyDone(2, failure(api.CodeNotLeader)), code: codeHostUnreachable},
		"no time limit":    {err: context.DeadlineExceeded, code: codeHostUnreachable},
		"in a transaction": {call: call{fields: fields{list: []field{{"find", yes}, {"autocommit", yes}}}}, err: context.DeadlineExceeded, code: codeHostUnreachable, labels: []string{labelTransient}},
		"retryable write":  {call: call{session: session{repeats: true}}, err: context.DeadlineExceeded, code: codeHostUnreachable, labels: []string{labelRepeat}},
		"time limit":       {call: expired, err: failure(api.CodeTimeout), code: codeTimeExpired},
		"unknown outcome":  {call: expired, err: failure(api.CodeOutcomeUnknown), code: codeHostUnreachable},
	} {
		if e := wordOf(tc.call.labelled(tc.err)); e.Code != tc.code || !slices.Equal(e.Labels, tc.labels) {
			t.Errorf("%s: code %d with %v, want %d with %v", name, e.Code, e.Labels, tc.code, tc.labels)
		}
	}
}
