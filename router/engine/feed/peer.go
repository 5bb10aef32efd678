package feed

import (
	"encoding/binary"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// changesRequest is the request of KindGroupChanges:
//
//	version u8 = 1 | group, epoch, collection uvarint | position length uvarint, position | to u64 | limit, bytes uvarint |
//	no body, before, selection's no body, no before u8 | n uvarint | partition uvarint ... |
//	some u8, n uvarint | collection uvarint ... | filter length uvarint, filter
type changesRequest struct {
	fsm.ChangesQuery
	selection
	group placement.GroupID
	match []byte // the filter, not parsed
}

func (q *changesRequest) GroupID() placement.GroupID { return q.group }

func (q *changesRequest) ExtraMillis() int { return q.Limit / 8 }

func (q *changesRequest) AppendPeer(b []byte) []byte {
	b = append(b, router.PeerVersion)
	for _, n := range []uint64{uint64(q.group), uint64(q.Epoch), uint64(q.Collection)} {
		b = binary.AppendUvarint(b, n)
	}
	b = binary.BigEndian.AppendUint64(field.AppendBytes(b, encodePosition(q.From)), uint64(q.To))
	b = append(binary.AppendUvarint(binary.AppendUvarint(b, uint64(q.Limit)), uint64(q.MaxBytes)), router.BoolByte(q.NoBody), router.BoolByte(q.Before), router.BoolByte(q.noBody), router.BoolByte(q.noBefore))
	b = appendIDs(b, q.Partitions)
	b = appendIDs(append(b, router.BoolByte(q.Of != nil)), q.Of)
	return field.AppendBytes(b, q.match)
}

func (q *changesRequest) DecodePeer(body []byte) error {
	d := router.ReadPeer(body)
	q.group, q.Epoch, q.Collection = placement.GroupID(d.Uvarint32()), placement.Epoch(d.Uvarint()), placement.CollectionID(d.Uvarint32())
	readPosition(&d, &q.From)
	q.To, q.Limit, q.MaxBytes = d.Time(), int(min(d.Uvarint(), api.MaxItems)), int(min(d.Uvarint(), maxChangeBytes))
	q.NoBody, q.Before, q.noBody, q.noBefore = d.U8() == 1, d.U8() == 1, d.U8() == 1, d.U8() == 1
	q.Partitions = readIDs[placement.PartitionID](&d, placement.MaxPartitions) // never nil, which would mean all
	if some, of := d.U8() == 1, make([]placement.CollectionID, d.Count(1, len(d.B))); some {
		for i := range of {
			of[i] = placement.CollectionID(d.Uvarint32())
		}
		q.Of = of
	}
	q.match = d.Bytes(len(d.B))
	return d.End()
}

// appendIDs appends the number of IDs, and then each one, as uvarints.
func appendIDs[ID ~uint32](b []byte, ids []ID) []byte {
	b = binary.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = binary.AppendUvarint(b, uint64(id))
	}
	return b
}

// readIDs reads a list that appendIDs has written. The result is never nil.
func readIDs[ID ~uint32](d *txn.Reader, limit int) []ID {
	ids := make([]ID, d.Count(1, limit))
	for i := range ids {
		ids[i] = ID(d.Uvarint32())
	}
	return ids
}

func readPosition(d *txn.Reader, p *fsm.ChangePosition) {
	at, e := decodePosition(d.Bytes(32 + api.MaxIDBytes))
	if *p = at; e != nil {
		d.Fail(e)
	}
}

// changesResponse is the response of KindGroupChanges:
//
//	version u8 = 1 | more u8 | position length uvarint, position | rows uvarint | n uvarint | that many:
//	partition, collection uvarint | ID | the version, the version before | provenance length uvarint, provenance
//
// where a version is | version uvarint | created, updated u64 | flags u8 | body |. The provenance is present
// with its flag, which no version below cluster level 4 has.
type changesResponse fsm.ChangesPage

const (
	versionDeleted    = 1 << 0
	versionProvenance = 1 << 1
)

func (page *changesResponse) AppendPeer(b []byte) []byte {
	size := 64 + api.MaxIDBytes
	for i := range page.Changes {
		size += 96 + len(page.Changes[i].ID) + len(page.Changes[i].Document.Body) + len(page.Changes[i].Before.Body)
	}
	var provenance []byte
	b = field.AppendBytes(append(slices.Grow(b, size), router.PeerVersion, router.BoolByte(page.More)), encodePosition(page.Until))
	b = binary.AppendUvarint(binary.AppendUvarint(b, page.Rows), uint64(len(page.Changes)))
	for i := range page.Changes {
		c := &page.Changes[i]
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(c.Partition)), uint64(c.Collection))
		b = field.AppendBytes(b, c.ID)
		for _, d := range [...]*api.Document{&c.Document, &c.Before} {
			b = binary.AppendUvarint(b, d.Version)
			b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, d.CreatedAt), d.UpdatedAt)
			flags := router.BoolByte(d.Deleted)
			if c.Provenance.Kind != 0 {
				flags |= versionProvenance
			}
			b = field.AppendBytes(append(b, flags), d.Body)
		}
		if c.Provenance.Kind != 0 {
			provenance = c.Provenance.Append(provenance[:0])
			b = field.AppendBytes(b, provenance)
		}
	}
	return b
}

func (page *changesResponse) DecodePeer(b []byte) error {
	d := router.ReadPeer(b)
	page.More = d.U8() == 1
	readPosition(&d, &page.Until)
	page.Rows = d.Uvarint()
	n := d.Count(1+1+1+2*(1+8+8+1+1), api.MaxItems)
	for range n {
		c := fsm.Change{ChangePosition: fsm.ChangePosition{Partition: placement.PartitionID(d.Uvarint32()), Collection: placement.CollectionID(d.Uvarint32())}}
		c.ID = d.Text(api.MaxIDBytes)
		var flags byte
		for _, to := range [...]*api.Document{&c.Document, &c.Before} {
			*to = api.Document{Version: d.Uvarint(), CreatedAt: d.U64(), UpdatedAt: d.U64()}
			flags = d.U8()
			to.Deleted = flags&versionDeleted != 0
			if to.Version != 0 {
				to.ID = c.ID
			}
			if to.Body = d.Bytes(len(d.B)); len(to.Body) == 0 {
				to.Body = nil
			}
		}
		if flags&versionProvenance != 0 {
			var err error
			if c.Provenance, err = txn.DecodeProvenance(d.Bytes(txn.MaxProvenance)); err != nil {
				return err
			}
		}
		c.Time = hlc.Timestamp(c.Document.UpdatedAt)
		page.Changes = append(page.Changes, c)
	}
	return d.End()
}
