package placement

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// Machine is the replicated state machine of the placement group.
//
// Every node routes requests by its own copy of the State, and that copy may be stale. The state machine therefore
// puts all changes in one order and gives them version numbers, by which other components detect a stale copy:
//   - State.Epoch increases when a request that was routed by the previous state could be wrong: a partition has a
//     new owner, replicas have moved, or writes must observe a changed descriptor. Requests carry their epoch. A
//     shard group rejects a request for a partition that it does not own, or from before the collection's last fence.
//     The gateway then refreshes its view and retries.
//   - State.Catalog increases with the other changes. Watchers wait for both.
//
// Apply processes an entry in these steps:
//  1. It decodes the Command. An entry that it cannot decode halts the replica.
//  2. If the command's request ID has a stored result, it returns that result (resultTable).
//  3. It runs the command on a shallow copy of the state. The command clones whatever it modifies.
//  4. It undoes and rejects the command if the new state exceeds a quota or a size limit.
//  5. It records the catalog revisions and the audit record, and stores the result.
//  6. If Epoch, Catalog or Journal.Closed has changed, it publishes the copy and wakes the watchers.
//
// Invariants:
//   - The effect of an entry depends only on the entry and the state before it. Apply has no clock and does no I/O:
//     the proposer puts timestamps and plans into the entry.
//   - A published State is never modified, so readers take no lock.
//   - Epoch and Catalog never decrease. A command that changes the state must increase one of the three values of
//     step 6, or its change is discarded.
//   - A request ID takes effect at most once.
//
// Raft calls Apply and Restore from one goroutine. The other methods are safe for concurrent use.
type Machine struct {
	view atomic.Pointer[View]

	// applying is held during Apply, so that a snapshot has the state, the results and the audit log as of the same
	// entry.
	applying sync.Mutex
	results  resultTable // guarded by applying
	audit    auditLog    // guarded by applying

	mu      sync.Mutex
	changed chan struct{} // guarded by mu; closed at the next change
	recent  []recentEntry // guarded by mu; the last entries up to the published state, without gaps
}

// NewMachine returns a state machine that belongs to no cluster yet.
func NewMachine() *Machine {
	m := &Machine{changed: make(chan struct{})}
	m.view.Store(NewView(emptyState()))
	return m
}

func emptyState() *State {
	return &State{Settings: api.Settings{RetentionSeconds: DefaultRetentionSeconds}}
}

// View returns the current state. It never blocks and never returns nil.
func (m *Machine) View() *View { return m.view.Load() }

// Changed returns a channel that is closed when the next state is published. Call it before View, or a change can be
// missed.
func (m *Machine) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Apply applies one log entry. An error means that this build cannot decode the entry, and the replica must halt.
func (m *Machine) Apply(index uint64, data []byte) (*Result, error) {
	if len(data) == 0 { // raft's own entries
		return &Result{}, nil
	}
	c, err := DecodeCommand(data)
	if err != nil {
		return nil, fmt.Errorf("placement entry %d: %w", index, err)
	}
	m.applying.Lock()
	defer m.applying.Unlock()
	before := m.View().State
	next := *before
	result := m.applyOnce(&next, c)
	if next.Epoch != before.Epoch || next.Catalog != before.Catalog || next.Journal.Closed != before.Journal.Closed {
		next.Applied = index
		m.retainEntry(before, index, &c, data)
		m.publish(&next)
	}
	result.Epoch, result.Catalog = next.Epoch, next.Catalog
	return result, nil
}

// maxMessageBytes bounds the message of a stored result.
const maxMessageBytes = 4 << 10

// applyOnce runs a command, or returns the stored result of an earlier attempt of the same request. A result with
// CodeUnavailable is not stored, because it decides nothing and a retry may succeed.
func (m *Machine) applyOnce(s *State, c Command) *Result {
	id, kind, name, ok := c.request()
	if !ok || s.ClusterID == "" {
		return m.step(s, &c)
	}
	if r := m.results.find(id, kind, name); r != nil {
		return r
	}
	r := m.step(s, &c)
	if s.Level >= Level3 { // the message may quote the client's input
		r.Message = audit.Clean(r.Message, maxMessageBytes)
	}
	if r.Code != api.CodeUnavailable {
		m.results.store(id, kind, name, r)
	}
	return r
}

// step changes the state and the audit log.
func (m *Machine) step(s *State, c *Command) *Result {
	if c.Record != nil {
		m.audit.addBatch(c.Record, &s.Settings)
		return &Result{}
	}
	if c.AgeAudit != nil {
		m.audit.expire(c.AgeAudit, s)
		return &Result{}
	}
	auditedAll := s.Settings.AuditAll
	r := s.run(c)
	m.record(s, c, r)
	if s.Settings.AuditAll != auditedAll { // a request may repeat the setting, so a real change has its own record
		m.audit.add(&audit.Record{Time: c.At, Kind: audit.Admin, By: c.By, Action: audit.ActionAuditAll, Detail: s.Settings.AuditAll.String()}, &s.Settings)
	}
	return r
}

