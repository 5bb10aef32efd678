package views

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/hook"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/txn/session"
)

// One commit of a view has at most so many rows, and so many bytes unless one row is larger. A group also
// writes its state, so twice as many documents must fit in a transaction.
const (
	viewBatchRows  = 4000
	viewBatchBytes = 8 << 20
)

// viewWriter turns changes of a source into commits of a view. It sends its own commit requests, because they
// name the collections by number: a late one neither creates a dropped view nor reaches its successor.
type viewWriter struct {
	node        session.Backend
	stages      *pipeline.Incremental
	view, state *placement.Collection

	checkpoint viewCheckpoint // as stored
	storedAt   uint64         // the timestamp of its version; 0: there is none
	born       uint64         // the age of all its transactions

	failedOn *api.Document // the version of a source document on which the pipeline has failed; may be nil

	// The batch that the next commit writes.
	rows   map[string]*rowChange   // by ID
	groups map[string]*groupChange // by the ID of the group's state
	bytes  int
}

// rowChange is the change of one of the view's documents.
type rowChange struct {
	existed bool
	body    doc.Raw // nil: it no longer exists
}

// groupChange has the rows that enter and leave one group.
type groupChange struct{ added, removed []query.GroupRow }

func (w *viewWriter) reset() {
	w.rows, w.groups, w.bytes = map[string]*rowChange{}, map[string]*groupChange{}, 0
}

// fuller reports whether the batch would exceed a fraction of its limits with further bytes.
func (w *viewWriter) fuller(divisor, bytes int) bool {
	return len(w.rows)+len(w.groups) > viewBatchRows/divisor || w.bytes > 0 && w.bytes+bytes > viewBatchBytes/divisor
}

