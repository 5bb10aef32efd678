package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/txn"
)

// An entry of the log:
//
//	| format u8 = 1 | commands uvarint | command ... |
//
// and a command:
//
//	| kind u8 | time u64 | fields by kind |
//
//	write    partition, epoch, collection, max bytes uvarint | op u8 | flags u8 |
//	         if-version, restore-version uvarint | request time u64 | random 16 |
//	         id length uvarint, id | body length uvarint, body | with its flag: user, as length uvarint and text |
//	         with its flag: creation time uvarint | with its flag: paths length uvarint, paths |
//	         with its flag: base u64
//	own      epoch uvarint | n uvarint | partition uvarint ...
//	ceiling  to u64
//	close    to u64 | epoch uvarint | n uvarint | partition uvarint ...
//	horizon  request IDs u64 | n uvarint | (collection uvarint, at u64) ...
//	marker   elapsed milliseconds, clock, newest request u64
//	collect  n uvarint | (length uvarint, key) ...
//	drop     collection uvarint
//	digest   at uvarint | value u64
//	raise    to uvarint
//	mark     id 16 | flags u8 | from, to, bucket, rate uvarint
//	lease    reader 16 | collection uvarint | at u64 | seconds, quota uvarint | owner length uvarint, owner
//	end      reader 16 | collection, renewals uvarint | reason u8
//	indexes  collection, at, epoch, n uvarint | (number uvarint, definition (package index)) ... | if audited: name
//	audit    n uvarint | (length uvarint, record (client/audit)) ...
//	trim     number uvarint
//	erase    see Erase
//	build    collection, index, documents, bytes uvarint | length uvarint, after
//
// and those of transactions, which all begin with ID 24 | partition, epoch uvarint:
//
//	prepare  coordinator partition uvarint | deadline, first attempt u64 | part (package txn)
//	decide   largest prepare timestamp u64 | n uvarint | participant uvarint ... | part
//	resolve  committed u8 | C u64
//	push     abort u8 | raise u64
//	commit   n uvarint | (partition uvarint, part) ...
//	forget   nothing
//	stage    as prepare, and before it: participants uvarint, partition uvarint ...
//	confirm  at u64
//	reject   nothing
//	poll     deny u8 | raise u64
//
// and, with a request (Request) before their fields, decide write and commit write.
//
// The steps of a partition's move are in move.go.
//
// Fixed-size numbers are big endian. Any change needs a new format or a new kind, because entries outlive the release
// that wrote them.
const entryFormat = 1

// MaxCommands is how many commands one entry can hold.
const MaxCommands = 1024

// commandKind is on disk and never changes meaning.
type commandKind uint8

const (
	kindWrite          commandKind = 1
	kindOwn            commandKind = 2
	kindCeiling        commandKind = 3
	kindHorizon        commandKind = 4
	kindCollect        commandKind = 5
	kindDrop           commandKind = 6
	kindDigest         commandKind = 7
	kindMark           commandKind = 8
	kindCloseTimestamp commandKind = 9
	kindRaise          commandKind = 10
	kindLease          commandKind = 11
	kindEnd            commandKind = 12 // ends a lease
	kindTimeMarker     commandKind = 13

	kindPrepare commandKind = 16
	kindDecide  commandKind = 17
	kindResolve commandKind = 18
	kindPushTxn commandKind = 19
	kindCommit  commandKind = 20
	kindForget  commandKind = 21
	kindStage   commandKind = 22
	kindConfirm commandKind = 23

	kindCommitWrite commandKind = 32
	kindDecideWrite commandKind = 33

	kindReject commandKind = 40
	kindPoll   commandKind = 41

	kindSetIndexes commandKind = 34
	kindBuildIndex commandKind = 35

	kindMoveBegin    commandKind = 24
	kindMoveRows     commandKind = 25
	kindMoveFence    commandKind = 26
	kindMoveFinish   commandKind = 27
	kindMoveActivate commandKind = 28
	kindMoveUnfence  commandKind = 29
	kindMoveDiscard  commandKind = 30

	kindAudit     commandKind = 42
	kindTrimAudit commandKind = 43
	// kindSetAudited is kindSetIndexes for a collection whose writes are audited.
	kindSetAudited commandKind = 44
	// kindSetBound is kindSetAudited, whose name may be empty, and the bound; from cluster level 4 on.
	kindSetBound commandKind = 45
	// From cluster level 4 on:
	kindErase            commandKind = 46
	kindDropIgnoreLeases commandKind = 47
	// From cluster level 5 on:
	kindDecideBulk commandKind = 48

	// 31 is reserved for partition moves, 36 to 39 for schemas.
)

