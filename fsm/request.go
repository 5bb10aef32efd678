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
	Rejected *RejectedWrite
}

// RejectedWrite is the reason for which a write is permanently rejected.
type RejectedWrite struct {
	Code    api.Code
	Version uint64 // the document's current version, where relevant
	Detail  string // at most 255 bytes are stored
}

const (
	requestKeepDoc  = 1 << 0
	requestRejected = 1 << 1
)

func (q *Request) encodedLen() int {
	n := 8 + 16 + 1
	if q.Rejected != nil {
		n += 3 + 10 + 2 + len(q.Rejected.Detail)
	}
	return n
}

func (q *Request) append(dst []byte) []byte {
	dst = txn.AppendID(dst, txn.ID(q.ID))
	var flags byte
	if q.KeepDoc {
		flags |= requestKeepDoc
	}
	if q.Rejected == nil {
		return append(dst, flags)
	}
	dst = append(dst, flags|requestRejected)
	dst = binary.AppendUvarint(dst, uint64(q.Rejected.Code))
	dst = binary.AppendUvarint(dst, q.Rejected.Version)
	return field.AppendBytes(dst, q.Rejected.Detail)
}

func readRequest(r *txn.Reader) *Request {
	q := &Request{ID: api.RequestID(r.ID())}
	flags := r.U8()
	if flags&^(requestKeepDoc|requestRejected) != 0 {
		r.Fail(fmt.Errorf("a request with flags %#x", flags))
	}
	q.KeepDoc = flags&requestKeepDoc != 0
	if flags&requestRejected != 0 {
		code := r.Uvarint()
		if code == 0 || code > 1<<16-1 {
			r.Fail(fmt.Errorf("a refusal with code %d", code))
		}
		q.Rejected = &RejectedWrite{Code: api.Code(code), Version: r.Uvarint(), Detail: r.Text(maxResultDetail)}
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
	var coordinator *txn.Part
	writes := 0
	switch {
	case t.Decide != nil:
		coordinator, writes = &t.Decide.Part, 1
	case t.Commit != nil:
		if i := slices.IndexFunc(t.Commit.Parts, t.isCoordinatorPart); i >= 0 {
			coordinator = &t.Commit.Parts[i].Part
		}
		for i := range t.Commit.Parts {
			writes += len(t.Commit.Parts[i].Part.Writes)
		}
	}
	switch {
	case coordinator == nil:
		return errors.New("a request without a home")
	case q.Rejected != nil && writes > 0:
		return errors.New("a refusal that writes")
	case q.Rejected != nil && (q.Rejected.Code == api.CodeOK || len(q.Rejected.Detail) > maxResultDetail):
		return fmt.Errorf("a refusal with code %d and %d bytes of detail", q.Rejected.Code, len(q.Rejected.Detail))
	case q.Rejected == nil && len(coordinator.Writes) == 0:
		return errors.New("a request that writes no document")
	}
	return nil
}

func (t *Txn) isCoordinatorPart(p PartitionPart) bool { return p.Partition == t.Partition }

// knownRequest returns the stored result of a transaction's request, or nil.
func (a *applier) knownRequest(t *Txn) ([]byte, error) {
	if t.Request == nil {
		return nil, nil
	}
	result, found, err := a.findResult(t.Partition, &t.Request.ID, ofRequest)
	if err != nil || !found {
		return nil, err
	}
	return bytes.Clone(result), nil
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
	return a.recordResult(t, &r)
}

// recordRejection stores the rejection of a request, and returns it in encoded form.
func (a *applier) recordRejection(t *Txn) ([]byte, error) {
	no := t.Request.Rejected
	return a.recordResult(t, &Result{Wire: api.WriteResult{Error: &api.Error{Code: no.Code, Version: no.Version}}, Detail: strings.Clone(no.Detail)})
}

func (a *applier) recordResult(t *Txn, r *Result) ([]byte, error) {
	return appendResult(nil, r, t.Request.KeepDoc), a.storeResult(&t.Request.ID, t.Partition, r, t.Request.KeepDoc)
}

// RequestResult decodes the result of a transaction's request from txn.Response.Write. It copies Duplicate from the
// response.
func RequestResult(a *txn.Response) (Result, error) {
	var r Result
	if err := decodeResult(a.Write, &r); err != nil {
		return r, err
	}
	r.Wire.Duplicate = a.Duplicate
	return r, nil
}

// Evaluate applies a write to a document with this version and body, which exists if live is set. It returns the new
// body, nil for a delete, or the rejection. A restore is evaluated as a put of the restored body. lim.Form is that of
// the cluster level that the caller knows. If the body has a later form, that form is already in force, and is used.
func Evaluate(w *api.WriteItem, live bool, version uint64, body []byte, now hlc.Timestamp, lim doc.Limits) ([]byte, *RejectedWrite) {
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
func CheckConditions(w *api.WriteItem, live bool, version uint64) *RejectedWrite {
	if no := conditions(w, live, version); no != nil {
		return no.exported()
	}
	return nil
}

// isForm1 reports whether a stored body is valid at cluster level 1.
func isForm1(body []byte) bool {
	return doc.CheckBody(body, doc.Limits{MaxBytes: api.MaxDocumentBytes}) == nil
}

func (no *writeRejection) exported() *RejectedWrite {
	return &RejectedWrite{Code: no.code, Version: no.version, Detail: TruncateDetail(no.detail)}
}
