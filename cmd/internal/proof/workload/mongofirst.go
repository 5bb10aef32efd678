package workload

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// mongoFirst checks the first statement of a transaction: a write must see every acknowledged write, and
// a read of a collection that does not exist must conflict with the first write to it.
type mongoFirst struct {
	*scratch
	checks atomic.Int64
}

func newMongoFirst(o Options) Workload { return &mongoFirst{scratch: newScratch("mongo-first", o, "")} }

func (w *mongoFirst) Client(s Session) Step {
	n := 0
	return func(ctx context.Context) history.Outcome {
		var err error
		if n++; n%16 == 2 {
			err = w.skew(ctx, fmt.Sprintf("c%d-%d", s.Number, n), s.Rng.IntN(2) == 0)
		} else {
			err = w.firstWrite(ctx, fmt.Sprint("c", s.Number), n)
		}
		if err != nil {
			return w.mongoOutcome("transaction", err)
		}
		w.checks.Add(1)
		return history.Done
	}
}

// begin starts a transaction. end aborts it, unless it was committed.
func (w *mongoFirst) begin(ctx context.Context) (_ context.Context, end func(), err error) {
	session, err := w.o.Mongo.StartSession()
	if err != nil {
		return nil, nil, err
	}
	return mongo.NewSessionContext(ctx, session), func() { session.EndSession(ctx) }, session.StartTransaction()
}

// firstWrite raises a document's number to n, and then begins a transaction with an update that needs it.
func (w *mongoFirst) firstWrite(ctx context.Context, id string, n int) error {
	c := w.mongoCollection("")
	if _, err := c.UpdateOne(ctx, mongoID(id), bson.M{"$max": bson.M{"n": n}}, upserting); err != nil {
		return err
	}
	ctx, end, err := w.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	var seen mongoBody
	err = c.FindOneAndUpdate(ctx, mongoID(id), bson.M{"$set": bson.M{"v": "aborted"}}).Decode(&seen)
	if err != nil && !errors.Is(err, mongo.ErrNoDocuments) {
		return err
	}
	if seen.Count < int64(n) {
		w.anomaly("stale read", "%s: %d was acknowledged, and the first write of a later transaction saw %d", id, n, seen.Count)
	}
	return nil
}

// skew runs two transactions that each find a collection missing, and then insert into the other's.
func (w *mongoFirst) skew(ctx context.Context, name string, crosswise bool) error {
	colls := []*mongo.Collection{w.mongoCollection(name), w.mongoCollection(name)}
	if crosswise {
		colls[1] = w.mongoCollection(name + "-other")
	}
	var txns []context.Context
	for _, c := range colls {
		defer c.Drop(ctx) // Cleanup drops what this leaves
		txn, end, err := w.begin(ctx)
		if err != nil {
			return err
		}
		defer end()
		if err := c.FindOne(txn, bson.M{"room": 7}).Err(); !errors.Is(err, mongo.ErrNoDocuments) {
			return err
		}
		txns = append(txns, txn)
	}
	for i, txn := range txns {
		_, err := colls[1-i].InsertOne(txn, bson.M{"room": 7})
		if err == nil {
			err = mongo.SessionFromContext(txn).CommitTransaction(txn)
		}
		if i == 1 && mongoLabel(err, "TransientTransactionError") {
			return nil
		}
		if err != nil {
			return err
		}
	}
	w.anomaly("write skew", "%s: two transactions found no collection, inserted what the other had looked for, and committed", name)
	return nil
}

func (w *mongoFirst) Final(context.Context, *client.DB) error { return nil }

func (w *mongoFirst) Judge() []history.Verdict {
	return w.checked(int(w.checks.Load()), "transactions")
}
