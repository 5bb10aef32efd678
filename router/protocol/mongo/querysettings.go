package mongo

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/pipeline"
	txsession "github.com/impossibledb/idb/txn/session"
)

func init() {
	register("setQuerySettings", command{admin: true, fields: shapes{"setQuerySettings": object | text | own, "settings": object | required}, run: runSetQuerySettings})
	register("removeQuerySettings", command{admin: true, fields: shapes{"removeQuerySettings": object | text | own}, run: runRemoveQuerySettings})
}

// settingsCollection has one document {settings, representativeQuery} for each query shape, whose hash is its ID.
const settingsCollection = hiddenDatabase + ".querysettings"

// settingsRefresh is how long a node uses the query settings that it has read.
const settingsRefresh = time.Second

// querySettings is a node's copy of settingsCollection.
type querySettings struct {
	mu      sync.Mutex
	byHash  map[string]doc.Raw // guarded by mu; never changed in place, and nil before the first read
	readAt  time.Time          // guarded by mu; when the read of byHash began
	triedAt time.Time          // guarded by mu; when the last read began
}

// readSettings reads the cluster's query settings, and updates the node's copy.
func (s *Server) readSettings(ctx context.Context) (map[string]doc.Raw, error) {
	began, all := time.Now(), map[string]doc.Raw{}
	for d, err := range s.o.Engine.NewSession(nil).Documents(auth.Itself(ctx), api.FindRequest{Collection: settingsCollection, Limit: 2 * maxQueryRules}) {
		if noCollection(err) {
			break
		} else if err != nil {
			return nil, err
		}
		all[strings.Clone(d.ID)] = slices.Clone(d.Body)
	}
	s.settings.mu.Lock()
	defer s.settings.mu.Unlock()
	if !began.Before(s.settings.readAt) {
		s.settings.byHash, s.settings.readAt = all, began
	}
	return all, nil
}

// currentSettings returns the node's copy. If it is old, one command refreshes it while others still use it.
func (s *Server) currentSettings(ctx context.Context) (map[string]doc.Raw, error) {
	if _, exists := s.o.Engine.Opts.Placement.View().Collection(settingsCollection); !exists {
		return nil, nil
	}
	s.settings.mu.Lock()
	all, due := s.settings.byHash, time.Since(s.settings.triedAt) > settingsRefresh
	if due {
		s.settings.triedAt = time.Now()
	}
	s.settings.mu.Unlock()
	if all == nil || due {
		return s.readSettings(ctx)
	}
	return all, nil
}

// shapeParts are the fields that the shape of a query command depends on, and how.
var shapeParts = []struct {
	field string
	shape func(doc.Raw) string
}{
	{"filter", query.Shape}, {"query", query.Shape}, {"pipeline", query.ShapeOfPipeline}, {"sort", query.ShapeOfFields},
	{"projection", query.ShapeOfFields}, {"key", shown}, {"collation", shown}, {"let", query.ShapeOfUpdate},
	{"skip", func(doc.Raw) string { return "?" }}, {"limit", func(doc.Raw) string { return "?" }},
}

// queryShape returns a find, distinct or aggregate without its values, and the hash of that.
func queryShape(db string, f *fields) (shape doc.Ordered, hash string) {
	collection, _ := f.list[0].value.Str()
	shape = doc.Ordered{{Name: "cmdNs", Value: doc.Ordered{{Name: "db", Value: db}, {Name: "coll", Value: collection}}}, {Name: "command", Value: f.of}}
	h := sha256.New()
	fmt.Fprintf(h, "%q %q %q", db, collection, f.of)
	for _, part := range shapeParts {
		if v := f.get(part.field); v != nil && !v.Equal(doc.EmptyMap()) {
			text := part.shape(v)
			shape = append(shape, doc.E{Name: part.field, Value: text})
			fmt.Fprintf(h, " %s %q", part.field, text)
		}
	}
	return shape, fmt.Sprintf("%X", h.Sum(nil))
}

func hasQueryShape(command string) bool {
	return command == "find" || command == "distinct" || command == "aggregate"
}

// applySettings rejects a query that its settings reject, and notes the indexes that they allow.
func (c *call) applySettings(ctx context.Context, explained bool) error {
	if !hasQueryShape(c.of) {
		return nil
	}
	all, err := c.s.currentSettings(ctx)
	if len(all) == 0 {
		return err
	}
	_, hash := queryShape(c.db, &c.fields)
	settings := fieldOf(all[hash], "settings")
	if truth(fieldOf(settings, "reject")) && !explained {
		return refuse(codeQueryRejected, "Query rejected by admin query settings (its shape is %s)", hash)
	}
	c.indexHints, err = parseIndexHints(fieldOf(settings, "indexHints"))
	return err
}

