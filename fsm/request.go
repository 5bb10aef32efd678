package fsm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/field"
	"github.com/impossibledb/idb/txn"
	"github.com/impossibledb/idb/txn/hlc"
)

// Request is a single-document write that runs as a transaction, because it affects more than the document, such as
// its unique index entries. The coordinator partition is the document's partition, and the write is the first one of
// its part.
//
// Each attempt of the request may use a new transaction ID, so those IDs cannot deduplicate it. The coordinator
// partition therefore stores the result under the request ID, as for a Write, in the entry that commits. It aborts
// any later attempt, and returns the stored result. A conflict stores no result, so that the request can be retried.
//
//	| time u64 | random 16 | flags u8 | if rejected: code, version uvarint, detail length uvarint, detail |
type Request struct {
	ID      api.RequestID
	KeepDoc bool // the result includes the document
	// Rejected is the result to store if the transaction's reads are still valid. Such a transaction writes nothing.
	Refused *Refused
}

// RejectedWrite is the reason for which a write is permanently rejected.
type Refused struct {
	Code    api.Code
	Version uint64 // the document's current version, where relevant
	Detail  string // at most 255 bytes are stored
}

const (
	requestKeepDoc = 1 << 0
	requestRefused = 1 << 1
)

func (q *Request) encodedLen() int {
	n := 8 + 16 + 1
	if q.Refused != nil {
		n += 3 + 10 + 2 + len(q.Refused.Detail)
	}
	return n
}

func (q *Request) append(dst []byte) []byte {
	dst = txn.AppendID(dst, txn.ID(q.ID))
	var flags byte
	if q.KeepDoc {
		flags |= requestKeepDoc
	}
	if q.Refused == nil {
		return append(dst, flags)
	}
	dst = append(dst, flags|requestRefused)
	dst = binary.AppendUvarint(dst, uint64(q.Refused.Code))
	dst = binary.AppendUvarint(dst, q.Refused.Version)
	return field.AppendBytes(dst, q.Refused.Detail)
}

func readRequest(r *txn.Reader) *Request {
	q := &Request{ID: api.RequestID(r.ID())}
	flags := r.U8()
	if flags&^(requestKeepDoc|requestRefused) != 0 {
		r.Fail(fmt.Errorf("a request with flags %#x", flags))
	}
	q.KeepDoc = flags&requestKeepDoc != 0
	if flags&requestRefused != 0 {
		code := r.Uvarint()
		if code == 0 || code > 1<<16-1 {
			r.Fail(fmt.Errorf("a refusal with code %d", code))
		}
		q.Refused = &Refused{Code: api.Code(code), Version: r.Uvarint(), Detail: r.Text(maxAnswerDetail)}
	}
	return q
}

// checkRequest returns an error if the transaction's parts are inconsistent with its request.
func (t *Txn) checkRequest() error {
	q := t.Request
	if q == nil && t.isBulk() {
		return t.Decide.Bulk.check()
	}
	if q == nil {
		return nil
	}
	var home *txn.Part
	writes := 0
	switch {
	case t.Decide != nil:
		home, writes = &t.Decide.Part, 1
	case t.Commit != nil:
		if i := slices.IndexFunc(t.Commit.Parts, t.atHome); i >= 0 {
			home = &t.Commit.Parts[i].Part
		}
		for i := range t.Commit.Parts {
			writes += len(t.Commit.Parts[i].Part.Writes)
		}
	}
	switch {
	case home == nil:
		return errors.New("a request without a home")
	case q.Refused != nil && writes > 0:
		return errors.New("a refusal that writes")
	case q.Refused != nil && (q.Refused.Code == api.CodeOK || len(q.Refused.Detail) > maxAnswerDetail):
		return fmt.Errorf("a refusal with code %d and %d bytes of detail", q.Refused.Code, len(q.Refused.Detail))
	case q.Refused == nil && len(home.Writes) == 0:
		return errors.New("a request that writes no document")
	}
	return nil
}

