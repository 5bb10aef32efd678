package workload

import (
	"context"
	"encoding/hex"
	"fmt"
	"math"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
	"github.com/impossibledb/idb/txn/hlc"
)

// mongoFeed is feed with writers and followers of MongoDB's protocol. No collection comes and goes.
type mongoFeed struct{ *feed }

func newMongoFeed(o Options) Workload { return &mongoFeed{feedNamed("mongo-feed", o)} }

func (w *mongoFeed) docs() *mongo.Collection {
	return w.o.Mongo.Database(w.database()).Collection("docs")
}

func (w *mongoFeed) Client(s Session) Step {
	if s.Number%4 == 0 {
		f := w.follower(s)
		return func(ctx context.Context) history.Outcome {
			return w.follow(ctx, f, 1+s.Rng.IntN(40), time.Duration(1+s.Rng.IntN(300))*time.Millisecond)
		}
	}
	n := 0
	return func(ctx context.Context) history.Outcome {
		n++
		value := fmt.Sprintf("c%d-%d", s.Number, n)
		in := history.Input{Key: fmt.Sprintf("k%d", s.Rng.IntN(feedDocuments)), Verb: history.Put, Value: value}
		if s.Rng.IntN(4) == 0 {
			keys := s.Rng.Perm(feedDocuments)[:2+s.Rng.IntN(3)]
			return w.mongoTransact(ctx, s, "transaction", func(ctx context.Context, a *mongoAttempt) error {
				for _, k := range keys {
					document := bson.D{{Key: "v", Value: fmt.Sprintf("%d/%s.%d", len(keys), value, a.number)}, {Key: "n", Value: 0}}
					if _, err := w.docs().ReplaceOne(ctx, mongoID(fmt.Sprint("k", k)), document, replacing); err != nil {
						return err
					}
				}
				return nil
			}).Outcome
		}
		if s.Rng.IntN(5) == 0 {
			in.Verb, in.Value = history.Delete, ""
		}
		p := w.recorder.Begin(s.Number, in)
		var err error
		if in.Verb == history.Delete {
			_, err = w.docs().DeleteOne(ctx, mongoID(in.Key))
		} else {
			_, err = w.docs().ReplaceOne(ctx, mongoID(in.Key), bson.D{{Key: "v", Value: value}, {Key: "n", Value: n}}, replacing)
		}
		out := history.Output{}
		if err != nil {
			out = history.Output{Outcome: w.mongoOutcome(in.Verb.String(), err), Reason: err.Error()}
		}
		p.End(out)
		return asked(out.Outcome)
	}
}

// Final reads each change stream to its end, because only a change stream resumes within a transaction.
func (w *mongoFeed) Final(ctx context.Context, db *client.DB) error {
	for _, f := range w.followers {
		o := history.Unknown
		for try := 0; try < 5 && o != history.Done; try++ { // the driver may still know nodes that are gone
			o = w.follow(ctx, f, math.MaxInt, time.Millisecond)
		}
		if o != history.Done {
			return fmt.Errorf("workload mongo-feed: the change stream cannot be read at rest (%v)", o)
		}
	}
	return w.feed.Final(ctx, db)
}

// untimedToken decodes a resume token, without the cluster time that it begins with from level 4 on.
func untimedToken(data string) ([]byte, error) {
	token, err := hex.DecodeString(data)
	if len(token) > 9 && token[0] == 0x82 {
		token = token[9:]
	}
	return token, err
}

// follow reads a change stream behind the last event that the follower has.
func (w *mongoFeed) follow(ctx context.Context, f *follower, most int, wait time.Duration) history.Outcome {
	// A resume token is the place of a feed, behind a byte that says that the stream goes on.
	token := bson.D{{Key: "_data", Value: "01" + hex.EncodeToString(f.token)}}
	stream, err := w.o.Mongo.Database(w.database()).Watch(ctx, mongo.Pipeline{}, options.ChangeStream().SetStartAfter(token).SetFullDocument(options.UpdateLookup).SetMaxAwaitTime(wait))
	if err != nil {
		return w.mongoOutcome("change stream", err)
	}
	defer stream.Close(context.WithoutCancel(ctx))
	for range most {
		if !stream.TryNext(ctx) {
			// The token of an empty batch is after a whole commit, so a native feed accepts it too.
			data, _ := stream.ResumeToken().Lookup("_data").StringValueOK()
			if token, err := untimedToken(data); err == nil && len(token) > 1 && stream.Err() == nil {
				f.token = token[1:]
			}
			break
		}
		var e struct {
			ID struct {
				Data string `bson:"_data"`
			} `bson:"_id"`
			Kind string `bson:"operationType"`
			Key  struct {
				ID string `bson:"_id"`
			} `bson:"documentKey"`
			Document *mongoBody     `bson:"fullDocument"`
			At       bson.Timestamp `bson:"clusterTime"`
		}
		err := stream.Decode(&e)
		place, bad := untimedToken(e.ID.Data)
		if err != nil || bad != nil || len(place) < 2 {
			w.report("a change stream's event: %v, %v", err, stream.Current)
			return history.Unknown
		}
		at := hlc.FromMillis(int64(e.At.T)*1000+int64(e.At.I>>16)) | client.Timestamp(uint16(e.At.I))
		if f.token = place[1:]; at < f.last {
			w.anomaly("reordered feed", "a change of %s at %s comes after one at %s", e.Key.ID, at, f.last)
		}
		if at != f.last {
			f.ended() // the changes of a transaction have one time
		}
		f.last = at
		v := history.Stored{Version: uint64(len(f.seen[e.Key.ID])) + 1, Time: uint64(at), Deleted: e.Kind == "delete"}
		if e.Document != nil {
			v.Value, v.Count = e.Document.Value, e.Document.Count
		}
		f.change(e.Key.ID, v)
	}
	if err := stream.Err(); err != nil {
		return w.mongoOutcome("change stream", err)
	}
	return history.Done
}
