package fsm

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
)

// mongoTooLarge is MongoDB's code for api.CodeDocumentTooLarge.
const mongoTooLarge = 10334

var errOversized = errors.New("fsm: a document is too large for a text or search index that is being built")

// buildCheck is the leader's progress in measuring the documents for a build. It is not replicated: a new leader
// starts again, with the documents that are not indexed yet.
type buildCheck struct {
	id      placement.IndexID
	after   []byte // key of the last measured document, without the group
	passed  bool
	failure string // describes the document that exceeds the limit
}

// buildChecks holds the checks of the indexes that are being built. The copies of a groupIndex share its key.
type buildChecks struct {
	mu sync.Mutex
	of map[*index.Index]buildCheck // guarded by mu
}

func (c *buildChecks) get(x *groupIndex) buildCheck {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.of[x.Index]
}

// put stores a check, and deletes those of indexes that are built or removed.
func (c *buildChecks) put(v *view, x *groupIndex, check buildCheck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.of, func(_ *index.Index, old buildCheck) bool {
		_, now := v.indexed(old.id)
		return now == nil || now.built
	})
	if c.of == nil {
		c.of = map[*index.Index]buildCheck{}
	}
	check.id = x.id
	c.of[x.Index] = check
}

// CheckBuild reports whether a step may be proposed. Apply cannot skip a document, so the leader measures all of
// them before the first step of a text or search index; writes from then on are measured by IndexWork. Each call
// measures as many documents as a step takes.
//
// Once a document has exceeded maxDocumentIndexBytes, CheckBuild fails and IndexSet reports the index as failed.
func (m *Machine) CheckBuild(step *BuildIndex) (passed bool, err error) {
	v := m.view.Load()
	x := v.indexes.Get(step.Collection).find(step.Index)
	if x == nil || x.built || !isAnalyzed(x) {
		return true, nil
	}
	check := m.checks.get(x)
	if !check.passed && check.failure == "" {
		if bytes.Compare(x.done, check.after) > 0 {
			check.after = x.done
		}
		if err := m.continueCheck(v, step, x, &check); err != nil {
			return false, err
		}
		m.checks.put(v, x, check)
	}
	if check.failure != "" {
		return false, errOversized
	}
	return check.passed, nil
}

// continueCheck measures the next documents.
func (m *Machine) continueCheck(v *view, step *BuildIndex, x *groupIndex, check *buildCheck) (err error) {
	reader, err := m.reader()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, reader.Close()) }()
	// An index that waits for its own build must not make this one fail.
	indexes := slices.Clone(v.indexes.Get(step.Collection).list)
	indexes = slices.DeleteFunc(indexes, func(other *groupIndex) bool { return other != x && !other.built })
	docs, size, more := 0, 0, true
	measure := func(key []byte, id string, row mvcc.Row) (bool, error) {
		entries, _ := measureVersion(indexes, id, nil, row.Body)
		if entries > maxDocumentIndexBytes {
			why := x.MisfitText(&index.Misfit{Mongo: mongoTooLarge, Reason: documentIndexDetail})
			check.failure = describeMisfit(id, why)
		}
		check.after = bytes.Clone(key[groupBytes:])
		if !row.Deleted {
			docs++
		}
		size += len(key) + len(row.Body) + entries
		more = check.failure == "" && docs < int(step.Documents) && size < int(step.Bytes)
		return more, nil
	}
	for _, p := range partitionsFrom(v.resident(), check.after) {
		start, end := spanAfter(m.group, p, step.Collection, check.after)
		if err := reader.EachNewest(start, end, measure); err != nil || !more {
			return err
		}
	}
	check.passed = true
	return nil
}