func (t *Txn) atHome(p PartitionPart) bool { return p.Partition == t.Partition }

// knownRequest returns the stored result of a transaction's request, or nil.
func (a *applier) knownRequest(t *Txn) ([]byte, error) {
	if t.Request == nil {
		return nil, nil
	}
	answer, found, err := a.firstAnswer(t.Partition, &t.Request.ID, ofRequest)
	if err != nil || !found {
		return nil, err
	}
	return bytes.Clone(answer), nil
}

// expiredRequest reports whether the transaction has a request whose ID is below the request horizon.
func (a *applier) expiredRequest(t *Txn) bool {
	return t.Request != nil && a.expired(txn.ID(t.Request.ID))
}

// recordWrite stores the result of a committed request, and returns it in encoded form.
func (a *applier) recordWrite(t *Txn, n *txn.Intent, c hlc.Timestamp) ([]byte, error) {
	r := Result{Wire: api.WriteResult{Version: n.Version, Time: uint64(c), CreatedAt: uint64(n.Created), Created: n.Created == 0 && !n.Deleted}}
	if n.Created == 0 {
		r.Wire.CreatedAt = uint64(c)
	}
	if !n.Deleted {
		r.Wire.Doc = n.Body
	}
	return a.recordAnswer(t, &r)
}

// recordRejection stores the rejection of a request, and returns it in encoded form.
func (a *applier) recordRefusal(t *Txn) ([]byte, error) {
	no := t.Request.Refused
	return a.recordAnswer(t, &Result{Wire: api.WriteResult{Error: &api.Error{Code: no.Code, Version: no.Version}}, Detail: strings.Clone(no.Detail)})
}

func (a *applier) recordAnswer(t *Txn, r *Result) ([]byte, error) {
	return appendAnswer(nil, r, t.Request.KeepDoc), a.remember(&t.Request.ID, t.Partition, r, t.Request.KeepDoc)
}

// RequestResult decodes the result of a transaction's request from txn.Answer.Write. It copies Duplicate from the
// response.
func RequestAnswer(a *txn.Answer) (Result, error) {
	var r Result
	if err := decodeAnswer(a.Write, &r); err != nil {
		return r, err
	}
	r.Wire.Duplicate = a.Duplicate
	return r, nil
}

// Evaluate applies a write to a document with this version and body, which exists if live is set. It returns the new
// body, nil for a delete, or the rejection. A restore is evaluated as a put of the restored body. lim.Form is that of
// the cluster level that the caller knows. If the body has a later form, that form is already in force, and is used.
func Evaluate(w *api.WriteItem, live bool, version uint64, body []byte, now hlc.Timestamp, lim doc.Limits) ([]byte, *Refused) {
	if no := conditions(w, live, version); no != nil {
		return nil, no.exported()
	}
	switch w.Op {
	case api.OpDelete:
		return nil, nil
	case api.OpUpdate, api.OpUpsert:
		if !live {
			body = nil
		}
		if lim.Form == doc.Form1 && body != nil && !isForm1(body) {
			lim.Form, lim.MaxDepth = doc.Form2, doc.Form2.MaxDepth()
		}
		changed, no := evaluate(body, w.Body, now, lim)
		if no != nil {
			return nil, no.exported()
		}
		body = changed
	default:
		body = w.Body
	}
	if no := oversize(body, lim.MaxBytes); no != nil {
		return nil, no.exported()
	}
	return body, nil
}

// CheckConditions returns why a write's conditions do not hold for a document, or nil.
func CheckConditions(w *api.WriteItem, live bool, version uint64) *Refused {
	if no := conditions(w, live, version); no != nil {
		return no.exported()
	}
	return nil
}

// isForm1 reports whether a stored body is valid at cluster level 1.
func isForm1(body []byte) bool {
	return doc.CheckBody(body, doc.Limits{MaxBytes: api.MaxDocumentBytes}) == nil
}

func (no *refusal) exported() *Refused {
	return &Refused{Code: no.code, Version: no.version, Detail: KeptDetail(no.detail)}
}
