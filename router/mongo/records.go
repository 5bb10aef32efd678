package mongo

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router/auth"
)

// A driver repeats a write whose answer was lost, perhaps at another node, under the same session
// and transaction number. So each write leaves its answer in a session record, in the same
// transaction, and a repeated one finds it there.
//
// A session record is a document of the collection api.SessionRecords:
//
//	_id   PLACE/SESSION/n    PLACE puts it into the partition of the document that is written
//	guard 131073             the latest statement: its transaction number and its index
//	txn   1                  the latest transaction number
//	done  [{i: 0, n: 1}]     the answers to its statements
//	at    date               of the write: records of ended sessions are deleted by it
//
// A write that is a command's only one shares a partition with its record, so they are one entry of one
// log. There is no read before a first attempt: the record's update fails by itself if the record is not older.

const (
	// sessionMinutes is how long drivers keep a session that they do not use.
	sessionMinutes = 30
	// recordsKept is how long a session record is kept. No driver repeats a write later.
	recordsKept = 2 * sessionMinutes * time.Minute
	// statementBits is for the index of a statement in its command.
	statementBits = 17
	maxTxnNumber  = math.MaxInt64>>statementBits - 1
	// recordStatements is how many statements of a command share a record: each writes it anew.
	recordStatements = 256
	// largestKept is the largest document of a findAndModify that a record keeps.
	largestKept = 1 << 20
)

// records finds the places of session records.
type records struct {
	connect func(context.Context) (*client.DB, error)

	mu     sync.Mutex
	places []string // guarded by mu; by partition; nil: there is no collection yet
}

// ready creates the collection, and finds for each partition the place that lies in it.
func (rs *records) ready(ctx context.Context) ([]string, error) {
	rs.mu.Lock()
	known := rs.places
	rs.mu.Unlock()
	if known != nil {
		return known, nil
	}
	db, err := rs.connect(auth.Itself(ctx))
	if err != nil {
		return nil, err
	}
	if _, err := db.CreateCollection(ctx, api.SessionRecords, api.SessionRecordsOptions); err != nil {
		return nil, err
	}
	t, err := db.Topology(ctx)
	if err != nil {
		return nil, err
	}
	places := make([]string, len(t.Owners))
	for i, missing := 0, len(places); missing > 0; i++ {
		place := strconv.Itoa(i)
		if p := api.Partition(api.SessionRecords, "/", place, uint32(len(places))); places[p] == "" {
			places[p] = place
			missing--
		}
	}
	rs.mu.Lock()
	rs.places = places
	rs.mu.Unlock()
	return places, nil
}

// place is where the record of a write lies: beside the document with an ID, or, without one, where
// the session's own place is. It has to be the same in every attempt.
func (rs *records) place(ctx context.Context, session, collection, id string) (string, error) {
	places, err := rs.ready(ctx)
	if err != nil {
		return "", err
	}
	if id == "" {
		collection, id = api.SessionRecords, session
	}
	return places[api.Partition(collection, "", id, uint32(len(places)))], nil
}

// clean deletes the records of sessions that have ended.
func (rs *records) clean(ctx context.Context) error {
	db, err := rs.connect(ctx)
	if err != nil {
		return err
	}
	before := db.Now().Time().Add(-recordsKept)
	_, err = db.Collection(api.SessionRecords).DeleteWhere(ctx, client.D{"at": client.D{"$lt": before}}, client.InParts())
	if errors.Is(err, client.ErrCollectionNotFound) {
		return nil
	}
	return err
}

// record is what a session record says.
type record struct {
	guard, txn int64
	done       []doc.Raw
}

// answer is that of a statement; nil: it has none.
func (r *record) answer(index int) doc.Raw {
	for _, a := range r.done {
		if i, _ := doc.Field(a, "i"); wholeOf(i) == int64(index) {
			return a
		}
	}
	return nil
}

// readRecord reads a record in a transaction, whose commit depends on it.
func readRecord(ctx context.Context, tx *client.Tx, id string) (record, error) {
	d, err := tx.Collection(api.SessionRecords).Get(ctx, id)
	if errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrCollectionNotFound) {
		return record{}, nil
	}
	if err != nil {
		return record{}, err
	}
	guard, _ := d.Get("guard")
	txn, _ := d.Get("txn")
	r := record{guard: wholeOf(guard), txn: wholeOf(txn)}
	done, _ := d.Get("done")
	for it := done.Iter(); it.Next(); {
		r.done = append(r.done, it.Value())
	}
	return r, nil
}

// demandOlder has the commit fail if the stored record's guard is not smaller than this one: adding so
// much to it leaves the 64-bit integers then.
func demandOlder(tx *client.Tx, id string, guard int64) error {
	if mutant.On(mutant.RetryUnguarded) {
		return nil
	}
	inc := doc.AppendMapHead(doc.AppendString(doc.AppendMapHead(make([]byte, 0, 32), 1), "$inc"), 1)
	return tx.Collection(api.SessionRecords).Upsert(id, doc.Raw(doc.AppendLong(doc.AppendString(inc, "guard"), math.MaxInt64-guard+1)))
}

// write has a transaction write the record. Unless the transaction depends on the stored one already,
// the commit fails if that is not older.
func (r *record) write(tx *client.Tx, id string, depends bool, at time.Time) error {
	if !depends {
		if err := demandOlder(tx, id, r.guard); err != nil {
			return err
		}
	}
	b := doc.AppendMapHead(make([]byte, 0, 96), 4)
	b = doc.AppendLong(doc.AppendString(b, "guard"), r.guard)
	b = doc.AppendLong(doc.AppendString(b, "txn"), r.txn)
	b = doc.AppendArrayHead(doc.AppendString(b, "done"), len(r.done))
	for _, answer := range r.done {
		b = append(b, answer...)
	}
	return tx.Collection(api.SessionRecords).Put(id, doc.Raw(doc.AppendTime(doc.AppendString(b, "at"), at)))
}

// sessionKey names a session in records: drivers of several users may choose one ID.
func sessionKey(user string, lsid doc.Raw) string {
	sum := sha256.Sum256(append(append(append(make([]byte, 0, 64), user...), 0), lsid...))
	return hex.EncodeToString(sum[:16])
}

// ofSession says that an ID is that of the record of a session's transaction.
func ofSession(id, key string) bool {
	place, of, ok := strings.Cut(id, "/")
	return ok && place != "" && of == key+"/txn"
}
