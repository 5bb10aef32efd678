package mongo

import (
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/router/engine/auth"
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
	"listShards": true, "balancerStatus": true,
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
	return c.needs(right, on)
}

// needs refuses the command if its caller has none of some rights on a collection; empty: on the cluster.
func (c *call) needs(rights api.Rights, on string) error {
	if c.s.o.Logins.May(&c.conn.who, rights, on) {
		return nil
	}
	return refuse(codeUnauthorized, "%s", auth.Denial(c.conn.who.User, rights, on).Message)
}

// mayDeliver denies a batch of a cursor whose user has lost a read permission since the cursor was opened.
// A token that expires during a command does not end it.
func (c *call) mayDeliver(cur *cursor) error {
	who := c.conn.who.Unexpiring()
	now := c.s.o.Logins.Scope(&who)
	for _, on := range cur.reads {
		if e := now.Covers(cur.scope, on); e != nil {
			return refuse(codes[e.Code].code, "%s", e.Message)
		}
	}
	return nil
}

// auditDenial records a command or one of its statements in the audit log, if it was denied.
func (c *call) auditDenial(err error) {
	e, ok := err.(*Error)
	if !ok || e == nil || e.Code != codeUnauthorized && e.Code != codeReauthenticate || !c.s.o.Logins.Needed() {
		return
	}
	rec := audit.Record{Action: c.of, Code: api.CodeNotAllowed, Detail: e.Text}
	if e.Code == codeReauthenticate || c.conn.who.User == "" {
		rec.Code = api.CodeNotLoggedIn
	}
	rec.Collection, _ = c.target() // some commands have none
	c.s.o.Logins.Denied(c.conn.who.User, c.conn.at, "mongodb", rec)
}
