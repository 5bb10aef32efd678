package mongo

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router"
)

// changing has the commands that change something, and the right that they need on their collection.
// Whoever lacks it is refused at once, also where nothing would change. What a command does is judged
// again, as the user's, by the nodes that do it.
var changing = map[string]api.Rights{
	"insert": api.RightWrite, "update": api.RightWrite, "delete": api.RightWrite, "findAndModify": api.RightWrite, "findandmodify": api.RightWrite,
	"collMod": api.RightManage, "createIndexes": api.RightManage, "dropIndexes": api.RightManage, "deleteIndexes": api.RightManage, "drop": api.RightManage,
	"convertToCapped": api.RightManage, "createSearchIndexes": api.RightManage, "updateSearchIndex": api.RightManage, "dropSearchIndex": api.RightManage,
	"cloneCollectionAsCapped": api.RightRead, // the right to create the copy is checked later
}

// watching has the commands that tell of the server, and need the right to monitor or operate it.
var watching = map[string]bool{
	"serverStatus": true, "hostInfo": true, "getCmdLineOpts": true, "getLog": true, "getParameter": true, "replSetGetStatus": true, "replSetGetConfig": true,
	"listShards": true, "balancerStatus": true, "top": true, "getDiagnosticData": true, "checkMetadataConsistency": true,
}

// strangers has the commands of clients that have not logged in, or whose login has ended. Those on cursors
// and sessions find only the caller's own.
var strangers = map[string]bool{
	"hello": true, "isMaster": true, "ismaster": true, "ping": true, "buildInfo": true, "buildinfo": true, "whatsmyuri": true, "connectionStatus": true,
	"saslStart": true, "saslContinue": true, "authenticate": true, "logout": true,
	"startSession": true, "refreshSessions": true, "endSessions": true, "killSessions": true, "killCursors": true,
}

// isLimited reports whether a command counts against its user's limits. Those that keep a connection working
// or release resources do not.
func isLimited(name string) bool {
	return !strangers[name] && name != "commitTransaction" && name != "abortTransaction"
}

// permit refuses a command that its caller may not send: one that changes something or tells of the
// server, and almost every command of somebody who is not logged in.
func (c *call) permit(name string) error {
	l, who := c.s.o.Logins, &c.conn.who
	c.scope = l.Scope(who)
	switch {
	case !l.Needed() || strangers[name]:
		return nil
	case who.User == "":
		return refuse(codeUnauthorized, "Command %s requires authentication", name)
	case !l.Valid(who):
		return refuse(codeReauthenticate, "the login of user %q is no longer valid: its token has expired, or the user or password has changed (authenticate again)", who.User)
	case watching[name]:
		return c.needs(api.RightMonitor|api.RightOperate, "")
	}
	right, known := changing[name]
	if !known {
		return nil
	}
	on, err := c.target()
	if err != nil {
		return nil // a name that cannot be is refused in words
	}
	if name == "insert" && c.scope.MayInsert(on) {
		return nil
	}
	return c.needs(right, on)
}

// needs refuses the command if its caller has none of some rights on a collection; empty: on the cluster.
func (c *call) needs(rights api.Rights, on string) error {
	if c.s.o.Logins.May(&c.conn.who, rights, on) {
		return nil
	}
	return refuse(codeUnauthorized, "%s", c.scope.Denial(rights, on).Message)
}

// mayDeliver denies a batch of a cursor whose user has lost a read permission since the cursor was opened.
// A token that expires during a command does not end it.
func (c *call) mayDeliver(cur *cursor) error {
	who := c.conn.who.Unexpiring()
	now := c.s.o.Logins.Scope(&who)
	for _, on := range cur.reads {
		covers := now.Covers
		if cur.stream != nil { // it reads under the new rules; see refresh
			covers = now.Permits
		}
		if e := covers(cur.scope, on); e != nil {
			return refuse(codes[e.Code].code, "%s", e.Message)
		}
	}
	return nil
}

// refresh checks what a cursor has read ahead against erasures, and against the present lookups of access policies. A
// change stream reads it again instead, also after a change of the rules.
func (c *call) refresh(ctx context.Context, cur *cursor) error {
	now := c.s.o.Engine.Opts.Placement.View()
	if cur.tail != nil && len(cur.tail.docs) == 0 && len(cur.waiting) == 0 {
		cur.catalog = now
		return nil
	}
	if cur.stream == nil {
		if err := cur.checkErasures(now); err != nil {
			return err
		}
		return router.AsError(c.s.o.Engine.Reads.CheckLookups(ctx, cur.lookups))
	}
	outdated := slices.ContainsFunc(cur.reads, func(on string) bool { return c.scope.Covers(cur.scope, on) != nil })
	if !outdated && cur.holdsEvents() {
		outdated = c.s.o.Engine.Reads.CheckLookups(ctx, cur.lookups) != nil
	}
	if outdated {
		cur.rewindStream()
	}
	if !cur.holdsEvents() {
		cur.lookups.Clear()
	}
	cur.scope = c.scope
	return nil
}

// checkErasures ends a cursor that may hold documents which were erased after it read them.
func (c *cursor) checkErasures(now *placement.View) error {
	for _, name := range c.reads {
		before, existed := c.catalog.Collection(name)
		if !existed {
			continue
		}
		after, exists := now.CollectionByID(before.ID)
		if exists && after.ErasedAt != before.ErasedAt {
			return refuse(api.MongoQueryKilled, "%s: documents were erased while the cursor was open (run the query again)", name)
		}
	}
	return nil
}

// usesLookups reports whether the user's rules in a collection that the command reads have lookups.
func (c *call) usesLookups() bool {
	return slices.ContainsFunc(c.reads, func(name string) bool { return c.scope.Rules(name).ReadsLookups() })
}

// auditDenial records a command or one of its statements in the audit log, if it was denied.
func (c *call) auditDenial(err error) {
	e, ok := err.(*Error)
	if !ok || e == nil || e.Code != codeUnauthorized && e.Code != codeReauthenticate || !c.s.o.Logins.Needed() {
		return
	}
	if c.s.o.Engine.Auth.RecordedAsWrite(e.Text) {
		return
	}
	rec := audit.Record{Action: c.of, Code: api.CodeNotAllowed, Detail: e.Text}
	if e.Code == codeReauthenticate || c.conn.who.User == "" {
		rec.Code = api.CodeNotLoggedIn
	}
	rec.Collection, _ = c.target() // some commands have none
	c.s.o.Logins.Denied(c.conn.who.User, c.conn.at, "mongodb", rec)
}
