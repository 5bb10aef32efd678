package placement

import (
	"reflect"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// Command is one change that is proposed to the placement group. Exactly one of the pointers is set. Each is an
// operation, and adding its field registers it. The proposer computes whatever needs a clock, randomness or a
// library, and puts the result into the command.
//
// testdata/commands.txt records the released commands under the names of these fields.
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
	// ReleaseGroup is the last command that a group proposes before it is removed.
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

	SetAutoGroups *SetAutoGroups
	Grow          *Grow
	NoteErasure   *NoteErasure
	Mirror        *Mirror
	DropAll       *DropAll
	SetGlobal     *SetGlobal
	Converted     *Converted
	Confirm       *Confirm
	Spread        *Spread

	// By is the principal who requested the command, if any, and At is the time. Apply records both in the audit log,
	// with the outcome.
	By audit.By
	At uint64 // hlc timestamp
	// Payer is the user whose quotas apply; empty: an administrator or the cluster itself. See quotas.go.
	Payer string
}

// operation is one kind of command.
type operation interface {
	traits() traits
	fields(*codec)
	apply(*State) *Result
}

// describer is an operation that users request. describe returns its text for the audit log, without passwords. The
// records must be identical on all members, so changing a text requires a cluster level.
type describer interface {
	describe(*State) (action, collection, detail string)
}

// traits are the properties of an operation. kind and level are required.
type traits struct {
	kind    byte
	version byte  // of its record, if above uniqueVersion
	level   Level // the lowest at which it may be proposed

	request *api.RequestID // the ID by which retries are deduplicated; nil: it may run repeatedly
	name    string         // of the object that the request changes
	grows   bool           // a client can enlarge the state substantially with it
	// revises returns the parts of a state that it may change, for the catalog's history. Nil: it has none.
	revises func(s *State, name string) map[string]string
}

// levelIf returns l if a command uses a feature of that level, and otherwise Level1.
func levelIf(uses bool, l Level) Level {
	if uses {
		return l
	}
	return Level1
}

// commandFields has the field of Command for each kind.
var commandFields = func() map[byte]reflect.StructField {
	all := map[byte]reflect.StructField{}
	for field := range reflect.TypeFor[Command]().Fields() {
		if field.Type.Kind() != reflect.Pointer {
			continue
		}
		t := reflect.New(field.Type.Elem()).Interface().(operation).traits()
		if _, taken := all[t.kind]; taken || t.kind == 0 || t.level == 0 {
			panic("placement: the command " + field.Name + " needs a kind of its own, and a level")
		}
		all[t.kind] = field
	}
	return all
}()

// operation returns the pointer that is set, or nil.
func (c *Command) operation() operation {
	v := reflect.ValueOf(c).Elem()
	for i := range v.NumField() {
		if field := v.Field(i); field.Kind() == reflect.Pointer && !field.IsNil() {
			return field.Interface().(operation)
		}
	}
	return nil
}

func (c *Command) traits() traits {
	if op := c.operation(); op != nil {
		return op.traits()
	}
	return traits{level: Level1}
}

// Requires returns the lowest cluster level at which the command may be proposed. A command that is in the log is
// applied at any level.
func (c *Command) Requires() Level { return c.traits().level }

func (c *Command) grows() bool { return c.traits().grows }

// request returns the request ID, the kind and the name of a command whose retries are deduplicated. ok is false for
// other commands.
func (c Command) request() (id api.RequestID, kind byte, name string, ok bool) {
	t := c.traits()
	if t.request == nil {
		return id, 0, "", false
	}
	return *t.request, t.kind, t.name, true
}

// Encode returns the command's log entry. An empty command has no bytes, which DecodeCommand rejects.
func (c Command) Encode() []byte {
	if c.By != "" {
		return encodeRecord(kindBy, func(f *codec) { f.attributed(&c) })
	}
	if c.Payer != "" {
		return encodeRecord(kindPayer, func(f *codec) { f.charged(&c) })
	}
	op := c.operation()
	if op == nil {
		return nil
	}
	t := op.traits()
	return encodeRecord(t.kind, func(f *codec) {
		f.since(t.version, true)
		op.fields(f)
	})
}

// DecodeCommand decodes a log entry. It fails with ErrNewer or ErrDamaged. Both must halt a replica, because skipping
// the entry would make it diverge.
func DecodeCommand(b []byte) (c Command, err error) {
	kind := kindOf(b)
	err = decodeRecord(b, kind, func(f *codec) {
		field, known := commandFields[kind]
		f.known(known || kind == kindBy || kind == kindPayer, "command of kind", uint64(kind))
		switch {
		case kind == kindBy:
			f.attributed(&c)
		case kind == kindPayer:
			f.charged(&c)
		case known:
			op := reflect.New(field.Type.Elem())
			op.Interface().(operation).fields(f)
			reflect.ValueOf(&c).Elem().FieldByIndex(field.Index).Set(op)
		}
	})
	if err != nil {
		return Command{}, err
	}
	return c, nil
}

// nested visits a command that is embedded at the end of another. It must not be of the excluded kinds.
func (f *codec) nested(c *Command, excluded ...byte) {
	entry := c.Encode()
	f.bytes(&entry)
	f.require(!slices.Contains(excluded, kindOf(entry)), "a command within one of its kind")
	if f.decoding && f.in.End() == nil {
		inner, err := DecodeCommand(entry)
		*c = inner
		f.in.Stop(err)
	}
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
	kindBy           = 43 // another command, and Command.By

	kindRename = 77
	kindClone  = 78
	kindUndrop = 79
	kindPurge  = 80

	kindState    = 64 // State, for watchers and the cache
	kindResult   = 65
	kindWait     = 66 // watchRequest
	kindSnapshot = 67 // State, stored results and audit log
	kindEntries  = 68 // log entries, for watchers
	kindPart     = 69 // of a large state, for watchers
)

// Result is the outcome of a command, with the epoch and the catalog version at which its effect is visible.
type Result struct {
	Code       api.Code // CodeOK: applied
	Message    string   // the reason for a rejection, for users
	ClusterID  string   // InitCluster, and CodeClusterExists
	Collection api.CollectionInfo
	Epoch      Epoch
	Catalog    uint64
}

// Err returns the rejection as an error, or nil if the command was applied.
func (r *Result) Err() error {
	if r.Code == api.CodeOK {
		return nil
	}
	return &api.Error{Code: r.Code, Message: r.Message, Epoch: uint64(r.Epoch)}
}

func (r *Result) fields(f *codec) {
	number(f, &r.Code)
	f.text(&r.Message, &r.ClusterID)
	f.collection(&r.Collection)
	number(f, &r.Epoch)
	number(f, &r.Catalog)
}

// Encode returns the result as the leader sends it to the node that forwarded the command.
func (r *Result) Encode() []byte { return encodeRecord(kindResult, r.fields) }

// DecodeResult is the inverse of Result.Encode.
func DecodeResult(b []byte) (*Result, error) {
	r := new(Result)
	return r, decodeRecord(b, kindResult, r.fields)
}
