package workload

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// MembersName is the workload in which memberships change under a restricted user. It needs Options.Login.
const MembersName = "members"

// The user is a member of openLists lists, each with listItems items.
const openLists, listItems = 2, 3

// memberships moves a user through numbered lists. One transaction ends the oldest membership, marks the items of that
// list as secret, and adds the next list with its items and membership. The user reads, follows and writes under an
// access policy with a lookup. So:
//
//   - A strict read, a committed transaction and a live result have exactly the items of openLists lists.
//   - No read has a secret item, or one of a list whose end was acknowledged before it began, even in the past.
//   - Each note of the user was committed while the user was a member of its list.
type memberships struct {
	*scratch
	user *client.DB

	mu     sync.Mutex
	oldest int                // guarded by mu; no earlier list is open
	times  []client.Timestamp // guarded by mu; of acknowledged changes
	sets   []*client.LiveSet  // guarded by mu
	checks int                // guarded by mu
}

// listItem is an item, a note or a membership.
type listItem struct {
	List   int    `idb:"list"`
	Secret bool   `idb:"secret,omitempty"`
	User   string `idb:"user,omitempty"`
}

func newMembers(o Options) Workload {
	return &memberships{scratch: newScratch(MembersName, o, "of", "items", "notes", "state")}
}

func (w *memberships) Setup(ctx context.Context, db *client.DB) (err error) {
	const password = "the password of a member"
	name := w.full("user")
	policy := fmt.Sprintf(`{"version": 2, "lookups": {"lists": {"from": %q, "where": {"user": "$$user.id"}, "select": "list"}},
		"roles": {%q: {"read": {"list": {"$in": "$$lookup.lists"}}}}}`, w.full("of"), name)
	role := client.Role{Name: name}
	for _, c := range []string{"items", "notes"} {
		role.Grants = append(role.Grants, client.Grant{Rights: api.RightRead | api.RightWrite, On: w.full(c)})
	}
	err = cmp.Or(w.scratch.Setup(ctx, db), db.SetRole(ctx, role), db.CreateUser(ctx, name, password, name))
	for _, c := range []string{"items", "notes"} {
		if err == nil {
			_, err = db.Collection(w.full(c)).SetAccessPolicy(ctx, json.RawMessage(policy))
		}
	}
	if err == nil {
		_, err = db.Collection(w.full("of")).SetAccessPolicy(ctx, json.RawMessage(`{"version": 2, "roles": {}}`))
	}
	if err == nil {
		err = w.createIndex(ctx, db.Collection(w.full("of")))
	}
	if err == nil {
		err = db.Transact(ctx, func(tx *client.Tx) error {
			return cmp.Or(w.open(tx, 0), w.open(tx, 1), tx.Collection(w.full("state")).Put("oldest", listItem{}))
		})
	}
	if err == nil {
		w.user, err = w.o.Login(ctx, name, password)
	}
	if err != nil {
		return fmt.Errorf("workload members: %w", err)
	}
	return nil
}

func (w *memberships) createIndex(ctx context.Context, c *client.Collection) error {
	x, err := c.CreateIndex(ctx, client.Index{Fields: []string{"user"}})
	if err != nil {
		return err
	}
	return c.AwaitIndex(ctx, x.Name)
}

func itemID(list, i int) string { return fmt.Sprint(list, "-", i) }

func (w *memberships) open(tx *client.Tx, list int) error {
	err := tx.Collection(w.full("of")).Put(fmt.Sprint(list), listItem{List: list, User: w.full("user")})
	for i := range listItems {
		err = cmp.Or(err, tx.Collection(w.full("items")).Put(itemID(list, i), listItem{List: list}))
	}
	return err
}

// advance ends the oldest membership, and begins the next.
func (w *memberships) advance(ctx context.Context, db *client.DB) error {
	var state listItem
	var last *client.Tx
	err := db.Transact(ctx, func(tx *client.Tx) error {
		last = tx
		d, err := tx.Collection(w.full("state")).Get(ctx, "oldest")
		if err == nil {
			err = d.Decode(&state)
		}
		if err != nil {
			return err
		}
		for i := range listItems {
			err = cmp.Or(err, tx.Collection(w.full("items")).Put(itemID(state.List, i), listItem{List: state.List, Secret: true}))
		}
		return cmp.Or(err, tx.Collection(w.full("of")).Delete(fmt.Sprint(state.List)), w.open(tx, state.List+openLists),
			tx.Collection(w.full("state")).Put("oldest", listItem{List: state.List + 1}))
	})
	if err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.oldest, w.times = max(w.oldest, state.List+1), append(w.times, last.Result().Timestamp)
	}
	return err
}

// known returns the oldest list that may be open, and the timestamps of the acknowledged changes.
func (w *memberships) known() (oldest int, times []client.Timestamp) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.oldest, w.times
}

