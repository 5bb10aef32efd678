package workload

import (
	"context"
	"fmt"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// mongoRetry checks that a retry of MongoDB's driver never applies a write twice.
type mongoRetry struct{ *markers }

func newMongoRetry(o Options) Workload { return &mongoRetry{newMarkers("mongo-retry", o)} }

func (w *mongoRetry) Client(s Session) Step {
	// The session is never ended: its transaction numbers are not the driver's, which would reuse it.
	session, sessionErr := w.o.Mongo.StartSession()
	n := 0
	return func(ctx context.Context) history.Outcome {
		n++
		marker := fmt.Sprintf("c%d-%d", s.Number, n)
		var out history.Outcome
		if sessionErr == nil && s.Rng.IntN(2) == 0 {
			out = w.insert(mongo.NewSessionContext(ctx, session), marker, 1<<30+int64(n))
		} else {
			out = w.update(ctx, s, marker, fmt.Sprintf("c%d-%d", s.Number, n/markersPerDocument))
		}
		return w.note(marker, out)
	}
}

// insert sends a retryable insert without _id twice, as a driver does that lost the response.
func (w *mongoRetry) insert(ctx context.Context, marker string, txnNumber int64) history.Outcome {
	command := bson.D{{Key: "insert", Value: w.full("")}, {Key: "documents", Value: bson.A{bson.M{"markers": bson.M{marker: 1}}}}, {Key: "txnNumber", Value: txnNumber}}
	out := history.Unknown
	for range 2 {
		if err := w.mongoCollection("").Database().RunCommand(ctx, command).Err(); err == nil {
			out = history.Done
		} else {
			w.mongoOutcome("insert", err)
		}
	}
	return out
}

// update sends a command that is not retryable and commits each of its statements separately. The first
// adds the marker. Half of the commands have a time limit, which may end them halfway.
func (w *mongoRetry) update(ctx context.Context, s Session, marker, id string) history.Outcome {
	var updates bson.A
	for i, field := range []string{"markers." + marker, "n", "n"} {
		updates = append(updates, bson.M{"q": mongoID(fmt.Sprint(id, "-", i)), "u": bson.M{"$inc": bson.M{field: 1}}, "multi": true, "upsert": true})
	}
	command := bson.D{{Key: "update", Value: w.full("")}, {Key: "updates", Value: updates}}
	if s.Rng.IntN(2) == 0 {
		command = append(command, bson.E{Key: "maxTimeMS", Value: 1 + s.Rng.IntN(2<<s.Rng.IntN(7))})
		// The driver derives another maxTimeMS from a deadline.
		endless, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		ctx = endless
	}
	err := w.mongoCollection("").Database().RunCommand(ctx, command).Err()
	switch {
	case err == nil, strings.Contains(err.Error(), "partly done"):
		return history.Done
	case isWriteError(err): // it concerns one statement, perhaps a later one
	case mongoLabel(err, "RetryableError") && !mongo.IsNetworkError(err), strings.Contains(err.Error(), api.NotExecuted):
		return history.Refused
	}
	return w.mongoOutcome("update", err)
}

func isWriteError(err error) bool {
	e, ok := err.(mongo.WriteException)
	return ok && len(e.WriteErrors) > 0
}
