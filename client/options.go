package client

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/certs"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/login"
	"github.com/impossibledb/idb/client/route"
	"github.com/impossibledb/idb/client/trace"
	"github.com/impossibledb/idb/client/wire"
)

// Defaults of a DB.
const (
	DefaultPort           = "7400"
	DefaultTimeout        = 30 * time.Second
	DefaultConnectTimeout = 5 * time.Second
)

// Option changes how Dial connects. An option wins over the URL.
type Option func(*config)

type config struct {
	route          route.Options
	timeout        time.Duration
	connectTimeout time.Duration
	user           string
	password       func() (string, error)
	node           func(context.Context, *wire.Conn) error // logs in a node
	token          func(context.Context) (string, error)
	tokenInURL     bool
	encrypted      bool
	certs          certs.Files
}

// WithTimeout is how long an operation tries when its context has no deadline.
// Too short gives up during an election; too long keeps callers waiting for a
// cluster that is gone. Zero or less: for ever. The default is 30s.
func WithTimeout(d time.Duration) Option {
	return func(c *config) { c.timeout = max(d, 0) }
}

// WithPatience is how long an operation whose context has no deadline waits for a node
// that can do it. The work itself may take any time, which WithTimeout bounds too.
func WithPatience(d time.Duration) Option {
	return func(c *config) { c.timeout, c.route.Patience = 0, d }
}

// WithConnectTimeout is how long Dial tries when its context has no deadline.
// The default is 5s.
func WithConnectTimeout(d time.Duration) Option {
	return func(c *config) { c.connectTimeout = d }
}

// WithConnections is how many connections carry the requests to one node.
// The default is 2.
func WithConnections(n int) Option {
	return func(c *config) { c.route.ConnsPerNode = n }
}

// WithCluster refuses nodes of any cluster but this one.
func WithCluster(id string) Option {
	return func(c *config) { c.route.ClusterID = id }
}

// WithName tells the servers' logs who connects.
func WithName(name string) Option {
	return func(c *config) { c.route.Name = name }
}

// WithRegion sends stale and live queries to the nodes of a region, while one of them is reachable. Without
// it, the client finds the nearest region a second after it has connected.
func WithRegion(region string) Option {
	return func(c *config) { c.route.Region = region }
}

// WithTraceparent has the nodes trace requests as parts of the caller's spans. of gives the W3C
// traceparent of the span that a context belongs to; empty: there is none. docs/client.md has it for
// the SDK of OpenTelemetry.
func WithTraceparent(of func(ctx context.Context) string) Option {
	return func(c *config) {
		c.route.Trace = func(ctx context.Context) (trace.Context, bool) { return trace.Parse(of(ctx)) }
	}
}

// WithLogger hears of connections and topologies, at debug level.
func WithLogger(l *slog.Logger) Option {
	return func(c *config) { c.route.Logger = l }
}

// WithTLS encrypts the connections. The files say which authority the cluster's nodes are
// certified by, and have this client's own certificate if the cluster asks for one. Files that
// change are read again.
func WithTLS(f certs.Files) Option {
	return func(c *config) { c.encrypted, c.certs = true, f }
}

// WithUser logs in. The password does not leave this process.
func WithUser(name, password string) Option {
	return func(c *config) {
		c.user, c.password = name, func() (string, error) { return password, nil }
	}
}

// WithToken logs in with an API key, or a token of an OpenID Connect provider of the cluster. token is
// called for every connection, and again before its last token ends.
func WithToken(token func(context.Context) (string, error)) Option {
	return func(c *config) { c.token = token }
}

// WithNode is for the nodes of a cluster, which do for their users what these ask for: as is the
// user's name, and empty for what a node does for itself. claims are of a provider's user.
func WithNode(password, as string, claims api.Claims) Option {
	return func(c *config) {
		c.node = func(ctx context.Context, conn *wire.Conn) error {
			return login.ForNode(ctx, conn, password, as, claims)
		}
	}
}

// WithDialer replaces TCP, for tunnels and tests.
func WithDialer(dial func(ctx context.Context, addr string) (net.Conn, error)) Option {
	return func(c *config) { c.route.Dial = dial }
}

// WithSilence is how long a node that owes answers may say nothing before it is
// asked for a sign of life, and then again before it is given up. The default
// is 1s.
func WithSilence(d time.Duration) Option {
	return func(c *config) { c.route.Silence = d }
}