const (
	flagAbsent    = api.CondAbsent
	flagPresent   = api.CondPresent
	flagReturnDoc = 1 << 7
	flagBy        = 1 << 6 // the write names its user
	flagRestored  = 1 << 5 // it has a creation time; from cluster level 4 on
	flagPaths     = 1 << 4 // from cluster level 4 on
	flagEvaluated = 1 << 3 // it has a base; from cluster level 4 on
	condFlags     = flagAbsent | flagPresent

	flagMarkState = 1 << 0
)

const (
	commandHead  = 1 + 8
	minWrite     = commandHead + 4 + 2 + 2 + 8 + 16 + 2
	maxKeyLength = 4 << 10 // exceeds a document's key even if every byte of its ID is escaped
)

// AppendEntry appends the encoding of an entry. It fails for what could not be decoded again: no command, too many
// commands, or a command that fails Check.
func AppendEntry(dst []byte, commands []Command) ([]byte, error) {
	if len(commands) == 0 || len(commands) > MaxCommands {
		return dst, fmt.Errorf("fsm: an entry holds 1 to %d commands, not %d", MaxCommands, len(commands))
	}
	begin := len(dst)
	dst = append(dst, entryFormat)
	dst = binary.AppendUvarint(dst, uint64(len(commands)))
	for i := range commands {
		var err error
		if dst, err = appendCommand(dst, &commands[i]); err != nil {
			return dst[:begin], fmt.Errorf("fsm: command %d of an entry: %w", i, err)
		}
	}
	return dst, nil
}

// Check returns an error if AppendEntry would not accept the command. So an invalid command can be rejected before it
// is batched with others.
func (c *Command) Check() error {
	set := 0
	for _, s := range [...]bool{c.Write != nil, c.Own != nil, c.Ceiling != nil, c.Horizon != nil, c.Collect != nil, c.Drop != nil, c.Digest != nil, c.Mark != nil, c.CloseTimestamp != nil, c.Txn != nil, c.Raise != nil, c.Lease != nil, c.EndLease != nil, c.TimeMarker != nil, c.SetIndexes != nil, c.BuildIndex != nil, c.Move != nil, c.Audit != nil, c.TrimAudit != nil, c.Erase != nil} {
		if s {
			set++
		}
	}
	if set != 1 {
		return fmt.Errorf("it says %d things instead of one", set)
	}
	switch {
	case c.Write != nil && c.Write.Item.Cond&^condFlags != 0:
		return fmt.Errorf("unknown conditions %#x", c.Write.Item.Cond)
	case c.Write != nil && len(c.Write.Item.Body) > api.MaxFrameBytes:
		return fmt.Errorf("body of %d bytes", len(c.Write.Item.Body))
	case c.Txn != nil:
		return c.Txn.check()
	case c.Lease != nil:
		return c.Lease.check()
	case c.Move != nil:
		return c.Move.check()
	case c.Write != nil && len(c.Write.By) > audit.MaxBy:
		return fmt.Errorf("a writer's name of %d bytes", len(c.Write.By))
	case c.Write != nil && len(c.Write.Paths) > api.MaxPathsBytes:
		return fmt.Errorf("paths of %d bytes", len(c.Write.Paths))
	case c.Write != nil && len(c.Write.Item.ID) > api.MaxIDBytes:
		return fmt.Errorf("ID of %d bytes", len(c.Write.Item.ID))
	}
	return nil
}

