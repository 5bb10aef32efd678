package replay

import (
	"bytes"
	"fmt"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// reply is an answer, of whatever kind, in the one form in which answers are compared.
type reply struct {
	code   api.Code
	items  []item // documents, or results of writes
	value  string // what is no document: a number, or values as JSON
	time   uint64 // of the snapshot or the commit
	cursor []byte // there is more behind it
}

// item is a document in an answer, or what became of a write.
type item struct {
	id      string
	code    api.Code
	version uint64
	time    uint64 // of its last change
	body    []byte
}

func codeOf(e *api.Error) api.Code {
	if e == nil {
		return api.CodeOK
	}
	return e.Code
}

func itemOf(d *api.Document) item { return item{d.ID, api.CodeOK, d.Version, d.UpdatedAt, d.Body} }

// replyOf reads the frames of an answer to a request.
func replyOf(kind api.Kind, request api.Message, code api.Code, frames [][]byte) (*reply, error) {
	r := &reply{code: code}
	if code != api.CodeOK {
		return r, nil
	}
	for _, body := range frames {
		_, frame := messagesOf(kind)
		if frame == nil {
			break
		}
		if err := api.Decode(body, frame); err != nil {
			return nil, err
		}
		r.add(request, frame)
	}
	return r, nil
}

// add takes in one frame of the answer to a request.
func (r *reply) add(request, frame api.Message) {
	switch m := frame.(type) {
	case *api.WriteReply:
		q := request.(*api.WriteRequest)
		for i := range m.Results {
			w := &m.Results[i]
			one := item{code: codeOf(w.Error), version: w.Version, time: w.Time, body: w.Doc}
			if i < len(q.Items) {
				one.id = q.Items[i].ID
			}
			r.items = append(r.items, one)
		}
	case *api.GetReply:
		q := request.(*api.GetRequest)
		for i := range m.Results {
			one := itemOf(&m.Results[i].Doc)
			if one.code = codeOf(m.Results[i].Error); one.id == "" && i < len(q.IDs) {
				one.id = q.IDs[i]
			}
			r.items = append(r.items, one)
		}
	case *api.LockReply:
		one := itemOf(&m.Result.Doc)
		one.code, one.id = codeOf(m.Result.Error), request.(*api.LockRequest).Document
		r.items = append(r.items, one)
	case *api.ScanPage:
		r.documents(m.Docs)
		r.time, r.cursor = m.Time, m.Cursor
	case *api.FindPage:
		r.documents(m.Docs)
		r.time, r.cursor = m.Time, m.Cursor
		r.value += fmt.Sprint(m.Count)
		if len(m.Values) > 0 {
			r.value += " " + doc.Raw(m.Values).String()
		}
	case *api.HistoryReply:
		r.documents(m.Versions)
	case *api.CountReply:
		r.value = fmt.Sprint(m.Count)
	case *api.AggregatePage:
		for it := doc.Raw(m.Results).Iter(); it.Next(); {
			r.items = append(r.items, item{id: fmt.Sprint("result ", len(r.items)+1), body: it.Value()})
		}
		r.time = max(r.time, m.Time)
	case *api.EvaluateReply:
		r.items = append(r.items, item{id: request.(*api.EvaluateRequest).Document.ID, body: m.Body})
	case *api.CommitReply:
		r.time = m.Time
	}
}

func (r *reply) documents(all []api.Document) {
	for i := range all {
		r.items = append(r.items, itemOf(&all[i]))
	}
}

// difference says how an answer differs from the recorded one; empty: not at all. Times are
// different in every cluster, and how much comes in one answer is the server's choice.
func difference(old, now *reply) string {
	if old.code != now.code {
		return fmt.Sprintf("%s, and now %s", codeText(old.code), codeText(now.code))
	}
	part := len(old.cursor) > 0 || len(now.cursor) > 0
	if old.value != now.value && !part {
		return fmt.Sprintf("%s, and now %s", short(old.value), short(now.value))
	}
	for i := range min(len(old.items), len(now.items)) {
		a, b := &old.items[i], &now.items[i]
		name := doc.FormatID(a.id)
		switch {
		case a.id != b.id:
			return fmt.Sprintf("document %d is %s, and now %s", i+1, name, doc.FormatID(b.id))
		case a.code != b.code:
			return fmt.Sprintf("%s: %s, and now %s", name, codeText(a.code), codeText(b.code))
		case a.version != b.version:
			return fmt.Sprintf("%s: version %d, and now %d", name, a.version, b.version)
		case !sameBody(a.body, b.body):
			return fmt.Sprintf("%s: %s, and now %s", name, short(doc.Raw(a.body).String()), short(doc.Raw(b.body).String()))
		}
	}
	if len(old.items) != len(now.items) && !part {
		return fmt.Sprintf("%d documents, and now %d", len(old.items), len(now.items))
	}
	return ""
}

func codeText(c api.Code) string {
	if c == api.CodeOK {
		return "done"
	}
	return c.String()
}

func short(s string) string {
	const most = 100
	if r := []rune(s); len(r) > most {
		return string(r[:most]) + "…"
	}
	return s
}

// sameBody compares two values without the times that the cluster gives to documents: a projection
// or a pipeline may show them.
func sameBody(a, b []byte) bool {
	if bytes.Equal(a, b) {
		return true
	}
	x, y := doc.Raw(a), doc.Raw(b)
	if len(a) == 0 || len(b) == 0 || x.Kind() != y.Kind() || x.Len() != y.Len() {
		return false
	}
	if x.Kind() != doc.KindMap && x.Kind() != doc.KindArray {
		return false
	}
	i, j := x.Iter(), y.Iter()
	for i.Next() && j.Next() {
		name := string(i.Key())
		if name != string(j.Key()) {
			return false
		}
		if name != "_createdAt" && name != "_updatedAt" && !sameBody(i.Value(), j.Value()) {
			return false
		}
	}
	return true
}
