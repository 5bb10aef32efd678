package shardgroup

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup/transport"
)

// Member describes one replica of a group.
type Member struct {
	Node        placement.NodeID
	Incarnation string // of the node when the group was created; empty: any
	Learner     bool   // receives the log but does not vote
}

// serverID returns the member's ID in raft's configuration. It includes the incarnation, so a node that lost its data
// is a different server.
func (m Member) serverID() raft.ServerID { return transport.ServerID(m.Node, m.Incarnation) }

// GroupSpec holds the initial membership of a replica. After the start, the group's log defines the membership.
type GroupSpec struct {
	ID placement.GroupID
	// Members lists the founding members. A replica of a later generation lists only itself: it starts empty, without
	// a configuration, and receives everything from the leader.
	Members []Member
	// Generation is the replica's generation (placement.ReplicaState). It is zero for a replica that was created with
	// the group.
	Generation uint64
	// Preferred is the member that should lead if it can. It only balances load. May be empty.
	Preferred placement.NodeID

	phase phase
}

func (s GroupSpec) validate() error {
	if len(s.Members) == 0 || len(s.Members) > maxMembers {
		return fmt.Errorf("shardgroup: %s has %d members, it must have 1 to %d", s.ID, len(s.Members), maxMembers)
	}
	seen := make(map[placement.NodeID]bool, len(s.Members))
	if s.voters() == 0 {
		return fmt.Errorf("shardgroup: %s has no member with a vote", s.ID)
	}
	for _, m := range s.Members {
		if m.Node == "" || len(m.Node) > 255 || len(m.Incarnation) > 255 {
			return fmt.Errorf("shardgroup: %s has a member with a bad name %q", s.ID, m.Node)
		}
		if seen[m.Node] {
			return fmt.Errorf("shardgroup: %s names member %s twice", s.ID, m.Node)
		}
		if (m.Incarnation == "") != s.plain() {
			return fmt.Errorf("shardgroup: %s names incarnations of some members and not of others", s.ID)
		}
		seen[m.Node] = true
	}
	return nil
}

// self returns the server ID under which this incarnation of a node is a member.
func (s GroupSpec) self(n placement.NodeID, incarnation string) (raft.ServerID, error) {
	for _, m := range s.Members {
		switch {
		case m.Node != n:
		case m.Incarnation != "" && m.Incarnation != incarnation:
			return "", fmt.Errorf("shardgroup: %s has incarnation %s of node %s as its member, this is incarnation %s (it lost its data, or was replaced; see idb cluster replace)", s.ID, m.Incarnation, n, incarnation)
		default:
			return m.serverID(), nil
		}
	}
	return "", fmt.Errorf("shardgroup: node %s is not a member of %s", n, s.ID)
}

func (s GroupSpec) voters() (n int) {
	for _, m := range s.Members {
		if !m.Learner {
			n++
		}
	}
	return n
}

// plain reports whether the members' server IDs have no incarnations.
func (s GroupSpec) plain() bool { return s.Members[0].Incarnation == "" }

func (s GroupSpec) sameMembers(o GroupSpec) bool {
	if len(s.Members) != len(o.Members) {
		return false
	}
	have := make(map[Member]bool, len(s.Members))
	for _, m := range s.Members {
		have[m] = true
	}
	for _, m := range o.Members {
		if !have[m] {
			return false
		}
	}
	return true
}

func (s GroupSpec) configuration() raft.Configuration {
	var c raft.Configuration
	for _, m := range s.Members {
		server := raft.Server{Suffrage: raft.Voter, ID: m.serverID(), Address: raft.ServerAddress(m.Node)}
		if m.Learner {
			server.Suffrage = raft.Nonvoter
		}
		c.Servers = append(c.Servers, server)
	}
	return c
}

const maxMembers = 15

// Versions of the records below. Zero is never valid, so a zeroed block cannot pass for a record. A larger version
// was written by a newer release.
const (
	recordVersion = 1
	// builtVersion is the version of the group record of a replica that was added to an existing group.
	builtVersion = 2
)

