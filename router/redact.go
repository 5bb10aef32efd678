package router

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm"
)

// Shard groups do not know who asks, so their errors and statistics describe any document that they met.
// The gateway removes from them what its client may not read.

// hiddenDocument stands in errors for the ID of a document that the user may not read.
const hiddenDocument = "a document that the user may not read"

// redactReply removes IDs and values of unreadable documents from a response.
func (r *Router) redactReply(conn *wire.ConnInfo, req, reply api.Message) {
	name, _ := collectionOf(req)
	restricted := func() bool { return !slices.Contains(r.scopeOf(conn).readable(name), "") }
	switch m := reply.(type) {
	case *api.WriteReply:
		for i := range m.Results {
			if e := &m.Results[i].Error; *e != nil && (*e).Code == api.CodeDuplicateValue {
				*e = redactHolder(*e, r.scopeOf(conn).readable(name))
			}
		}
	case *api.IndexesReply:
		for i := range m.Indexes {
			r.redactReply(conn, req, &m.Indexes[i])
		}
	case *api.IndexInfo:
		if m.Failed != "" && restricted() {
			m.Failed = "a document violates the index; the details need the read permission on the whole collection"
		}
	case *api.FindPage:
		if restricted() {
			m.Cost = redactCost(m.Cost)
			for i, u := range m.Uses {
				for j, s := range u.Steps {
					u.Steps[j] = api.PlanStep{Depth: s.Depth, What: s.What, Index: s.Index}
				}
				m.Uses[i] = api.IndexUse{Group: u.Group, Index: u.Index, How: u.How, Found: u.Found, Steps: u.Steps}
			}
		}
	}
}

// redactCost removes the counters, which include the index entries and documents of others.
func redactCost(c api.Cost) api.Cost {
	return api.Cost{WaitMicros: c.WaitMicros, ReadVersion: c.ReadVersion}
}

// redactCommit removes the ID of an unreadable document from the error of a commit.
func redactCommit(s Scope, req *api.CommitRequest, e *api.Error) *api.Error {
	for i := range req.Collections {
		c := &req.Collections[i]
		about, ok := strings.CutPrefix(e.Message, c.Name+"/")
		if !ok {
			continue
		}
		if e.Code == api.CodeDuplicateValue {
			return redactHolder(e, s.readable(c.Name))
		}
		// A search of an index conflicts with any prepared write in its range.
		written := func(w api.WriteItem) bool { return strings.HasPrefix(about, showID(w.ID)+": ") }
		if e.Code == api.CodeTxnConflict && len(c.Searches) > 0 && !beginsWithOne(about, s.readable(c.Name)) && !slices.ContainsFunc(c.Writes, written) {
			return refuse(e.Code, "%s: another transaction writes in an index range that this one searched (run the transaction again)", c.Name)
		}
	}
	return e
}

// redactHolder removes from a duplicate key error (heldBy) the ID of the other document, unless it begins
// with a readable prefix.
func redactHolder(e *api.Error, readable []string) *api.Error {
	const by = " is held by "
	at := strings.LastIndex(e.Message, by)
	if at < 0 || beginsWithOne(e.Message[at+len(by):], readable) {
		return e
	}
	redacted := *e
	redacted.Message = e.Message[:at+len(by)] + hiddenDocument
	if index := strings.LastIndex(e.Message, " (unique index "); index > at {
		redacted.Message += e.Message[index:]
	}
	return &redacted
}

// redactToken returns a resume token that names no document outside the prefixes, which are in order.
func redactToken(token []byte, prefixes []string) []byte {
	head, position := splitToken(token)
	p, e := decodePlace(position)
	if e != nil || p.ID == "" || beginsWithOne(p.ID, prefixes) {
		return token
	}
	return slices.Concat(head, encodePlace(skipUnreadable(p, prefixes)))
}

// skipUnreadable moves the position of an unreadable document forward, to just before the next readable ID.
func skipUnreadable(p fsm.ChangePosition, prefixes []string) fsm.ChangePosition {
	next, _ := slices.BinarySearch(prefixes, p.ID)
	if next == len(prefixes) {
		p.Collection, p.ID = p.Collection+1, ""
		return p
	}
	last, size := utf8.DecodeLastRuneInString(prefixes[next])
	if p.ID = prefixes[next][:len(prefixes[next])-size]; last == 0 {
		return p
	}
	for last--; !utf8.ValidRune(last); last-- { // surrogates
	}
	p.ID += string(last)
	p.ID += strings.Repeat(string(unicode.MaxRune), min(8, (api.MaxIDBytes-len(p.ID))/utf8.UTFMax))
	return p
}
