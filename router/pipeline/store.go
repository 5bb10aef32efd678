package pipeline

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/mutant"
	"github.com/impossibledb/idb/router/running"
)

// ClientStore is the Store of a database client. It is for one run of one pipeline.
type ClientStore struct {
	// Connect gives the client. It is called when a stage needs it.
	Connect func(context.Context) (*client.DB, error)
	Options []client.ReadOption // of all queries; no Let
	// Foreign: documents are as MongoDB's clients see them.
	Foreign bool
	// Stored is an ID and a document as the client library writes them; nil: a document has
	// its ID in it.
	Stored func(d doc.Raw) (id string, document doc.Raw, err error)

	Run *running.Query // that the pipeline is for; nil: nobody sees it

	At client.Timestamp // of all reads; 0: the first answer tells it

	cost     client.Cost // of all answers
	history  *history    // nil: none is held
	existing []string    // collections that a read has found
}

// Time is the instant that everything was read at; 0: nothing was read.
func (s *ClientStore) Time() client.Timestamp { return s.At }

// readAt notes when the pipeline reads.
func (s *ClientStore) readAt(ctx context.Context, at client.Timestamp) {
	s.At = at
	s.history.from(ctx, at)
}

func (s *ClientStore) options(more ...client.ReadOption) []client.ReadOption {
	opts := append(s.Options[:len(s.Options):len(s.Options)], more...)
	if s.Run != nil {
		opts = append(opts, client.Within(s.Run.ID()), client.CostTo(&s.cost))
	}
	if s.At != 0 {
		opts = append(opts, client.AtTimestamp(s.At))
	}
	return opts
}

func (ask *Ask) options() (opts []client.ReadOption) {
	if ask.Let != nil {
		opts = append(opts, client.Let(ask.Let))
	}
	if ask.Uses != nil {
		opts = append(opts, client.ExplainTo(ask.Uses))
	}
	return opts
}

func filterOf(f doc.Raw) doc.Raw {
	if f == nil {
		return doc.EmptyMap()
	}
	return f
}

// Find is the Store's.
func (s *ClientStore) Find(collection string, ask Ask) Source {
	return &stored{of: s, collection: collection, ask: ask}
}

// Count is the Store's.
func (s *ClientStore) Count(ctx context.Context, collection string, ask Ask) (uint64, error) {
	db, err := s.Connect(ctx)
	if err != nil {
		return 0, err
	}
	at := s.At
	n, err := db.Collection(collection).CountWhere(ctx, filterOf(ask.Filter), s.options(append(ask.options(), client.TimeTo(&at))...)...)
	if s.absent(collection, err) {
		if again, err := s.missed(ctx, db); err != nil || !again {
			return 0, err
		}
		return s.Count(ctx, collection, ask)
	}
	if err == nil {
		s.readAt(ctx, at)
	}
	s.Run.Looked(s.cost.Docs)
	return n, err
}

// absent takes the outcome of a read, and reports whether its collection counts as empty: it did not
// exist at the pipeline's timestamp. For one that was dropped since, the error stands.
func (s *ClientStore) absent(collection string, err error) bool {
	existed := slices.Contains(s.existing, collection) && !mutant.On(mutant.DropEndsRead)
	if err == nil && !existed {
		s.existing = append(s.existing, collection)
	}
	if e := (*client.Error)(nil); existed && errors.As(err, &e) && e.Code == api.CodeCollectionNotFound {
		e.Mongo = api.MongoQueryKilled
	}
	return !existed && errors.Is(err, client.ErrCollectionNotFound) && !errors.Is(err, client.ErrCollectionDropped)
}

// missed is called when there is no collection. No answer has told a time then, so it fixes one. The
// collection may have come before that: again says that it has to be read once more.
func (s *ClientStore) missed(ctx context.Context, db *client.DB) (again bool, err error) {
	if s.At != 0 {
		return false, nil
	}
	at, err := db.StrictNow(ctx)
	s.readAt(ctx, at)
	return s.At != 0, err
}

// Group is the Store's.
func (s *ClientStore) Group(ctx context.Context, collection string, ask Ask, group doc.Raw) ([]doc.Raw, bool, error) {
	db, err := s.Connect(ctx)
	if err != nil {
		return nil, false, err
	}
	at := s.At
	groups, err := db.Collection(collection).GroupWhere(ctx, filterOf(ask.Filter), group, s.options(append(ask.options(), client.TimeTo(&at))...)...)
	if s.absent(collection, err) {
		if again, err := s.missed(ctx, db); err != nil || !again {
			return nil, true, err
		}
		return s.Group(ctx, collection, ask, group)
	}
	if tooLarge(err) {
		return nil, false, nil
	}
	s.readAt(ctx, at)
	s.Run.Looked(s.cost.Docs)
	return groups, true, err
}

func tooLarge(err error) bool {
	var refusal *client.Error
	return errors.As(err, &refusal) && refusal.Code == api.CodeQueryTooLarge
}

// GroupParts is the Store's.
func (s *ClientStore) GroupParts(collection string, ask Ask, group doc.Raw) Source {
	return &groupParts{of: s, collection: collection, ask: ask, group: group}
}