// addPage adds the changes of a page that begins at a checkpoint. It commits between two of the source's
// transactions if the batch has grown large, and within one only if the batch is full.
func (w *viewWriter) addPage(ctx context.Context, page *api.WatchPage, at viewCheckpoint) error {
	for i := range page.Events {
		event := &page.Events[i]
		if event.Cut { // the view is built again
			return api.Refuse(api.CodeHistoryExpired, "%s: an earlier version was erased", event.Collection)
		}
		if event.What == 0 {
			if err := w.add(ctx, &event.Was, &event.Doc, at); err != nil {
				return err
			}
		}
		at.Time, at.Token = event.Time-1, event.Place
		if !event.More && w.fuller(8, 0) {
			if err := w.commit(ctx, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// add adds the change of a source document to the batch. If the batch is full, it first commits that with
// the checkpoint before the change.
func (w *viewWriter) add(ctx context.Context, before, after *api.Document, at viewCheckpoint) error {
	old, oldErr := w.evaluate(ctx, after.ID, before)
	now, err := w.evaluate(ctx, after.ID, after)
	if err := cmp.Or(oldErr, err); err != nil || bytes.Equal(old, now) {
		return w.documentError(ctx, after, err)
	}
	if w.stages.Group == nil {
		if err := w.makeRoom(ctx, len(now)+len(after.ID), at); err != nil {
			return err
		}
		return w.documentError(ctx, after, w.setRow(old, now))
	}
	if err := w.makeRoom(ctx, groupRowBytes, at); err != nil {
		return err
	}
	return w.documentError(ctx, after, cmp.Or(w.addToGroup(old, true), w.addToGroup(now, false)))
}

// groupRowBytes is about how much memory a change of a group takes, besides its _id.
const groupRowBytes = 256

func (w *viewWriter) makeRoom(ctx context.Context, bytes int, at viewCheckpoint) (err error) {
	if w.fuller(1, bytes) {
		err = w.commit(ctx, at)
	}
	w.bytes += bytes
	return err
}

// evaluate runs the stages before the group. The result is nil if the document is missing or does not match.
func (w *viewWriter) evaluate(ctx context.Context, id string, d *api.Document) (doc.Raw, error) {
	if d == nil || d.Deleted || len(d.Body) == 0 {
		return nil, nil
	}
	return w.stages.Before.Run(ctx, doc.AppendForeign(nil, id, d.Body))
}

func (w *viewWriter) documentError(ctx context.Context, d *api.Document, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	w.failedOn = d
	return api.Refuse(api.CodeQueryFailed, "the source document %s: %v", doc.FormatID(d.ID), err)
}

func (w *viewWriter) addToGroup(d doc.Raw, remove bool) error {
	if d == nil {
		return nil
	}
	row, err := w.stages.Group.Row(d, doc.Meta{})
	if err != nil {
		return err
	}
	if _, err := doc.StoredID(row.ID); err != nil {
		return fmt.Errorf(`the _id of its group is an array, or longer than %d bytes (group by an object, such as {"name": "$name"})`, api.MaxIDBytes)
	}
	id := fmt.Sprintf("%.16x", sha256.Sum256([]byte(row.Key)))
	change := cmp.Or(w.groups[id], new(groupChange))
	if remove {
		change.removed = append(change.removed, row)
	} else {
		change.added = append(change.added, row)
	}
	w.groups[id], w.bytes = change, w.bytes+2*len(row.ID)
	return nil
}

// setRow records that a row was one whole document and is now another. Either may be nil.
func (w *viewWriter) setRow(old, now doc.Raw) error {
	if bytes.Equal(old, now) {
		return nil
	}
	whole := now
	if now == nil {
		whole = old
	}
	id, body, err := doc.SplitForeign(whole)
	if err != nil {
		return err
	}
	if now == nil {
		body = nil
	}
	change := cmp.Or(w.rows[id], &rowChange{existed: old != nil})
	change.body, w.rows[id] = body, change
	return nil
}

// applyGroups turns the changes of groups into changes of rows, and returns the writes of the groups' states.
// The commit need not validate the states, because every commit that writes them also writes the checkpoint.
func (w *viewWriter) applyGroups(ctx context.Context) (writes []api.WriteItem, err error) {
	ids := slices.Sorted(maps.Keys(w.groups))
	stored, err := w.node.Get(ctx, w.state.Name, ids, 0)
	if err != nil {
		return nil, err
	}
	for i, id := range ids {
		group := w.stages.Group.NewGroup()
		if stored[i] != nil {
			field, _ := doc.Field(stored[i].Body, "state")
			state, _ := field.Bytes()
			if group, err = w.stages.Group.LoadGroup(state); err != nil {
				return nil, api.Refuse(api.CodeQueryFailed, "%v (rebuild the view)", err)
			}
		}
		old, oldErr := w.resultOf(ctx, group)
		for _, row := range w.groups[id].added {
			group.Add(row)
		}
		for _, row := range w.groups[id].removed {
			group.Remove(row)
		}
		now, err := w.resultOf(ctx, group)
		if err := cmp.Or(oldErr, err, w.setRow(old, now)); err != nil {
			return nil, cmp.Or(ctx.Err(), error(api.Refuse(api.CodeQueryFailed, "the result of a group: %v", err)))
		}
		if !group.Empty() {
			writes = append(writes, api.WriteItem{Op: api.OpPut, ID: id, Body: engine.Object("state", doc.AppendBytes(nil, group.AppendState(nil)))})
		} else if stored[i] != nil {
			writes = append(writes, api.WriteItem{Op: api.OpDelete, ID: id})
		}
	}
	return writes, nil
}

func (w *viewWriter) resultOf(ctx context.Context, group *query.GroupState) (doc.Raw, error) {
	if group.Empty() {
		return nil, nil
	}
	return w.stages.After.Run(ctx, group.Result())
}

// commit writes the batch and the next checkpoint in one transaction, unless another runner has written one.
func (w *viewWriter) commit(ctx context.Context, next viewCheckpoint) error {
	states, err := w.applyGroups(ctx)
	if err != nil {
		return err
	}
	next.Format = checkpointFormat
	body, _ := doc.Form2.Marshal(&next) // its strings are valid UTF-8, and its numbers below 2^63
	req := &api.CommitRequest{ID: w.node.NewRequestID(), Attempt: 1, Label: []byte(hook.View.Label()), Collections: []api.TxnCollection{{
		Name: w.state.Name, Number: uint32(w.state.ID), Reads: []api.TxnRead{{ID: viewCheckpointID, At: w.storedAt}},
		Writes: append([]api.WriteItem{{Op: api.OpPut, ID: viewCheckpointID, Body: body}}, states...),
	}}}
	rows := api.TxnCollection{Name: w.view.Name, Number: uint32(w.view.ID)}
	for _, id := range slices.Sorted(maps.Keys(w.rows)) {
		if row := w.rows[id]; row.body != nil {
			rows.Writes = append(rows.Writes, api.WriteItem{Op: api.OpPut, ID: id, Body: row.body})
		} else if row.existed {
			rows.Writes = append(rows.Writes, api.WriteItem{Op: api.OpDelete, ID: id})
		}
	}
	if len(rows.Writes) > 0 {
		req.Collections = append(req.Collections, rows)
	}
	// The previous commit may still hold its locks, and a younger transaction would not wait for them.
	w.born = cmp.Or(w.born, req.ID.Time)
	req.Born = w.born
	reply, err := w.node.Commit(ctx, req, false)
	if err != nil {
		return err
	}
	w.checkpoint, w.storedAt = next, reply.Time
	w.reset()
	return nil
}
