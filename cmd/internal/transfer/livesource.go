package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	driver "go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/x/bsonx/bsoncore"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/connstring"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/cmd/internal/exit"
	mongodb "github.com/impossibledb/idb/router/protocol/mongo"
)

// liveSource is the MongoDB server that a live copy reads.
type liveSource struct {
	client     *mongo.Client
	hosts      string // for people, without a password
	database   string // the only one to copy; empty: all
	standalone bool
	// session has reads of documents wait until the member that answers has all that was there at the last now.
	// It serves one request at a time.
	session *mongo.Session
}

// liveCollection is one that the server has.
type liveCollection struct {
	database, collection string
	name                 string // here
	kind                 string // collection, view or timeseries
	options              driver.Raw
}

// standaloneText says why a live copy rejects a source.
const standaloneText = "is a standalone server, which has no change streams: convert it to a one-member replica set (start it with --replSet, then run rs.initiate()), or import a dump with idb import --folder"

// DriverDialer is a dialer for MongoDB's driver.
type DriverDialer certs.Dialer

// DialContext implements options.ContextDialer.
func (d DriverDialer) DialContext(ctx context.Context, _, addr string) (net.Conn, error) {
	return d(ctx, addr)
}

// openLiveSource connects to the server.
func openLiveSource(ctx context.Context, uri string, timeout time.Duration, dial certs.Dialer) (*liveSource, error) {
	parsed, err := connstring.ParseAndValidate(uri)
	if err != nil {
		return nil, exit.Usagef("idb import: --from: %s (expected mongodb://[USER@]HOST:PORT/[DATABASE])", uriProblem(uri))
	}
	s := &liveSource{hosts: strings.Join(parsed.Hosts, ","), database: parsed.Database}
	o := options.Client().ApplyURI(uri).SetAppName("idb import").SetReadConcern(readconcern.Majority())
	if parsed.ServerSelectionTimeout == 0 {
		o.SetServerSelectionTimeout(min(timeout, 30*time.Second))
	}
	if dial != nil {
		o.SetDialer(DriverDialer(dial))
	}
	if s.client, err = mongo.Connect(o); err != nil {
		return nil, exit.Usagef("idb import: --from: %v", err)
	}
	if s.session, err = s.client.StartSession(); err != nil {
		return nil, exit.Usagef("idb import: --from: %v", err)
	}
	var hello struct {
		SetName string `bson:"setName"`
		Message string `bson:"msg"`
	}
	err = s.client.Database("admin").RunCommand(ctx, driver.D{{Key: "hello", Value: 1}}).Decode(&hello)
	s.standalone = hello.SetName == "" && hello.Message != "isdbgrid"
	if err != nil {
		s.close()
		return nil, s.explain(err)
	}
	return s, nil
}

// splitCredentials splits a connection string into scheme://, user[:password], and the rest.
func splitCredentials(uri string) (scheme, credentials, rest string) {
	rest = uri
	if before, after, ok := strings.Cut(uri, "://"); ok {
		scheme, rest = before+"://", after
	}
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		credentials, rest = rest[:at], rest[at+1:]
	}
	return scheme, credentials, rest
}

// uriProblem says why a connection string is invalid. The driver's errors quote parts of their input,
// so the driver parses the string without its credentials.
func uriProblem(uri string) string {
	scheme, credentials, rest := splitCredentials(uri)
	if strings.Contains(credentials, ":") {
		rest = "user:password@" + rest
	} else if credentials != "" {
		rest = "user@" + rest
	}
	_, err := connstring.ParseAndValidate(scheme + rest)
	switch {
	case err == nil:
		return "the user name or password has characters that must be percent-encoded; --from-password-file takes a password as it is"
	case strings.Contains(err.Error(), "invalid host"): // user:password without a host is taken for host:port
		return "invalid host or port"
	case strings.Contains(err.Error(), "invalid option"), strings.Contains(err.Error(), "invalid URL escape"): // an option can hold a secret
		return "an option is not of the form name=value, or is not percent-encoded"
	}
	return err.Error()
}

