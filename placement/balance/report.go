package balance

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
)

// Report has one node's counters for the partitions that it has served since it started.
type Report struct {
	Node placement.NodeID
	// Start identifies the node's process. The counters restart from zero when it changes.
	Start      uint64
	Locations  []string         // where requests came from, in the form of LocationOf
	Partitions []PartitionStats // in order
	Hot        []Hot
	Applying   []Applying // of the groups that it leads; only in a cluster with AutoGroups
}

// Applying is how long a replica has applied log entries since its start.
type Applying struct {
	Group placement.GroupID
	Total time.Duration
}

// PartitionStats has one node's counters for a partition. The node keeps them when it loses the leadership.
type PartitionStats struct {
	Partition placement.PartitionID
	Led       bool // the node leads the group now, and reports Documents and Bytes
	Documents uint64
	Bytes     uint64
	Reads     uint64 // of documents, since Start
	Writes    uint64
	From      []uint64 // the reads and writes from each of Report.Locations
}

// Hot is a document that has recently received many requests.
type Hot struct {
	Partition  placement.PartitionID
	Collection placement.CollectionID
	ID         string
	Share      uint64 // of the node's reads and writes, in thousandths
}

// LocationOf returns "region/zone" of a node, or "" if it has neither.
func LocationOf(n *placement.Node) string {
	if n.Region == "" && n.Zone == "" {
		return ""
	}
	return n.Region + "/" + n.Zone
}

// Bounds of a report.
const (
	MaxLocations = 16
	MaxHot       = 16
	maxName      = 4 << 10
	maxMicros    = 1 << 53 // fits a time.Duration
)

const reportVersion = 1

// Append appends the report's encoding:
//
//	| version u8 | start u64 | n uvarint, locations | n uvarint, partitions | n uvarint, hot documents |
//	partition: | delta to the previous one uvarint | led u8 | documents, bytes, reads, writes uvarint |
//	           | from, one for each location |
//
// Unless Applying is empty, it follows: | n uvarint | (group, microseconds uvarint) … |
func (r *Report) Append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(append(b, reportVersion), r.Start)
	uint := func(v uint64) { b = binary.AppendUvarint(b, v) }
	uint(uint64(len(r.Locations)))
	for _, p := range r.Locations {
		b = field.AppendBytes(b, p)
	}
	uint(uint64(len(r.Partitions)))
	last := placement.PartitionID(0)
	for i := range r.Partitions {
		s := &r.Partitions[i]
		uint(uint64(s.Partition - last))
		last = s.Partition
		led := byte(0)
		if s.Led {
			led = 1
		}
		b = append(b, led)
		for _, v := range [...]uint64{s.Documents, s.Bytes, s.Reads, s.Writes} {
			uint(v)
		}
		for p := range r.Locations {
			from := uint64(0)
			if p < len(s.From) {
				from = s.From[p]
			}
			uint(from)
		}
	}
	uint(uint64(len(r.Hot)))
	for _, h := range r.Hot {
		uint(uint64(h.Partition))
		uint(uint64(h.Collection))
		b = field.AppendBytes(b, h.ID)
		uint(h.Share)
	}
	if len(r.Applying) > 0 {
		uint(uint64(len(r.Applying)))
	}
	for _, a := range r.Applying {
		uint(uint64(a.Group))
		uint(uint64(a.Total.Microseconds()))
	}
	return b
}

// ReadReport decodes the report of a node. The encoding omits the node, which the requester knows.
func ReadReport(node placement.NodeID, b []byte) (*Report, error) {
	d := field.Reader{B: b}
	r := &Report{Node: node}
	if v := d.U8(); v != reportVersion {
		return nil, fmt.Errorf("balance: a report of version %d, this one reads %d", v, reportVersion)
	}
	r.Start = d.U64()
	for range d.Count(1, MaxLocations) {
		r.Locations = append(r.Locations, string(d.Bytes(maxName)))
	}
	last := placement.PartitionID(0)
	for i := range d.Count(6+len(r.Locations), placement.MaxPartitions) {
		s := PartitionStats{Partition: last + placement.PartitionID(d.Uvarint32()), Led: d.U8() == 1}
		s.Documents, s.Bytes, s.Reads, s.Writes = d.Uvarint(), d.Uvarint(), d.Uvarint(), d.Uvarint()
		for range r.Locations {
			s.From = append(s.From, d.Uvarint())
		}
		if i > 0 && s.Partition <= last || s.Partition >= placement.MaxPartitions {
			d.Fail(errors.New("partitions out of order"))
		}
		if last = s.Partition; d.Err() != nil {
			break
		}
		r.Partitions = append(r.Partitions, s)
	}
	for range d.Count(4, MaxHot) {
		r.Hot = append(r.Hot, Hot{placement.PartitionID(d.Uvarint32()), placement.CollectionID(d.Uvarint32()), string(d.Bytes(maxName)), d.Uvarint()})
	}
	if len(d.B) > 0 && d.B[0] != 0 {
		for range d.Count(2, placement.MaxShards) {
			group := placement.GroupID(d.Uvarint32())
			micros := min(d.Uvarint(), maxMicros)
			r.Applying = append(r.Applying, Applying{group, time.Duration(micros) * time.Microsecond})
		}
	}
	return r, d.End()
}
