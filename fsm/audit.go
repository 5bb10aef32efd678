package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/fsm/mvcc"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// Each group has a hash chain of audit records (client/audit). If a collection's writes are audited, its indexSet has
// its name. applier.install then appends a record for each new version, in the batch of the same log entry. Reads are
// recorded by Audit commands.

// Audit appends records to the group's chain. Apply numbers them.
type Audit struct{ Records []audit.Record }

// TrimAudit deletes the oldest records, up to the number To. It deletes only whole rows, so some of these records may
// stay. The remaining chain starts from the hash of the last deleted record.
type TrimAudit struct{ To uint64 }

// auditState describes the two ends of a group's chain:
//
//	| format u8 = 1 | kept, head: number uvarint, hash 32 | bytes uvarint |
type auditState struct {
	kept  audit.Head // the last record that was removed
	head  audit.Head // the last record
	bytes uint64     // of the rows
}

// rowRecords limits the records in a row. A row never spans a multiple of it, so a record's number determines where
// to search for its row.
const rowRecords = 64

func (s *auditState) append(dst []byte) []byte {
	dst = audit.AppendHead(audit.AppendHead(append(dst, smallFormat), s.kept), s.head)
	return binary.AppendUvarint(dst, s.bytes)
}

func (s *auditState) decode(row []byte) error {
	if len(row) > 0 && row[0] > smallFormat {
		return fmt.Errorf("fsm: audit state of format %d: %w", row[0], ErrNewer)
	}
	r := newMetadataReader(row)
	r.U8()
	s.kept, s.head, s.bytes = audit.ReadHead(&r.Reader.Reader), audit.ReadHead(&r.Reader.Reader), r.Uvarint()
	if err := r.End(); err != nil {
		return fmt.Errorf("fsm: audit state: %w", err)
	}
	return nil
}

// auditWrite records a new version of a document.
func (a *applier) auditWrite(collection, id string, next *mvcc.Row, was *prior) error {
	if was.txn && mutant.On(mutant.AuditTxnLost) {
		return nil
	}
	action := "update"
	if next.Deleted {
		action = "delete"
	} else if !was.live {
		action = "insert"
	}
	return a.audited(&audit.Record{Time: uint64(next.Updated), Kind: audit.Write, By: was.by, Action: action, Collection: collection, ID: id, Version: next.Version})
}

// audited appends a record.
func (a *applier) audited(r *audit.Record) error {
	if len(a.auditRow) == 0 {
		a.auditFirst = a.audit.head.Number + 1
	}
	a.auditRow = a.audit.head.Append(a.auditRow, r)
	a.auditMoved = true
	if a.audit.head.Number%rowRecords != 0 {
		return nil
	}
	return a.auditRowDone()
}

func (a *applier) auditRowDone() error {
	if len(a.auditRow) == 0 {
		return nil
	}
	a.audit.bytes += uint64(len(a.auditRow))
	err := a.set(mvcc.AppendAuditKey(nil, a.m.group, a.auditFirst), a.auditRow)
	a.auditRow = a.auditRow[:0]
	return err
}

// endAudit writes the audit records of the entry's commands.
func (a *applier) endAudit() error {
	if !a.auditMoved {
		return nil
	}
	a.auditMoved = false
	err := a.auditRowDone()
	a.row = a.audit.append(a.row[:0])
	return errors.Join(err, a.set(mvcc.AppendNumbered(nil, a.m.group, mvcc.KindAuditState), a.row))
}

// recordAudit runs an Audit. It advances the clock to the records' timestamp, as a write does. Time markers measure
// age by the clock, and a group may have nothing but records of reads.
func (a *applier) recordAudit(at hlc.Timestamp, c *Audit) error {
	if a.level() >= placement.Level3 {
		a.raise(at)
	}
	for i := range c.Records {
		r := c.Records[i]
		r.Time = uint64(at)
		if err := a.audited(&r); err != nil {
			return err
		}
	}
	return nil
}

// trimAudit runs a TrimAudit. Its entry has its own batch, and reads the rows from before it.
func (a *applier) trimAudit(c *TrimAudit) error {
	reader, err := a.read()
	if err != nil {
		return err
	}
	start, end := mvcc.AppendAuditKey(nil, a.m.group, 0), mvcc.AppendAuditKey(nil, a.m.group, min(c.To, a.audit.head.Number)+1)
	kept, freed := a.audit.kept, uint64(0)
	err = reader.Each(start, end, func(_, row []byte) error {
		var last audit.Head
		for rest := row; len(rest) > 0; {
			s, after, err := audit.ReadStored(rest)
			if err != nil {
				return err
			}
			last, rest = s.Head(), after
		}
		if last.Number <= c.To {
			kept = last
			freed += uint64(len(row))
		}
		return nil
	})
	if err != nil || kept == a.audit.kept {
		return err
	}
	a.audit.kept, a.audit.bytes, a.auditMoved = kept, a.audit.bytes-min(freed, a.audit.bytes), true
	a.freed += freed
	return a.deleteRange(start, mvcc.AppendAuditKey(nil, a.m.group, kept.Number+1))
}

// AuditPage is a part of a group's chain.
type AuditPage struct {
	Kept, Head audit.Head // the last deleted record, and the last record
	Bytes      uint64     // of all records
	Records    []byte     // concatenated; see audit.ReadStored
}

// AuditRecords returns the records from a number on. It reads whole rows until it has maxBytes.
func (m *Machine) AuditRecords(from uint64, maxBytes int) (page *AuditPage, err error) {
	r, err := m.reader()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	var s auditState
	row, found, err := r.Get(mvcc.AppendNumbered(nil, m.group, mvcc.KindAuditState))
	if err == nil && found {
		err = s.decode(row)
	}
	if err != nil {
		return nil, err
	}
	page = &AuditPage{Kept: s.kept, Head: s.head, Bytes: s.bytes}
	start := mvcc.AppendAuditKey(nil, m.group, max(from, 1)-(max(from, 1)-1)%rowRecords)
	_, end := mvcc.KindSpan(m.group, mvcc.KindAudit)
	err = r.EachLazy(start, end, func(_ []byte, value func() ([]byte, error)) (more bool, err error) {
		row, err := value()
		if err != nil {
			return false, err
		}
		for row := bytes.Clone(row); len(row) > 0; {
			s, rest, err := audit.ReadStored(row)
			if err != nil {
				return false, err
			}
			if s.Number >= from {
				page.Records = append(page.Records, row...)
				break
			}
			row = rest
		}
		return len(page.Records) < maxBytes, nil
	})
	return page, err
}

// AuditBounds returns the last deleted record of the chain, its last record, and the size of its records.
func (m *Machine) AuditBounds() (kept, head audit.Head, bytes uint64) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.audit.kept, m.audit.head, m.audit.bytes
}

func (c *Audit) encodedLen() int {
	n := binary.MaxVarintLen64
	for i := range c.Records {
		r := &c.Records[i]
		n += 100 + len(r.By) + len(r.Action) + len(r.Collection) + len(r.ID) + len(r.Detail)
	}
	return n
}

func (c *Audit) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(c.Records)))
	for i := range c.Records {
		dst = audit.AppendEvent(dst, &c.Records[i])
	}
	return dst
}

func (d *entryDecoder) audit() *Audit {
	c := &Audit{Records: make([]audit.Record, 0, d.Count(minEvent, MaxCommands))}
	for range cap(c.Records) {
		c.Records = append(c.Records, audit.ReadEvent(&d.Reader.Reader))
	}
	return c
}

// minEvent is the size of the smallest record in a command.
const minEvent = 18