// WithPassword adds a password to a connection string that names a user.
func WithPassword(uri, password string) (string, error) {
	address, options, _ := strings.Cut(uri, "?")
	scheme, user, rest := splitCredentials(address)
	switch {
	case user == "":
		return "", exit.Usagef("idb import: a password for the source is set, but --from names no user (expected mongodb://USER@HOST:PORT/)")
	case strings.Contains(user, ":"):
		return "", exit.Usagef("idb import: a password for the source is set, and --from has one too: remove one of them")
	}
	if options != "" {
		rest += "?" + options
	}
	return scheme + user + ":" + strings.ReplaceAll(url.QueryEscape(password), "+", "%20") + "@" + rest, nil
}

func (s *liveSource) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	s.session.EndSession(ctx)
	_ = s.client.Disconnect(ctx)
}

// explain gives the driver's errors a cure.
func (s *liveSource) explain(err error) error {
	const denied, unauthenticated, historyLost, tooOldOplog = 13, 18, 286, 280
	refused, _ := errors.AsType[mongo.CommandError](err)
	if refused.Code == unauthenticated || err != nil && strings.Contains(err.Error(), "(AuthenticationFailed)") {
		return exit.Refusedf("authentication at the source %s failed (check the user name and the password; authSource=admin may be missing)", s.hosts)
	}
	switch {
	case refused.Code == denied:
		return exit.Refusedf("permission denied at the source %s: %s (the role readAnyDatabase is sufficient, or read for one database)", s.hosts, refused.Message)
	case refused.Code == historyLost, refused.Code == tooOldOplog:
		return exit.With(exit.Conflict, fmt.Errorf("the oplog of the source %s no longer has the changes since the last run: %s (start over with --replace, and enlarge the oplog if this happens again)", s.hosts, refused.Message))
	case err == nil, errors.Is(err, context.Canceled), errors.As(err, new(*exit.Error)):
		return err
	case mongo.IsTimeout(err), mongo.IsNetworkError(err), strings.Contains(err.Error(), "server selection"):
		return exit.With(exit.Unavailable, fmt.Errorf("the source %s is unreachable: %w (run the same command again to resume)", s.hosts, err))
	}
	return fmt.Errorf("source %s: %w", s.hosts, err)
}

// now is the server's time: a stream from there on has every change that is not done yet.
func (s *liveSource) now(ctx context.Context) (driver.Timestamp, error) {
	err := s.client.Database("admin").RunCommand(mongo.NewSessionContext(ctx, s.session), driver.D{{Key: "ping", Value: 1}}).Err()
	if err != nil {
		return driver.Timestamp{}, s.explain(err)
	}
	if t := s.session.OperationTime(); t != nil {
		return *t, nil
	}
	return driver.Timestamp{}, exit.Refusedf("the source %s reports no cluster time; a live import needs MongoDB 4.0 or later", s.hosts)
}

// collections lists what there is to copy.
func (s *liveSource) collections(ctx context.Context, wanted func(name string) bool) (list []liveCollection, err error) {
	databases := []string{s.database}
	if s.database == "" {
		if databases, err = s.client.ListDatabaseNames(ctx, driver.D{}); err != nil {
			return nil, s.explain(err)
		}
	}
	for _, db := range databases {
		if ownDatabaseOf(db) {
			continue
		}
		specs, err := s.client.Database(db).ListCollectionSpecifications(ctx, driver.D{})
		if err != nil {
			return nil, s.explain(err)
		}
		for _, spec := range specs {
			if strings.HasPrefix(spec.Name, "system.") {
				continue
			}
			name, err := mongodb.CollectionName(db, spec.Name)
			if !wanted(cmp.Or(name, db+"."+spec.Name)) {
				continue
			}
			if err != nil {
				return nil, exit.Refusedf("%s.%s is not a valid collection name in idb: %v (list the other collections as arguments)", db, spec.Name, err)
			}
			list = append(list, liveCollection{database: db, collection: spec.Name, name: name, kind: spec.Type, options: spec.Options})
		}
	}
	slices.SortFunc(list, func(a, b liveCollection) int { return strings.Compare(a.name, b.name) })
	return list, nil
}

// isSeries reports whether the collection is a time series. It has no change stream, so every run copies it.
func (c liveCollection) isSeries() bool { return c.kind == "timeseries" }

