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
//	promotion        api.PromotionRecord
const DefaultRecords = api.MigrationRecords

const headID, recordPrefix, receiptPrefix = "head", "migration/", "receipt/"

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

	Undo undo `idb:"undo,omitzero"`
}

// undo is what Down needs to know about a step. It is recorded before the step changes anything.
type undo struct {
	Job      string           `idb:"job,omitempty"`      // of an update
	Since    client.Timestamp `idb:"since,omitempty"`    // before the job's first write
	Complete bool             `idb:"complete,omitempty"` // the step was applied to the end
	Index    string           `idb:"index,omitempty"`    // the index that the step creates; empty: it existed
	Previous []byte           `idb:"previous,omitempty"` // the replaced schema, or the api.IndexInfo of the dropped index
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
	l, err := m.read(ctx, m.records())
	if err != nil || l.head.Token != "" {
		return l, err
	}
	// A branch begins with the records that its source had when it was copied.
	if l, err = m.read(ctx, m.Records); err == nil && l.head.UpdatedAt > branch.At {
		l, err = m.read(ctx, m.Records, client.AtTimestamp(branch.At))
	}
	if err != nil {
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
