package migrate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

// undoActions returns what undoes the migrations above a number, newest first. The finish of an expansion may be
// later than the steps that follow it. It is then undone before a step that brings back a rule for an old field.
func (l *ledger) undoActions(above uint64) (actions []action) {
	var all []action
	for _, r := range slices.Backward(l.records) {
		for i, s := range slices.Backward(r.Steps) {
			if s.State != StepPending {
				all = append(all, action{record: r, step: i, undo: true})
			}
		}
	}
	for i, a := range all {
		if a.record.Number <= above {
			break
		}
		for _, earlier := range all[i+1:] {
			earlier.reopen = true
			isListed := func(b action) bool { return b.reopen && b.record == earlier.record && b.step == earlier.step }
			if a.record.Steps[a.step].needsOldShape(&earlier.record.Steps[earlier.step]) && !slices.ContainsFunc(actions, isListed) {
				actions = append(actions, earlier)
			}
		}
		actions = append(actions, a)
	}
	return actions
}

// needsOldShape reports whether undoing a step restores a definition that may name a field which an expansion has
// removed since.
func (s *stepRecord) needsOldShape(x *stepRecord) bool {
	contracted := x.State == StepFinished || x.State == StepFinishing
	if !contracted || x.Step.Collection != s.Step.Collection || x.Now.Before(s.Now) {
		return false
	}
	for it := x.Step.arg("reverse").Iter(); it.Next(); {
		field, _, _ := strings.Cut(string(it.Key()), ".")
		if bytes.Contains(s.Undo.Previous, []byte(field)) {
			return true
		}
	}
	return false
}

// presentName returns the name of the collection that a step has changed, or "" if that is unknown. A restore, a
// branch and a promoted standby have other collections with the same numbers.
func (m *Migrator) presentName(all []client.CollectionInfo, s *stepRecord, promoted client.Timestamp) string {
	for _, c := range all {
		original := max(client.Timestamp(c.CreatedAt), promoted) <= s.Undo.Since && (m.Branch == "" || api.DatabaseOf(c.Name) == m.Branch)
		if c.ID == s.Undo.Number && original {
			return c.Name
		}
	}
	return ""
}

// checkHistory fails if the history that undoing a step needs has expired, or if its collection has another name.
// actions are newest first.
func (l *ledger) checkHistory(ctx context.Context, actions []action) error {
	promoted, err := l.m.checkPromotion(ctx)
	if err != nil {
		return err
	}
	all, err := l.m.db.Collections(ctx)
	if err != nil {
		return err
	}
	renamed := map[string]string{} // the current name, by the name at the step
	for _, a := range actions {
		s := &a.record.Steps[a.step]
		if to := s.Step.text("to"); s.Step.Kind == RenameCollection && s.State == StepApplied {
			renamed[s.Step.Collection] = cmp.Or(renamed[to], to)
		}
		if s.Step.Kind == RenameCollection && s.State != StepApplied {
			all = nil // the names are unknown
		}
		name := l.m.name(cmp.Or(renamed[s.Step.Collection], s.Step.Collection))
		if other := l.m.presentName(all, s, promoted); other != "" && other != name {
			return conflict("%s, step %d (%s): the collection that it has changed is now called %s (rename or swap it back to %s)",
				a.record.Name, a.step+1, &s.Step, other, name)
		}
		if !s.restoresHistory() {
			continue
		}
		now, err := l.m.db.DescribeCollection(ctx, name)
		// A restore, a branch and a standby have the documents, but not the history of the step's job.
		copied := max(client.Timestamp(now.CreatedAt), promoted) > s.Undo.Since
		if err == nil && !copied { // a read of the past resolves the name as of then
			_, err = l.m.db.Collection(l.m.name(s.Step.Collection)).CountWhere(ctx, client.D{}, client.AtTimestamp(s.Undo.Since), client.Limit(1))
		}
		if copied || errors.Is(err, client.ErrHistoryExpired) {
			advice := fmt.Sprintf("add a reverse to the step and run idb migrate accept %d", a.record.Number)
			switch s.State { // a reverse would also change the documents that do not have the update
			case StepApplying:
				advice = fmt.Sprintf("complete the step with idb migrate up or idb migrate accept %d --complete, so that a reverse can undo it", a.record.Number)
			case StepUndoing:
				advice = fmt.Sprintf("undo the rest yourself and run idb migrate accept %d --complete", a.record.Number)
			}
			message := fmt.Sprintf(
				"%s, step %d (%s): the previous versions, from %s, are no longer in the history (%s, or restore a backup)",
				a.record.Name, a.step+1, &s.Step, s.Undo.Since.Time().UTC().Format(time.RFC3339), advice)
			if copied {
				message += "; if the collection was restored to a time before this step, add no reverse, and restore the records too"
			}
			return &client.Error{Code: api.CodeHistoryExpired, Op: "migrate", Collection: s.Step.Collection, Message: message}
		}
		if err = unless(err, api.CodeCollectionNotFound); err != nil { // a rename may be half undone
			return err
		}
	}
	return nil
}
