package api

import "time"

// This file has what a cluster knows of its copies, and of its recoveries.

// CopySchedule has the nodes copy the cluster by themselves. Keys and credentials
// are not in it: every node has its own.
type CopySchedule struct {
	Destination  string // a folder, or s3://BUCKET/FOLDER, the same for all nodes; empty: no copies
	EverySeconds uint64
	FullSeconds  uint64 // all documents are copied again when the last such copy is older; 0: never
	KeepSeconds  uint64 // copies that no moment since needs are removed; 0: none are
	Key          string // the public part of the key that copies are encrypted with; empty: they are not
}

// CopiesRequest changes the schedule; under one RequestID, once.
type CopiesRequest struct {
	Schedule  CopySchedule
	RequestID RequestID
}

// CopiesInfo is the schedule and what became of it. Times are Unix milliseconds; 0:
// never.
type CopiesInfo struct {
	Schedule CopySchedule
	SetAt    uint64 // when the schedule was changed last
	LastAt   uint64 // the moment that the last good copy has
	FailedAt uint64 // when an attempt failed since
	Failure  string // why
	Node     string // which node tried last
}

// Due is the time until the next copy has to begin; 0 or less: now.
func (m *CopiesInfo) Due(now time.Time) time.Duration {
	if m.LastAt == 0 {
		return 0
	}
	return time.UnixMilli(int64(m.LastAt)).Add(m.every()).Sub(now)
}

// Late says that a good copy is missing: the last one, or the schedule, is older than
// one and a half times what lies between two copies, and by a minute at least.
func (m *CopiesInfo) Late(now time.Time) bool {
	since := time.UnixMilli(int64(max(m.LastAt, m.SetAt)))
	return m.Schedule.Destination != "" && now.Sub(since) > m.every()+max(m.every()/2, time.Minute)
}

func (m *CopiesInfo) every() time.Duration {
	return time.Duration(min(m.Schedule.EverySeconds, 1<<32)) * time.Second
}

// RecoveryInfo says that the cluster went on after most replicas of some groups were
// lost for ever. Writes that were acknowledged shortly before may be missing.
type RecoveryInfo struct {
	ID     string
	Time   uint64 // Unix milliseconds
	Groups []RecoveredGroup
	Lost   []LostNode
}

// RecoveredGroup is a group that went on with one replica.
type RecoveredGroup struct {
	Group uint32 // 0: the placement group
	Node  string // whose replica it was
	Index uint64 // the last log entry that this replica had
}

// LostNode is a node whose data must not come back.
type LostNode struct{ Node, Incarnation string }
