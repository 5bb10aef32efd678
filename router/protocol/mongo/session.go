package mongo

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/hlc"
)

// session is what a command says of its session.
type session struct {
	id      doc.Raw
	key     string // engine.SessionKey; empty: the command has none
	number  int64  // of the transaction, or of the write
	noToken bool   // the driver sends no recovery token, as to a replica set
	repeats bool   // the driver repeats the write if its answer is lost
	txn     *engine.Interactive
	failed  bool          // a statement of the transaction has failed, which ends it
	written hlc.Timestamp // of the command's last commit; 0: it has changed nothing
}

// sessionMinutes is how long drivers keep a session that they do not use.
const sessionMinutes = 30

func (s *session) operation() engine.OperationID {
	return engine.OperationID{Session: s.id, Key: s.key, Number: s.number, NoToken: s.noToken}
}

// repeatable are the writes that drivers repeat.
var repeatable = map[string]bool{"insert": true, "update": true, "delete": true, "findAndModify": true, "findandmodify": true, "bulkWrite": true}

// readSession reads the session's fields. Transactions are joined later.
func (c *call) readSession(name string) error {
	lsid := c.get("lsid")
	numbered, inTxn := c.has("txnNumber"), c.has("autocommit")
	switch {
	case lsid == nil && numbered:
		return refuse(codeInvalidOptions, "Transaction number requires a session ID to also be specified")
	case inTxn && !numbered:
		return refuse(codeInvalidOptions, "'autocommit' field requires a transaction number to also be specified")
	case inTxn && c.flag("autocommit"):
		return refuse(codeInvalidOptions, "Specifying autocommit=true is not allowed.")
	case c.has("startTransaction") && !inTxn:
		return refuse(codeInvalidOptions, "'startTransaction' field requires 'autocommit' field to also be specified")
	case c.has("startTransaction") && !c.flag("startTransaction"):
		return refuse(codeInvalidOptions, "Specifying startTransaction=false is not allowed.")
	case lsid == nil:
		return nil
	}
	id, ok := doc.Field(lsid, "id")
	if !ok {
		return refuse(codeMissingField, "BSON field 'OperationSessionInfo.lsid.id' is missing but a required field")
	}
	c.session.id, c.session.key = id, engine.SessionKey(c.conn.who.User, id)
	if c.conn.who.User != "" || !c.s.o.Logins.Needed() {
		c.s.sessions.touch(c.conn.who.User, id, time.Now())
	}
	if !numbered {
		return nil
	}
	c.session.noToken = c.s.set != nil
	c.session.number = c.number("txnNumber")
	isMisplaced := !inTxn && !repeatable[name]
	switch {
	case isMisplaced && !isLong(c.get("txnNumber")): // elsewhere, released versions accept any number
		return refuse(codeTypeMismatch, "BSON field 'txnNumber' is the wrong type, expected type 'long'")
	case c.session.number < 0:
		return refuse(codeInvalidOptions, "Transaction number cannot be negative")
	case isMisplaced:
		return refuse(50768, "txnNumber may only be provided for multi-document transactions and retryable write commands. autocommit:false was not provided, and %s is not a retryable write command.", name)
	case c.session.number > engine.MaxOperationNumber:
		return refuse(codeBadValue, "Transaction number must be between 0 and %d", int64(engine.MaxOperationNumber))
	}
	c.session.repeats = !inTxn
	return nil
}

func init() {
	sessions := func(name string) command {
		return command{fields: shapes{name: array | required}, run: runSessions}
	}
	register("refreshSessions", sessions("refreshSessions"))
	register("endSessions", sessions("endSessions"))
	register("startSession", command{fields: shapes{"startSession": anything, "*": anything}, run: func(_ context.Context, _ *call, r *reply) error {
		var id doc.UUID
		_, _ = rand.Read(id[:]) // never fails
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
		return r.fields(doc.Ordered{{Name: "id", Value: doc.Ordered{{Name: "id", Value: id}}}, {Name: "timeoutMinutes", Value: sessionMinutes}})
	}})
}

// runSessions rolls back the transactions of sessions that end, and keeps the cursors of others.
func runSessions(ctx context.Context, c *call, _ *reply) error {
	for it := c.list[0].value.Iter(); it.Next(); {
		id, ok := doc.Field(it.Value(), "id")
		if !ok {
			continue
		}
		if key := engine.SessionKey(c.conn.who.User, id); c.list[0].name == "refreshSessions" {
			c.s.cursors.refresh(key, time.Now())
		} else {
			c.engine.EndSession(ctx, key)
			c.s.sessions.touch(c.conn.who.User, id, time.Time{})
		}
	}
	return nil
}