// phase is the lifecycle state of a replica. The values are stored on disk.
type phase byte

const (
	// phaseComplete: the replica has applied everything that was committed at some time after its generation began.
	// It grants votes only in this phase.
	phaseComplete phase = 0
	// phaseBuilding: the replica may lack entries that its predecessor on this node had.
	phaseBuilding phase = 1
	// phaseClearing: the predecessor's rows and entries are being removed.
	phaseClearing phase = 2
	// phaseRemoving: like phaseClearing, but no new replica follows.
	phaseRemoving phase = 3
)

var (
	errRecordDamaged = errors.New("record is damaged")
	errRecordNewer   = errors.New("record was written by a newer version")
)

// A group record:
//
//	| version u8 | preferred str8 | count u8 | count × (node str8, incarnation str8, learner u8) |
//	  from version 2 on: | generation u64 | phase u8 |
//
// str8 is a length byte and that many bytes.
func encodeGroup(r GroupSpec) []byte {
	b := []byte{recordVersion}
	if r.Generation != 0 || r.phase != phaseComplete {
		b[0] = builtVersion
	}
	b = appendStr8(b, string(r.Preferred))
	b = append(b, byte(len(r.Members)))
	for _, m := range r.Members {
		b = appendStr8(b, string(m.Node))
		b = appendStr8(b, m.Incarnation)
		if m.Learner {
			b = append(b, 1)
		} else {
			b = append(b, 0)
		}
	}
	if b[0] >= builtVersion {
		b = append(binary.BigEndian.AppendUint64(b, r.Generation), byte(r.phase))
	}
	return b
}

func decodeGroup(id placement.GroupID, b []byte) (GroupSpec, error) {
	r := recordReader{b: b}
	version := r.versionUpTo(builtVersion)
	s := GroupSpec{ID: id, Preferred: placement.NodeID(r.str8())}
	n := int(r.u8())
	if n > maxMembers {
		r.fail(errRecordDamaged)
	}
	for i := 0; i < n && r.err == nil; i++ {
		s.Members = append(s.Members, Member{Node: placement.NodeID(r.str8()), Incarnation: r.str8(), Learner: r.u8() == 1})
	}
	if version >= builtVersion {
		s.Generation, s.phase = r.u64(), phase(r.u8())
		if s.phase > phaseRemoving {
			r.fail(errRecordDamaged)
		}
	}
	if err := r.done(); err != nil {
		return GroupSpec{}, fmt.Errorf("shardgroup: record of %s: %w", id, err)
	}
	return s, nil
}

// marker records that the state up to index is on disk. It is a raft snapshot without the data.
type marker struct {
	index, term uint64
	// applied is the state machine's applied index at that point. It is at most index, and lower if the last entries
	// were raft's own.
	applied   uint64
	confIndex uint64
	conf      raft.Configuration
}

// A snapshot marker:
//
//	| version u8 | index u64 | term u64 | applied u64 | configuration index u64 | configuration bytes32 |
//
// bytes32 is a length u32 and that many bytes; the configuration is in raft's
// own encoding, which is what its log holds too.
func encodeMarker(m marker) []byte {
	b := []byte{recordVersion}
	b = binary.BigEndian.AppendUint64(b, m.index)
	b = binary.BigEndian.AppendUint64(b, m.term)
	b = binary.BigEndian.AppendUint64(b, m.applied)
	b = binary.BigEndian.AppendUint64(b, m.confIndex)
	return appendBytes32(b, raft.EncodeConfiguration(m.conf))
}

func decodeMarker(b []byte) (marker, error) {
	r := recordReader{b: b}
	r.version()
	m := marker{index: r.u64(), term: r.u64(), applied: r.u64(), confIndex: r.u64()}
	conf := r.bytes32()
	if err := r.done(); err != nil {
		return marker{}, fmt.Errorf("shardgroup: snapshot marker: %w", err)
	}
	c, err := decodeConfiguration(conf)
	if err != nil {
		return marker{}, fmt.Errorf("shardgroup: snapshot marker: %w", err)
	}
	m.conf = c
	return m, nil
}

