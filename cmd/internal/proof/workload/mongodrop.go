package workload

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// mongoDrop checks that no result is cut short silently: a read whose collection is dropped returns
// everything or fails, and a change stream does not resume from a token of another cluster.
type mongoDrop struct {
	*scratch
	checks atomic.Int64
}

func newMongoDrop(o Options) Workload { return &mongoDrop{scratch: newScratch("mongo-drop", o, "")} }

// MongoDB's codes of a read that cannot be completed.
const (
	codeCursorNotFound  = 43
	codeQueryPlanKilled = 175
	codeSnapshotTooOld  = 239
	codeHistoryLost     = 286
)

func (w *mongoDrop) Client(s Session) Step {
	n := 0
	return func(ctx context.Context) history.Outcome {
		var err error
		if n++; n%4 == 2 {
			err = w.foreignToken(ctx)
		} else {
			err = w.readAcrossDrop(ctx, s, fmt.Sprintf("c%d-%d", s.Number, n))
		}
		var e mongo.ServerError
		if err != nil && !(errors.As(err, &e) && (e.HasErrorCode(codeQueryPlanKilled) || e.HasErrorCode(codeCursorNotFound) || e.HasErrorCode(codeSnapshotTooOld))) {
			return w.mongoOutcome("read", err)
		}
		w.checks.Add(1)
		return history.Done
	}
}

// readAcrossDrop begins a pipeline that reads a collection twice, and drops the collection in between.
func (w *mongoDrop) readAcrossDrop(ctx context.Context, s Session, name string) error {
	// With so many copies the results are too many for an optimistic read, which would finish before the drop.
	const documents, copies = 4, 130
	c := w.mongoCollection(name)
	var docs []bson.M
	for i := range documents {
		docs = append(docs, bson.M{"_id": i})
	}
	if _, err := c.InsertMany(ctx, docs); err != nil {
		return err
	}
	// A cursor that is abandoned when the load ends would keep its history lease until it times out.
	lasting, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	stages := bson.A{bson.M{"$unionWith": c.Name()}, bson.M{"$set": bson.M{"n": bson.M{"$range": bson.A{0, copies}}}}, bson.M{"$unwind": "$n"}}
	cur, err := c.Aggregate(lasting, stages, options.Aggregate().SetBatchSize(1))
	if err != nil {
		return err
	}
	defer cur.Close(lasting)
	if err := c.Drop(ctx); err != nil {
		return err
	}
	if s.Rng.IntN(2) == 0 {
		defer c.Drop(ctx) // Cleanup drops what this leaves
		if err := c.Database().CreateCollection(ctx, c.Name()); err != nil {
			return err
		}
	}
	if err := cur.All(lasting, &docs); err != nil {
		return err
	}
	if len(docs) != 2*documents*copies {
		w.anomaly("incomplete result", "%s: a pipeline ended without an error after %d of %d documents", name, len(docs), 2*documents*copies)
	}
	return nil
}

// foreignToken resumes a change stream from a token whose cluster is changed.
func (w *mongoDrop) foreignToken(ctx context.Context) error {
	c := w.mongoCollection("")
	stream, err := c.Watch(ctx, mongo.Pipeline{})
	if err != nil {
		return err
	}
	defer stream.Close(ctx)
	data, _ := stream.ResumeToken().Lookup("_data").StringValueOK()
	// The token is: kind | version 2 | cluster | position. Before an upgrade is finalized it names no cluster.
	token, _ := untimedToken(data)
	if len(token) < 3 || token[1] != 2 {
		return nil
	}
	token[2]++
	resumed, err := c.Watch(ctx, mongo.Pipeline{}, options.ChangeStream().SetResumeAfter(bson.M{"_data": hex.EncodeToString(token)}))
	if e := mongo.ServerError(nil); errors.As(err, &e) && e.HasErrorCode(codeHistoryLost) {
		return nil
	}
	if err == nil {
		w.anomaly("foreign token", "a change stream resumed from a token of another cluster")
		return resumed.Close(ctx)
	}
	return err
}

func (w *mongoDrop) Final(context.Context, *client.DB) error { return nil }

func (w *mongoDrop) Judge() []history.Verdict { return w.checked(int(w.checks.Load()), "reads") }