// EncodedLen returns an upper estimate of the command's size in an entry.
func (c *Command) EncodedLen() int {
	const varints = 10
	switch {
	case c.Write != nil:
		return minWrite + 11*varints + len(c.Write.Item.ID) + len(c.Write.Item.Body) + len(c.Write.By) + len(c.Write.Paths)
	case c.Own != nil:
		return commandHead + 2*varints + 5*len(c.Own.Partitions)
	case c.CloseTimestamp != nil:
		return commandHead + 8 + 2*varints + 5*len(c.CloseTimestamp.Partitions)
	case c.Horizon != nil:
		return commandHead + 8 + varints + 13*len(c.Horizon.History)
	case c.Collect != nil:
		n := commandHead + varints
		for _, k := range c.Collect.Keys {
			n += varints + len(k)
		}
		return n
	case c.TimeMarker != nil:
		return commandHead + timeMarkerBytes
	case c.Txn != nil:
		return commandHead + c.Txn.encodedLen()
	case c.Mark != nil:
		return commandHead + 16 + 1 + 4*varints
	case c.Lease != nil:
		return commandHead + c.Lease.encodedLen()
	case c.EndLease != nil:
		return commandHead + 16 + 2*varints + 1
	case c.SetIndexes != nil:
		return commandHead + c.SetIndexes.encodedLen()
	case c.BuildIndex != nil:
		return commandHead + 5*varints + len(c.BuildIndex.After)
	case c.Move != nil:
		return commandHead + c.Move.encodedLen()
	case c.Audit != nil:
		return commandHead + c.Audit.encodedLen()
	case c.Erase != nil:
		return commandHead + len(c.Erase.append(nil))
	default:
		return commandHead + 2*varints
	}
}