func (w *memberships) Client(s Session) Step {
	step := func(ctx context.Context) error { return w.advance(ctx, s.DB) }
	if s.Number%2 == 1 {
		follow := w.follower()
		step = func(ctx context.Context) error {
			switch s.Rng.IntN(5) {
			case 0:
				return follow(ctx)
			case 1, 2:
				return w.write(ctx, s)
			}
			return w.read(ctx, s)
		}
	}
	return func(ctx context.Context) history.Outcome {
		if err := step(ctx); err != nil && !errors.Is(err, client.ErrTxConflict) && !errors.Is(err, client.ErrTxAborted) {
			return w.outcome("members", err)
		}
		return history.Done
	}
}

func itemsOf(docs iter.Seq2[*client.Document, error]) (all []listItem, err error) {
	for d, err := range docs {
		var item listItem
		if err == nil {
			err = d.Decode(&item)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, item)
	}
	return all, nil
}

// check judges what the user has got. whole says that it must be all the items of one instant.
func (w *memberships) check(what string, items []listItem, oldest int, whole bool) {
	switch {
	case slices.ContainsFunc(items, func(item listItem) bool { return item.Secret || item.List < oldest }):
		w.anomaly("hidden item", "%s has %v, after the lists before %d were closed", what, items, oldest)
	case whole && len(items) != openLists*listItems:
		w.anomaly("missing item", "%s has %v", what, items)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.checks++
}

func (w *memberships) read(ctx context.Context, s Session) error {
	c := w.user.Collection(w.full("items"))
	oldest, times := w.known()
	what, docs, whole := "a find", c.Find(ctx, client.D{}), true
	switch x := s.Rng.IntN(5); {
	case x == 0:
		what, docs = "a scan", c.Scan(ctx)
	case x == 1 && len(times) > 0:
		at := times[max(0, len(times)-1-s.Rng.IntN(3))]
		what, docs, whole = "a find in the past", c.Find(ctx, client.D{}, client.AtTimestamp(at)), false
	case x == 2:
		what, whole = "a get", false
		docs = func(yield func(*client.Document, error) bool) {
			if d, err := c.Get(ctx, itemID(oldest+s.Rng.IntN(2)-1, 0)); !errors.Is(err, client.ErrNotFound) {
				yield(d, err)
			}
		}
	}
	items, err := itemsOf(docs)
	if err == nil {
		w.check(what, items, oldest, whole)
	}
	return err
}

// write adds a note to the oldest list, alone or in a transaction that reads the items.
func (w *memberships) write(ctx context.Context, s Session) error {
	oldest, _ := w.known()
	id, note := fmt.Sprint(s.Number, "-", s.Rng.Uint64()), listItem{List: oldest}
	var items []listItem
	var err error
	if s.Rng.IntN(2) == 0 {
		_, err = w.user.Collection(w.full("notes")).Insert(ctx, id, note)
	} else {
		err = w.user.Transact(ctx, func(tx *client.Tx) (err error) {
			items, err = itemsOf(tx.Collection(w.full("items")).Find(ctx, client.D{}))
			return cmp.Or(err, tx.Collection(w.full("notes")).Insert(id, note))
		})
		if err == nil {
			w.check("a transaction", items, oldest, true)
		}
	}
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == api.CodeNotAllowed { // the list has been closed
		return nil
	}
	return err
}

// follower returns the step of a client with a live query.
func (w *memberships) follower() func(context.Context) error {
	set := w.user.Live()
	q := set.Find(w.full("items"), client.D{})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sets = append(w.sets, set)
	return func(ctx context.Context) error {
		oldest, times := w.known()
		if len(times) > 0 {
			set.Include(slices.Max(times))
		}
		waiting, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := set.Next(waiting); waiting.Err() != nil && ctx.Err() == nil {
			return nil
		} else if err = cmp.Or(err, q.Err()); err != nil {
			return err
		}
		var items []listItem
		for _, d := range q.Documents() {
			items = append(items, listItem{})
			if err := d.Decode(&items[len(items)-1]); err != nil {
				return err
			}
		}
		if len(times) > 0 && set.Time() < slices.Max(times) {
			oldest = 0
		}
		w.check("a live result", items, oldest, true)
		return nil
	}
}

// Final compares the timestamp of each note with the end of its membership.
func (w *memberships) Final(ctx context.Context, db *client.DB) error {
	for _, set := range w.sets {
		set.Close()
	}
	defer w.user.Close()
	for d, err := range db.Collection(w.full("notes")).Scan(ctx) {
		var note listItem
		if err == nil {
			err = d.Decode(&note)
		}
		if err != nil {
			return fmt.Errorf("workload members: %w", err)
		}
		for v, err := range db.Collection(w.full("of")).History(ctx, fmt.Sprint(note.List)) {
			if err != nil {
				return fmt.Errorf("workload members: %w", err)
			}
			if v.Deleted && v.UpdatedAt < d.UpdatedAt {
				w.anomaly("write of a former member", "a note of list %d is of %s, and the membership ended at %s", note.List, d.UpdatedAt, v.UpdatedAt)
			}
		}
		w.checks++
	}
	return nil
}

func (w *memberships) Judge() []history.Verdict {
	v := w.answers()
	v.Checker, v.Judged = "members", fmt.Sprintf("%d results and notes during %d changes", w.checks, len(w.times))
	return []history.Verdict{v}
}
