package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// Some workloads have clients that speak MongoDB's protocol, by its makers' Go driver. What they
// do is recorded in the same words, and the same judges look at it: at rest everything is read by
// idb's own protocol, which tells versions too.

// mongoCollection is one of the workload's collections as MongoDB's clients name it.
func (s *scratch) mongoCollection(name string) *mongo.Collection {
	return s.o.Mongo.Database("idb").Collection(s.full(name))
}

var (
	upserting = options.UpdateOne().SetUpsert(true)
	replacing = options.Replace().SetUpsert(true)
)

// mongoID is a filter for one document.
func mongoID(id string) bson.D { return bson.D{{Key: "_id", Value: id}} }

// mongoAttempt is one run of a transaction that a driver makes.
type mongoAttempt struct {
	number int
	parts  []history.Part
	p      *history.PendingTxn
	done   bool // nothing is left but the commit
}

func (a *mongoAttempt) note(in history.Input, out history.Output) {
	a.parts = append(a.parts, history.Part{Input: in, Output: out})
}

func (a *mongoAttempt) end(o history.Outcome, why string) {
	a.p.End(func(t *history.Transaction) { t.Outcome, t.Reason, t.Parts = o, why, a.parts })
}

// mongoTransact runs fn in the driver's WithTransaction, which repeats it after conflicts. Each attempt is a
// transaction of its own in the history: the driver repeats one only if nothing of it was done.
func (s *scratch) mongoTransact(ctx context.Context, sess Session, name string, fn func(ctx context.Context, a *mongoAttempt) error) ran {
	session, err := s.o.Mongo.StartSession()
	if err != nil {
		return ran{Outcome: s.mongoOutcome(name, err), Err: err}
	}
	defer session.EndSession(context.WithoutCancel(ctx))
	var last *mongoAttempt
	number := 0
	_, err = session.WithTransaction(ctx, func(ctx context.Context) (any, error) {
		if last != nil {
			last.end(history.Refused, "another was in the way")
		}
		number++
		last = &mongoAttempt{number: number, p: s.recorder.BeginTxn(history.Transaction{Client: sess.Number, Name: name})}
		err := fn(ctx, last)
		last.done = err == nil
		return nil, err
	})
	if last == nil {
		return ran{Outcome: history.Refused, Err: err}
	}
	o, why := history.Done, ""
	if err != nil {
		o, why = history.Refused, err.Error()
		if !errors.Is(err, errDeclined) && !mongo.IsDuplicateKeyError(err) {
			if told := s.mongoOutcome(name, err); last.done && !mongoLabel(err, "TransientTransactionError") {
				o = told
			}
		}
	}
	last.end(o, why)
	return ran{Outcome: o, Attempt: number, Err: err, Parts: last.parts}
}

func mongoLabel(err error, label string) bool {
	var e mongo.LabeledError
	return errors.As(err, &e) && e.HasErrorLabel(label)
}

// passingCodes are MongoDB's codes of what faults explain: no answer in time, a node that leaves or has no majority,
// a conflict, a full disk.
var passingCodes = []int{6, 7, 50, 89, 91, 112, 189, 251, 262, 10107, 11600, 11601, 11602, 13435, 13436, 14031}

// mongoOutcome is what a driver's error says: that the write may have been done.
func (s *scratch) mongoOutcome(what string, err error) history.Outcome {
	var e mongo.ServerError
	switch {
	case mongo.IsTimeout(err), mongo.IsNetworkError(err), errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
	case mongoLabel(err, "TransientTransactionError"), mongoLabel(err, "UnknownTransactionCommitResult"), mongoLabel(err, "RetryableWriteError"):
	case errors.As(err, &e) && slices.ContainsFunc(passingCodes, e.HasErrorCode):
	case strings.HasPrefix(err.Error(), "connection pool for"): // another operation has lost its connection; the driver has no name for it
	default:
		s.report("%s: %v", what, err)
	}
	return history.Unknown
}

// checked is the verdict of a workload that judges its operations itself, and records no history.
func (s *scratch) checked(n int, what string) []history.Verdict {
	v := s.answers()
	v.Judged = fmt.Sprintf("%d %s; %s", n, what, v.Judged)
	return []history.Verdict{v}
}
