package api

import (
	"errors"
	"fmt"

	"github.com/impossibledb/idb/client/doc"
)

// Protocol 1 has documents of doc.Form1 and IDs that are strings. This file makes
// everything else fit, where an answer leaves for a client of protocol 1 and where
// a request leaves for a server of it: fields are sorted, and what protocol 1 has
// no form for is refused with advice. What such a client or server sends is fit
// for everybody.

// FitReply1 changes an answer to what a client of protocol 1 can read, or says why
// there is none. The request's kind and body tell which document it is about.
func FitReply1(m Message, kind Kind, request []byte) *Error {
	req := &asked{kind, request}
	switch m := m.(type) {
	case *GetReply:
		for i := range m.Results {
			fitResult1(&m.Results[i], req)
		}
	case *LockReply:
		fitResult1(&m.Result, req)
	case *ScanPage:
		return fitDocuments1(m.Docs, req)
	case *FindPage:
		return fitDocuments1(m.Docs, req)
	case *ChangesPage:
		return fitDocuments1(m.Docs, req)
	case *HistoryReply:
		return fitDocuments1(m.Versions, req)
	case *EvaluateReply:
		var sent EvaluateRequest
		if why := fitBody1(&m.Body); why != "" && sent.decodeFrom(req.body) == nil {
			return unfit1(sent.Document.ID, req, why)
		}
	case *WriteReply:
		for i := range m.Results {
			r := &m.Results[i]
			why := fitBody1(&r.Doc)
			if why == "" {
				continue
			}
			id := ""
			var sent WriteRequest
			if sent.decodeFrom(req.body) == nil && i < len(sent.Items) {
				id = sent.Items[i].ID
			}
			// The write was done: of the codes only this one does not deny it.
			e := unfit1(id, req, "the write was done, but it cannot answer with the document: "+why)
			e.Code, e.Version = CodeInternal, r.Version
			*r = WriteResult{Error: e}
		}
	case *TxnList: // for people
		for i := range m.Waits {
			m.Waits[i].Document = printed1(m.Waits[i].Document)
		}
		for i := range m.Txns {
			for _, part := range m.Txns[i].Parts {
				for k := range part.Documents {
					d := &part.Documents[k]
					d.ID, d.From, d.To = printed1(d.ID), printed1(d.From), printed1(d.To)
				}
			}
		}
	}
	return nil
}

// printed1 is an ID for clients that print it as it is.
func printed1(id string) string {
	if doc.IsTypedID(id) {
		return doc.FormatID(id)
	}
	return id
}

// asked is the request that an answer is for.
type asked struct {
	kind Kind
	body []byte
}

func fitResult1(r *GetResult, req *asked) {
	if r.Error != nil {
		return
	}
	if why := fitDocument1(&r.Doc); why != "" {
		*r = GetResult{Error: unfit1(r.Doc.ID, req, why)}
	}
}

func fitDocuments1(docs []Document, req *asked) *Error {
	for i := range docs {
		if why := fitDocument1(&docs[i]); why != "" {
			return unfit1(docs[i].ID, req, why)
		}
	}
	return nil
}

// fitDocument1 says why a document has no form in protocol 1; "": it has one now.
func fitDocument1(d *Document) string {
	if why := checkID1(d.ID); why != "" {
		return why
	}
	return fitBody1(&d.Body)
}

func checkID1(id string) string {
	if !doc.IsTypedID(id) {
		return ""
	}
	v, _ := doc.IDValue(id)
	return "its ID is " + v.Kind().Phrase() + ", which has no form in protocol 1"
}

func fitBody1(body *[]byte) string {
	if len(*body) == 0 {
		return ""
	}
	fits, err := doc.BodyToForm1(*body)
	switch {
	case err == nil:
		*body = fits
	case errors.Is(err, doc.ErrForm):
		return err.Error()
	case errors.Is(err, doc.ErrTooDeep):
		return fmt.Sprintf("it is nested deeper than %d arrays and maps, the most in protocol 1", doc.Form1.MaxDepth())
	}
	return "" // broken bytes are for their reader to refuse
}

// unfit1 refuses to answer with a document.
func unfit1(id string, req *asked, why string) *Error {
	collection := ""
	if r := newReader(req.body); req.kind == KindLock {
		var sent LockRequest
		sent.decode(&r)
		collection, id = sent.Collection, sent.Document
	} else {
		r.open()
		collection = r.string() // every other request begins with it
	}
	return Refuse(CodeUnsupported, "%s/%s: %s, which this client speaks (update the client: one that speaks protocol 2 reads it)", collection, doc.FormatID(id), why)
}

// FitRequest1 gives a request as a server of protocol 1 can read it, or refuses it
// in the server's place; nil and nil: it fits as it is. The request is m, or body if
// m is nil. The refusal says nothing of earlier attempts, which may have reached a
// server of protocol 2: its code is no decisive one.
func FitRequest1(kind Kind, body []byte, m Message) (Message, *Error) {
	var fits Message
	switch kind {
	case KindWrite:
		fits = new(WriteRequest)
	case KindGet:
		fits = new(GetRequest)
	case KindHistory:
		fits = new(HistoryRequest)
	case KindCommit:
		fits = new(CommitRequest)
	case KindLock:
		fits = new(LockRequest)
	case KindEvaluate:
		fits = new(EvaluateRequest)
	default:
		return nil, nil
	}
	if m != nil {
		body = Append(nil, m)
	}
	if fits.decodeFrom(body) != nil {
		return nil, nil // for the server to refuse
	}

	var refusal *Error
	check := func(collection, id, why string) {
		if why != "" && refusal == nil {
			refusal = Refuse(CodeBadVersion, "%s/%s: %s, which this server speaks (update the servers: those that speak protocol 2 know it)", collection, doc.FormatID(id), why)
		}
	}
	writes := func(collection string, items []WriteItem) {
		for i := range items {
			check(collection, items[i].ID, checkID1(items[i].ID))
			check(collection, items[i].ID, fitBody1(&items[i].Body))
		}
	}
	switch m := fits.(type) {
	case *WriteRequest:
		writes(m.Collection, m.Items)
	case *GetRequest:
		for _, id := range m.IDs {
			check(m.Collection, id, checkID1(id))
		}
	case *HistoryRequest:
		check(m.Collection, m.ID, checkID1(m.ID))
	case *CommitRequest:
		for i := range m.Collections {
			c := &m.Collections[i]
			for _, r := range c.Reads {
				check(c.Name, r.ID, checkID1(r.ID))
			}
			for _, r := range c.Ranges {
				check(c.Name, r.From, checkID1(r.From))
				check(c.Name, r.To, checkID1(r.To))
			}
			writes(c.Name, c.Writes)
		}
	case *LockRequest:
		check(m.Collection, m.Document, checkID1(m.Document))
	case *EvaluateRequest:
		check(m.Collection, m.Document.ID, fitDocument1(&m.Document))
		writes(m.Collection, m.Items)
	}
	return fits, refusal
}
