package limits

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/coder/websocket"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/txn/hlc"
)

type operation int

const (
	opFind      operation = iota // filter, sort, projection
	opAggregate                  // body is the pipeline
	opPut                        // body is the document; with count, that many under different IDs
	opUpdate                     // filter; body is the update
	opHTTP                       // route and body
	opMongo                      // body is a command
	opSCIM                       // route and body
)

// request is an operation in JSON, before a surface has encoded it.
type request struct {
	op                       operation
	collection               string
	filter, sort, projection string
	body, route              string
	count                    int
	copies                   int // that are sent at once, on their own connections

	// encoded waits until all copies are encoded. Otherwise that work stalls this process on the first connections,
	// for longer than the five seconds that a node waits for a hello or for headers. It may be nil.
	encoded func()
}

// refusal is an error that says why the node has not executed a request.
type refusal string

func (r refusal) Error() string { return string(r) }

type surface struct {
	name string
	ops  []operation
	send func(ctx context.Context, s *server, r *request) error
}

var (
	documentOps = []operation{opFind, opPut, opUpdate}
	surfaces    = []surface{
		{"http", append(documentOps, opAggregate, opHTTP), sendHTTP(httpRequest)},
		{"http-transaction", documentOps, sendHTTP(httpTransaction)},
		{"http-feed", []operation{opFind}, sendHTTPFeed},
		{"websocket-live", []operation{opFind}, sendSocketLive},
		{"mongo", append(documentOps, opAggregate, opMongo), sendMongo(false)},
		{"mongo-transaction", documentOps, sendMongo(true)},
		{"native", append(documentOps, opAggregate), sendNative},
		{"native-feed", []operation{opFind}, sendNativeFeed},
		{"native-live", []operation{opFind}, sendNativeLive},
		{"scim", []operation{opSCIM}, sendHTTP(httpRequest)},
	}
)

func orEmpty(object string) string { return cmp.Or(object, "{}") }

func (r *request) query() string {
	return fmt.Sprintf(`"filter":%s,"sort":%s,"projection":%s`, orEmpty(r.filter), orEmpty(r.sort), orEmpty(r.projection))
}

// puts lists the documents of a put. format gets the number and the body of each.
func (r *request) puts(format string) string {
	return join(max(r.count, 1), func(i int) string { return fmt.Sprintf(format, i, r.body) })
}

func (r *request) awaitCopies() {
	if r.encoded != nil {
		r.encoded()
	}
}

func sendHTTP(encode func(*request) (route, body string)) func(context.Context, *server, *request) error {
	return func(ctx context.Context, s *server, r *request) error {
		route, body := encode(r)
		r.awaitCopies()
		return s.http(ctx, route, body)
	}
}

func httpRequest(r *request) (route, body string) {
	post := "POST " + r.collection
	switch {
	case r.op == opFind:
		return post + "/find", `{"limit":10000,` + r.query() + `}`
	case r.op == opAggregate:
		return post + "/aggregate", `{"pipeline":` + r.body + `}`
	case r.op == opPut && r.count == 0:
		return "PUT " + r.collection + "/documents/d0", r.body
	case r.op == opPut:
		return post + "/bulk", `{"operations":[` + r.puts(`{"put":{"id":"d%d","document":%s}}`) + `]}`
	case r.op == opUpdate:
		return post + "/update", `{"filter":` + r.filter + `,"update":` + r.body + `}`
	}
	return r.route, r.body
}

func httpTransaction(r *request) (route, body string) {
	in := `{"collection":"` + r.collection + `",`
	operations := in + `"find":{"limit":10000,` + r.query() + `}}`
	switch r.op {
	case opPut:
		operations = r.puts(in + `"put":{"id":"d%d","document":%s}}`)
	case opUpdate:
		operations = in + `"updateWhere":{"filter":` + r.filter + `,"update":` + r.body + `}}`
	}
	return "POST /v1/transactions", `{"operations":[` + operations + `]}`
}

// sendHTTPFeed reads the changes that have filled a collection, through a consumer group if the filter is long.
func sendHTTPFeed(ctx context.Context, s *server, r *request) error {
	const longestURL = 15 << 10
	filter := url.QueryEscape(orEmpty(r.filter))
	if len(filter) < longestURL {
		return s.http(ctx, fmt.Sprintf("GET /v1/changes?collection=%s&limit=10000&after=%d&filter=%s", r.collection, s.began, filter), "")
	}
	group := "/v1/consumers/" + rand.Text()
	if err := s.http(ctx, "PUT "+group, fmt.Sprintf(`{"collection":%q,"after":"%d","filter":%s}`, r.collection, s.began, r.filter)); err != nil {
		return err
	}
	return errors.Join(s.http(ctx, "POST "+group+"/consume", `{"worker":"w"}`), s.http(ctx, "DELETE "+group, ""))
}