func appendCommand(dst []byte, c *Command) ([]byte, error) {
	if err := c.Check(); err != nil {
		return dst, err
	}
	head := func(k commandKind) {
		dst = append(dst, byte(k))
		dst = binary.BigEndian.AppendUint64(dst, uint64(c.Time))
	}
	switch {
	case c.Write != nil:
		head(kindWrite)
		w := c.Write
		flags := w.Item.Cond
		if w.Item.ReturnDoc {
			flags |= flagReturnDoc
		}
		if w.By != "" {
			flags |= flagBy
		}
		if w.Item.RestoreCreatedAt != 0 {
			flags |= flagRestored
		}
		if w.Paths != "" {
			flags |= flagPaths
		}
		if w.Evaluated {
			flags |= flagEvaluated
		}
		dst = binary.AppendUvarint(dst, uint64(w.Partition))
		dst = binary.AppendUvarint(dst, uint64(w.Epoch))
		dst = binary.AppendUvarint(dst, uint64(w.Collection))
		dst = binary.AppendUvarint(dst, uint64(w.MaxBytes))
		dst = append(dst, byte(w.Item.Op), flags)
		dst = binary.AppendUvarint(dst, w.Item.IfVersion)
		dst = binary.AppendUvarint(dst, w.Item.RestoreVersion)
		dst = binary.BigEndian.AppendUint64(dst, w.Item.RequestID.Time)
		dst = append(dst, w.Item.RequestID.Random[:]...)
		dst = field.AppendBytes(dst, w.Item.ID)
		dst = field.AppendBytes(dst, w.Item.Body)
		if w.By != "" {
			dst = field.AppendBytes(dst, w.By)
		}
		if w.Item.RestoreCreatedAt != 0 {
			dst = binary.AppendUvarint(dst, w.Item.RestoreCreatedAt)
		}
		if w.Paths != "" {
			dst = field.AppendBytes(dst, w.Paths)
		}
		if w.Evaluated {
			dst = binary.BigEndian.AppendUint64(dst, uint64(w.Base))
		}
	case c.Own != nil:
		head(kindOwn)
		dst = binary.AppendUvarint(dst, uint64(c.Own.Epoch))
		dst = binary.AppendUvarint(dst, uint64(len(c.Own.Partitions)))
		for _, p := range c.Own.Partitions {
			dst = binary.AppendUvarint(dst, uint64(p))
		}
	case c.Ceiling != nil:
		head(kindCeiling)
		dst = binary.BigEndian.AppendUint64(dst, uint64(c.Ceiling.To))
	case c.CloseTimestamp != nil:
		head(kindCloseTimestamp)
		dst = binary.BigEndian.AppendUint64(dst, uint64(c.CloseTimestamp.To))
		dst = binary.AppendUvarint(dst, uint64(c.CloseTimestamp.Epoch))
		dst = binary.AppendUvarint(dst, uint64(len(c.CloseTimestamp.Partitions)))
		for _, p := range c.CloseTimestamp.Partitions {
			dst = binary.AppendUvarint(dst, uint64(p))
		}
	case c.Horizon != nil:
		head(kindHorizon)
		dst = binary.BigEndian.AppendUint64(dst, uint64(c.Horizon.RequestIDs))
		dst = binary.AppendUvarint(dst, uint64(len(c.Horizon.History)))
		for _, h := range c.Horizon.History {
			dst = binary.AppendUvarint(dst, uint64(h.Collection))
			dst = binary.BigEndian.AppendUint64(dst, uint64(h.At))
		}
	case c.TimeMarker != nil:
		head(kindTimeMarker)
		dst = appendTimeMarker(dst, c.TimeMarker)
	case c.Collect != nil:
		head(kindCollect)
		dst = binary.AppendUvarint(dst, uint64(len(c.Collect.Keys)))
		for _, k := range c.Collect.Keys {
			if len(k) > maxKeyLength {
				return dst, fmt.Errorf("key of %d bytes", len(k))
			}
			dst = field.AppendBytes(dst, k)
		}
	case c.Drop != nil:
		if c.Drop.IgnoreLeases {
			head(kindDropIgnoreLeases)
		} else {
			head(kindDrop)
		}
		dst = binary.AppendUvarint(dst, uint64(c.Drop.Collection))
	case c.Digest != nil:
		head(kindDigest)
		dst = binary.AppendUvarint(dst, c.Digest.At)
		dst = binary.BigEndian.AppendUint64(dst, c.Digest.Value)
	case c.Raise != nil:
		head(kindRaise)
		dst = binary.AppendUvarint(dst, uint64(c.Raise.To))
	case c.Lease != nil:
		head(kindLease)
		return c.Lease.append(dst), nil
	case c.EndLease != nil:
		head(kindEnd)
		return c.EndLease.append(dst), nil
	case c.SetIndexes != nil:
		if c.SetIndexes.Bound != 0 {
			head(kindSetBound)
		} else if c.SetIndexes.Audited != "" {
			head(kindSetAudited)
		} else {
			head(kindSetIndexes)
		}
		return c.SetIndexes.append(dst), nil
	case c.BuildIndex != nil:
		head(kindBuildIndex)
		return c.BuildIndex.append(dst), nil
	case c.Move != nil:
		head(c.Move.kind())
		return c.Move.append(dst), nil
	case c.Audit != nil:
		head(kindAudit)
		return c.Audit.append(dst), nil
	case c.TrimAudit != nil:
		head(kindTrimAudit)
		dst = binary.AppendUvarint(dst, c.TrimAudit.To)
	case c.Erase != nil:
		head(kindErase)
		return c.Erase.append(dst), nil
	case c.Txn != nil:
		head(c.Txn.kind())
		return c.Txn.append(dst), nil
	case c.Mark != nil:
		head(kindMark)
		var flags byte
		if c.Mark.State {
			flags |= flagMarkState
		}
		dst = append(dst, c.Mark.ID[:]...)
		dst = append(dst, flags)
		dst = binary.AppendUvarint(dst, uint64(c.Mark.From))
		dst = binary.AppendUvarint(dst, uint64(c.Mark.To))
		dst = binary.AppendUvarint(dst, uint64(c.Mark.Bucket))
		dst = binary.AppendUvarint(dst, uint64(c.Mark.RateKiB))
	}
	return dst, nil
}