// parse reads a URL such as
//
//	idb://ada@db1:7400,db2,db3/?password_file=ada.txt&timeout=10s&connections=1&cluster=…&tls_ca=ca.pem
//
// A plain list of host:port is taken as well.
func parse(target string) (config, error) {
	cfg := config{timeout: DefaultTimeout, connectTimeout: DefaultConnectTimeout}
	bad := func(format string, args ...any) (config, error) {
		// Errors end up in logs. Options may be secrets, and a password may contain any separator, so
		// no part of such an address is safe to repeat.
		shown, problem := target, fmt.Sprintf(format, args...)
		if at := strings.LastIndexByte(target, '@'); at >= 0 && hasPassword(target[:at]) {
			shown, problem = "…", "it is malformed: check its scheme and options, and percent-encode the password"
		}
		shown, _, _ = strings.Cut(shown, "?")
		return cfg, fmt.Errorf("client: address %q: %s (want idb://host:port,host:port/?timeout=10s)", shown, problem)
	}
	rest := target
	if scheme, after, ok := strings.Cut(target, "://"); ok {
		if scheme != "idb" {
			return bad("scheme %q is not idb", scheme)
		}
		rest = after
	}
	rest, query, _ := strings.Cut(rest, "?")
	hosts, path, _ := strings.Cut(rest, "/")
	if path != "" {
		return bad("a path %q has no meaning", path)
	}
	if user, others, ok := strings.Cut(hosts, "@"); ok {
		user, escaped, withPassword := strings.Cut(user, ":")
		name, err := url.PathUnescape(user)
		if err != nil || strings.Contains(name, ":") || strings.Contains(others, "@") {
			return bad("the user name is malformed")
		}
		if withPassword {
			password, err := url.PathUnescape(escaped)
			if err != nil || name == "" {
				return bad("the password is malformed")
			}
			cfg.password = func() (string, error) { return password, nil }
		}
		cfg.user, hosts = name, others
	}
	for host := range strings.SplitSeq(hosts, ",") {
		host = strings.TrimSpace(host)
		if host == "" {
			continue
		}
		name, port, err := net.SplitHostPort(host)
		if err != nil {
			name, port = strings.Trim(host, "[]"), DefaultPort
			if strings.Contains(name, ":") && !strings.HasPrefix(host, "[") {
				return bad("host %q: %v", host, err)
			}
		}
		if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
			return bad("port %q of %q is not 1 to 65535", port, host)
		}
		cfg.route.Addrs = append(cfg.route.Addrs, net.JoinHostPort(name, port))
	}
	if len(cfg.route.Addrs) == 0 {
		return bad("no host")
	}
	values, err := url.ParseQuery(query)
	if err != nil {
		return bad("%v", err)
	}
	if cfg.password != nil && values.Has("password_file") || values.Has("token") && values.Has("token_file") {
		return bad("it has both a secret and a file for it")
	}
	for key, v := range values {
		value := v[len(v)-1]
		var err error
		switch key {
		case "timeout":
			cfg.timeout, err = time.ParseDuration(value)
		case "connect_timeout":
			cfg.connectTimeout, err = time.ParseDuration(value)
		case "silence":
			cfg.route.Silence, err = time.ParseDuration(value)
		case "connections":
			cfg.route.ConnsPerNode, err = strconv.Atoi(value)
		case "cluster":
			cfg.route.ClusterID = value
		case "name":
			cfg.route.Name = value
		case "region":
			cfg.route.Region = value
		case "password_file":
			cfg.password = func() (string, error) { return readPassword(value) }
		case "token":
			cfg.token = func(context.Context) (string, error) { return value, nil }
			cfg.tokenInURL = true
		case "token_file":
			cfg.token = func(context.Context) (string, error) { return readPassword(value) }
		case "tls":
			cfg.encrypted, err = strconv.ParseBool(value)
		case "tls_ca":
			cfg.certs.CA = value
		case "tls_cert":
			cfg.certs.Cert = value
		case "tls_key":
			cfg.certs.Key = value
		default:
			return bad("unknown option %q (valid options: timeout, connect_timeout, silence, connections, cluster, name, region, password_file, token, token_file, tls, tls_ca, tls_cert, tls_key)", key)
		}
		if err != nil {
			return bad("option %s=%q: %v", key, value, err)
		}
	}
	cfg.encrypted = cfg.encrypted || !cfg.certs.None()
	return cfg, nil
}

// urlScheme matches the beginning of a URL.
var urlScheme = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9+.-]*://`)

