package mongo

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// session is what a command says of its session.
type session struct {
	key       string // as in records; empty: the command has none
	number    int64  // of the transaction, or of the write
	repeats   bool   // the driver repeats the write if its answer is lost
	txn       *transaction
	answers   map[string]*record // of this command's statements so far, by record
	statement int                // how many statements other parts of the command had before
	eldest    *client.Tx         // gives its age to the transactions of several statements; nil: the command has one
	run       *run               // that the statement is a part of; nil: it runs alone
	failed    bool               // a statement of the transaction has failed, which ends it
}

// guard orders a statement among all of its session.
func (s *session) guard(index int) int64 { return s.number<<statementBits + int64(index) + 1 }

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
	c.session.key = sessionKey(c.conn.who.User, id)
	if !numbered {
		return nil
	}
	c.session.number = c.number("txnNumber")
	switch {
	case c.session.number < 0 || c.session.number > maxTxnNumber:
		return refuse(codeBadValue, "Transaction number must be between 0 and %d", int64(maxTxnNumber))
	case inTxn:
		return nil
	case !repeatable[name]:
		return refuse(50768, "txnNumber may only be provided for multi-document transactions and retryable write commands. autocommit:false was not provided, and %s is not a retryable write command.", name)
	}
	c.session.repeats = true
	return nil
}

// errKnown ends a transaction whose write an earlier attempt has done.
var errKnown = errors.New("mongo: the write was done before")

// errApart ends a transaction that has changed nothing: its answer is recorded by itself, so that
// it depends on nothing that others write.
var errApart = errors.New("mongo: nothing was written")

// wrote is a write of one statement, as a part of a transaction. careful: an attempt before has
// failed, or its error has to be known before the commit. It may run several times.
type wrote func(tx *client.Tx, careful bool) (done, error)

// lasting: the transaction of a statement may take as long as its search for documents.
var lasting = client.TxTimeout(24 * time.Hour)

// hopeless says that another attempt would fare no better.
func hopeless(ctx context.Context, err error) bool {
	return errors.Is(err, client.ErrOutcomeUnknown) || errors.Is(err, client.ErrUnavailable) || ctx.Err() != nil
}

// do runs a statement: in the client's transaction or in a run if there is one, else in its own, and once
// also if the driver repeats it. id is that of the document that is written; empty: it is not known.
// again says that a careful attempt may do what the first could not.
func (c *call) do(ctx context.Context, collection, id string, index int, again bool, write wrote) (done, error) {
	if c.session.txn != nil {
		if err := c.session.txn.places(ctx, c, collection, id); err != nil {
			return done{}, err
		}
		return write(c.session.txn.tx, true)
	}
	if r := c.session.run; r != nil {
		d, err := write(r.tx, false)
		r.answers = append(r.answers, d.raw(index+c.session.statement))
		return d, err
	}
	db, err := c.connect(ctx)
	if err != nil {
		return done{}, err
	}
	if c.session.repeats {
		return c.once(ctx, db, collection, id, index+c.session.statement, again, write)
	}
	var d done
	for _, careful := range []bool{false, true} {
		err = db.Transact(ctx, func(tx *client.Tx) (err error) {
			items, _, _, _ := tx.Size()
			fresh := items == 0 && tx.Timestamp() == 0
			if d, err = write(tx, careful); err == nil && fresh && !d.changed() && !tx.Unproved() {
				return errApart
			}
			return err
		}, lasting)
		if err == nil || errors.Is(err, errApart) {
			return d, nil
		}
		if hopeless(ctx, err) || !again {
			break
		}
	}
	return d, err
}

// recordOf gives the ID of a statement's session record, and what the command knows of it.
func (c *call) recordOf(ctx context.Context, collection, id string, index int) (key string, have *record, err error) {
	if c.session.eldest != nil {
		id = ""
	}
	place, err := c.s.records.place(ctx, c.session.key, collection, id)
	if err != nil {
		return "", nil, err
	}
	key = place + "/" + c.session.key + "/" + itoa(index/recordStatements)
	if c.session.answers == nil {
		c.session.answers = map[string]*record{}
	}
	if have = c.session.answers[key]; have == nil {
		have = &record{txn: c.session.number}
		c.session.answers[key] = have
	}
	return key, have, nil
}

