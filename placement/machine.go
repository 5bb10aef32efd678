package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm/mutant"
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

// within is step, but it refuses what would make the state larger than maxStateBytes. Replicas
// have to agree, so the answer depends on the state alone.
func (s *State) within(c Command) *Result {
	before := *s
	r := s.step(c)
	if s.Level < Level3 || r.Code != api.CodeOK || s.Catalog == before.Catalog || !c.grows() {
		return r
	}
	size := s.size()
	if size <= maxStateBytes || size <= before.size() {
		return r
	}
	*s = before
	return refuse(api.CodeTooManyItems, "the cluster's collections, indexes, users and roles would take %d bytes together, and at most %d are possible (first drop some that nobody needs)", size, maxStateBytes)
}

// grows says that a command may add much to the state, by a client's wish.
func (c *Command) grows() bool {
	return c.Clone != nil || c.Undrop != nil || c.CreateCollection != nil || c.CreateIndex != nil || c.SetAccess != nil || c.SetView != nil || c.Fold != nil ||
		c.SetPolicy != nil && len(c.SetPolicy.Change.Body) > 0 || c.Provision != nil || c.SetLinks != nil || c.SetPlugin != nil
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
	switch {
	case c.InitCluster != nil:
		return s.initCluster(c.InitCluster)
	case c.FinishInit != nil:
		return s.finishInit(c.FinishInit)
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
	switch {
	case c.UpsertNode != nil:
		return s.upsertNode(c.UpsertNode.Node)
	case c.CreateCollection != nil:
		return s.createCollection(c.CreateCollection)
	case c.DropCollection != nil:
		return s.dropCollection(c.DropCollection)
	case c.Rename != nil:
		return s.rename(c.Rename)
	case c.Clone != nil:
		return s.clone(c.Clone)
	case c.Undrop != nil:
		return s.undrop(c.Undrop)
	case c.Purge != nil:
		return s.purge(c.Purge)
	case c.FinishDrop != nil:
		return s.finishDrop(c.FinishDrop)
	case c.SetSettings != nil:
		return s.setSettings(c.SetSettings)
	case c.SetLeaders != nil:
		return s.setLeaders(c.SetLeaders)
	case c.Raise != nil:
		return s.raise(c.Raise.To)
	case c.Await != nil:
		return s.await(c.Await.Node)
	case c.Arrange != nil:
		return s.arrange(c.Arrange)
	case c.Settle != nil:
		return s.settle(c.Settle)
	case c.Recover != nil:
		return s.recover(c.Recover)
	case c.EndSession != nil:
		return s.endSession(c.EndSession)
	case c.SetCopies != nil:
		return s.setCopies(c.SetCopies)
	case c.Copied != nil:
		return s.copied(c.Copied)
	case c.CreateIndex != nil:
		return s.createIndex(c.CreateIndex)
	case c.DropIndex != nil:
		return s.dropIndex(c.DropIndex)
	case c.HideIndex != nil:
		return s.hideIndex(c.HideIndex)
	case c.IndexBuilt != nil:
		return s.indexBuilt(c.IndexBuilt)
	case c.ExpireIndex != nil:
		return s.expireIndex(c.ExpireIndex)
	case c.ReferencesChecked != nil:
		return s.referencesChecked(c.ReferencesChecked)
	case c.IndexFailed != nil:
		return s.indexFailed(c.IndexFailed)
	case c.IndexHeard != nil:
		return s.indexHeard(c.IndexHeard)
	case c.SetPolicy != nil:
		return s.setPolicy(c.SetPolicy)
	case c.SetOptions != nil:
		return s.setOptions(c.SetOptions)
	case c.SetView != nil:
		return s.setView(c.SetView)
	case c.Fold != nil:
		return s.fold(c.Fold)
	case c.SetAccess != nil:
		return s.setAccess(c.SetAccess)
	case c.Provision != nil:
		return s.provision(c.Provision)
	case c.SubmitJob != nil:
		return s.submitJob(c.SubmitJob)
	case c.CancelJob != nil:
		return s.cancelJob(c.CancelJob)
	case c.CreateCopy != nil:
		return s.createCopy(c.CreateCopy)
	case c.EndJob != nil:
		return s.endJob(c.EndJob)
	case c.SetPlugin != nil:
		return s.setPlugin(c.SetPlugin)
	case c.SetLinks != nil:
		return s.setLinks(c.SetLinks)
	case c.SetConsumer != nil:
		return s.setConsumer(c.SetConsumer)
	case c.StartMoves != nil:
		return s.startMoves(c.StartMoves)
	case c.EndMove != nil:
		return s.endMove(c.EndMove)
	case c.MoveDone != nil:
		return s.moveDone(c.MoveDone)
	case c.SetGroups != nil:
		return s.setGroups(c.SetGroups)
	case c.ReleaseGroup != nil:
		return s.releaseGroup(c.ReleaseGroup)
	case c.SetBalance != nil:
		return s.setBalance(c.SetBalance)
	case c.Rebalance != nil:
		return s.rebalance(c.Rebalance)
	case c.Judge != nil:
		return s.judge(c.Judge)
	case c.Reassign != nil:
		return s.reassign(c.Reassign)
	case c.CloseJournal != nil:
		return s.closeJournal(c.CloseJournal)
	case c.SetAudit != nil:
		return s.setAudit(c.SetAudit)
	}
	return refuse(api.CodeBadRequest, "the placement command is empty")
}

func refuse(code api.Code, format string, args ...any) *Result {
	return &Result{Code: code, Message: fmt.Sprintf(format, args...)}
}

func (s *State) initCluster(c *InitCluster) *Result {
	if s.ClusterID != "" {
		if s.ClusterID == c.ClusterID {
			return &Result{ClusterID: s.ClusterID}
		}
		r := refuse(api.CodeClusterExists, "this is cluster %s already", s.ClusterID)
		r.ClusterID = s.ClusterID
		return r
	}
	next := State{
		ClusterID: c.ClusterID, Members: c.Members, Epoch: 1, Groups: c.Groups, Owners: c.Owners,
		Catalog: s.Catalog + 1, Nodes: slices.Clone(c.Nodes), Settings: s.Settings, NextCollection: s.NextCollection,
		Leaders: c.Leaders, Level: lowestLevel(c.Nodes),
		Journal: s.Journal,
	}
	slices.SortFunc(next.Nodes, func(a, b Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	if err := next.check(); err != nil || c.ClusterID == "" || len(c.Groups) == 0 || len(c.Owners) == 0 {
		return refuse(api.CodeBadClusterRequest, "the first map is incomplete: %d nodes, %d groups, %d partitions (%v)",
			len(c.Nodes), len(c.Groups), len(c.Owners), err)
	}
	*s = next
	return &Result{ClusterID: s.ClusterID}
}

func (s *State) finishInit(c *FinishInit) *Result {
	if s.ClusterID != c.ClusterID || s.ClusterID == "" {
		return refuse(api.CodeWrongCluster, "this is cluster %q, not %q", s.ClusterID, c.ClusterID)
	}
	if !s.Ready {
		s.Ready = true
		s.Catalog++
	}
	return &Result{ClusterID: s.ClusterID}
}

func (s *State) upsertNode(n Node) *Result {
	i, found := findNode(s.Nodes, n.ID)
	if found {
		old := s.Nodes[i]
		if old == n {
			return &Result{}
		}
		if old.Incarnation != n.Incarnation {
			return refuse(api.CodeWrongCluster,
				"node %s was wiped or replaced: the cluster knows it as incarnation %s, and this is %s (stop this one; a node with an empty data directory joins with --join)",
				n.ID, old.Incarnation, n.Incarnation)
		}
		s.Nodes = slices.Clone(s.Nodes)
		s.Nodes[i] = n
		s.Catalog++
		return &Result{}
	}
	if s.Level >= Level2 {
		return refuse(api.CodeWrongCluster, "node %s is no member of the cluster any more (stop it; to have it back, start it with an empty data directory and --join)", n.ID)
	}
	if len(s.Nodes) >= MaxNodes {
		return refuse(api.CodeBadRequest, "the cluster has %d nodes, which is the limit", len(s.Nodes))
	}
	if n.ID == "" {
		return refuse(api.CodeBadRequest, "a node without an ID cannot be registered")
	}
	s.Nodes = slices.Insert(slices.Clone(s.Nodes), i, n)
	s.Catalog++
	return &Result{}
}

func (s *State) createCollection(c *CreateCollection) *Result {
	if have := s.Collections.named(c.Name); have != nil && (!have.Dropping() || !mutant.On(mutant.NameReused)) {
		if have.Dropping() {
			r := refuse(api.CodeUnavailable, "collection %s is being dropped and cannot be created again until every shard group has confirmed (retry)", c.Name)
			r.Collection = have.Info()
			return r
		}
		if !c.Implicit && !have.Options.Equal(withOrder(c.Options, have.Options.Order)) {
			r := refuse(api.CodeCollectionExists, "collection %s exists with other options: %s (drop it first, or create it with these)", c.Name, describeOptions(have.Options))
			r.Collection = have.Info()
			return r
		}
		return &Result{Collection: have.Info()}
	}
	if s.ViewNamed(c.Name) != nil {
		return refuse(api.CodeBadCollection, "%s", IsView(c.Name))
	}
	if c.Implicit && s.Settings.ExplicitCollections {
		return refuse(api.CodeCollectionNotFound, "collection %s does not exist, and this cluster creates none by writing (create it first: idb collection create %s)", c.Name, c.Name)
	}
	if err := CheckCollectionName(c.Name, s.Level.orFirst()); err != nil {
		return refuse(api.CodeBadCollection, "%v", err)
	}
	if err := CheckCollectionOptions(c.Options, s.Level.orFirst()); err != nil {
		return refuse(api.CodeBadCollection, "%s: %v", c.Name, err)
	}
	if n := s.Collections.Len() - s.Collections.retained; n >= MaxCollections {
		return refuse(api.CodeBadCollection, "the cluster has %d collections, which is the limit (drop one first)", n)
	}
	if s.NextCollection >= maxCollectionID {
		return refuse(api.CodeBadCollection, "the cluster has created %d collections in its life, which is the limit", s.NextCollection)
	}
	options := withOrder(c.Options, s.defaultOrder(c.Name))
	if no := s.rejectOrder(&Collection{Name: c.Name, Options: options}); no != nil {
		return no
	}
	s.NextCollection++
	if mutant.On(mutant.CollectionIDAgain) {
		s.NextCollection = CollectionID(s.Collections.Len() + 1)
	}
	created := &Collection{ID: s.NextCollection, Name: c.Name, Options: options, CreatedAt: c.Time}
	s.noteCollection(c.Time, api.CatalogCreated, created)
	s.Catalog++
	s.addOrderIndex(created)
	if s.Settings.Audits(c.Name) {
		return s.fence(created)
	}
	return s.put(created)
}

// put stores a new descriptor, or the changed copy of one. It must not be modified afterwards.
func (s *State) put(c *Collection) *Result {
	old := s.Collections.byID.Get(c.ID)
	c.Replica, c.Hooked = s.Links.isReplica(c), s.IsHooked(c.Name)
	s.Collections = s.Collections.with(c.ID, c)
	s.fenceTargets(old, c)
	return &Result{Collection: c.Info()}
}

func (s *State) dropCollection(c *DropCollection) *Result {
	have := s.Collections.named(c.Name)
	if have == nil {
		return refuse(api.CodeCollectionNotFound, "collection %s does not exist", c.Name)
	}
	if have.Dropping() { // another request's drop: both wait for its end
		return &Result{Collection: have.Info()}
	}
	if no := s.rejectIfReferenced(have); no != nil {
		return no
	}
	if c.Name == api.PluginRecords && len(s.Plugins) > 0 {
		return refuse(api.CodeBadCollection, "%s has the modules of the installed plugins (remove them first, with idb plugin remove)", c.Name)
	}
	if c.Retain {
		return s.keptDrop(have, c.Request.Time)
	}
	dropped := *have
	dropped.Pending = s.groupIDs()
	s.noteCollection(c.Request.Time, api.CatalogDropped, &dropped)
	s.Catalog++
	return s.put(&dropped)
}

func (s *State) finishDrop(c *FinishDrop) *Result {
	have, _ := s.CollectionByID(c.Collection)
	at := slices.Index(have.Pending, c.Group)
	if at < 0 {
		return &Result{} // confirmed before
	}
	have.Pending = slices.Delete(slices.Clone(have.Pending), at, at+1)
	s.Catalog++
	if s.Level >= Level2 { // the collection ends after its last change in every group
		s.Journal.Closed = max(s.Journal.Closed, c.Time)
	}
	if len(have.Pending) > 0 {
		s.put(&have)
		return &Result{}
	}
	s.Collections = s.Collections.with(have.ID, nil)
	if have.DroppedAt == 0 { // the end of a retained one was noted before
		s.noteCollection(c.Time, api.CatalogGone, &have)
	}
	return &Result{}
}

func (s *State) setSettings(c *SetSettings) *Result {
	set := c.Settings
	if set.RetentionSeconds == 0 {
		set.RetentionSeconds = s.Settings.RetentionSeconds
	}
	if set.RetentionSeconds != api.RetainForever && set.RetentionSeconds > maxRetentionSeconds {
		return refuse(api.CodeBadRequest, "a retention of %d seconds is above the largest, %d (100 years); use for ever instead", set.RetentionSeconds, maxRetentionSeconds)
	}
	if set.OpenPorts == api.OpenPortsRefused && len(s.Users) == 0 {
		return refuse(api.CodeBadRequest, "there are no users, so nobody could connect any more (idb user create NAME --role admin)")
	}
	if set.AuditAll > api.AuditAllOff {
		return refuse(api.CodeBadRequest, "AuditAll is %d (use 1 for on, 2 for off, or 0 to keep it)", set.AuditAll)
	}
	if err := checkOrder(api.CollectionOptions{Order: set.Order}); err != nil {
		return refuse(api.CodeBadRequest, "%v", err)
	}
	set.KeepUnsaid(&s.Settings)
	switched := set.AuditAll != s.Settings.AuditAll
	if s.Settings != set {
		s.Settings = set
		s.note(c.Request.Time, api.CatalogChange{What: api.CatalogSettings, Settings: set.First()})
		s.Catalog++
	}
	if switched {
		s.applyAuditAll()
	}
	return &Result{}
}

func (s *State) setLeaders(c *SetLeaders) *Result {
	if c.Leaders == api.LeadersAuto && s.Level < Level2 {
		return refuse(api.CodeUnavailable, "leaders cannot follow the load while some nodes run an older version (upgrade them, then retry)")
	}
	// The groups may have changed since the proposer planned. That is no answer
	// to the request: it is to be planned again.
	again := len(c.Preferred) != len(s.Groups)
	for i := 0; i < len(s.Groups) && !again; i++ {
		again = !s.Groups[i].Has(c.Preferred[i])
	}
	if again {
		return refuse(api.CodeUnavailable, "the shard groups changed while their leaders were planned (retry)")
	}
	groups := slices.Clone(s.Groups)
	for i := range groups {
		groups[i].Preferred = c.Preferred[i]
	}
	same := slices.EqualFunc(groups, s.Groups, func(a, b Group) bool { return a.Preferred == b.Preferred })
	if !same || s.Leaders != c.Leaders || s.LeaderRegion != c.Region {
		s.Groups, s.Leaders, s.LeaderRegion = groups, c.Leaders, c.Region
		s.Catalog++
	}
	return &Result{}
}

// describeOptions names what a creation with the same options would have to say.
func describeOptions(o api.CollectionOptions) string {
	retention := "the cluster's retention"
	switch o.RetentionSeconds {
	case 0:
	case api.RetainForever:
		retention = "retention for ever"
	default:
		retention = fmt.Sprintf("retention %ds", o.RetentionSeconds)
	}
	text := fmt.Sprintf("separator %q, %s", o.Separator, retention)
	if o.RetentionVersions > 0 {
		text += fmt.Sprintf(", at least %d versions", o.RetentionVersions)
	}
	for _, u := range o.Unique {
		text += ", unique " + u.Name()
	}
	if o.Capped() {
		text += fmt.Sprintf(", capped at %d bytes and %d documents", o.CappedBytes, cmp.Or(o.CappedDocuments, api.MaxCappedDocuments))
	} else if o.InsertionOrder() {
		text += ", insertion order"
	}
	return text
}
