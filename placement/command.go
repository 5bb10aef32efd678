package placement

import (
	"errors"
	"fmt"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// Command is one change asked of the placement group. Exactly one of the
// pointers is set. Whatever needs a clock, randomness or a library is computed
// by the proposer and carried here.
type Command struct {
	InitCluster      *InitCluster
	FinishInit       *FinishInit
	UpsertNode       *UpsertNode
	CreateCollection *CreateCollection
	DropCollection   *DropCollection
	FinishDrop       *FinishDrop
	SetSettings      *SetSettings
	SetLeaders       *SetLeaders
	Raise            *Raise

	Await       *Await
	Arrange     *Arrange
	Settle      *Settle
	Recover     *Recovery
	SetCopies   *SetCopies
	Copied      *Copied
	CreateIndex *CreateIndex
	DropIndex   *DropIndex
	HideIndex   *HideIndex
	IndexBuilt  *IndexBuilt
	ExpireIndex *ExpireIndex
	IndexFailed *IndexFailed
	IndexHeard  *IndexHeard
	SetOptions  *SetOptions
	SetPolicy   *SetPolicy
	SetView     *SetView
	Fold        *Fold
	Rename      *Rename
	Clone       *Clone
	Undrop      *Undrop
	Purge       *Purge
	SetAccess   *SetAccess
	StartMoves  *StartMoves
	EndMove     *EndMove
	MoveDone    *MoveDone
	SetGroups   *SetGroups
	// ReleaseGroup is a group's last word.
	ReleaseGroup *ReleaseGroup
	SetBalance   *SetBalance
	Rebalance    *Rebalance
	Judge        *Judge
	Reassign     *Reassign

	CloseJournal *CloseJournal
	SetAudit     *SetAudit
	Record       *Record
	AgeAudit     *AgeAudit
	EndSession   *EndSession
	Provision    *Provision

	ReferencesChecked *ReferencesChecked

	SubmitJob   *SubmitJob
	CancelJob   *CancelJob
	EndJob      *EndJob
	SetConsumer *SetConsumer
	SetLinks    *SetLinks
	SetPlugin   *SetPlugin
	CreateCopy  *CreateCopy

	// By is who asked for it, where a person did, and At when: it is recorded with its outcome.
	By audit.By
	At uint64 // hlc timestamp
}

// InitCluster forms the cluster. Applied again with the same cluster ID it
// changes nothing and succeeds.
type InitCluster struct {
	ClusterID string
	Members   []NodeID
	Nodes     []Node
	Groups    []Group
	Owners    []GroupID
	Leaders   api.Leaders // by which the preferred leaders of Groups were planned
}

// FinishInit records that every shard group leads and owns its partitions.
type FinishInit struct{ ClusterID string }

// UpsertNode registers a node's present addresses and labels. A node that is
// known under another incarnation is refused.
type UpsertNode struct{ Node Node }

// CreateCollection creates a collection, or does nothing if one with the same
// options exists. With Implicit it stands for a first write: any existing
// collection will do, and the setting ExplicitCollections refuses it. Under one
// Request it is done once.
type CreateCollection struct {
	Request  api.RequestID
	Name     string
	Options  api.CollectionOptions
	Time     uint64
	Implicit bool
}

// DropCollection removes a collection's name; its documents go as groups
// confirm. Under one Request it is done once.
type DropCollection struct {
	Request api.RequestID
	Name    string
	Retain  bool // it can be undropped; see undrop.go
}

// FinishDrop confirms that one group has applied the drop of a collection. All changes
// of the collection's documents there are at or below Time; zero, from cluster level 1,
// says nothing.
type FinishDrop struct {
	Collection CollectionID
	Group      GroupID
	Time       uint64
}

// SetSettings replaces the settings; a retention of zero keeps the present one.
// Under one Request it is done once.
type SetSettings struct {
	Request  api.RequestID
	Settings api.Settings
}

// SetLeaders changes where the leaders of shard groups should be. Preferred is
// planned by the proposer (PlanLeaders), for every group in the order of their
// IDs. Under one Request it is done once.
type SetLeaders struct {
	Request   api.RequestID
	Leaders   api.Leaders
	Preferred []NodeID
	Region    string // State.LeaderRegion
}

// Kinds of records. Numbers are on disk and never change meaning.
const (
	kindInitCluster      = 1
	kindFinishInit       = 2
	kindUpsertNode       = 3
	kindCreateCollection = 4
	kindDropCollection   = 5
	kindFinishDrop       = 6
	kindSetSettings      = 7
	kindSetLeaders       = 8
	kindRaise            = 9

	kindAwait       = 20
	kindArrange     = 21
	kindSettle      = 22
	kindRecover     = 23
	kindSetCopies   = 24
	kindCopied      = 25
	kindCreateIndex = 30
	kindDropIndex   = 31
	kindHideIndex   = 32
	kindIndexBuilt  = 33
	kindExpireIndex = 34
	kindIndexFailed = 35
	kindIndexHeard  = 36
	kindSetOptions  = 37
	kindSetPolicy   = 70
	kindSetView     = 38
	kindFold        = 39
	kindSetAccess   = 40
	kindStartMoves  = 50
	kindEndMove     = 51
	kindMoveDone    = 52
	kindSetGroups   = 53

	kindReleaseGroup = 54
	kindSetBalance   = 57
	kindRebalance    = 58
	kindJudge        = 59
	kindReassign     = 60

	kindCloseJournal = 56
	kindSetAudit     = 41
	kindRecord       = 42
	kindAgeAudit     = 44
	kindEndSession   = 45
	kindBy           = 43 // another command, and who asked for it

	kindRename = 77
	kindClone  = 78
	kindUndrop = 79
	kindPurge  = 80

	kindState    = 64 // State, for watchers and the cache
	kindResult   = 65
	kindWait     = 66 // question of a watcher
	kindSnapshot = 67 // State and what was answered to requests
	kindEntries  = 68 // log entries, for watchers
)

// Result is the answer to a command: what became of it, and the versions at
// which that can be seen.
type Result struct {
	Code       api.Code // CodeOK: done
	Message    string   // why not, for people
	ClusterID  string   // InitCluster, and CodeClusterExists
	Collection api.CollectionInfo
	Epoch      Epoch
	Catalog    uint64
}

// Err is the refusal as an error, nil when the command was done.
func (r *Result) Err() error {
	if r.Code == api.CodeOK {
		return nil
	}
	return &api.Error{Code: r.Code, Message: r.Message, Epoch: uint64(r.Epoch)}
}

// Encode is the command's log entry.
func (c Command) Encode() []byte {
	switch {
	case c.By != "":
		return c.encodeBy()
	case c.InitCluster != nil:
		e := newLevelsEncoder(kindInitCluster, c.InitCluster.Nodes...)
		e.str(c.InitCluster.ClusterID)
		e.nodeIDs(c.InitCluster.Members)
		e.nodes(c.InitCluster.Nodes)
		e.groups(c.InitCluster.Groups)
		e.groupIDs(c.InitCluster.Owners)
		e.leaders(c.InitCluster.Leaders)
		return e.b
	case c.FinishInit != nil:
		e := newEncoder(kindFinishInit)
		e.str(c.FinishInit.ClusterID)
		return e.b
	case c.UpsertNode != nil:
		e := newLevelsEncoder(kindUpsertNode, c.UpsertNode.Node)
		e.node(c.UpsertNode.Node)
		return e.b
	case c.CreateCollection != nil:
		e := newEncoder(kindCreateCollection)
		e.request(c.CreateCollection.Request)
		e.str(c.CreateCollection.Name)
		e.options(c.CreateCollection.Options)
		e.uint(c.CreateCollection.Time)
		e.bool(c.CreateCollection.Implicit)
		return e.b
	case c.DropCollection != nil:
		e := newEncoder(kindDropCollection)
		e.request(c.DropCollection.Request)
		e.str(c.DropCollection.Name)
		if c.DropCollection.Retain {
			e.bool(true)
		}
		return e.b
	case c.Rename != nil:
		return c.Rename.encode()
	case c.Clone != nil:
		return c.Clone.encode()
	case c.Undrop != nil:
		return c.Undrop.encode()
	case c.Purge != nil:
		return c.Purge.encode()
	case c.FinishDrop != nil:
		e := newEncoder(kindFinishDrop)
		e.uint(uint64(c.FinishDrop.Collection))
		e.uint(uint64(c.FinishDrop.Group))
		if c.FinishDrop.Time != 0 {
			e.uint(c.FinishDrop.Time)
		}
		return e.b
	case c.SetSettings != nil:
		e := newEncoder(kindSetSettings)
		e.request(c.SetSettings.Request)
		e.settings(c.SetSettings.Settings)
		if c.SetSettings.Settings.More() {
			e.b[0] = accessVersion
			e.moreSettings(c.SetSettings.Settings)
			e.userLimits(c.SetSettings.Settings.Limits)
			e.auditAll(c.SetSettings.Settings.AuditAll)
			e.defaultOrder(c.SetSettings.Settings.Order)
		}
		return e.b
	case c.SetLeaders != nil:
		e := newEncoder(kindSetLeaders)
		e.request(c.SetLeaders.Request)
		e.uint(uint64(c.SetLeaders.Leaders))
		e.nodeIDs(c.SetLeaders.Preferred)
		e.leaderRegion(c.SetLeaders.Region)
		return e.b
	case c.Raise != nil:
		e := newEncoder(kindRaise)
		e.uint(uint64(c.Raise.To))
		return e.b
	case c.Await != nil:
		e := newMembersEncoder(kindAwait)
		e.node(c.Await.Node)
		return e.b
	case c.Arrange != nil:
		return c.Arrange.encode()
	case c.Settle != nil:
		return c.Settle.encode()
	case c.Recover != nil:
		e := newOperationsEncoder(kindRecover)
		e.recovery(c.Recover)
		return e.b
	case c.SetCopies != nil:
		e := newOperationsEncoder(kindSetCopies)
		e.request(c.SetCopies.Request)
		e.schedule(&c.SetCopies.Schedule)
		return e.b
	case c.Copied != nil:
		e := newOperationsEncoder(kindCopied)
		e.str(c.Copied.Destination)
		e.str(string(c.Copied.Node))
		e.uint(c.Copied.Time)
		e.uint(c.Copied.At)
		e.str(c.Copied.Failure)
		return e.b
	case c.CreateIndex != nil:
		return c.CreateIndex.encode()
	case c.DropIndex != nil:
		return c.DropIndex.encode()
	case c.HideIndex != nil:
		return c.HideIndex.encode()
	case c.IndexBuilt != nil:
		return c.IndexBuilt.encode()
	case c.ExpireIndex != nil:
		return c.ExpireIndex.encode()
	case c.ReferencesChecked != nil:
		return c.ReferencesChecked.encode()
	case c.IndexFailed != nil:
		return c.IndexFailed.encode()
	case c.IndexHeard != nil:
		return c.IndexHeard.encode()
	case c.SetOptions != nil:
		return c.SetOptions.encode()
	case c.SetPolicy != nil:
		return c.SetPolicy.encode()
	case c.SetView != nil:
		return c.SetView.encode()
	case c.Fold != nil:
		return c.Fold.encode()
	case c.SetAccess != nil:
		return c.SetAccess.encode()
	case c.Provision != nil:
		return c.Provision.encode()
	case c.SubmitJob != nil:
		return c.SubmitJob.encode()
	case c.CancelJob != nil:
		return c.CancelJob.encode()
	case c.CreateCopy != nil:
		return c.CreateCopy.encode()
	case c.EndJob != nil:
		return c.EndJob.encode()
	case c.SetPlugin != nil:
		return c.SetPlugin.encode()
	case c.SetLinks != nil:
		return c.SetLinks.encode()
	case c.SetConsumer != nil:
		return c.SetConsumer.encode()
	case c.StartMoves != nil:
		return c.StartMoves.encode()
	case c.EndMove != nil:
		return c.EndMove.encode()
	case c.MoveDone != nil:
		return c.MoveDone.encode()
	case c.SetGroups != nil:
		return c.SetGroups.encode()
	case c.ReleaseGroup != nil:
		return c.ReleaseGroup.encode()
	case c.SetBalance != nil:
		return c.SetBalance.encode()
	case c.Rebalance != nil:
		return c.Rebalance.encode()
	case c.Judge != nil:
		return c.Judge.encode()
	case c.Reassign != nil:
		return c.Reassign.encode()
	case c.CloseJournal != nil:
		e := newOperationsEncoder(kindCloseJournal)
		e.uint(c.CloseJournal.To)
		return e.b
	case c.SetAudit != nil:
		return c.SetAudit.encode()
	case c.Record != nil:
		return c.Record.encode()
	case c.AgeAudit != nil:
		e := newAccessEncoder(kindAgeAudit)
		e.uint(c.AgeAudit.Elapsed)
		return e.b
	case c.EndSession != nil:
		e := newAccessEncoder(kindEndSession)
		e.sessions([]EndedSession{c.EndSession.EndedSession})
		e.uint(c.EndSession.Now)
		return e.b
	}
	// An empty command has no bytes; DecodeCommand refuses them.
	return nil
}

// DecodeCommand reads a log entry. The errors are ErrNewer and ErrDamaged; both
// must stop a replica, for skipping an entry would make it differ.
func DecodeCommand(b []byte) (Command, error) {
	d, kind, err := newDecoder(b)
	if err != nil {
		return Command{}, err
	}
	var c Command
	switch kind {
	case kindInitCluster:
		c.InitCluster = &InitCluster{
			ClusterID: d.str(), Members: d.nodeIDs(), Nodes: d.nodes(), Groups: d.groups(), Owners: d.groupIDs(), Leaders: d.leaders(),
		}
	case kindFinishInit:
		c.FinishInit = &FinishInit{ClusterID: d.str()}
	case kindUpsertNode:
		c.UpsertNode = &UpsertNode{Node: d.node()}
	case kindCreateCollection:
		c.CreateCollection = &CreateCollection{Request: d.request(), Name: d.str(), Options: d.options(), Time: d.Uvarint(), Implicit: d.bool()}
	case kindDropCollection:
		c.DropCollection = &DropCollection{Request: d.request(), Name: d.str()}
		if c.DropCollection.Retain = len(d.B) > 0; c.DropCollection.Retain && !d.bool() {
			d.Fail(errors.New("a flag that is not set"))
		}
	case kindRename:
		c.Rename = d.rename()
	case kindClone:
		c.Clone = &Clone{Request: d.request(), Name: d.str(), Source: d.str(), Time: d.Uvarint()}
	case kindUndrop:
		c.Undrop = &Undrop{Request: d.request(), Name: d.str(), Number: CollectionID(d.Uvarint32()), To: d.str()}
	case kindPurge:
		c.Purge = &Purge{Request: d.request(), Name: d.str(), Number: CollectionID(d.Uvarint32())}
	case kindFinishDrop:
		c.FinishDrop = &FinishDrop{Collection: CollectionID(d.Uvarint32()), Group: GroupID(d.Uvarint32())}
		if len(d.B) > 0 {
			if c.FinishDrop.Time = d.Uvarint(); c.FinishDrop.Time == 0 {
				d.Fail(errors.New("a drop that ended at no time"))
			}
		}
	case kindSetSettings:
		c.SetSettings = &SetSettings{Request: d.request(), Settings: d.settings()}
		if d.version >= accessVersion {
			d.moreSettings(&c.SetSettings.Settings)
			c.SetSettings.Settings.Limits = d.userLimits()
			c.SetSettings.Settings.AuditAll = d.auditAll()
			c.SetSettings.Settings.Order = d.defaultOrder()
		}
	case kindSetLeaders:
		c.SetLeaders = &SetLeaders{Request: d.request(), Leaders: d.place(), Preferred: d.nodeIDs(), Region: d.leaderRegion()}
	case kindRaise:
		c.Raise = &Raise{To: Level(d.Uvarint32())}
		if c.Raise.To > LatestLevel {
			return Command{}, fmt.Errorf("%w: cluster level %d, this one reads up to %d", ErrNewer, c.Raise.To, LatestLevel)
		}
	case kindAwait:
		c.Await = &Await{Node: d.node()}
	case kindArrange:
		c.Arrange = d.arrange()
	case kindSettle:
		c.Settle = d.settle()
	case kindRecover:
		c.Recover = d.recovery()
	case kindSetCopies:
		c.SetCopies = &SetCopies{Request: d.request(), Schedule: d.schedule()}
	case kindCopied:
		c.Copied = &Copied{Destination: d.str(), Node: NodeID(d.str()), Time: d.Uvarint(), At: d.Uvarint(), Failure: d.str()}
	case kindCreateIndex:
		c.CreateIndex = &CreateIndex{Request: d.request(), Collection: d.str(), Spec: d.indexSpec(), Time: d.Uvarint()}
		if len(d.B) > 0 {
			c.CreateIndex.Definition, c.CreateIndex.Unbuilt = d.bytes(), d.bool()
			c.CreateIndex.Replace = len(d.B) > 0 && d.bool()
		}
	case kindSetPolicy:
		c.SetPolicy = d.setPolicy()
	case kindSetOptions:
		c.SetOptions = &SetOptions{Request: d.request(), Collection: d.str(), Options: d.options(), Retention: d.bool(), Versions: d.bool(), CappedDocuments: d.bool()}
	case kindSetView:
		c.SetView = &SetView{Request: d.request(), View: d.view(), Replace: d.bool()}
	case kindFold:
		c.Fold = d.fold()
	case kindDropIndex:
		c.DropIndex = &DropIndex{Request: d.request(), Collection: d.str(), Name: d.str()}
	case kindHideIndex:
		c.HideIndex = &HideIndex{Request: d.request(), Collection: d.str(), Name: d.str(), Hidden: d.bool()}
	case kindIndexBuilt:
		c.IndexBuilt = &IndexBuilt{Collection: CollectionID(d.Uvarint32()), Index: IndexID(d.Uvarint32()), Group: GroupID(d.Uvarint32())}
	case kindExpireIndex:
		c.ExpireIndex = &ExpireIndex{Request: d.request(), Collection: d.str(), Name: d.str(), After: d.Uvarint()}
	case kindIndexHeard:
		c.IndexHeard = &IndexHeard{Collection: CollectionID(d.Uvarint32()), Index: IndexID(d.Uvarint32()), Group: GroupID(d.Uvarint32())}
		if len(d.B) > 0 {
			c.IndexHeard.At = d.Uvarint()
		}
		if len(d.B) > 0 {
			c.IndexHeard.Time = d.Uvarint()
		}
	case kindReferencesChecked:
		c.ReferencesChecked = &ReferencesChecked{Collection: CollectionID(d.Uvarint32()), Version: d.Uvarint(), Failed: d.str()}
	case kindIndexFailed:
		c.IndexFailed = &IndexFailed{Collection: CollectionID(d.Uvarint32()), Index: IndexID(d.Uvarint32()), Reason: d.str()}
	case kindSetAccess:
		c.SetAccess = d.setAccess()
	case kindProvision:
		c.Provision = d.provision()
	case kindSubmitJob:
		c.SubmitJob = &SubmitJob{Job: d.job(), Resume: d.bool()}
	case kindCancelJob:
		c.CancelJob = &CancelJob{Run: d.request()}
	case kindCreateCopy:
		c.CreateCopy = d.createCopy()
	case kindEndJob:
		c.EndJob = &EndJob{Run: d.request(), Outcome: d.outcome()}
	case kindSetPlugin:
		c.SetPlugin = d.setPlugin()
	case kindSetLinks:
		c.SetLinks = &SetLinks{Request: d.request(), Action: d.str(), Detail: d.str(), Links: d.links()}
	case kindSetConsumer:
		c.SetConsumer = d.setConsumer()
	case kindStartMoves:
		c.StartMoves = d.startMoves()
	case kindEndMove:
		c.EndMove = &EndMove{Number: d.Uvarint(), Commit: d.bool(), Again: d.bool(), Reason: d.str()}
	case kindSetGroups:
		c.SetGroups = d.setGroups()
	case kindReassign:
		c.Reassign = d.reassign()
	case kindReleaseGroup:
		c.ReleaseGroup = &ReleaseGroup{Group: GroupID(d.Uvarint32())}
	case kindSetBalance:
		c.SetBalance = &SetBalance{Request: d.request(), Mode: d.balanceMode()}
	case kindRebalance:
		c.Rebalance, err = d.rebalance()
		return c, err
	case kindJudge:
		c.Judge = d.judge()
	case kindMoveDone:
		c.MoveDone = &MoveDone{Number: d.Uvarint(), Group: GroupID(d.Uvarint32())}
	case kindCloseJournal:
		c.CloseJournal = &CloseJournal{To: d.Uvarint()}
	case kindSetAudit:
		c.SetAudit = &SetAudit{Request: d.request(), Collection: d.str(), Audit: api.Audited(d.Uvarint32())}
	case kindRecord:
		c.Record = d.record()
	case kindAgeAudit:
		c.AgeAudit = &AgeAudit{Elapsed: d.Uvarint()}
	case kindEndSession:
		all := d.sessions()
		if len(all) != 1 {
			return Command{}, fmt.Errorf("%w: %d sessions end at once", ErrDamaged, len(all))
		}
		c.EndSession = &EndSession{all[0], d.Uvarint()}
	case kindBy:
		return d.by()
	default:
		return Command{}, fmt.Errorf("%w: command of kind %d", ErrNewer, kind)
	}
	if err := d.done(); err != nil {
		return Command{}, err
	}
	return c, nil
}

// Encode is the result's bytes, as sent back by the node that proposed.
func (r *Result) Encode() []byte {
	e := newEncoder(kindResult)
	e.uint(uint64(r.Code))
	e.str(r.Message)
	e.str(r.ClusterID)
	e.collection(r.Collection)
	e.uint(uint64(r.Epoch))
	e.uint(r.Catalog)
	return e.b
}

// DecodeResult reads them.
func DecodeResult(b []byte) (*Result, error) {
	d, kind, err := newDecoder(b)
	if err != nil {
		return nil, err
	}
	if kind != kindResult {
		return nil, fmt.Errorf("%w: kind %d is no result", ErrDamaged, kind)
	}
	r := &Result{
		Code: api.Code(d.Uvarint32()), Message: d.str(), ClusterID: d.str(),
		Collection: d.collection(), Epoch: Epoch(d.Uvarint()), Catalog: d.Uvarint(),
	}
	return r, d.done()
}

// encodeSnapshot is all that a machine knows. Equal ones are equal bytes.
func encodeSnapshot(s *State, a *answers, l *auditLog) []byte {
	e := newEncoder(kindSnapshot)
	e.str(string(encodeState(s)))
	e.answers(a)
	e.auditLog(l)
	return e.b
}

func decodeSnapshot(b []byte) (*State, answers, auditLog, error) {
	d, kind, err := newDecoder(b)
	if err != nil {
		return nil, answers{}, auditLog{}, err
	}
	if kind != kindSnapshot {
		return nil, answers{}, auditLog{}, fmt.Errorf("%w: kind %d is no snapshot", ErrDamaged, kind)
	}
	state, a, l := d.str(), d.answers(), d.auditLog()
	if err := d.done(); err != nil {
		return nil, answers{}, auditLog{}, err
	}
	s, err := decodeState([]byte(state))
	return s, a, l, err
}

// encodeState is the state's bytes. Equal states are equal bytes.
func encodeState(s *State) []byte {
	e, all := newLevelsEncoder(kindState, s.Nodes...), slices.Collect(s.Collections.All())
	switch {
	case s.changed():
		e.b[0] = membersVersion
	case s.Level != 0:
		e.b[0] = levelsVersion
	}
	if s.NextIndex != 0 {
		e.b[0] = indexesVersion
	}
	if len(s.Recoveries) > 0 || s.Copies != (api.CopiesInfo{}) {
		e.b[0] = operationsVersion
	}
	if s.guarded() || s.audited(all) {
		e.b[0] = accessVersion
	}
	e.uint(s.Applied)
	e.str(s.ClusterID)
	e.bool(s.Ready)
	e.nodeIDs(s.Members)
	e.uint(uint64(s.Epoch))
	e.groups(s.Groups)
	e.groupIDs(s.Owners)
	e.uint(s.Catalog)
	e.nodes(s.Nodes)
	e.uint(uint64(len(all)))
	for _, c := range all {
		e.uint(uint64(c.ID))
		e.str(c.Name)
		e.options(c.Options)
		e.uint(c.CreatedAt)
		e.groupIDs(c.Pending)
	}
	e.uint(uint64(s.NextCollection))
	e.settings(s.Settings)
	e.leaders(s.Leaders)
	if e.b[0] >= levelsVersion {
		e.uint(uint64(s.Level))
	}
	if e.b[0] >= membersVersion {
		e.members(s)
	}
	if e.b[0] >= indexesVersion {
		e.indexes(s)
	}
	if e.b[0] >= operationsVersion {
		e.uint(uint64(len(s.Recoveries)))
		for i := range s.Recoveries {
			e.recovery(&s.Recoveries[i])
		}
		e.copies(&s.Copies)
	}
	if e.b[0] >= accessVersion {
		e.access(s)
		e.audits(s)
	}
	e.descriptors(s, all)
	e.policies(all)
	if hasSignOn(s.Providers, s.Revoked) {
		e.signOn(s.Providers, s.Revoked)
	}
	e.directory(&s.Directory)
	e.jobs(s)
	e.consumers(s)
	e.linksOf(s)
	e.plugins(s)
	e.userLimits(s.Settings.Limits)
	e.names(all)
	e.auditAll(s.Settings.AuditAll)
	e.defaultOrder(s.Settings.Order)
	e.auditAdded(all)
	e.leaderRegion(s.LeaderRegion)
	e.history(&s.History)
	e.journal(&s.Journal)
	e.moves(s)
	e.balance(&s.Balance)
	return e.b
}

func decodeState(b []byte) (*State, error) {
	d, kind, err := newDecoder(b)
	if err != nil {
		return nil, err
	}
	if kind != kindState {
		return nil, fmt.Errorf("%w: kind %d is no state", ErrDamaged, kind)
	}
	s := &State{
		Applied: d.Uvarint(), ClusterID: d.str(), Ready: d.bool(), Members: d.nodeIDs(),
		Epoch: Epoch(d.Uvarint()), Groups: d.groups(), Owners: d.groupIDs(),
		Catalog: d.Uvarint(), Nodes: d.nodes(),
	}
	all := decodeList(d, func() Collection {
		return Collection{ID: CollectionID(d.Uvarint32()), Name: d.str(), Options: d.options(), CreatedAt: d.Uvarint(), Pending: d.groupIDs()}
	})
	s.NextCollection = CollectionID(d.Uvarint32())
	s.Settings = d.settings()
	s.Leaders = d.leaders()
	if d.version >= levelsVersion {
		s.Level = Level(d.Uvarint32())
	}
	if d.version >= membersVersion {
		d.members(s)
	}
	if d.version >= indexesVersion {
		d.indexes(s, all)
	}
	if d.version >= operationsVersion {
		for range d.count() {
			s.Recoveries = append(s.Recoveries, *d.recovery())
			if d.Err() != nil {
				break
			}
		}
		s.Copies = d.copies()
	}
	if d.version >= accessVersion {
		d.access(s)
		d.audits(s, all)
	}
	d.descriptors(s, all)
	d.policies(all)
	d.signOn(s.Providers, &s.Revoked)
	s.Directory = d.directory()
	d.jobs(s)
	d.consumers(s)
	d.linksOf(s, all)
	d.plugins(s, all)
	s.Settings.Limits = d.userLimits()
	d.names(all)
	s.Settings.AuditAll = d.auditAll()
	s.Settings.Order = d.defaultOrder()
	d.auditAdded(all)
	s.LeaderRegion = d.leaderRegion()
	s.History = d.history()
	s.Journal = d.journal()
	d.moves(s)
	d.balance(&s.Balance)
	if err := d.done(); err != nil {
		return nil, err
	}
	for i := 1; i < len(all); i++ {
		if all[i-1].ID >= all[i].ID {
			return nil, fmt.Errorf("%w: collections out of order at %d", ErrDamaged, all[i].ID)
		}
	}
	s.Collections = NewCollections(all...)
	return s, s.check()
}

// check refuses a decoded state that breaks an invariant on which indexing rests.
func (s *State) check() error {
	if s.Level > LatestLevel {
		return fmt.Errorf("%w: cluster level %d, this one reads up to %d", ErrNewer, s.Level, LatestLevel)
	}
	for i, g := range s.Groups {
		if g.ID == 0 || i > 0 && s.Groups[i-1].ID >= g.ID {
			return fmt.Errorf("%w: groups out of order at %d", ErrDamaged, g.ID)
		}
	}
	for p, g := range s.Owners {
		if _, ok := s.Group(g); !ok {
			return fmt.Errorf("%w: partition %d belongs to group %d, which does not exist", ErrDamaged, p, g)
		}
	}
	for i := 1; i < len(s.Nodes); i++ {
		if s.Nodes[i-1].ID >= s.Nodes[i].ID {
			return fmt.Errorf("%w: nodes out of order at %q", ErrDamaged, s.Nodes[i].ID)
		}
	}
	return s.checkMembers()
}

func (e *encoder) options(o api.CollectionOptions) {
	e.str(o.Separator)
	e.uint(o.RetentionSeconds)
	e.uint(uint64(o.RetentionVersions))
	e.orderOptions(&o)
	e.uint(uint64(len(o.Unique)))
	for _, u := range o.Unique {
		e.uint(uint64(len(u.Fields)))
		for _, path := range u.Fields {
			e.str(path)
		}
	}
}

func (d *decoder) options() api.CollectionOptions {
	o := api.CollectionOptions{Separator: d.str(), RetentionSeconds: d.Uvarint(), RetentionVersions: d.Uvarint32()}
	if d.version == plainVersion {
		return o
	}
	d.orderOptions(&o)
	o.Unique = decodeList(d, func() api.Unique { return api.Unique{Fields: decodeList(d, d.str)} })
	return o
}

func (e *encoder) settings(s api.Settings) {
	e.bool(s.ExplicitCollections)
	e.uint(s.RetentionSeconds)
}

func (d *decoder) settings() api.Settings {
	return api.Settings{ExplicitCollections: d.bool(), RetentionSeconds: d.Uvarint()}
}

// leaders follows everything that a record had before there were any. Before
// levelsVersion spread ones are not written.
func (e *encoder) leaders(l api.Leaders) {
	switch {
	case e.b[0] >= levelsVersion:
		e.uint(uint64(l))
	case l != api.LeadersSpread:
		e.b[0] = leadersVersion
		e.uint(uint64(l))
	}
}

func (d *decoder) leaders() api.Leaders {
	if d.version < leadersVersion {
		return api.LeadersSpread
	}
	l := d.place()
	if l == api.LeadersSpread && d.version == leadersVersion {
		d.Fail(errors.New("spread leaders, which are not written"))
	}
	return l
}

// place reads where leaders should be. One that is not known here is of a newer
// version: a replica that took it for something else would differ.
func (d *decoder) place() api.Leaders {
	l := api.Leaders(d.Uvarint32())
	if !l.Known() {
		d.Stop(fmt.Errorf("%w: place of leaders %d", ErrNewer, l))
	}
	return l
}

func (e *encoder) node(n Node) {
	e.str(string(n.ID))
	e.str(n.ClientAddr)
	e.str(n.PeerAddr)
	e.str(n.HTTPAddr)
	e.str(n.Region)
	e.str(n.Zone)
	e.str(n.Incarnation)
	if e.b[0] >= levelsVersion {
		e.uint(uint64(n.Level))
	}
}

func (d *decoder) node() Node {
	n := Node{
		ID: NodeID(d.str()), ClientAddr: d.str(), PeerAddr: d.str(), HTTPAddr: d.str(),
		Region: d.str(), Zone: d.str(), Incarnation: d.str(),
	}
	if d.version >= levelsVersion {
		n.Level = Level(d.Uvarint32())
	}
	return n
}

func (e *encoder) nodes(ns []Node) {
	e.uint(uint64(len(ns)))
	for _, n := range ns {
		e.node(n)
	}
}

func (d *decoder) nodes() []Node { return decodeList(d, d.node) }

func (e *encoder) nodeIDs(ids []NodeID) {
	e.uint(uint64(len(ids)))
	for _, id := range ids {
		e.str(string(id))
	}
}

func (d *decoder) nodeIDs() []NodeID { return decodeList(d, func() NodeID { return NodeID(d.str()) }) }

func (e *encoder) groups(gs []Group) {
	e.uint(uint64(len(gs)))
	for _, g := range gs {
		e.uint(uint64(g.ID))
		e.nodeIDs(g.Replicas)
		e.str(string(g.Preferred))
	}
}

func (d *decoder) groups() []Group {
	return decodeList(d, func() Group {
		return Group{ID: GroupID(d.Uvarint32()), Replicas: d.nodeIDs(), Preferred: NodeID(d.str())}
	})
}

func (e *encoder) groupIDs(ids []GroupID) {
	e.uint(uint64(len(ids)))
	for _, id := range ids {
		e.uint(uint64(id))
	}
}

func (d *decoder) groupIDs() []GroupID {
	return decodeList(d, func() GroupID { return GroupID(d.Uvarint32()) })
}