// hasPassword reports whether the text before an @ has the form [scheme://]user:password.
func hasPassword(text string) bool {
	text = urlScheme.ReplaceAllString(text, "")
	return strings.Contains(text, ":") || strings.Contains(strings.ToUpper(text), "%3A")
}

// readPassword reads a file that has a password, and perhaps the end of a line.
func readPassword(file string) (string, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("client: the password: %w", err)
	}
	return strings.TrimRight(string(b), "\r\n"), nil
}

// WriteOption is a condition or a wish of one write. Options are values, so
// that a write with some allocates nothing for them.
type WriteOption struct {
	kind    writeOption
	version uint64
	id      RequestID
	number  uint32 // of the collection that it was sent to

	createdAt Timestamp
	filters   string // canonical bytes; a string keeps the type comparable
}

type writeOption uint8

const (
	optIfVersion writeOption = iota + 1
	optIfAbsent
	optIfPresent
	optReturnDoc
	optRequestID
	optRepeat
	optRestored
	optUpdateFilters
	optBypassValidation
)

// IfVersion writes only if the document has this version.
func IfVersion(v uint64) WriteOption { return WriteOption{kind: optIfVersion, version: v} }

// IfAbsent writes only if there is no such document.
func IfAbsent() WriteOption { return WriteOption{kind: optIfAbsent} }

// IfPresent writes only if there is such a document.
func IfPresent() WriteOption { return WriteOption{kind: optIfPresent} }

// ReturnDoc answers with the document as written, in Result.Doc.
func ReturnDoc() WriteOption { return WriteOption{kind: optReturnDoc} }

// WithArrayFilters gives an update by ID a filter for each $[name] in its paths, as ArrayFilters does for
// an update by filter. Filters that cannot be encoded fail the write with ErrBadRequest.
func WithArrayFilters(filters ...any) WriteOption {
	list := doc.AppendArrayHead(nil, len(filters))
	for _, f := range filters {
		raw, err := encode(f)
		if err != nil {
			raw = doc.AppendString(nil, err.Error()) // the server rejects a filter that is no object
		}
		list = append(list, raw...)
	}
	return WriteOption{kind: optUpdateFilters, filters: string(list)}
}

// WithRequestID writes under a fresh ID of DB.NewRequestID, which the caller
// keeps so that a later process can repeat the write (Repeat) without doing it
// twice. An ID is for one write: a different one under it gets the first's answer.
func WithRequestID(id RequestID) WriteOption { return WriteOption{kind: optRequestID, id: id} }

// Repeat writes under an ID that may have been used for this write before: it
// is done now if it was not done then, and the answer is that of the first time.
// Everything else about the write must be as it was, the collection too: one
// that was dropped and made anew with another separator places its documents
// elsewhere, and knows nothing of what was written to the old one. (RetryOf
// knows which it was.)
func Repeat(id RequestID) WriteOption { return WriteOption{kind: optRepeat, id: id} }

// RetryOf is Repeat of the write that ended with err (ErrOutcomeUnknown). Any
// other err is ignored: what was surely not done is simply written.
func RetryOf(err error) WriteOption {
	if e, ok := asError(err); ok && e.Unknown() && e.RequestID != (RequestID{}) {
		return WriteOption{kind: optRepeat, id: e.RequestID, number: e.number}
	}
	return WriteOption{}
}

// ReadOption says what to read, or how.
type ReadOption struct {
	kind readOption
	n    uint64
	text string
	raw  []byte
	cost *Cost
	any  any
}

type readOption uint8

const (
	optAtVersion readOption = iota + 1
	optAtTime
	optNoBody
	optPrefix
	optCursor
	optLimit
	optPage
	optReverse
	optAnyOrder
	optBefore
	optCost
	optSort
	optSkip
	optFields
	optCollation
	optLet
	optForeign
	optAfterID
	optArrayFilters
	optUpsert
	optReturnNew
	optInParts
	optSnapshot
	optStale
	optTimeTo
	optNoCursor
)

// AtVersion reads this version of a document.
func AtVersion(v uint64) ReadOption { return ReadOption{kind: optAtVersion, n: v} }

// AtTime reads as of t: everything that was written until the end of its
// millisecond.
func AtTime(t time.Time) ReadOption { return AtTimestamp(endOf(t)) }

// AtTimestamp reads as of ts, such as Result.Timestamp or Iterator.Timestamp.
func AtTimestamp(ts Timestamp) ReadOption { return ReadOption{kind: optAtTime, n: uint64(ts)} }