// groupParts are parts of groups, some partitions' at a time.
type groupParts struct {
	of         *ClientStore
	collection string
	ask        Ask
	group      doc.Raw
	some       []doc.Raw
	cursor     []byte
	ended      bool // some has the last ones
}

func (g *groupParts) Next(ctx context.Context) (doc.Raw, error) {
	for len(g.some) == 0 {
		if g.ended {
			return nil, nil
		}
		db, err := g.of.Connect(ctx)
		if err != nil {
			return nil, err
		}
		at := g.of.At
		g.some, g.cursor, err = db.Collection(g.collection).GroupParts(ctx, filterOf(g.ask.Filter), g.group, g.cursor, g.of.options(append(g.ask.options(), client.TimeTo(&at))...)...)
		if err != nil {
			return nil, err
		}
		g.of.readAt(ctx, at)
		g.ended = g.cursor == nil
		g.of.Run.Looked(g.of.cost.Docs)
	}
	one := g.some[0]
	g.some = g.some[1:]
	return one, nil
}

func (g *groupParts) Held(bool) int {
	size := 0
	for _, part := range g.some {
		size += len(part)
	}
	return size
}

func (g *groupParts) Close() { g.some, g.ended = nil, true }

// Cost is the Store's.
func (s *ClientStore) Cost(ctx context.Context, collection string, ask Ask) (time.Duration, error) {
	db, err := s.Connect(ctx)
	if err != nil {
		return 0, err
	}
	var uses []client.IndexUse
	ask.Uses = &uses
	it := db.Collection(collection).FindIterator(filterOf(ask.Filter), s.options(append(ask.options(), client.PlanOnly(), client.NoCursor())...)...)
	for it.Next(ctx) {
	}
	if err := it.Err(); err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
		return 0, err
	}
	micros := uint64(0)
	for i := range uses {
		micros += uses[i].Cost
	}
	return time.Duration(micros) * time.Microsecond, nil
}

// stored are the documents of a query, which begins with the first Next.
type stored struct {
	of         *ClientStore
	collection string
	ask        Ask
	it         *client.Iterator
	found      bool // the store knows that the collection exists
	ended      bool
}

// pageSize is how many documents a request asks for. Every request searches all partitions
// anew, and a pipeline mostly reads all documents. A page has 8 MiB at most.
const pageSize = 25_000

func (s *stored) begin(ctx context.Context) error {
	db, err := s.of.Connect(ctx)
	if err != nil {
		return err
	}
	opts := s.ask.options()
	if s.ask.Sort != nil {
		opts = append(opts, client.SortBy(s.ask.Sort))
	}
	if s.ask.Skip > 0 {
		opts = append(opts, client.Skip(int(s.ask.Skip)))
	}
	if s.ask.Fields != nil {
		opts = append(opts, client.Projection(shownFields(s.ask.Fields)), client.Bare())
	}
	if s.ask.Limit > 0 {
		opts = append(opts, client.Limit(int(s.ask.Limit)))
	} else {
		opts = append(opts, client.PageSize(pageSize))
	}
	s.it = db.Collection(s.collection).FindIterator(filterOf(s.ask.Filter), s.of.options(opts...)...)
	return nil
}

// shownFields is a projection of fields, and of nothing else.
func shownFields(names []string) doc.Raw {
	if len(names) == 0 {
		names = []string{doc.FieldID} // a projection names at least one
	}
	show := object()
	for _, name := range names {
		show = setPath(show, []string{name}, doc.AppendInt(nil, 1))
	}
	if !slices.Contains(names, doc.FieldID) {
		show = setPath(show, []string{doc.FieldID}, doc.AppendInt(nil, 0))
	}
	return show
}

func (s *stored) Next(ctx context.Context) (doc.Raw, error) {
	if s.ended {
		return nil, nil
	}
	if s.it == nil {
		if err := s.begin(ctx); err != nil {
			return nil, err
		}
	}
	more := s.it.Next(ctx)
	if s.of.At == 0 { // an answer without documents tells the time, too
		s.of.At = s.it.Timestamp()
	}
	s.of.history.from(ctx, s.of.At)
	s.of.Run.Looked(s.of.cost.Docs)
	if more {
		if !s.found {
			s.found = !s.of.absent(s.collection, nil)
		}
		if uses := s.ask.Uses; uses != nil && len(*uses) > 200 { // each answer tells all groups again
			*uses = joinUses(*uses)
		}
		if s.of.Foreign {
			return s.it.Document().Foreign(), nil
		}
		var d doc.Raw
		return d, s.it.Decode(&d)
	}
	err := s.it.Err()
	if s.of.absent(s.collection, err) {
		var db *client.DB
		if db, err = s.of.Connect(ctx); err == nil {
			var again bool
			if again, err = s.of.missed(ctx, db); again {
				s.it = nil
				return s.Next(ctx)
			}
		}
	}
	s.ended = true
	return nil, err
}

func (s *stored) Held(lean bool) int {
	if s.it == nil {
		return 0
	}
	if lean {
		s.it.Drop()
	}
	return s.it.Held()
}

func (s *stored) Close() { s.ended = true }