// parseIndexHints returns the allowed indexes by collection, or nil if there is no limit.
func parseIndexHints(hints doc.Raw) (allowed map[string]doc.Raw, err error) {
	if hints.Kind() == doc.KindMap {
		hints = pipeline.Array([]doc.Raw{hints})
	}
	for it := hints.Iter(); it.Next(); {
		hint, err := fieldsOf("indexHints", it.Value(), shapes{"ns": object | required, "allowedIndexes": array | required})
		if err != nil {
			return nil, err
		}
		ns, err := fieldsOf("indexHints.ns", hint.get("ns"), shapes{"db": text, "coll": text})
		switch {
		case err != nil:
			return nil, err
		case !ns.has("db"):
			return nil, refuse(8727500, "invalid index hint: 'ns.db' field is missing")
		case !ns.has("coll"):
			return nil, refuse(8727501, "invalid index hint: 'ns.coll' field is missing")
		}
		collection, err := collectionName(ns.text("db"), ns.text("coll"))
		if err == nil {
			err = checkIndexList(hint.get("allowedIndexes"), codeFailedToParse)
		}
		switch {
		case err != nil:
			return nil, err
		case allowed[collection] != nil:
			return nil, refuse(7746608, "the collection %s has several index hints", collection)
		case hint.get("allowedIndexes").Len() == 0:
		case allowed == nil:
			allowed = map[string]doc.Raw{collection: hint.get("allowedIndexes")}
		default:
			allowed[collection] = hint.get("allowedIndexes")
		}
	}
	return allowed, nil
}

// representative checks the query by which a client names a shape.
func representative(command doc.Raw) (db string, f fields, err error) {
	first := command.Iter()
	if !first.Next() || !hasQueryShape(string(first.Key())) {
		return "", f, refuse(7746402, "query settings apply to find, distinct and aggregate only")
	}
	name := string(first.Key())
	known := shapes{"$db": text | required}
	maps.Copy(known, everywhere)
	maps.Copy(known, commands[name].fields)
	if f, err = fieldsOf(name, command, known); err != nil {
		return "", f, err
	}
	return f.text("$db"), f, checkDatabase(f.text("$db"))
}

// settingsTarget returns the hash that the command names, and its query unless it gives only the hash.
func (c *call) settingsTarget() (hash string, q *fields, err error) {
	if err := c.needs(api.RightOperate, ""); err != nil {
		return "", nil, err
	}
	if hash, ok := c.list[0].value.Str(); ok {
		if sum, err := hex.DecodeString(hash); err != nil {
			return "", nil, refuse(codeBadValue, "a query shape hash is hexadecimal: %v", err)
		} else if len(sum) != sha256.Size {
			return "", nil, refuse(codeInvalidLength, "a query shape hash has %d digits, not %d", 2*sha256.Size, len(hash))
		}
		return strings.ToUpper(hash), nil, nil
	}
	db, f, err := representative(c.list[0].value)
	if err != nil {
		return "", nil, err
	}
	shape, hash := queryShape(db, &f)
	for _, part := range shape[2:] {
		if text, _ := part.Value.(string); strings.HasSuffix(text, "…") { // other queries begin with the same
			return "", nil, refuse(codeBadValue, "the %s of the query is too long for query settings", part.Name)
		}
	}
	return hash, &f, nil
}

// checkSettings checks the settings that a command sets for a query, which may be nil.
func checkSettings(settings doc.Raw, q *fields) error {
	f, err := fieldsOf("settings", settings, shapes{"indexHints": object | array, "queryFramework": text, "reject": boolean | own, "comment": anything})
	if err == nil {
		_, err = parseIndexHints(f.get("indexHints"))
	}
	switch {
	case err != nil:
		return err
	case len(f.list) == 0:
		return refuse(8727502, "settings field in setQuerySettings command cannot be empty")
	case f.has("queryFramework"):
		return refuse(codeBadValue, "the setting queryFramework is not supported: idb has one query engine")
	case q == nil:
		return nil
	case slices.Contains([]string{"admin", "config", "local", hiddenDatabase}, q.text("$db")):
		return refuse(8584900, "setQuerySettings command cannot be used on internal databases")
	case engine.OnlyID(q.get("filter")) != "":
		return refuse(7746606, "setQuerySettings command cannot be used on a find by _id")
	}
	return nil
}

