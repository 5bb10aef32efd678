package shardgroup

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/shardgroup/seglog"
)

// An operator is told when the last entry of a replica was written, wherever the log ends
// beside the newest snapshot.
func TestRemainsNameTheLastEntry(t *testing.T) {
	c := seeded(t, 1, 1, nil)
	begun := time.Now().Truncate(time.Millisecond)
	c.must(1, write(api.OpPut, "a", raw(t, map[string]any{"v": 1})))
	g := c.leader(1)
	g.host.takeSnapshots([]*Group{g})
	dir := c.stop("n1").dir
	ended := time.Now()

	var last raft.Log
	var applied uint64 // by the state on disk
	mark := marker{conf: c.specs[0].configuration(), confIndex: 1}
	remains := func() ReplicaInfo {
		t.Helper()
		s, err := OpenStopped(Config{NodeID: "n1", Incarnation: "1", Dir: dir, Logger: testLogger()})
		if err != nil {
			t.Fatal(err)
		}
		all, err := s.Replicas()
		if err = errors.Join(err, s.Close()); err != nil || len(all) != 1 {
			t.Fatalf("%+v, %v", all, err)
		}
		return all[0]
	}
	onDisk := func(change func(*seglog.Log, *logStore) error) {
		t.Helper()
		logs := openTestLogAt(t, filepath.Join(dir, "log"))
		if err := errors.Join(change(logs, testStore(t, logs, 1)), logs.Close()); err != nil {
			t.Fatal(err)
		}
	}
	setMarker := func(logs *seglog.Log) error {
		return logs.Update(seglog.Change{Key: groupKey(keyMarker, 1), Value: encodeMarker(mark)})
	}
	onDisk(func(logs *seglog.Log, s *logStore) error {
		m, err := decodeMarker(logs.Get(groupKey(keyMarker, 1)))
		applied = m.applied
		return errors.Join(err, s.GetLog(s.last, &last))
	})
	mark.index, mark.term, mark.applied = last.Index, last.Term, applied

	for _, step := range []struct {
		name string
		do   func(*seglog.Log, *logStore) error
		want func(time.Time) bool
	}{
		{"the log as it was", func(*seglog.Log, *logStore) error { return nil }, last.AppendedAt.Equal},
		{"a snapshot of all of it", func(logs *seglog.Log, _ *logStore) error { return setMarker(logs) }, last.AppendedAt.Equal},
		{"a snapshot in its place", func(_ *seglog.Log, s *logStore) error { return s.DeleteRange(s.first, s.last) },
			func(at time.Time) bool { return !at.Before(begun) && !at.After(ended) }},
		{"a snapshot that is not installed yet", func(logs *seglog.Log, _ *logStore) error {
			mark.applied = last.Index + 100
			return setMarker(logs)
		}, time.Time.IsZero},
	} {
		onDisk(step.do)
		if r := remains(); r.Index != last.Index || r.Term != last.Term || !step.want(r.Written) {
			t.Errorf("%s: entry %d of term %d, written %v; want entry %d of term %d, written %v", step.name, r.Index, r.Term, r.Written, last.Index, last.Term, last.AppendedAt)
		}
	}
}