// DecodeEntry decodes an entry. The commands' IDs, bodies and keys alias data, which must not change while they are
// in use.
func DecodeEntry(data []byte) ([]Command, error) {
	var d entryDecoder
	return d.decode(data)
}

// entryDecoder decodes successive entries, and reuses its memory for each.
type entryDecoder struct {
	txn.Reader
	commands []Command
	writes   []Write
	txns     []txnBuffer
}

func (d *entryDecoder) decode(data []byte) ([]Command, error) {
	if len(data) == 0 {
		return nil, fmt.Errorf("fsm: empty entry: %w", ErrDamaged)
	}
	if data[0] > entryFormat {
		return nil, fmt.Errorf("fsm: entry of format %d: %w", data[0], ErrNewer)
	}
	if data[0] != entryFormat {
		return nil, fmt.Errorf("fsm: entry of format %d: %w", data[0], ErrDamaged)
	}
	d.Reader = txn.NewReader(data[1:])
	n := d.Count(commandHead, MaxCommands)
	if n == 0 {
		d.Fail(errors.New("no commands"))
	}
	clear(d.commands)
	clear(d.writes)
	clear(d.txns)
	d.commands, d.writes, d.txns = d.commands[:0], d.writes[:0], d.txns[:0]
	if cap(d.commands) < n {
		d.commands = make([]Command, 0, n)
		d.writes = make([]Write, 0, n)
	}
	for range n {
		if d.Err() != nil {
			break
		}
		d.command()
	}
	if err := d.End(); err != nil {
		return nil, fmt.Errorf("fsm: entry of %d bytes: %w", len(data), err)
	}
	return d.commands, nil
}

func (d *entryDecoder) command() {
	kind := commandKind(d.U8())
	c := Command{Time: d.Time()}
	if d.Err() != nil {
		return
	}
	switch kind {
	case kindWrite:
		d.writes = append(d.writes, Write{}) // never beyond its capacity: see decode
		c.Write = &d.writes[len(d.writes)-1]
		d.write(c.Write)
	case kindOwn:
		o := &Own{Epoch: placement.Epoch(d.Uvarint())}
		o.Partitions = make([]placement.PartitionID, 0, d.Count(1, len(d.B)))
		for range cap(o.Partitions) {
			o.Partitions = append(o.Partitions, placement.PartitionID(d.Uvarint32()))
		}
		c.Own = o
	case kindCeiling:
		c.Ceiling = &Ceiling{To: d.Time()}
	case kindCloseTimestamp:
		k := &CloseTimestamp{To: d.Time(), Epoch: placement.Epoch(d.Uvarint())}
		k.Partitions = make([]placement.PartitionID, 0, d.Count(1, len(d.B)))
		for range cap(k.Partitions) {
			k.Partitions = append(k.Partitions, placement.PartitionID(d.Uvarint32()))
		}
		c.CloseTimestamp = k
	case kindHorizon:
		h := &Horizon{RequestIDs: d.Time()}
		h.History = make([]HistoryHorizon, 0, d.Count(9, len(d.B)))
		for range cap(h.History) {
			h.History = append(h.History, HistoryHorizon{Collection: placement.CollectionID(d.Uvarint32()), At: d.Time()})
		}
		c.Horizon = h
	case kindTimeMarker:
		b := d.Take(timeMarkerBytes)
		if b == nil {
			return
		}
		m, err := decodeTimeMarker(b)
		if err != nil {
			d.Fail(err)
			return
		}
		c.TimeMarker = &m
	case kindCollect:
		k := &Collect{Keys: make([][]byte, 0, d.Count(1, len(d.B)))}
		for range cap(k.Keys) {
			k.Keys = append(k.Keys, d.Bytes(maxKeyLength))
		}
		c.Collect = k
	case kindErase:
		c.Erase = d.erase()
	case kindDrop, kindDropIgnoreLeases:
		c.Drop = &Drop{Collection: placement.CollectionID(d.Uvarint32()), IgnoreLeases: kind == kindDropIgnoreLeases}
	case kindDigest:
		c.Digest = &Digest{At: d.Uvarint(), Value: d.U64()}
	case kindRaise:
		c.Raise = &Raise{To: placement.Level(d.Uvarint32())}
		if c.Raise.To > placement.LatestLevel {
			d.Stop(fmt.Errorf("cluster level %d, this one reads up to %d: %w", c.Raise.To, placement.LatestLevel, ErrNewer))
		}
	case kindMark:
		c.Mark = d.mark()
	case kindLease:
		c.Lease = d.lease()
	case kindEnd:
		c.EndLease = d.endLease()
	case kindSetIndexes, kindSetAudited, kindSetBound:
		c.SetIndexes = d.setIndexes(kind)
	case kindBuildIndex:
		c.BuildIndex = d.buildIndex()
	case kindMoveBegin, kindMoveRows, kindMoveFence, kindMoveFinish, kindMoveActivate, kindMoveUnfence, kindMoveDiscard:
		c.Move = d.move(kind)
	case kindAudit:
		c.Audit = d.audit()
	case kindTrimAudit:
		c.TrimAudit = &TrimAudit{To: d.Uvarint()}
	case kindPrepare, kindDecide, kindResolve, kindPushTxn, kindCommit, kindForget, kindCommitWrite, kindDecideWrite,
		kindDecideBulk, kindStage, kindConfirm, kindReject, kindPoll:
		c.Txn = d.txn(kind)
	default:
		d.Stop(fmt.Errorf("command of kind %d: %w", kind, ErrNewer))
		return
	}
	d.commands = append(d.commands, c)
}