// runSetQuerySettings changes the settings that the command names, and keeps the others of the shape.
func runSetQuerySettings(ctx context.Context, c *call, r *reply) error {
	hash, q, err := c.settingsTarget()
	if err == nil {
		err = checkSettings(c.get("settings"), q)
	}
	if err != nil {
		return err
	}
	all, err := c.s.readSettings(ctx)
	if err != nil {
		return err
	}
	if all[hash] == nil && len(all) >= maxQueryRules {
		return refuse(codeBadValue, "the cluster has settings for %d query shapes, which is the limit (remove some)", maxQueryRules)
	}
	var body doc.Raw
	err = c.changeSettings(ctx, hash, func(old doc.Raw) (doc.Raw, error) {
		body, err = mergeSettings(old, c.get("settings"))
		if q != nil && err == nil {
			body = pipeline.SetField(body, "representativeQuery", c.list[0].value)
		}
		if len(body) > maxQueryRuleBytes {
			return nil, refuse(codeTooLarge, "the query settings have %d bytes, the limit is %d (use shorter values in the query)", len(body), maxQueryRuleBytes)
		}
		return body, err
	})
	if err != nil {
		return err
	}
	return r.fields(listedSettings(hash, body))
}

// mergeSettings returns a document of settingsCollection with some settings replaced. Null removes one.
func mergeSettings(body, changes doc.Raw) (doc.Raw, error) {
	if body == nil {
		body = pipeline.SetField(doc.EmptyMap(), "settings", doc.EmptyMap())
	}
	settings := fieldOf(body, "settings")
	for it := changes.Iter(); it.Next(); {
		name, v := string(it.Key()), it.Value()
		if isNull(v) || name == "reject" && !truth(v) {
			v = nil
		}
		settings = pipeline.SetField(settings, name, v)
	}
	if hints, _ := parseIndexHints(fieldOf(settings, "indexHints")); hints == nil && !named(settings, "reject") {
		return nil, refuse(7746604, "the resulting settings cannot be empty or contain only default values")
	}
	return pipeline.SetField(body, "settings", settings), nil
}

func runRemoveQuerySettings(ctx context.Context, c *call, _ *reply) error {
	hash, _, err := c.settingsTarget()
	if err != nil {
		return err
	}
	if all, err := c.s.readSettings(ctx); all[hash] == nil {
		return err
	}
	return c.changeSettings(ctx, hash, func(doc.Raw) (doc.Raw, error) { return nil, nil })
}

// changeSettings replaces the document of a shape, where nil is none, and updates the node's copy.
func (c *call) changeSettings(ctx context.Context, hash string, change func(old doc.Raw) (doc.Raw, error)) error {
	ctx, own := auth.Itself(ctx), c.s.o.Engine.NewSession(nil)
	if err := own.Database().EnsureCollection(ctx, settingsCollection, api.CollectionOptions{}); err != nil {
		return err
	}
	err := own.Transact(ctx, txsession.Options{}, func(tx *txsession.Tx) error {
		old, err := tx.Get(ctx, settingsCollection, hash)
		if err != nil {
			return err
		}
		item := api.WriteItem{Op: api.OpPut, ID: hash}
		if old != nil {
			item.Body = old.Body
		}
		if item.Body, err = change(item.Body); err != nil || old == nil && item.Body == nil {
			return err
		}
		if item.Body == nil {
			item.Op = api.OpDelete
		}
		_, err = tx.Write(ctx, settingsCollection, item)
		return err
	})
	if err == nil {
		_, err = c.s.readSettings(ctx)
	}
	return err
}

func listedSettings(hash string, body doc.Raw) doc.Ordered {
	out := doc.Ordered{{Name: "queryShapeHash", Value: hash}}
	for it := body.Iter(); it.Next(); {
		out = append(out, doc.E{Name: string(it.Key()), Value: it.Value()})
	}
	return out
}

// querySettingsStage lists the cluster's query settings.
func (c *call) querySettingsStage(ctx context.Context, options doc.Raw) (out []any, err error) {
	if options.Kind() != doc.KindMap {
		return nil, refuse(7746800, "$querySettings stage expects a document as argument, found: %s", query.TypeName(options))
	}
	f, err := fieldsOf("$querySettings", options, shapes{"showDebugQueryShape": boolean | own})
	if err == nil {
		err = c.needs(api.RightOperate, "") // the queries have values of any collection
	}
	if err != nil {
		return nil, err
	}
	all, err := c.s.readSettings(ctx)
	for _, hash := range slices.Sorted(maps.Keys(all)) {
		listed := listedSettings(hash, all[hash])
		if db, q, err := representative(fieldOf(all[hash], "representativeQuery")); err == nil && f.flag("showDebugQueryShape") {
			shape, _ := queryShape(db, &q)
			listed = append(listed, doc.E{Name: "debugQueryShape", Value: shape})
		}
		out = append(out, listed)
	}
	return out, err
}
