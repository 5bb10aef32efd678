package placement

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

func TestJobHistoryIsBounded(t *testing.T) {
	s := emptyState()
	s.ClusterID, s.Level = "test", Level4
	apply := func(c Command) {
		t.Helper()
		decoded, err := DecodeCommand(c.Encode())
		if err != nil || !reflect.DeepEqual(decoded, c) {
			t.Fatalf("%+v was decoded as %+v, %v", c, decoded, err)
		}
		if err := s.step(decoded).Err(); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 3 * maxEndedJobs {
		job := Job{ID: fmt.Sprint("j", i), Kind: "k", Args: []byte{0x80}, Run: api.RequestID{Time: uint64(i + 1)}, By: "by", Claims: api.Claims{Groups: []string{"g"}, Until: 1}}
		apply(Command{SubmitJob: &SubmitJob{Job: job}})
		switch i {
		case 0:
			apply(Command{CancelJob: &CancelJob{Run: job.Run}})
		case 1:
			apply(Command{EndJob: &EndJob{Run: job.Run, Outcome: Outcome{State: api.JobFailed, Code: api.CodeInternal, Message: "m", Checkpoint: []byte{1}}}})
		default:
			apply(Command{EndJob: &EndJob{Run: job.Run, Outcome: Outcome{State: api.JobSucceeded}}})
		}
	}
	if len(s.Jobs) > maxEndedJobs+3 || s.Job("j0") == nil || s.Job("j1") == nil || s.Job("j2") != nil {
		t.Errorf("%d jobs are kept, the first is %s", len(s.Jobs), s.Jobs[0].ID)
	}
	read, err := decodeState(encodeState(s))
	if err != nil || !reflect.DeepEqual(read.Jobs, s.Jobs) || !bytes.Equal(encodeState(read), encodeState(s)) {
		t.Errorf("the state was decoded with other jobs: %v", err)
	}
}
