package placement

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// Machine is the replicated state of the placement group. Apply and Restore
// are called from one goroutine, raft's; everything else from any.
//
// Apply's answer depends on the entry and the state before it and on nothing
// else. It has no clock and no I/O: times and maps come in the entry.
type Machine struct {
	view atomic.Pointer[View]

	// applying keeps state and answers together: a snapshot has both as of one
	// entry.
	applying sync.Mutex
	answers  answers  // guarded by applying
	audit    auditLog // guarded by applying

	mu      sync.Mutex
	changed chan struct{} // guarded by mu; closed at the next change
	recent  []recentEntry // guarded by mu; the last entries up to the published state, without gaps
}

// NewMachine makes a machine that belongs to no cluster.
func NewMachine() *Machine {
	m := &Machine{changed: make(chan struct{})}
	m.view.Store(NewView(emptyState()))
	return m
}

func emptyState() *State {
	return &State{Settings: api.Settings{RetentionSeconds: DefaultRetentionSeconds}}
}

// View is the present version. It never blocks and never returns nil.
func (m *Machine) View() *View { return m.view.Load() }

// Changed is closed when a version newer than every one read before the call
// is published. Take the channel first, then the View.
func (m *Machine) Changed() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// Apply carries out one log entry. An error means that the entry cannot be
// understood by this version of the software: the replica must halt.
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
	result := m.once(&next, c)
	if next.Epoch != before.Epoch || next.Catalog != before.Catalog || next.Journal.Closed != before.Journal.Closed {
		next.Applied = index
		m.remember(before, index, &c, data)
		m.publish(&next)
	}
	result.Epoch, result.Catalog = next.Epoch, next.Catalog
	return result, nil
}

// maxMessageBytes bounds the message of an answer that is remembered.
const maxMessageBytes = 4 << 10

// once runs a command, or answers what another attempt of the same request was
// answered. Only "not yet" is not kept: nothing was decided.
func (m *Machine) once(s *State, c Command) *Result {
	id, kind, name, ok := c.request()
	if !ok || s.ClusterID == "" {
		return m.step(s, &c)
	}
	if r := m.answers.find(id, kind, name); r != nil {
		return r
	}
	r := m.step(s, &c)
	if s.Level >= Level3 { // it may repeat what the client sent
		r.Message = audit.Clean(r.Message, maxMessageBytes)
	}
	if r.Code != api.CodeUnavailable {
		m.answers.keep(id, kind, name, r)
	}
	return r
}

// step changes the state and the audit log.
func (m *Machine) step(s *State, c *Command) *Result {
	if c.Record != nil {
		m.audit.take(c.Record, &s.Settings)
		return &Result{}
	}
	if c.AgeAudit != nil {
		m.audit.grow(c.AgeAudit, &s.Settings)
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

// run is all that a command does to the state.
func (s *State) run(c *Command) *Result {
	before := *s
	r := s.within(*c)
	s.revise(&before, c)
	return r
}

// within is step, but it refuses what would make the state larger than its limits, or exceed a
// quota. Replicas have to agree, so the answer depends on the state alone.
func (s *State) within(c Command) *Result {
	// Names grow when a rename ends, which cannot be refused. So the next one is, before the list exceeds a frame.
	if c.Rename != nil && s.Level >= Level5 && s.sharedSize() > s.maxBytes(true) {
		return refuse(api.CodeTooManyItems, "the catalog has no space for new names (first drop some collections)")
	}
	before := *s
	r := s.step(c)
	if s.Level < Level3 || r.Code != api.CodeOK || s.Catalog == before.Catalog || !c.creates() {
		return r
	}
	var no *Result
	if s.Level >= Level5 {
		payer := s.charge(&before, &c, CollectionID(r.Collection.ID))
		no = s.rejectForQuotas(&before, &c, payer)
	}
	if no == nil && c.grows() {
		no = s.rejectForSize(&before, s.maxBytes(c.isUrgent()))
	}
	if no != nil {
		*s = before
		return no
	}
	return r
}

func (s *State) rejectForSize(before *State, limit int) *Result {
	if size := s.definitionsSize(); size > max(maxDefinitionBytes, before.definitionsSize()) {
		return refuse(api.CodeTooManyItems, "the cluster's indexes and policies would take %d bytes together, "+
			"and at most %d are possible (first drop some that nobody needs)", size, maxDefinitionBytes)
	}
	size := s.sharedSize()
	if size <= limit || size <= before.sharedSize() {
		return nil
	}
	return refuse(api.CodeTooManyItems, "the cluster's collections, indexes, users and roles would take %d bytes together, "+
		"and at most %d are possible (first drop some that nobody needs)", size, limit)
}

// Snapshot is the state's bytes and what was answered to requests.
func (m *Machine) Snapshot() ([]byte, error) {
	m.applying.Lock()
	defer m.applying.Unlock()
	return encodeSnapshot(m.View().State, &m.answers, &m.audit), nil
}

// Restore replaces the state by a snapshot. On an error nothing has changed.
func (m *Machine) Restore(snapshot []byte) error {
	s, a, l, err := decodeSnapshot(snapshot)
	if err != nil {
		return fmt.Errorf("placement snapshot: %w", err)
	}
	m.applying.Lock()
	defer m.applying.Unlock()
	m.answers, m.audit = a, l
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

// step changes s, which shares its slices with the published state: the elements
// that it sees are never written to.
func (s *State) step(c Command) *Result {
	op := c.operation()
	if c.InitCluster != nil || c.FinishInit != nil {
		return op.apply(s)
	}
	if s.ClusterID == "" {
		return refuse(api.CodeNotInitialised, "the cluster is not initialised yet (run idb cluster init)")
	}
	if _, kind, name, _ := c.request(); kind != kindSetAccess && kind != kindProvision {
		if no := s.reserved(name); no != nil {
			return no
		}
	}
	if no := s.rejectForLinks(&c); no != nil {
		return no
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

func rejectEmpty() *Result { return refuse(api.CodeBadRequest, "the placement command is empty") }

func refuse(code api.Code, format string, args ...any) *Result {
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