// ownDatabaseOf says that a database is the server's own: MongoDB's, or that of idb.
func ownDatabaseOf(db string) bool {
	return db == "admin" || db == "config" || db == "local" || db == "system"
}

func (s *liveSource) collection(c liveCollection) *mongo.Collection {
	return s.client.Database(c.database).Collection(c.collection)
}

// indexes are the definitions of a collection's indexes.
func (s *liveSource) indexes(ctx context.Context, c liveCollection) (out []doc.Raw, err error) {
	cur, err := s.collection(c).Indexes().List(ctx)
	if err != nil {
		return nil, s.explain(err)
	}
	defer cur.Close(ctx)
	for cur.Next(ctx) {
		index, err := bson.Read(slices.Clone(cur.Current))
		if err != nil {
			return nil, err
		}
		out = append(out, index)
	}
	return out, s.explain(cur.Err())
}

// searchIndexes returns the names of a collection's search and vector indexes. Most servers reject the request.
func (s *liveSource) searchIndexes(ctx context.Context, c liveCollection) (names []string) {
	cur, err := s.collection(c).SearchIndexes().List(ctx, nil)
	if err != nil {
		return nil
	}
	defer cur.Close(ctx)
	for cur.Next(ctx) {
		name, _ := cur.Current.Lookup("name").StringValueOK()
		names = append(names, name)
	}
	return names
}

// isIDB reports whether the source is the MongoDB port of an idb cluster.
func (s *liveSource) isIDB(ctx context.Context) bool {
	var build struct {
		Engines []string `bson:"storageEngines"`
	}
	err := s.client.Database("admin").RunCommand(ctx, driver.D{{Key: "buildInfo", Value: 1}}).Decode(&build)
	return err == nil && slices.Contains(build.Engines, "idb")
}

// documents reads a collection in order of _id, from behind a document on. What a majority is known to have may be
// older than the changes that are followed, and a secondary may lag by far: so it reads as of now, or later.
// In natural order it has no position to resume at, and reads from the start.
func (s *liveSource) documents(ctx context.Context, c liveCollection, after driver.Raw, natural bool) (*mongo.Cursor, error) {
	if _, err := s.now(ctx); err != nil {
		return nil, err
	}
	filter, order := driver.D{}, doc.FieldID
	if natural {
		order = api.Natural
	} else if after != nil {
		// $gt alone would compare with values of the same type only.
		last := driver.D{{Key: "$literal", Value: after.Lookup(doc.FieldID)}}
		filter = driver.D{{Key: "$expr", Value: driver.D{{Key: "$gt", Value: driver.A{"$" + doc.FieldID, last}}}}}
	}
	cur, err := s.collection(c).Find(mongo.NewSessionContext(ctx, s.session), filter, options.Find().SetSort(driver.D{{Key: order, Value: 1}}).SetBatchSize(importBatchDocs))
	return cur, s.explain(err)
}

// find calls visit with the current documents that have one of the keys. With keysOnly it returns only their _id.
func (s *liveSource) find(ctx context.Context, c liveCollection, keys []liveKey, keysOnly bool, visit func(driver.Raw)) error {
	if _, err := s.now(ctx); err != nil {
		return err
	}
	ids := make(driver.A, len(keys))
	for i, key := range keys {
		ids[i] = driver.Raw(key).Lookup(doc.FieldID)
	}
	o := options.Find()
	if keysOnly {
		o.SetProjection(driver.D{{Key: doc.FieldID, Value: 1}})
	}
	cur, err := s.collection(c).Find(mongo.NewSessionContext(ctx, s.session), driver.D{{Key: doc.FieldID, Value: driver.D{{Key: "$in", Value: ids}}}}, o)
	if err != nil {
		return s.explain(err)
	}
	defer cur.Close(ctx)
	for cur.Next(ctx) {
		visit(slices.Clone(cur.Current))
	}
	return s.explain(cur.Err())
}

// liveKey is the BSON document {"_id": …}. It also identifies a document whose _id idb cannot store.
type liveKey []byte

