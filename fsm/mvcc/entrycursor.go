package mvcc

import (
	"bytes"
	"cmp"
	"fmt"
	"sync"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn/hlc"
)

// IndexScan selects a range of an index's entries.
type IndexScan struct {
	Group    placement.GroupID
	Index    placement.IndexID
	From, To []byte // indexed keys: From <= key < To
	Reverse  bool
	At       hlc.Timestamp // 0: the newest versions
}

// fewVersions is how many versions of an entry a cursor steps over before it seeks.
const fewVersions = 3

// Entries calls fn with the entries that exist at the scan's timestamp, until fn returns false. fn may use the
// reader. The entry is valid until fn returns.
func (r *Reader) Entries(w *IndexScan, fn func(Entry) (more bool, err error)) (err error) {
	c, err := r.Cursor(w)
	if err != nil {
		return err
	}
	more := true
	for more && err == nil {
		if more, err = c.Next(); more {
			more, err = fn(c.Entry)
		}
	}
	if closed := c.Close(); err == nil {
		return closed
	}
	return err
}

// EntryCursor iterates over an IndexScan, so that a caller can merge several scans. It reads its reader's state, and
// must be closed before the reader.
type EntryCursor struct {
	// Entry is the current entry. It is valid until the next call of Next.
	Entry Entry

	r            *Reader
	it           iterator
	at           hlc.Timestamp
	reverse      bool
	lower, upper []byte
	entry        []byte // the key of Entry without its timestamp; empty: the scan has not started
	seek         []byte // scratch
	version      []byte // in reverse: the key and the value of Entry

	deleted deletedRun
	newer   bool // entry has a version after at
}

var cursors = sync.Pool{New: func() any { return new(EntryCursor) }}

// Cursor returns a cursor that is positioned before the first entry of a scan.
func (r *Reader) Cursor(w *IndexScan) (*EntryCursor, error) {
	it, err := r.iterator()
	if err != nil {
		return nil, err
	}
	c := cursors.Get().(*EntryCursor)
	c.r, c.it, c.at, c.reverse, c.entry = r, it, w.At, w.Reverse, c.entry[:0]
	c.deleted = deletedRun{from: c.deleted.from, to: c.deleted.to}
	if c.at == 0 {
		c.at = hlc.Max
	}
	c.lower = append(AppendNumbered(c.lower[:0], w.Group, KindIndex, uint32(w.Index)), w.From...)
	c.upper = append(AppendNumbered(c.upper[:0], w.Group, KindIndex, uint32(w.Index)), w.To...)
	return c, nil
}

// Close releases the cursor, which must not be used afterwards.
func (c *EntryCursor) Close() error {
	it := c.it
	c.r, c.it, c.Entry = nil, nil, Entry{}
	cursors.Put(c)
	return it.Close()
}

// Next advances to the next entry that exists at the scan's timestamp. It returns false at the end.
func (c *EntryCursor) Next() (bool, error) {
	more, err := c.next()
	if err == nil {
		c.deleted.end(c.r.Gaps)
	}
	return more, err
}

// Skip makes a forward scan continue at a key, which must be after that of Entry.
func (c *EntryCursor) Skip(to []byte) {
	c.lower = append(c.lower[:headerBytes+4], to...)
	c.entry = c.entry[:0]
}

func (c *EntryCursor) next() (bool, error) {
	for c.step() {
		c.r.Keys++
		key := c.it.Key()
		if !c.reverse && bytes.Compare(key, c.upper) >= 0 || c.reverse && bytes.Compare(key, c.lower) < 0 {
			return false, nil
		}
		if len(key) < minEntryKey {
			return false, fmt.Errorf("%w: not an index entry: %x", errKey, key)
		}
		c.entry, c.newer = append(c.entry[:0], key[:len(key)-suffixBytes]...), false
		read := c.readForward
		if c.reverse {
			read = c.readBackward
		}
		key, value, err := read()
		if err != nil {
			return false, err
		}
		if c.newer { // a gap depends on the newest versions
			c.deleted.end(c.r.Gaps)
		}
		if key == nil {
			continue
		}
		if err = c.Entry.decode(key[groupBytes:], value); err != nil || !c.Entry.Deleted {
			return err == nil, err
		}
		switch skip := !c.newer && c.deleted.add(c.r.Gaps, c.entry, c.Entry.Time, c.at); {
		case skip && c.reverse:
			c.seek = append(append(c.seek[:0], c.entry[:groupBytes]...), c.deleted.from...)
			c.it.SeekLT(c.seek)
		case skip:
			c.seek = append(append(c.seek[:0], c.entry[:groupBytes]...), c.deleted.to...)
			c.it.SeekGE(c.seek)
		}
	}
	return false, c.it.Error()
}

// readForward moves from the newest version of c.entry to the one that is visible to the scan. key is nil if there is
// none.
func (c *EntryCursor) readForward() (key, value []byte, err error) {
	if timeOf(c.it.Key()) > c.at {
		c.newer = true
		c.seek = AppendTime(append(c.seek[:0], c.entry...), c.at)
		if !c.it.SeekGE(c.seek) || !isVersion(c.it.Key(), c.entry) {
			return nil, nil, c.it.Error()
		}
	}
	value, err = c.it.ValueAndErr()
	return c.it.Key(), value, err
}

// readBackward is readForward from the oldest version. It returns copies, and leaves the iterator before the entry.
func (c *EntryCursor) readBackward() (key, value []byte, err error) {
	for i := 0; c.it.Valid() && isVersion(c.it.Key(), c.entry); i++ {
		many := i == fewVersions
		var k, v []byte
		switch {
		case many && c.it.SeekGE(c.entry):
			k, v, err = c.readForward()
		case many:
		case timeOf(c.it.Key()) > c.at:
			c.newer = true
		default:
			k = c.it.Key()
			v, err = c.it.ValueAndErr()
		}
		if err = cmp.Or(err, c.it.Error()); err != nil {
			return nil, nil, err
		}
		if k != nil {
			c.version = append(append(c.version[:0], k...), v...)
			key, value = c.version[:len(k)], c.version[len(k):]
		}
		if many {
			c.it.SeekLT(c.entry)
		} else {
			c.it.Prev()
		}
	}
	return key, value, c.it.Error()
}

// step moves the iterator to a version of the next entry.
func (c *EntryCursor) step() bool {
	switch begun := len(c.entry) > 0; {
	case !begun && c.reverse:
		return c.it.SeekLT(c.upper)
	case !begun:
		return c.it.SeekGE(c.lower)
	case c.reverse:
		return c.it.Valid()
	}
	ok := c.it.Valid()
	for i := 0; ok && isVersion(c.it.Key(), c.entry); i++ {
		if c.r.Keys++; i < fewVersions {
			ok = c.it.Next()
			continue
		}
		c.seek = AfterEntry(append(c.seek[:0], c.entry...))
		ok = c.it.SeekGE(c.seek)
	}
	return ok
}