// markerOf returns the marker of a group's last snapshot on this node, or the zero value if there is none.
func (h *Host) markerOf(id placement.GroupID) (m marker, err error) {
	if b := h.logs.Get(groupKey(keyMarker, id)); b != nil {
		if m, err = decodeMarker(b); err != nil {
			err = fmt.Errorf("%s: %w", id, err)
		}
	}
	return m, err
}

// decodeConfiguration is raft.DecodeConfiguration, but returns an error for corrupt input instead of panicking.
func decodeConfiguration(b []byte) (c raft.Configuration, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: configuration: %v", errRecordDamaged, p)
		}
	}()
	if len(b) > 1<<16 {
		return c, fmt.Errorf("%w: configuration of %d bytes", errRecordDamaged, len(b))
	}
	return raft.DecodeConfiguration(b), nil
}

// pendingInstall is a received snapshot whose tables are complete and synced. Once its record is on disk, the install
// completes even after a crash.
type pendingInstall struct {
	marker
	dir string // below DIR/install
}

// A pending install:
//
//	| version u8 | marker bytes32 | dir str8 |
func encodePending(p pendingInstall) []byte {
	b := appendBytes32([]byte{recordVersion}, encodeMarker(p.marker))
	return appendStr8(b, p.dir)
}

func decodePending(b []byte) (pendingInstall, error) {
	r := recordReader{b: b}
	r.version()
	mb := r.bytes32()
	p := pendingInstall{dir: r.str8()}
	if err := r.done(); err != nil {
		return pendingInstall{}, fmt.Errorf("shardgroup: pending install: %w", err)
	}
	m, err := decodeMarker(mb)
	if err != nil {
		return pendingInstall{}, fmt.Errorf("shardgroup: pending install: %w", err)
	}
	p.marker = m
	return p, nil
}

func appendStr8(b []byte, s string) []byte {
	return append(append(b, byte(len(s))), s...)
}

func appendBytes32(b, v []byte) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(v))), v...)
}

// recordReader decodes a record. After the first error all methods return zero values, and done returns the error.
type recordReader struct {
	b   []byte
	err error
}

func (r *recordReader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
	r.b = nil
}

func (r *recordReader) take(n int) []byte {
	if r.err != nil || n > len(r.b) {
		r.fail(errRecordDamaged)
		return nil
	}
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v
}

func (r *recordReader) version() { r.versionUpTo(recordVersion) }

// versionUpTo reads the version of a record that has several versions.
func (r *recordReader) versionUpTo(newest byte) byte {
	v := r.u8()
	switch {
	case r.err != nil:
	case v == 0:
		r.fail(errRecordDamaged)
	case v > newest:
		r.fail(fmt.Errorf("%w (version %d, this program reads up to %d)", errRecordNewer, v, newest))
	}
	return v
}

func (r *recordReader) u8() byte {
	if v := r.take(1); v != nil {
		return v[0]
	}
	return 0
}

func (r *recordReader) u32() uint32 {
	if v := r.take(4); v != nil {
		return binary.BigEndian.Uint32(v)
	}
	return 0
}

func (r *recordReader) u64() uint64 {
	if v := r.take(8); v != nil {
		return binary.BigEndian.Uint64(v)
	}
	return 0
}

func (r *recordReader) str8() string { return string(r.take(int(r.u8()))) }

func (r *recordReader) bytes32() []byte {
	n := r.u32()
	if uint64(n) > uint64(len(r.b)) {
		r.fail(errRecordDamaged)
		return nil
	}
	return r.take(int(n))
}

func (r *recordReader) done() error {
	if r.err == nil && len(r.b) != 0 {
		r.fail(errRecordDamaged)
	}
	return r.err
}
