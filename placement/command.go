package placement

import (
	"reflect"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// Command is one change asked of the placement group. Exactly one of the pointers is set. Each is an operation, and
// its field is its whole registration. Whatever needs a clock, randomness or a library is computed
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

	SetAutoGroups *SetAutoGroups
	Grow          *Grow
	NoteErasure   *NoteErasure
	Mirror        *Mirror
	DropAll       *DropAll
	SetGlobal     *SetGlobal
	Converted     *Converted
	Confirm       *Confirm
	Spread        *Spread

	// By is who asked for it, where a person did, and At when: it is recorded with its outcome.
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

// describer is an operation that people ask for. It says for the audit log what it does, without passwords. The
// records are the same on all members, so a change of them needs a cluster level.
type describer interface {
	describe(*State) (action, collection, detail string)
}

// traits are the properties of an operation. kind and level are required.
type traits struct {
	kind    byte
	version byte  // of its record, if above uniqueVersion
	level   Level // from which it may be proposed

	request *api.RequestID // under which it is done once; nil: it may be done any number of times
	name    string         // of what the request changes
	grows   bool           // a client can add much to the state with it
	// revises returns the parts of a state that it may change, for the catalog's history. Nil: it has none.
	revises func(s *State, name string) map[string]string
}

// levelIf returns a level if a command uses what that brings.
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

// Requires says from which level on a command may be proposed. What the log has is applied at every level.
func (c *Command) Requires() Level { return c.traits().level }

func (c *Command) grows() bool { return c.traits().grows }

// request is the ID, the kind and the name of a command that is done once. ok is false for any other.
func (c Command) request() (id api.RequestID, kind byte, name string, ok bool) {
	t := c.traits()
	if t.request == nil {
		return id, 0, "", false
	}
	return *t.request, t.kind, t.name, true
}

// Encode is the command's log entry. An empty command has no bytes, which DecodeCommand rejects.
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

// DecodeCommand reads a log entry. The errors are ErrNewer and ErrDamaged; both
// must stop a replica, for skipping an entry would make it differ.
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

// nested visits a command that ends another. It must not be of the excluded kinds.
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
	kindPart     = 69 // of a large state, for watchers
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

func (r *Result) fields(f *codec) {
	number(f, &r.Code)
	f.text(&r.Message, &r.ClusterID)
	f.collection(&r.Collection)
	number(f, &r.Epoch)
	number(f, &r.Catalog)
}

// Encode is the result's bytes, as sent back by the node that proposed.
func (r *Result) Encode() []byte { return encodeRecord(kindResult, r.fields) }

// DecodeResult reads them.
func DecodeResult(b []byte) (*Result, error) {
	r := new(Result)
	return r, decodeRecord(b, kindResult, r.fields)
}