// keyOfDocument extracts the key of a document, or of an event's documentKey.
func keyOfDocument(document driver.Raw) liveKey {
	v := document.Lookup(doc.FieldID)
	if v.IsZero() {
		v.Type = driver.TypeNull
	}
	return bsoncore.BuildDocument(nil, bsoncore.AppendValueElement(nil, doc.FieldID, bsoncore.Value{Type: bsoncore.Type(v.Type), Data: v.Value}))
}

// keyOfID returns the key of a stored document.
func keyOfID(id string) (liveKey, error) {
	return bson.Append(nil, doc.AppendForeign(nil, id, doc.EmptyMap()), bson.Options{CutTimes: true})
}

// id returns the document's ID in idb. If there can be none, valid is false, and id is a substitute
// that no stored document has.
func (k liveKey) id() (id string, valid bool) {
	raw, err := bson.Read(k)
	if err == nil {
		v, _ := doc.Field(raw, doc.FieldID)
		id, err = doc.StoredID(v)
	}
	if err != nil || doc.CheckID(id) != nil {
		return "\xff\xff" + string(k), false
	}
	return id, true
}

// String returns the _id for a message.
func (k liveKey) String() string {
	const limit = 200
	text := driver.Raw(k).Lookup(doc.FieldID).String()
	if raw, err := bson.Read(k); err == nil {
		v, _ := doc.Field(raw, doc.FieldID)
		text = string(doc.Form2.AppendJSON(nil, v))
	}
	if len(text) > limit {
		text = strings.ToValidUTF8(text[:limit], "") + "…"
	}
	return text
}

// liveEvent is a change at the server.
type liveEvent struct {
	Kind string `bson:"operationType"`
	Of   struct {
		Database   string `bson:"db"`
		Collection string `bson:"coll"`
	} `bson:"ns"`
	// Type is collection, view or timeseries. Only create events have it, and only since MongoDB 8.1.
	Type    string `bson:"nsType"`
	Details struct {
		ViewOn string `bson:"viewOn"`
	} `bson:"operationDescription"`
	To struct {
		Database   string `bson:"db"`
		Collection string `bson:"coll"`
	} `bson:"to"`
	Key      driver.Raw       `bson:"documentKey"`
	Document driver.Raw       `bson:"fullDocument"` // as it is now; nil: it is no more
	At       driver.Timestamp `bson:"clusterTime"`
}

// changes follows the server behind a token, or from a time on. When there is no change, the server says so
// after the pause.
func (s *liveSource) changes(ctx context.Context, token driver.Raw, since driver.Timestamp, pause time.Duration) (*mongo.ChangeStream, error) {
	open := func(expanded bool) (*mongo.ChangeStream, error) {
		o := options.ChangeStream().SetFullDocument(options.UpdateLookup).SetMaxAwaitTime(pause)
		if expanded {
			o.SetShowExpandedEvents(true)
		}
		if token != nil {
			o.SetStartAfter(token)
		} else {
			o.SetStartAtOperationTime(&since)
		}
		lean := mongo.Pipeline{{{Key: "$project", Value: driver.D{{Key: "updateDescription", Value: 0}}}}}
		if s.database != "" {
			return s.client.Database(s.database).Watch(ctx, lean, o)
		}
		return s.client.Watch(ctx, lean, o)
	}
	stream, err := open(true)
	const unknownField, notInThisVersion = 40415, 9
	if e := (mongo.CommandError{}); errors.As(err, &e) && (e.Code == unknownField || e.Code == notInThisVersion) {
		stream, err = open(false) // before MongoDB 6.0, which tells nothing of indexes
	}
	return stream, s.explain(err)
}

// timeOfToken is the time up to which a stream has come. MongoDB's tokens begin with it:
//
//	82 | seconds u32 | counter u32 | …   as hexadecimal digits
//
// Others answer false. So do those of idb, which continue with a zero digit: their time lags while the stream is idle.
func timeOfToken(token driver.Raw) (t driver.Timestamp, ok bool) {
	text, isText := token.Lookup("_data").StringValueOK()
	if !isText || len(text) <= 18 || !strings.HasPrefix(text, "82") || text[18] == '0' {
		return t, false
	}
	n, err := fmt.Sscanf(text[2:18], "%08x%08x", &t.T, &t.I)
	return t, err == nil && n == 2
}
