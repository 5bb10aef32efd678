package mongo

import (
	"context"
	"fmt"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

// inTransaction are the commands that a transaction may have.
var inTransaction = map[string]bool{
	"aggregate": true, "bulkWrite": true, "create": true, "createIndexes": true, "delete": true, "distinct": true, "find": true,
	"findAndModify": true, "findandmodify": true, "getMore": true, "insert": true, "killCursors": true, "update": true,
	"commitTransaction": true, "abortTransaction": true,
}

// join has the command run in its transaction, if it has one. c.leave must follow.
func (c *call) join(ctx context.Context, name string, reads bool) (err error) {
	switch {
	case !c.has("autocommit") || name == "commitTransaction" || name == "abortTransaction":
	case !inTransaction[name]:
		err = refuse(codeNotInTransaction, "Cannot run '%s' in a multi-document transaction.", name)
	case c.has("writeConcern"):
		err = refuse(codeInvalidOptions, "writeConcern is not allowed within a multi-statement transaction")
	case c.flag("startTransaction"):
		var firstRead string
		if reads {
			firstRead = fmt.Sprintf("%s %.255s %s", name, c.namespace(), shapeOf(&c.fields))
		}
		c.session.txn, err = c.engine.BeginInteractive(ctx, c.session.operation(), firstRead, transactionLabel(c.session.id, c.conn.who.User, c.session.number))
	case c.has("readConcern"):
		err = refuse(codeInvalidOptions, "Only the first command in a transaction may specify a readConcern")
	default:
		c.session.txn, err = c.engine.ResumeInteractive(c.session.operation())
	}
	return err
}

// leave releases the command's transaction. An error aborts it.
func (c *call) leave(ctx context.Context, err error) {
	if t := c.session.txn; t != nil {
		t.Release(ctx, err != nil || c.session.failed)
	}
}

// token writes the recovery token, which drivers send with the commit.
func (c *call) token(r *reply) {
	if t := c.session.txn; t != nil {
		r.document("recoveryToken")
		if token := t.RecoveryToken(); token != "" {
			r.string("record", token)
		}
		r.end()
	}
}

func init() {
	register("commitTransaction", command{writes: true, admin: true, fields: shapes{"commitTransaction": anything, "recoveryToken": object}, run: runCommit})
	register("abortTransaction", command{writes: true, admin: true, fields: shapes{"abortTransaction": anything, "recoveryToken": object}, run: runAbort})
}

func (c *call) checkEnds() error {
	if !c.has("autocommit") || c.has("startTransaction") {
		return refuse(codeCommandFailed, "%s must be run within a transaction", c.list[0].name)
	}
	return nil
}

func runCommit(ctx context.Context, c *call, _ *reply) (err error) {
	if err := c.checkEnds(); err != nil {
		return err
	}
	token, _ := fieldOf(c.get("recoveryToken"), "record").Str()
	c.session.written, err = c.engine.CommitInteractive(ctx, c.session.operation(), token)
	if err == nil || hasCode(err, api.CodeOutcomeUnknown) {
		return err
	}
	if e := *wordOf(err); e.isPassing() { // nothing was done
		e.Labels = []string{labelTransient}
		return &e
	}
	collection, _, _ := strings.Cut(err.Error(), "/") // of a duplicate: "shop.users/u17: …"
	return c.duplicated(ctx, collection, nil, err)
}

func runAbort(ctx context.Context, c *call, _ *reply) error {
	if err := c.checkEnds(); err != nil {
		return err
	}
	t, err := c.engine.ResumeInteractive(c.session.operation())
	if err == nil {
		t.Release(ctx, true)
	}
	return err
}
