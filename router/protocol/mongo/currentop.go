package mongo

import (
	"context"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

var currentOpOptions = shapes{
	"allUsers": boolean | own, "localOps": boolean | own, "targetAllNodes": boolean | own,
	"idleConnections": boolean | own, "idleCursors": boolean | own, "idleSessions": boolean | own,
	"truncateOps": boolean | own, "backtrace": boolean | own,
}

// currentOpStage lists the operations, and what is idle on this node.
func (c *call) currentOpStage(ctx context.Context, options doc.Raw) ([]any, error) {
	if c.db != "admin" {
		return nil, refuse(codeInvalidNamespace, "$currentOp must be run against the 'admin' database with {aggregate: 1}")
	}
	f, err := fieldsOf("$currentOp", options, currentOpOptions)
	if err != nil {
		return nil, err
	}
	if f.flag("localOps") && f.flag("targetAllNodes") {
		return nil, refuse(codeFailedToParse, "$currentOp: localOps and targetAllNodes cannot both be true")
	}
	allUsers := f.flag("allUsers")
	if !f.has("allUsers") {
		allUsers = c.needs(api.RightMonitor|api.RightOperate, "") == nil
	}
	var owners sessionOwners
	if !allUsers && c.s.o.Logins.Needed() {
		owners = sessionOwners{c.conn.who.User}
	}
	all, err := c.operations(ctx, owners != nil, f.flag("localOps")) // it checks the permission for other users
	if err != nil {
		return nil, err
	}
	if f.flag("idleConnections") {
		all = append(all, c.s.idleConnections(owners)...)
	}
	if f.flag("idleCursors") {
		all = append(all, c.idleCursors(owners != nil)...)
	}
	if f.flag("idleSessions") || !f.has("idleSessions") {
		all = append(all, c.s.idleSessions(owners)...)
	}
	return all, nil
}

func (s *Server) idleConnections(owners sessionOwners) (out []any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		listed := c.listed.Load()
		if listed == nil || c.busy.Load() || !owners.has(listed.User) {
			continue
		}
		out = append(out, doc.Ordered{
			{Name: "type", Value: "op"}, {Name: "host", Value: s.nodeName()}, {Name: "appName", Value: listed.Program},
			{Name: "client", Value: c.at}, {Name: "active", Value: false},
		})
	}
	return out
}

// idleCursors lists this node's cursors, or with own those of the caller. A name does not identify the caller,
// because a cursor can outlive its user.
func (c *call) idleCursors(own bool) (out []any) {
	s := c.s
	s.cursors.mu.Lock()
	defer s.cursors.mu.Unlock()
	for id, cur := range s.cursors.all {
		if cur.busy && cur.ahead == nil || own && !c.scope.SameCredentials(cur.scope) {
			continue
		}
		out = append(out, doc.Ordered{
			{Name: "type", Value: "idleCursor"}, {Name: "host", Value: s.nodeName()}, {Name: "ns", Value: cur.ns},
			{Name: "cursor", Value: doc.D{"cursorId": doc.Long(id), "lastAccessDate": cur.used}},
		})
	}
	return out
}

func (s *Server) idleSessions(owners sessionOwners) (out []any) {
	for _, t := range owners.transactions(s.o.Engine) {
		if !t.IsIdle() {
			continue
		}
		parameters := doc.D{"txnNumber": doc.Long(t.ID.Number), "autocommit": false}
		open := doc.Long(time.Since(t.Began).Microseconds())
		out = append(out, doc.Ordered{
			{Name: "type", Value: "idleSession"}, {Name: "host", Value: s.nodeName()}, {Name: "active", Value: false},
			{Name: "lsid", Value: doc.D{"id": t.ID.Session}},
			{Name: "transaction", Value: doc.D{"parameters": parameters, "timeOpenMicros": open}},
		})
	}
	return out
}