// Snapshot has a query read the present as one node's clock has it. That is one
// consistent snapshot with everything that this DB has written, but perhaps without what
// others wrote a moment ago. It holds no writer back.
func Snapshot() ReadOption { return ReadOption{kind: optSnapshot} }

// Stale has a query read one consistent snapshot that is at most so old. Any replica
// can serve it, also for a while in which a shard group has no leader.
func Stale(atMost time.Duration) ReadOption {
	return ReadOption{kind: optStale, n: uint64(max(atMost, 0).Microseconds())}
}

// NoBody reads versions and times only.
func NoBody() ReadOption { return ReadOption{kind: optNoBody} }

// Prefix scans or counts the documents whose IDs begin so.
func Prefix(p string) ReadOption { return ReadOption{kind: optPrefix, text: p} }

// FromCursor goes on where Iterator.Cursor was taken, with the same snapshot;
// also in another process.
func FromCursor(cursor []byte) ReadOption { return ReadOption{kind: optCursor, raw: cursor} }

// Limit ends a scan, a query or a history after n documents.
func Limit(n int) ReadOption { return ReadOption{kind: optLimit, n: uint64(max(n, 0))} }

// PageSize is how many documents one request of a scan or history asks for.
// The default is 1000, at most 1 MiB of them. More than that are at most 1 KiB for each, and
// 8 MiB.
func PageSize(n int) ReadOption { return ReadOption{kind: optPage, n: uint64(max(n, 1))} }

// Reverse scans from the last ID to the first.
func Reverse() ReadOption { return ReadOption{kind: optReverse} }

// AnyOrder has a scan's documents come as they are stored, which costs the servers much less:
// for those who read a whole collection. Older servers answer in order of ID.
func AnyOrder() ReadOption { return ReadOption{kind: optAnyOrder} }

// Before lists only versions below v.
func Before(v uint64) ReadOption { return ReadOption{kind: optBefore, n: v} }

// Sort orders what Find gives by fields, "-" before a name for descending:
// Sort("-age", "name"). Documents that are equal in all of them are in the order of
// their IDs.
func Sort(fields ...string) ReadOption { return ReadOption{kind: optSort, raw: signs(fields, -1)} }

// SortBy is Sort as MongoDB writes it, a document in canonical bytes: {"age": -1, "name": 1}.
func SortBy(order Raw) ReadOption { return ReadOption{kind: optSort, raw: order} }

// Skip leaves out the first n documents of what Find gives. The servers look at
// them all the same; Iterator.Cursor goes on for less.
func Skip(n int) ReadOption { return ReadOption{kind: optSkip, n: uint64(max(n, 0))} }

// Fields has Find give _id and these fields only, "-" before a name for all but it:
// Fields("name", "address.city"), Fields("-notes"). See Projection.
func Fields(fields ...string) ReadOption { return ReadOption{kind: optFields, any: signs(fields, 0)} }

// Projection has Find give what MongoDB's projection shows, such as
// client.D{"name": 1, "log": client.D{"$slice": -3}}; docs/query.md has all of it.
func Projection(p any) ReadOption { return ReadOption{kind: optFields, any: p} }

// Collation says how a query compares strings, as MongoDB writes it:
// client.D{"locale": "en", "strength": 1} tells neither accents nor capitals apart.
func Collation(c any) ReadOption { return ReadOption{kind: optCollation, any: c} }

// Let gives a query's expressions variables: what is named x here is $$x there.
func Let(variables any) ReadOption { return ReadOption{kind: optLet, any: variables} }

// Foreign has a query see documents as MongoDB's clients do: _version, _createdAt and
// _updatedAt are fields like others, which a document has only if it was written with
// them. See Document.Foreign.
func Foreign() ReadOption { return ReadOption{kind: optForeign} }

// AfterID has Find, and writes by a filter, look only at documents whose IDs come after
// one. It goes with no Sort. The documents come in order of ID, also in a collection with insertion
// order, and also if id is empty.
func AfterID(id string) ReadOption { return ReadOption{kind: optAfterID, text: id} }

// ArrayFilters say which elements $[name] means in an update by a filter:
//
//	users.UpdateWhere(ctx, nil, client.Set("grades.$[low].mean", 0),
//		client.ArrayFilters(client.D{"low.grade": client.D{"$lt": 50}}))
func ArrayFilters(filters ...any) ReadOption { return ReadOption{kind: optArrayFilters, any: filters} }

// Upserting has an update by a filter create a document if none matches: what the filter
// says by equalities, changed by the update. Its ID is that of the filter or the update,
// else id, else one that the client makes.
func Upserting(id string) ReadOption { return ReadOption{kind: optUpsert, text: id} }