func sendSocketLive(ctx context.Context, s *server, r *request) error {
	ws, _, err := websocket.Dial(ctx, "ws://"+s.addr(2)+"/v1/live", nil)
	if err != nil {
		return err
	}
	defer ws.Close(websocket.StatusNormalClosure, "")
	ws.SetReadLimit(-1)
	// The first message must be small. If the node stops reading, its reason follows.
	_ = ws.Write(ctx, websocket.MessageText, []byte("{}"))
	_ = ws.Write(ctx, websocket.MessageText, fmt.Appendf(nil, `{"subscribe":[{"id":1,"collection":%q,%s}]}`, r.collection, r.query()))
	for {
		_, message, err := ws.Reader(ctx)
		if websocket.CloseStatus(err) == websocket.StatusMessageTooBig {
			return refusal(err.Error())
		} else if err != nil {
			return err
		}
		head, _ := io.ReadAll(io.LimitReader(message, 600))
		_, err = io.Copy(io.Discard, message)
		switch text := string(head); {
		case err != nil || strings.Contains(text, `"digest"`):
			return err
		case strings.Contains(text, `"status":500`):
			return errors.New(text)
		case strings.Contains(text, `"error":{`):
			return refusal(text)
		}
	}
}

// mongoConn speaks OP_MSG.
type mongoConn struct {
	net.Conn // nil until the first command is encoded, because the node closes a connection that stays silent
	dial     func() (net.Conn, error)
	session  string // the fields that every command has
}

func (c *mongoConn) run(database, command string) (doc.Raw, error) {
	raw, err := doc.Form2.FromJSON([]byte(command[:len(command)-1] + c.session + `,"$db":"` + database + `"}`))
	if err != nil {
		return nil, err
	}
	const opMsg, headerBytes = 2013, 21
	frame, err := bson.Append(make([]byte, headerBytes), raw, bson.Options{})
	if err != nil {
		return nil, err
	}
	binary.LittleEndian.PutUint32(frame, uint32(len(frame)))
	binary.LittleEndian.PutUint32(frame[12:], opMsg)
	if len(frame) > 48_000_000 {
		return nil, errNotExpressible
	}
	if c.Conn == nil {
		if c.Conn, err = c.dial(); err != nil {
			return nil, err
		}
	}
	if _, err := c.Write(frame); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(c, frame[:headerBytes]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.LittleEndian.Uint32(frame)-headerBytes)
	if _, err := io.ReadFull(c, body); err != nil {
		return nil, err
	}
	reply, err := bson.Read(body)
	if err != nil {
		return nil, err
	}
	failure := reply
	if list, ok := doc.Field(reply, "writeErrors"); ok {
		it := list.Iter()
		it.Next()
		failure = it.Value()
	}
	const internalError = 1
	switch code := intAt(failure, "code"); code {
	case 0:
		return reply, nil
	case internalError:
		return nil, fmt.Errorf("%.600s", failure.JSON())
	}
	return nil, refusal(fmt.Sprintf("%.600s", failure.JSON()))
}

func intAt(v doc.Raw, path ...string) int64 {
	for _, name := range path {
		v, _ = doc.Field(v, name)
	}
	n, _ := v.Int()
	return n
}

func (r *request) mongoCommand() string {
	switch r.op {
	case opFind:
		return fmt.Sprintf(`{"find":%q,%s}`, r.collection, r.query())
	case opAggregate:
		return fmt.Sprintf(`{"aggregate":%q,"pipeline":%s,"cursor":{}}`, r.collection, r.body)
	case opPut:
		return fmt.Sprintf(`{"update":%q,"updates":[%s]}`, r.collection, r.puts(`{"q":{"_id":"d%d"},"u":%s,"upsert":true}`))
	case opUpdate:
		return fmt.Sprintf(`{"update":%q,"updates":[{"q":%s,"u":%s,"multi":true}]}`, r.collection, r.filter, r.body)
	}
	return r.body
}

// The collections are those of the database test.
func sendMongo(inTransaction bool) func(context.Context, *server, *request) error {
	return func(ctx context.Context, s *server, r *request) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		c, local := new(mongoConn), *r
		c.dial = func() (net.Conn, error) {
			r.awaitCopies()
			nc, err := new(net.Dialer).DialContext(ctx, "tcp", s.addr(3))
			if err == nil {
				context.AfterFunc(ctx, func() { _ = nc.Close() })
			}
			return nc, err
		}
		local.collection = strings.TrimPrefix(r.collection, "test.")
		command := local.mongoCommand()
		if inTransaction {
			id := rand.Text()[:21] + "A==" // 16 bytes in Base64
			c.session = `,"lsid":{"id":{"$binary":{"base64":"` + id + `","subType":"04"}}},"txnNumber":{"$numberLong":"1"},"autocommit":false`
			command = command[:len(command)-1] + `,"startTransaction":true}`
		}
		reply, err := c.run("test", command)
		for err == nil && intAt(reply, "cursor", "id") != 0 {
			reply, err = c.run("test", fmt.Sprintf(`{"getMore":{"$numberLong":"%d"},"collection":%q}`, intAt(reply, "cursor", "id"), local.collection))
		}
		if inTransaction && err == nil {
			_, err = c.run("admin", `{"commitTransaction":1}`)
		}
		return err
	}
}