func (d *entryDecoder) write(w *Write) {
	w.Partition = placement.PartitionID(d.Uvarint32())
	w.Epoch = placement.Epoch(d.Uvarint())
	w.Collection = placement.CollectionID(d.Uvarint32())
	w.MaxBytes = d.Uvarint32()
	op, flags := d.U8(), d.U8()
	if api.WriteOp(op) > api.OpRestore || flags&^(condFlags|flagReturnDoc|flagBy|flagRestored|flagPaths|flagEvaluated) != 0 {
		d.Stop(fmt.Errorf("write with operation %d and flags %#x: %w", op, flags, ErrNewer))
		return
	}
	w.Item.Op, w.Item.Cond, w.Item.ReturnDoc = api.WriteOp(op), flags&condFlags, flags&flagReturnDoc != 0
	w.Item.IfVersion = d.Uvarint()
	w.Item.RestoreVersion = d.Uvarint()
	w.Item.RequestID = api.RequestID(d.ID())
	w.Item.ID = d.Text(api.MaxIDBytes) // data outlives it and does not change
	w.Item.Body = d.Bytes(api.MaxFrameBytes)
	if flags&flagBy != 0 {
		if w.By = audit.By(d.Text(audit.MaxBy)); w.By == "" {
			d.Fail(errors.New("a writer without a name"))
		}
	}
	if flags&flagRestored != 0 {
		if w.Item.RestoreCreatedAt = d.Uvarint(); w.Item.RestoreCreatedAt == 0 {
			d.Fail(errors.New("a restored document without a creation time"))
		}
	}
	if flags&flagPaths != 0 {
		if w.Paths = d.Text(api.MaxPathsBytes); w.Paths == "" {
			d.Fail(errors.New("an update without paths"))
		}
	}
	if flags&flagEvaluated != 0 {
		w.Evaluated, w.Base = true, d.Time()
	}
}

func (d *entryDecoder) mark() *Mark {
	k := &Mark{}
	copy(k.ID[:], d.Take(len(k.ID)))
	flags := d.U8()
	if flags&^flagMarkState != 0 {
		d.Stop(fmt.Errorf("mark with flags %#x: %w", flags, ErrNewer))
		return k
	}
	k.State = flags&flagMarkState != 0
	k.From = placement.PartitionID(d.Uvarint32())
	k.To = placement.PartitionID(d.Uvarint32())
	k.Bucket = d.Uvarint32()
	k.RateKiB = d.Uvarint32()
	return k
}
