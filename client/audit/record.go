package audit

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm/field"
)

// Kind is what a record is about. Numbers are on disk and never change meaning.
type Kind uint8

// Kinds.
const (
	Login   Kind = 1 // somebody has logged in, or has failed to
	Refusal Kind = 2 // a request was refused, for its sender had not the right
	Admin   Kind = 3 // users, nodes, settings, collections or indexes were changed
	Read    Kind = 4 // documents were asked for
	Write   Kind = 5 // a document got a new version, or was deleted
	Log     Kind = 6 // the audit log itself: what it lacks, and why
)

var kindNames = [...]string{Login: "login", Refusal: "refusal", Admin: "admin", Read: "read", Write: "write", Log: "log"}

func (k Kind) String() string {
	if int(k) < len(kindNames) && kindNames[k] != "" {
		return kindNames[k]
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// ParseKind reads what String writes.
func ParseKind(name string) (Kind, error) {
	for k, n := range kindNames {
		if n == name && n != "" {
			return Kind(k), nil
		}
	}
	return 0, fmt.Errorf("unknown kind of audit record %q (use login, refusal, admin, read, write or log)", name)
}

// ActionAuditAll is the Action of the record that the setting AuditAll was switched. Its Detail is "on" or "off".
const ActionAuditAll = "audit all"

// By says who did something. The empty one is the cluster itself, as when documents expire.
type By string

// MaxBy bounds a By, in bytes.
const MaxBy = 512

// NewBy makes one. Without users the user is empty.
func NewBy(user, address, protocol string) By {
	return By(Clean(protocol, 32) + "\x00" + Clean(address, 100) + "\x00" + Clean(user, 256))
}

// Clean makes a text that strangers chose fit for a record: short, and valid.
func Clean(s string, most int) string {
	return strings.ReplaceAll(strings.ToValidUTF8(s[:min(len(s), most)], ""), "\x00", "")
}

func (b By) part(i int) string {
	if parts := strings.SplitN(string(b), "\x00", 3); i < len(parts) {
		return parts[i]
	}
	return ""
}

// User is the user's name; empty: nobody had logged in.
func (b By) User() string { return b.part(2) }

// Address is where the request came from.
func (b By) Address() string { return b.part(1) }

// Protocol is how it came: "idb", or "mongodb".
func (b By) Protocol() string { return b.part(0) }

// Record says who did what, when, and what became of it. It has neither documents nor passwords.
type Record struct {
	Number     uint64 // in its chain, from 1 on without a gap
	Time       uint64 // timestamp; of a write it is the version's
	Kind       Kind
	By         By
	Action     string // "login", "create user", "find", "insert", …
	Collection string
	ID         string   // of a document
	Version    uint64   // that the document has since
	Code       api.Code // what became of it; api.CodeOK: done
	Times      uint64   // how often the same happened in a row; 0: once
	Detail     string   // for people
}

// Hash is SHA-256 over a record and the hash before it.
type Hash [sha256.Size]byte

// Head is a record's number and hash: what is known of the chain up to there. The zero Head is
// before the first record.
type Head struct {
	Number uint64
	Hash   Hash
}

// A record as it is stored and sent:
//
//	| length u32 | number uvarint | time u64 | kind u8 | code uvarint | version uvarint | times uvarint |
//	  by | action | collection | id | detail | hash 32 |
//
// where texts are a length uvarint and their bytes. The hash is that of everything between the
// length and itself, followed by the hash before.
const (
	maxText = 4 << 10
	// minRecord is the smallest one.
	minRecord = 4 + 1 + 8 + 4 + 5 + sha256.Size
)

// Append makes r the next record of the chain and appends it as it is stored.
func (h *Head) Append(dst []byte, r *Record) []byte {
	h.Number++
	r.Number = h.Number
	start := len(dst)
	dst = appendContent(append(dst, 0, 0, 0, 0), r)
	dst = append(dst, h.Hash[:]...)
	h.Hash = sha256.Sum256(dst[start+4:])
	copy(dst[len(dst)-len(h.Hash):], h.Hash[:])
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst
}

func appendContent(dst []byte, r *Record) []byte {
	dst = binary.AppendUvarint(dst, r.Number)
	dst = binary.BigEndian.AppendUint64(dst, r.Time)
	dst = append(dst, byte(r.Kind))
	dst = binary.AppendUvarint(dst, uint64(r.Code))
	dst = binary.AppendUvarint(dst, r.Version)
	dst = binary.AppendUvarint(dst, r.Times)
	dst = field.AppendBytes(dst, r.By)
	dst = field.AppendBytes(dst, r.Action)
	dst = field.AppendBytes(dst, r.Collection)
	dst = field.AppendBytes(dst, r.ID)
	return field.AppendBytes(dst, r.Detail)
}

func readContent(r *field.Reader) (c Record) {
	c.Number, c.Time, c.Kind = r.Uvarint(), r.U64(), Kind(r.U8())
	code := r.Uvarint32()
	if c.Code = api.Code(code); uint32(c.Code) != code {
		r.Fail(errRecord)
	}
	c.Version, c.Times = r.Uvarint(), r.Uvarint()
	c.By, c.Action, c.Collection = By(r.Text(maxText)), r.Text(maxText), r.Text(maxText)
	c.ID, c.Detail = r.Text(maxText), r.Text(maxText)
	return c
}

// hashOf is a record's hash, after one.
func hashOf(r *Record, before Hash) Hash {
	return sha256.Sum256(append(appendContent(nil, r), before[:]...))
}

// Stored is a record with the hash that was stored with it.
type Stored struct {
	Record
	Hash Hash
}

// Head is the record's.
func (s *Stored) Head() Head { return Head{s.Number, s.Hash} }

var errRecord = errors.New("an audit record that cannot be")

// ReadStored takes the next record off the front of b. It shares b's memory.
func ReadStored(b []byte) (s Stored, rest []byte, err error) {
	r := field.Reader{B: b}
	n := r.U32()
	if n < minRecord-4 || n > 8*maxText {
		r.Fail(errRecord)
	}
	body := r.Take(int(n))
	if err := r.Err(); err != nil {
		return s, nil, fmt.Errorf("audit record: %w", err)
	}
	rest = r.B
	r = field.Reader{B: body[:len(body)-len(s.Hash)]}
	s.Record = readContent(&r)
	copy(s.Hash[:], body[len(body)-len(s.Hash):])
	if err := r.End(); err != nil {
		return s, nil, fmt.Errorf("audit record of %d bytes: %w", len(body), err)
	}
	return s, rest, nil
}

// AppendHead appends a head: number uvarint, hash 32.
func AppendHead(dst []byte, h Head) []byte {
	return append(binary.AppendUvarint(dst, h.Number), h.Hash[:]...)
}

// ReadHead reads it.
func ReadHead(r *field.Reader) (h Head) {
	h.Number = r.Uvarint()
	copy(h.Hash[:], r.Take(len(h.Hash)))
	return h
}

// AppendEvent appends a record that is not in a chain yet: whoever appends it to one numbers it.
func AppendEvent(dst []byte, r *Record) []byte { return field.AppendBytes(dst, appendContent(nil, r)) }

// ReadEvent reads it; it shares the reader's memory.
func ReadEvent(in *field.Reader) Record {
	r := field.Reader{B: in.Bytes(8 * maxText)}
	e := readContent(&r)
	in.Stop(r.End())
	return e
}

// With says in a context who asked for what is done with it, and when (an hlc timestamp): whoever
// changes replicated state for it passes that on.
func With(ctx context.Context, by By, at uint64) context.Context {
	return context.WithValue(ctx, asked{}, asked{by, at})
}

// Of is what With said; empty: nobody asked.
func Of(ctx context.Context) (by By, at uint64) {
	a, _ := ctx.Value(asked{}).(asked)
	return a.by, a.at
}

type asked struct {
	by By
	at uint64
}