// errNotExpressible stands for a request that is larger than a message of its surface.
const errNotExpressible = refusal("the client cannot send so much")

// encoder converts JSON, and keeps the first error.
type encoder struct{ err error }

func (e *encoder) value(text string) doc.Raw {
	if text == "" {
		return nil
	}
	v, err := doc.Form2.FromJSON([]byte(text))
	e.err = cmp.Or(e.err, err)
	return v
}

func (e *encoder) find(r *request) api.FindRequest {
	return api.FindRequest{Collection: r.collection, Filter: e.value(r.filter), Sort: e.value(r.sort), Fields: e.value(r.projection)}
}

func newRequestID() (id api.RequestID) {
	id.Time = uint64(hlc.FromTime(time.Now()))
	_, _ = rand.Read(id.Random[:])
	return id
}

func sendNative(ctx context.Context, s *server, r *request) error {
	var e encoder
	switch r.op {
	case opFind:
		return r.callNative(ctx, s, api.KindFind, new(e.find(r)), e.err, nil)
	case opAggregate:
		return r.callNative(ctx, s, api.KindAggregate, &api.AggregateRequest{Collection: r.collection, Pipeline: e.value(r.body)}, e.err, nil)
	case opUpdate:
		where := &api.WriteWhere{Query: e.find(r)}
		where.Query.Collection, where.Query.Update = "", e.value(r.body)
		req := &api.SessionWriteRequest{Collection: r.collection, Where: where, RequestID: newRequestID()}
		return r.callNative(ctx, s, api.KindSessionWrite, req, e.err, nil)
	}
	req, body := &api.WriteRequest{Collection: r.collection, Number: s.numbers[r.collection]}, e.value(r.body)
	for i := range max(r.count, 1) {
		req.Items = append(req.Items, api.WriteItem{RequestID: newRequestID(), Op: api.OpPut, ID: "d" + strconv.Itoa(i), Body: body})
	}
	return r.callNative(ctx, s, api.KindWrite, req, e.err, func(part []byte) error {
		var reply api.WriteReply
		err := api.Decode(part, &reply)
		for _, result := range reply.Results {
			if result.Error != nil {
				return result.Error
			}
		}
		return err
	})
}

func sendNativeFeed(ctx context.Context, s *server, r *request) error {
	var e encoder
	req := &api.WatchRequest{Collection: r.collection, Filter: e.value(r.filter), After: uint64(s.began), MaxEvents: api.MaxItems}
	return r.callNative(ctx, s, api.KindWatch, req, e.err, nil)
}

func sendNativeLive(ctx context.Context, s *server, r *request) error {
	var e encoder
	req := &api.LiveRequest{Add: []api.LiveQuery{{ID: 1, Find: e.find(r)}}, WaitMillis: 60_000}
	return r.callNative(ctx, s, api.KindLive, req, e.err, func(part []byte) error {
		var page api.LivePage
		err := api.Decode(part, &page)
		if len(page.Updates) > 0 && page.Updates[0].Error != nil {
			return page.Updates[0].Error
		}
		return err
	})
}

// callNative sends one request on a new connection, unless its encoding has failed.
func (r *request) callNative(
	ctx context.Context, s *server, kind api.Kind, req api.Message, encoding error, each func(part []byte) error,
) error {
	if encoding != nil {
		return encoding
	}
	body := api.Append(nil, req)
	r.awaitCopies()
	nc, err := new(net.Dialer).DialContext(ctx, "tcp", s.addr(0))
	if err != nil {
		return err
	}
	c := wire.NewConn(nc, wire.ConnOptions{})
	defer c.Close()
	if _, err := c.Handshake(ctx, api.Hello{Magic: wire.Magic, MinVersion: api.ProtocolVersion, MaxVersion: api.ProtocolVersion}); err != nil {
		return err
	}
	if each == nil {
		each = func([]byte) error { return nil }
	}
	err = c.Stream(ctx, kind, body, each)
	if e, ok := errors.AsType[*api.Error](err); ok && e.Code != api.CodeInternal && !e.Code.Unknown() {
		return refusal(fmt.Sprintf("%.600s", e.Message))
	}
	return err
}
