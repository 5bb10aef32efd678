package mongo

import (
	"context"
	"slices"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine"
)

func init() {
	register("killSessions", command{fields: shapes{"killSessions": array | required, "*": anything}, run: runKillSessions})
	register("killAllSessions", command{fields: shapes{"killAllSessions": array | required, "*": anything}, run: runKillAllSessions})
}

// sessionOwners selects sessions by their users. Nil selects those of all users.
type sessionOwners []string

func (o sessionOwners) has(user string) bool { return o == nil || slices.Contains(o, user) }

// transactions returns the latest transactions that the users' sessions have on this node.
func (o sessionOwners) transactions(e *engine.Engine) []*engine.Interactive {
	return slices.DeleteFunc(e.Interactives(), func(t *engine.Interactive) bool {
		return o != nil && !slices.ContainsFunc(o, func(user string) bool { return t.ID.Key == engine.SessionKey(user, t.ID.Session) })
	})
}

// maxSessionOwners bounds a list of users, each of which is compared with every session.
const maxSessionOwners = 10_000

// ownersOf reads a list of {user, db}. It returns nil for an empty one.
func ownersOf(of string, list doc.Raw) (users sessionOwners, err error) {
	if list.Len() > maxSessionOwners {
		return nil, refuse(codeBadValue, "%s has %d users, the limit is %d", of, list.Len(), maxSessionOwners)
	}
	for it := list.Iter(); it.Next(); {
		if isNull(it.Value()) {
			continue
		}
		f, err := fieldsOf(of, it.Value(), shapes{"user": text | required, "db": text | required})
		if err != nil {
			return nil, err
		}
		users = append(users, accountName(f.text("db"), f.text("user")))
	}
	return users, nil
}

// mayReach needs one of the permissions unless the caller is the only owner.
func (c *call) mayReach(owners sessionOwners, rights api.Rights) error {
	if len(owners) == 1 && owners[0] == c.conn.who.User {
		return nil
	}
	return c.needs(rights, "")
}

func runKillSessions(ctx context.Context, c *call, _ *reply) error {
	list, user := c.list[0].value, c.conn.who.User
	if list.Len() == 0 {
		c.killSessionsOf(ctx, sessionOwners{user})
	}
	var keys []string
	for it := list.Iter(); it.Next(); {
		if isNull(it.Value()) {
			continue
		}
		f, err := fieldsOf("killSessions", it.Value(), shapes{"id": anything | required, "uid": anything, "txnNumber": whole, "txnUUID": anything})
		if err != nil {
			return err
		}
		if subtype, id, _ := f.get("id").Binary(); subtype != subtypeUUID {
			return refuse(codeTypeMismatch, "BSON field 'killSessions.id' is the wrong type '%s', expected a UUID", query.TypeName(f.get("id")))
		} else if len(id) != len(doc.UUID{}) {
			return refuse(codeInvalidUUID, "a UUID has 16 bytes, not %d", len(id))
		}
		keys = append(keys, engine.SessionKey(user, f.get("id")))
	}
	for _, key := range keys {
		c.engine.EndSession(ctx, key)
	}
	c.s.cursors.killWhere(func(cur *cursor) bool { return slices.Contains(keys, cur.session) })
	return nil
}

func runKillAllSessions(ctx context.Context, c *call, _ *reply) error {
	owners, err := ownersOf("killAllSessions", c.list[0].value)
	if err == nil {
		err = c.mayReach(owners, api.RightOperate)
	}
	if err == nil {
		c.killSessionsOf(ctx, owners)
	}
	return err
}

// killSessionsOf aborts the transactions and closes the cursors that the users' sessions have on this node.
func (c *call) killSessionsOf(ctx context.Context, owners sessionOwners) {
	for _, t := range owners.transactions(c.s.o.Engine) {
		c.engine.EndSession(ctx, t.ID.Key)
	}
	c.s.cursors.killWhere(func(cur *cursor) bool { return cur.session != "" && owners.has(cur.user) })
}

// killWhere closes the cursors that match.
func (cs *cursors) killWhere(match func(*cursor) bool) {
	owners := map[int64]string{}
	cs.mu.Lock()
	for id, c := range cs.all {
		if match(c) {
			owners[id] = c.user
		}
	}
	cs.mu.Unlock()
	for id, user := range owners {
		cs.kill(id, user)
	}
}

// listSessionsStage lists this node's sessions. $listSessions has only those with a transaction.
func (c *call) listSessionsStage(stage string, options doc.Raw) (out []any, err error) {
	f, err := fieldsOf(stage, options, shapes{"allUsers": boolean, "users": array})
	if err != nil {
		return nil, err
	}
	owners, err := ownersOf(stage+".users", f.get("users"))
	switch {
	case err != nil:
		return nil, err
	case owners != nil && f.flag("allUsers"):
		return nil, refuse(codeUnsupportedFormat, "%s may not specify {allUsers: true} and {users: [...]} at the same time", stage)
	case stage == "$listLocalSessions" && !isNumber(c.list[0].value):
		return nil, refuse(codeInvalidNamespace, "%s must be run against the database with {aggregate: 1}, not a collection", stage)
	case owners == nil && !f.flag("allUsers"):
		owners = sessionOwners{c.conn.who.User}
	}
	if err := c.mayReach(owners, api.RightMonitor|api.RightOperate); err != nil {
		return nil, err
	}
	if stage == "$listLocalSessions" {
		return c.s.sessions.documents(owners), nil
	}
	for _, t := range owners.transactions(c.s.o.Engine) {
		out = append(out, doc.Ordered{{Name: doc.FieldID, Value: doc.Ordered{{Name: "id", Value: t.ID.Session}}}, {Name: "lastUse", Value: t.Began}})
	}
	return out, nil
}
