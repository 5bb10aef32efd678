package workload

import (
	"context"
	"errors"
	"fmt"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// mongoReplace is the replaceProtocol of MongoDB's driver. The changes go through the Go client, whose request
// IDs let them be repeated.
type mongoReplace struct{ *scratch }

func newMongoReplacements(o Options) Workload {
	w := &replacements{scratch: newScratch("mongo-replace", o, "base", "log", "live")}
	w.by = mongoReplace{w.scratch}
	return w
}

func hasMongoCode(err error, code int) bool {
	var e mongo.ServerError
	return errors.As(err, &e) && e.HasErrorCode(code)
}

// seen returns the generation of a request's result.
func (mongoReplace) seen(result *mongo.SingleResult) (int, error) {
	var d generational
	err := result.Decode(&d)
	if errors.Is(err, mongo.ErrNoDocuments) {
		return noGeneration, nil
	}
	return d.Generation, err
}

func (p mongoReplace) read(ctx context.Context, _ Session, byID bool) (int, error) {
	return p.seen(p.mongoCollection("live").FindOne(ctx, generationFilter(byID)))
}

func (p mongoReplace) update(ctx context.Context, _ Session, byID bool) (int, error) {
	g, err := p.seen(p.mongoCollection("live").FindOneAndUpdate(ctx, generationFilter(byID), bson.M{"$inc": bson.M{"n": 1}}))
	if hasMongoCode(err, api.MongoIsView) {
		return viewGeneration, nil
	}
	return g, err
}

func (p mongoReplace) transact(ctx context.Context, s Session, byID bool, fn func(func() (int, error), replaceWrite) error) error {
	session, err := p.o.Mongo.StartSession()
	if err != nil {
		return err
	}
	defer session.EndSession(context.WithoutCancel(ctx))
	_, err = session.WithTransaction(ctx, func(ctx context.Context) (any, error) {
		read := func() (int, error) { return p.read(ctx, s, byID) }
		return nil, fn(read, func(g int, toLog bool) (err error) {
			set := bson.M{"$set": generational{g}, "$inc": bson.M{"n": 1}}
			if toLog {
				_, err = p.mongoCollection("log").UpdateOne(ctx, mongoID(fmt.Sprint("c", s.Number)), set, upserting)
			} else {
				_, err = p.mongoCollection("live").UpdateOne(ctx, mongoID("d"), set)
			}
			return err
		})
	})
	return err
}

func (p mongoReplace) outcome(what string, err error) history.Outcome {
	if hasMongoCode(err, codeQueryPlanKilled) || what == "transaction" && hasMongoCode(err, api.MongoIsView) {
		return history.Refused
	}
	return p.mongoOutcome(what, err)
}