// run applies a command to the state, and records the catalog revisions that it causes.
func (s *State) run(c *Command) *Result {
	before := *s
	r := s.stepWithinLimits(*c)
	s.revise(&before, c)
	return r
}

// stepWithinLimits is step, but it rejects a command that would exceed a size limit or a quota. All replicas must
// agree, so the decision depends only on the state.
func (s *State) stepWithinLimits(c Command) *Result {
	// Names grow when a rename finishes, which cannot be rejected. So the next rename is rejected instead, before the
	// list of collections exceeds a frame.
	if c.Rename != nil && s.Level >= Level5 && s.sharedSize() > s.maxBytes(true) {
		return reject(api.CodeTooManyItems, "the catalog has no space for new names (first drop some collections)")
	}
	before := *s
	r := s.step(c)
	if s.Level < Level3 || r.Code != api.CodeOK || s.Catalog == before.Catalog || !c.creates() {
		return r
	}
	var rejection *Result
	if s.Level >= Level5 {
		payer := s.charge(&before, &c, CollectionID(r.Collection.ID))
		rejection = s.rejectForQuotas(&before, &c, payer)
	}
	if rejection == nil && c.grows() {
		rejection = s.rejectForSize(&before, s.maxBytes(c.isUrgent()))
	}
	if rejection != nil {
		*s = before
		return rejection
	}
	return r
}

func (s *State) rejectForSize(before *State, limit int) *Result {
	if size := s.definitionsSize(); size > max(maxDefinitionBytes, before.definitionsSize()) {
		return reject(api.CodeTooManyItems, "the cluster's indexes and policies would take %d bytes together, "+
			"and at most %d are possible (first drop some that nobody needs)", size, maxDefinitionBytes)
	}
	size := s.sharedSize()
	if size <= limit || size <= before.sharedSize() {
		return nil
	}
	return reject(api.CodeTooManyItems, "the cluster's collections, indexes, users and roles would take %d bytes together, "+
		"and at most %d are possible (first drop some that nobody needs)", size, limit)
}

// Snapshot encodes the state, the stored results and the audit log.
func (m *Machine) Snapshot() ([]byte, error) {
	m.applying.Lock()
	defer m.applying.Unlock()
	return encodeSnapshot(m.View().State, &m.results, &m.audit), nil
}

// Restore replaces the state with a snapshot. After an error the state is unchanged.
func (m *Machine) Restore(snapshot []byte) error {
	s, a, l, err := decodeSnapshot(snapshot)
	if err != nil {
		return fmt.Errorf("placement snapshot: %w", err)
	}
	m.applying.Lock()
	defer m.applying.Unlock()
	m.results, m.audit = a, l
	m.mu.Lock()
	m.recent = nil
	m.mu.Unlock()
	m.publish(s)
	return nil
}

func (m *Machine) publish(s *State) {
	m.view.Store(NewView(s))
	m.mu.Lock()
	close(m.changed)
	m.changed = make(chan struct{})
	m.mu.Unlock()
}

// step applies a command to s. s shares its slices with the published state, so the elements that the published state
// sees must never be written.
func (s *State) step(c Command) *Result {
	op := c.operation()
	if c.InitCluster != nil || c.FinishInit != nil {
		return op.apply(s)
	}
	if s.ClusterID == "" {
		return reject(api.CodeNotInitialised, "the cluster is not initialised yet (run idb cluster init)")
	}
	if _, kind, name, _ := c.request(); kind != kindSetAccess && kind != kindProvision {
		if rejection := s.rejectReservedName(name); rejection != nil {
			return rejection
		}
	}
	if rejection := s.rejectForLinks(&c); rejection != nil {
		return rejection
	}
	if op == nil {
		return rejectEmpty()
	}
	if s.Links.forbids(&c) {
		if result := s.changeOwnIndex(&c); result != nil {
			return result
		}
		return s.applyUnlessChanged(op)
	}
	return op.apply(s)
}

func rejectEmpty() *Result { return reject(api.CodeBadRequest, "the placement command is empty") }

func reject(code api.Code, format string, args ...any) *Result {
	return &Result{Code: code, Message: fmt.Sprintf(format, args...)}
}

// put stores a new descriptor, or the changed copy of one. It must not be modified afterwards.
func (s *State) put(c *Collection) *Result {
	old := s.Collections.byID.Get(c.ID)
	c.Replica, c.Hooked = s.Links.isReplica(c), s.IsHooked(c.Name)
	s.Collections = s.Collections.with(c.ID, c)
	s.fenceTargets(old, c)
	return &Result{Collection: c.Info()}
}
