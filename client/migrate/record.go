package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// DefaultRecords is the default of Options.Records. That collection has these documents:
//
//	head             changes with every record, so that all transitions have one order
//	migration/NUMBER a record
//	receipt/JOB      api.MigrationUpdate.Receipt
//	kept/STEP/HASH   api.KeptID
//	promotion        api.PromotionRecord
const DefaultRecords = api.MigrationRecords

const headID, recordPrefix, receiptPrefix, keptRecords = "head", "migration/", "receipt/", "kept/"

// recordFormat is the version of the documents.
const recordFormat = 1

// record is a migration that has begun.
type record struct {
	Number      uint64       `idb:"number"`
	Name        string       `idb:"name"`
	Description string       `idb:"description"`
	Checksum    string       `idb:"checksum"`
	UpdatedAt   time.Time    `idb:"updatedAt"`
	Steps       []stepRecord `idb:"steps"`
}

// stepRecord has a step's definition, so that Down and Finish need no files.
//
//	pending ─► applying ─► applied ─► finishing ─► finished
//	   ▲          └───────────┴───────────┴───────────┴─► undoing ─┐
//	   └───────────────────────────────────────────────────────────┘
type stepRecord struct {
	Step  Step   `idb:"step"`
	State string `idb:"state"`
	// Request and Job execute the current state. A rejected request is replaced, because the cluster would
	// repeat the rejection; a failed job is resumed.
	Request client.RequestID `idb:"request,omitzero"`
	Job     string           `idb:"job,omitempty"`
	Now     time.Time        `idb:"now,omitempty"`   // when the state began
	Error   string           `idb:"error,omitempty"` // of the last attempt
	// Incarnation is that of the records when Request and Job were chosen; empty: unknown.
	Incarnation string `idb:"incarnation,omitempty"`

	Undo undo `idb:"undo,omitzero"`
}

// undo is what Down needs to know about a step. It is recorded before the step changes anything.
type undo struct {
	Job      string           `idb:"job,omitempty"`      // of an update
	Since    client.Timestamp `idb:"since,omitempty"`    // before the job's first write
	Complete bool             `idb:"complete,omitempty"` // the step was applied to the end
	Index    string           `idb:"index,omitempty"`    // the index that the step creates; empty: it existed
	Previous []byte           `idb:"previous,omitempty"` // the replaced schema or reference, or the api.IndexInfo of the dropped index
	Number   uint32           `idb:"number,omitempty"`   // of the collection of an update or an expansion
	// IgnorePolicy is that of the replaced reference.
	IgnorePolicy bool `idb:"ignorePolicy,omitempty"`
	// Rollback says that the step is returning to its previous state because it has failed, and not for Down.
	Rollback bool `idb:"rollback,omitempty"`
}

// States of a step.
const (
	StepPending   = "pending"
	StepApplying  = "applying"
	StepApplied   = "applied"
	StepFinishing = "finishing"
	StepFinished  = "finished"
	StepUndoing   = "undoing"
)

func (s *stepRecord) complete() bool {
	return s.State == StepApplied || s.State == StepFinishing || s.State == StepFinished
}

// expanded reports whether the step is an expansion that Finish has to contract.
func (s *stepRecord) expanded() bool {
	return s.Step.Kind == Expand && (s.State == StepApplied || s.State == StepFinishing)
}

func newRecord(m *Migration) *record {
	r := &record{Number: m.Number, Name: m.Name, Description: m.Description, Checksum: m.Checksum}
	for _, s := range m.Steps {
		r.Steps = append(r.Steps, stepRecord{Step: s, State: StepPending})
	}
	return r
}

// failed reports whether the step has stopped before its end, and may have had a part of its effect.
func (s *stepRecord) failed() bool { return s.State == StepApplying && s.Error != "" }