// once runs a statement that the driver may repeat.
func (c *call) once(ctx context.Context, db *client.DB, collection, id string, index int, again bool, write wrote) (done, error) {
	key, have, err := c.recordOf(ctx, collection, id, index)
	if err != nil {
		return done{}, err
	}
	if a := have.answer(index); a != nil && c.session.eldest != nil { // a statement before has read it
		return doneOf(a), nil
	}
	var d done
	guard, opts := c.session.guard(index), []client.TxOption{lasting}
	if eldest := c.session.eldest; eldest != nil {
		opts = append(opts, client.TxAsOldAs(eldest))
	}
	attempt := func(read bool) error {
		var next record
		apart := false
		err := db.Transact(ctx, func(tx *client.Tx) (err error) {
			items, _, _, _ := tx.Size()
			fresh := items == 0 && tx.Timestamp() == 0
			next = record{guard: guard, txn: c.session.number, done: slices.Clip(have.done)}
			if read {
				was, err := readRecord(ctx, tx, key)
				switch {
				case err != nil:
					return err
				case was.txn > c.session.number:
					return refuse(codeTransactionTooOld, "Cannot start transaction %d on session because a newer transaction %d has already started", c.session.number, was.txn)
				case was.txn == c.session.number:
					next.guard, next.done = max(guard, was.guard), slices.Clip(was.done)
					if a := was.answer(index); a != nil {
						d = doneOf(a)
						return errKnown
					}
				}
				if was.guard < guard && !again {
					return errApart // the error was the write's own
				}
			}
			if d, err = write(tx, read); err != nil {
				return err
			}
			next.done = append(next.done, d.raw(index))
			if fresh && !read && !d.changed() && !tx.Unproved() {
				apart = true
				return errApart
			}
			return next.write(tx, key, read, db.Now().Time())
		}, opts...)
		if apart && errors.Is(err, errApart) {
			err = db.Transact(ctx, func(tx *client.Tx) error { return next.write(tx, key, false, db.Now().Time()) })
		}
		if err == nil || errors.Is(err, errKnown) {
			*have = next
		}
		return err
	}
	first := attempt(false)
	if first == nil || hopeless(ctx, first) {
		return d, first
	}
	switch err := attempt(true); {
	case err == nil, errors.Is(err, errKnown):
		if d.lost {
			return d, refuse(codeIncompleteHistory, "the write was done, and its document was too large to be kept for this retry")
		}
		return d, nil
	case errors.Is(err, errApart):
		return d, first
	default:
		return d, err
	}
}

// ofDocument is the ID that a filter names; empty: none, or several.
func ofDocument(filter doc.Raw) string {
	v, ok := doc.Field(filter, doc.FieldID)
	if !ok || v.Kind() == doc.KindMap || v.Kind() == doc.KindRegex || v.Kind() == doc.KindArray {
		return ""
	}
	id, err := doc.IDOf(v)
	if err != nil {
		return ""
	}
	return id
}

func init() {
	sessions := func(name string) command {
		return command{fields: shapes{name: array | required}, run: runSessions}
	}
	register("refreshSessions", sessions("refreshSessions"))
	register("endSessions", sessions("endSessions"))
	register("killSessions", sessions("killSessions"))
	register("startSession", command{fields: shapes{"startSession": anything}, run: func(_ context.Context, _ *call, r *reply) error {
		var id doc.UUID
		_, _ = rand.Read(id[:]) // never fails
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
		return r.fields(doc.Ordered{{Name: "id", Value: doc.Ordered{{Name: "id", Value: id}}}, {Name: "timeoutMinutes", Value: sessionMinutes}})
	}})
}

// runSessions rolls back the transactions of sessions that end, and keeps the cursors of others.
func runSessions(ctx context.Context, c *call, _ *reply) error {
	if c.of == "killSessions" && c.list[0].value.Len() == 0 {
		c.s.cursors.killSessions(c.conn.who.User, "")
	}
	for it := c.list[0].value.Iter(); it.Next(); {
		id, ok := doc.Field(it.Value(), "id")
		if !ok {
			continue
		}
		if key := sessionKey(c.conn.who.User, id); c.list[0].name == "refreshSessions" {
			c.s.cursors.refresh(key, time.Now())
		} else {
			c.s.transactions.drop(ctx, key)
			if c.of == "killSessions" {
				c.s.cursors.killSessions(c.conn.who.User, key)
			}
		}
	}
	return nil
}
