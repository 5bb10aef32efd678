package workload

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// sessions is a client without transaction logic: it uses the session messages of docs/protocol.md. Each
// transaction adds a marker, and increments a shared counter by reading and replacing it. So at rest the
// counters' sum equals the number of these markers.
type sessions struct {
	*markers
	counted int64 // the sum of the counters, at rest
}

// sessionTimeoutMillis bounds a transaction, and so the life of its locks if its node dies.
const sessionTimeoutMillis = 5000

func newSessions(o Options) Workload { return &sessions{markers: newMarkers("session", o)} }

func (w *sessions) Client(s Session) Step {
	n := 0
	return func(ctx context.Context) history.Outcome {
		n++
		write := &api.SessionWriteRequest{Collection: w.full(""), Where: &api.WriteWhere{}}
		send, marker := w.transact, fmt.Sprintf("t%d-%d", s.Number, n)
		if s.Rng.IntN(3) == 0 {
			send, marker = w.writeAlone, fmt.Sprintf("w%d-%d", s.Number, n)
		}
		write.Where.Query = api.FindRequest{
			Filter: mustMarshal(client.D{"_id": fmt.Sprintf("c%d-%d", s.Number, n/markersPerDocument)}),
			Update: mustMarshal(client.D{"$inc": client.D{"markers." + marker: 1}}), Upsert: true,
		}
		return w.note(marker, send(ctx, s, write))
	}
}

func mustMarshal(v any) []byte {
	raw, err := doc.Marshal(v)
	if err != nil {
		panic("workload: " + err.Error())
	}
	return raw
}

// transact runs a write in a transaction. It sends the commit again on a new connection if the outcome is
// unknown, and sometimes if it is known.
func (w *sessions) transact(ctx context.Context, s Session, write *api.SessionWriteRequest) history.Outcome {
	conn, err := s.DB.Connect(ctx)
	if err != nil {
		return history.Refused
	}
	defer conn.Close()
	var (
		began   api.SessionBeginReply
		read    api.GetResult
		counter body
		written api.SessionWriteReply
	)
	id := counterKey(s.Rng.IntN(w.o.Documents))
	if conn.Do(ctx, api.KindSessionBegin, &api.SessionBeginRequest{TimeoutMillis: sessionTimeoutMillis}, &began) != nil ||
		conn.Do(ctx, api.KindSessionGet, &api.SessionGetRequest{Transaction: began.Transaction, Collection: write.Collection, ID: id, ForUpdate: s.Rng.IntN(4) == 0}, &read) != nil {
		return history.Refused
	}
	if read.Error == nil {
		if err := doc.Raw(read.Doc.Body).Decode(&counter); err != nil {
			w.report("%s: %v", id, err)
		}
	}
	counter.Count++
	write.Transaction = began.Transaction
	put := &api.SessionWriteRequest{Transaction: began.Transaction, Collection: write.Collection, Items: []api.WriteItem{{Op: api.OpPut, ID: id, Body: mustMarshal(counter)}}}
	if conn.Do(ctx, api.KindSessionWrite, put, &written) != nil || conn.Do(ctx, api.KindSessionWrite, write, &written) != nil {
		return history.Refused
	}
	commit := &api.SessionEndRequest{Transaction: began.Transaction, Token: written.Token}
	out := commitOutcome(conn.Do(ctx, api.KindSessionCommit, commit, new(api.CommitReply)))
	if out != history.Unknown && s.Rng.IntN(4) > 0 {
		return out
	}
	switch second := commitOutcome(resend(ctx, s, api.KindSessionCommit, commit, new(api.CommitReply))); {
	case out == history.Unknown:
		return second
	case second != history.Unknown && second != out:
		w.anomaly("two outcomes", "the commit of transaction %s was %v, then %v", began.ID, out, second)
	}
	return out
}

func commitOutcome(err error) history.Outcome {
	switch code := api.CodeOf(err); {
	case err == nil:
		return history.Done
	case code == api.CodeTxnConflict, code == api.CodeTxnAborted:
		return history.Refused
	}
	return history.Unknown
}

// writeAlone sends a write outside a transaction twice under one request ID.
func (w *sessions) writeAlone(ctx context.Context, s Session, write *api.SessionWriteRequest) history.Outcome {
	conn, err := s.DB.Connect(ctx)
	if err != nil {
		return history.Refused
	}
	defer conn.Close()
	write.RequestID = s.DB.NewRequestID()
	first := conn.Do(ctx, api.KindSessionWrite, write, new(api.SessionWriteReply))
	if resend(ctx, s, api.KindSessionWrite, write, new(api.SessionWriteReply)) == nil || first == nil {
		return history.Done
	}
	return history.Unknown
}

// resendPause is the time between two attempts of resend.
const resendPause = 50 * time.Millisecond

// resend sends a request on a new connection, to any node. That node may be stopping too, so a patient client
// continues until it has an answer.
func resend(ctx context.Context, s Session, kind api.Kind, request, reply api.Message) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.Again)
	defer cancel()
	for {
		err := sendAnew(ctx, s.other(), kind, request, reply)
		code := api.CodeOf(err)
		answered := !code.Retryable() && !code.Unknown()
		if answered || !s.Patient {
			return err
		}
		select {
		case <-time.After(resendPause):
		case <-ctx.Done():
			return err
		}
	}
}

// sendAnew sends a request on a connection of its own.
func sendAnew(ctx context.Context, db *client.DB, kind api.Kind, request, reply api.Message) error {
	conn, err := db.Connect(ctx)
	if err != nil {
		return api.Refuse(api.CodeUnavailable, "no connection") // the error of a login is not the request's
	}
	defer conn.Close()
	return conn.Do(ctx, kind, request, reply)
}

func (w *sessions) Final(ctx context.Context, db *client.DB) error {
	w.counted = 0
	for d, err := range db.Collection(w.full("")).Scan(ctx) {
		var b body
		if err == nil {
			err = d.Decode(&b)
		}
		if err != nil {
			return fmt.Errorf("workload %s: %w", w.name, err)
		}
		w.counted += b.Count
	}
	return w.markers.Final(ctx, db)
}

func (w *sessions) Judge() []history.Verdict {
	var committed int64
	for marker := range w.applied {
		if strings.HasPrefix(marker, "t") {
			committed++
		}
	}
	if committed != w.counted {
		w.anomaly("lost update", "%d transactions have their marker, and the counters sum to %d", committed, w.counted)
	}
	return w.markers.Judge()
}