// corrected returns an unfinished record with the steps of its changed file. undo is the failed step that has to be
// undone first, or -1. It returns nil if a step has changed that is complete or running.
func (r *record) corrected(file *Migration) (next *record, undo int) {
	if r.Checksum == file.Checksum || !slices.ContainsFunc(r.Steps, func(s stepRecord) bool { return !s.complete() }) {
		return nil, -1
	}
	next, undo = newRecord(file), -1
	for i, s := range r.Steps {
		switch same := i < len(file.Steps) && s.Step.sameEffect(&file.Steps[i]); {
		case s.State == StepPending:
		case same && (s.complete() || s.failed()):
			s.Step = file.Steps[i]
			next.Steps[i] = s
		case s.failed():
			undo = i
		default:
			return nil, -1
		}
	}
	return next, undo
}

func (r *record) has(state string) bool {
	return slices.ContainsFunc(r.Steps, func(s stepRecord) bool { return s.State == state })
}

func (r *record) begun() bool {
	return slices.ContainsFunc(r.Steps, func(s stepRecord) bool { return s.State != StepPending })
}

type head struct {
	Format int    `idb:"format"`
	Token  string `idb:"token"` // unique to one write
	Down   bool   `idb:"down"`  // Down has made that write

	UpdatedAt client.Timestamp `idb:"_updatedAt,omitempty"`
}

// ledger is the records at one moment.
type ledger struct {
	m         *Migrator
	head      head
	records   []*record // by number
	databases []string  // of a branch: those that it is a copy of, and its own
	inherited bool      // they are those of a branch's source, and not stored yet
}

// errStale reports that another Migrator has written the records since they were read.
var errStale = errors.New("the migration records have changed")

func (m *Migrator) load(ctx context.Context) (*ledger, error) {
	if m.Branch == "" {
		return m.read(ctx, m.Records)
	}
	branch, err := m.db.Branch(ctx, m.Branch)
	if err != nil {
		return nil, err
	}
	l, err := m.readBranch(ctx, branch)
	if err != nil {
		return nil, err
	}
	l.databases = []string{branch.Name}
	for err == nil && !slices.Contains(l.databases, branch.Source) { // it may be a branch of a branch
		l.databases = append(l.databases, branch.Source)
		branch, err = m.db.Branch(ctx, branch.Source)
	}
	return l, unless(err, api.CodeCollectionNotFound)
}

func (m *Migrator) readBranch(ctx context.Context, branch client.Branch) (*ledger, error) {
	l, err := m.read(ctx, m.records())
	if err != nil || l.head.Token != "" {
		return l, err
	}
	// A branch begins with the records that its source had when it was copied.
	if l, err = m.readAt(ctx, branch); err != nil {
		return nil, err
	}
	for _, r := range l.records {
		if r.has(StepApplying) || r.has(StepUndoing) {
			return nil, conflict("the branch %s was copied during %s (create it again when that has ended)", m.Branch, r.Name)
		}
	}
	l.head, l.inherited = head{}, true
	return l, nil
}

// readAt returns the records of a branch's source as they were at the copy. After a restore they have no history,
// but each says when it has last changed.
func (m *Migrator) readAt(ctx context.Context, branch client.Branch) (*ledger, error) {
	now, err := m.read(ctx, m.Records)
	if err != nil || now.head.UpdatedAt <= branch.At {
		return now, err
	}
	then, err := m.read(ctx, m.Records, client.AtTimestamp(branch.At))
	lost := errors.Is(err, client.ErrHistoryExpired)
	if err == nil && then.head.Token == "" { // there were none, unless the cluster was restored since
		source, missing := m.db.DescribeCollection(ctx, branch.Sources[0])
		lost = missing == nil && client.Timestamp(source.CreatedAt) > branch.At
	}
	changed := slices.ContainsFunc(now.records, func(r *record) bool { return !r.UpdatedAt.Before(branch.At.Time()) })
	switch {
	case !lost:
		return then, err
	case !changed && !now.head.Down:
		return now, nil
	}
	return nil, conflict("the migrations that the source of %s had when it was copied are no longer in the history (create the branch again)", m.Branch)
}