// ReturnNew has FindAndUpdate answer with the document as it is afterwards.
func ReturnNew() ReadOption { return ReadOption{kind: optReturnNew} }

// InParts lets a write by a filter take several transactions, in order of IDs, where one
// cannot hold all of it. Each has an instant of its own.
func InParts() ReadOption { return ReadOption{kind: optInParts} }

// NoCursor says that neither Iterator.Timestamp nor Iterator.Cursor behind the last document
// will be asked for. A query that finds few documents, by their IDs or by an index, then costs
// less. Collection.Find says so by itself.
func NoCursor() ReadOption { return ReadOption{kind: optNoCursor} }

// signs is a map of fields: 1, or minus for those that begin with "-".
func signs(fields []string, minus int64) Raw {
	raw := doc.AppendMapHead(nil, len(fields))
	for _, name := range fields {
		sign := int64(1)
		if rest, ok := strings.CutPrefix(name, "-"); ok {
			name, sign = rest, minus
		}
		raw = doc.AppendInt(doc.AppendString(raw, name), sign)
	}
	return raw
}

// TimeTo notes the instant that GroupWhere and CountWhere have read, for other reads AtTimestamp.
func TimeTo(t *Timestamp) ReadOption { return ReadOption{kind: optTimeTo, any: t} }

// CostTo adds what the answers took to c. It must not be read, nor used by
// another call, before the call or the iteration has ended.
func CostTo(c *Cost) ReadOption { return ReadOption{kind: optCost, cost: c} }

// reading is the sum of read options.
type reading struct {
	atVersion, atTime uint64
	noBody, reverse   bool
	anyOrder, dropped bool
	prefix            string
	cursor            []byte
	limit, page       uint64
	before            uint64
	cost              *Cost
	indexes           indexOptions
	skip              uint64
	sort              Raw
	fields, collation any
	let               any
	foreign           bool
	after             string
	byID              bool
	arrayFilters      any
	upsert, returnNew bool
	upsertID          string
	inParts           bool
	level             api.Level
	maxStale          uint64
	timeTo            *Timestamp
	noCursor          bool
	within            string
	job               string
	noWrites          bool
	rank              any
}

func readingOf(opts []ReadOption) reading {
	var r reading
	for i := range opts {
		switch o := &opts[i]; o.kind {
		case optRank:
			r.rank = o.any
		case optHint:
			r.indexes.hint = o.text
		case optRequireIndex:
			r.indexes.require = true
		case optMaxCost:
			r.indexes.maxCost = time.Duration(o.n)
		case optBare:
			r.indexes.bare = true
		case optPlanOnly:
			r.indexes.planOnly = true
		case optStages:
			r.indexes.stages = o.any.(*[]StageRun)
		case optExplain:
			r.indexes.uses = o.any.(*[]IndexUse)
		case optAtVersion:
			r.atVersion = o.n
		case optAtTime:
			r.atTime = o.n
		case optNoBody:
			r.noBody = true
		case optPrefix:
			r.prefix = o.text
		case optCursor:
			r.cursor = o.raw
		case optLimit:
			r.limit = o.n
		case optPage:
			r.page = o.n
		case optReverse:
			r.reverse = true
		case optAnyOrder:
			r.anyOrder = true
		case optBefore:
			r.before = o.n
		case optCost:
			r.cost = o.cost
		case optSort:
			r.sort = o.raw
		case optSkip:
			r.skip = o.n
		case optFields:
			r.fields = o.any
		case optCollation:
			r.collation = o.any
		case optLet:
			r.let = o.any
		case optForeign:
			r.foreign = true
		case optAfterID:
			r.after, r.byID = o.text, true
		case optArrayFilters:
			r.arrayFilters = o.any
		case optUpsert:
			r.upsert, r.upsertID = true, o.text
		case optReturnNew:
			r.returnNew = true
		case optInParts:
			r.inParts = true
		case optTimeTo:
			r.timeTo = o.any.(*Timestamp)
		case optSnapshot:
			r.level = api.LevelSnapshot
		case optStale:
			r.level, r.maxStale = api.LevelStale, o.n
		case optNoCursor:
			r.noCursor = true
		case optWithin:
			r.within = o.text
		case optJob:
			r.job = o.text
		case optNoWrites:
			r.noWrites = true
		}
	}
	return r
}

// addCost adds more to the sum.
func addCost(sum *Cost, more *Cost) {
	if sum != nil {
		sum.Add(*more)
	}
}