// read reads the head first, so a save fails if the records are newer than it.
func (m *Migrator) read(ctx context.Context, collection string, at ...client.ReadOption) (*ledger, error) {
	l, c := &ledger{m: m}, m.db.Collection(collection)
	err := c.GetInto(ctx, headID, &l.head, at...)
	switch {
	case errors.Is(err, client.ErrNotFound), errors.Is(err, client.ErrVersionNotFound):
		return l, nil
	case err != nil:
		return nil, err
	case l.head.Format > recordFormat:
		return nil, conflict("the migration records were written by a newer version of idb (upgrade this program)")
	}
	for r, err := range client.Scan[record](ctx, c, append(at, client.Prefix(recordPrefix))...) {
		if err != nil {
			return nil, err
		}
		l.records = append(l.records, &r)
	}
	slices.SortFunc(l.records, func(a, b *record) int { return cmp.Compare(a.Number, b.Number) })
	return l, nil
}

// checkPromotion returns when the cluster has last been promoted from a standby, or 0. It fails if the records
// may lack migrations of the former primary. Links replicate those in an ordinary collection.
func (m *Migrator) checkPromotion(ctx context.Context) (client.Timestamp, error) {
	var promotion struct {
		Verified bool             `idb:"verified"`
		At       client.Timestamp `idb:"_updatedAt"`
	}
	err := m.db.Collection(api.MigrationRecords).GetInto(ctx, api.PromotionRecord, &promotion)
	switch {
	case errors.Is(err, client.ErrNotFound):
		return 0, nil
	case err != nil:
		return 0, unless(err, api.CodeNotAllowed) // the user of other records need not read these
	case !promotion.Verified && strings.HasPrefix(m.Records, "system."):
		return 0, conflict("this cluster was promoted without the migration records of its former primary, so a step "+
			"could run twice (copy %s from there or from a backup, then run idb put %s %s '{\"verified\":true}')",
			m.Records, api.MigrationRecords, api.PromotionRecord)
	}
	return promotion.At, nil
}

func (l *ledger) record(number uint64) *record {
	if i, ok := slices.BinarySearchFunc(l.records, number, func(r *record, n uint64) int { return cmp.Compare(r.Number, n) }); ok {
		return l.records[i]
	}
	return nil
}

// save stores a record, or deletes it if all its steps are pending. It fails with errStale.
func (l *ledger) save(ctx context.Context, r *record, down bool) error {
	if _, err := l.m.checkPromotion(ctx); err != nil {
		return err
	}
	m, next := l.m, head{Format: recordFormat, Token: client.NewID(), Down: down}
	r.UpdatedAt = m.db.Now().Time()
	write := func(tx *client.Tx) error {
		c := tx.Collection(m.records())
		var stored head
		if err := c.GetInto(ctx, headID, &stored); err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		if stored.Token != l.head.Token {
			return errStale
		}
		if err := c.Put(headID, next); err != nil {
			return err
		}
		for i := 0; l.inherited && i < len(l.records); i++ {
			if err := c.Put(fmt.Sprint(recordPrefix, l.records[i].Number), l.records[i]); err != nil {
				return err
			}
		}
		if !r.begun() {
			return c.Delete(fmt.Sprint(recordPrefix, r.Number))
		}
		return c.Put(fmt.Sprint(recordPrefix, r.Number), r)
	}
	err := m.db.Transact(ctx, write)
	if errors.Is(err, client.ErrCollectionNotFound) { // the cluster does not create collections implicitly
		if _, err = m.db.CreateCollection(ctx, m.records(), client.CollectionOptions{}); err == nil {
			err = m.db.Transact(ctx, write)
		}
	}
	if err == nil {
		l.head, l.inherited = next, false
	}
	return err
}

// encode marshals the arguments of a job or the body of a policy, whose values the parser has checked.
func encode(v any) ([]byte, error) { return doc.Form2.Marshal(v) }
