package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/encryption"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

type object = map[string]any

type event struct {
	Sequence int64  `json:"sequence,omitempty"`
	Type     string `json:"type"`
	Data     value  `json:"data"`
}

func body(d *client.Document) value {
	if d.Deleted {
		return nil
	}
	return value(d.Body())
}

func document(d *client.Document) any {
	if d == nil {
		return nil
	}
	id, _ := doc.IDValue(d.ID) // the server has stored it
	return object{"id": value(id), "version": d.Version, "body": body(d)}
}

func documents(all []*client.Document, err error) (any, error) {
	list := []any{}
	for _, d := range all {
		list = append(list, document(d))
	}
	return list, err
}

func found(d *client.Document, err error) (any, error) {
	if errors.Is(err, client.ErrNotFound) {
		return nil, nil
	}
	return document(d), err
}

func written(r client.Result, err error) (any, error) {
	return object{"version": r.Version, "time": strconv.FormatUint(uint64(r.Timestamp), 10)}, err
}

func collect[T any](all iter.Seq2[T, error], convert func(T) any) (any, error) {
	list := []any{}
	for item, err := range all {
		if err != nil {
			return nil, err
		}
		list = append(list, convert(item))
	}
	return list, nil
}

func (q *request) readOptions() (opts []client.ReadOption) {
	add := func(given bool, o client.ReadOption) {
		if given {
			opts = append(opts, o)
		}
	}
	add(q.At != 0, client.AtTimestamp(client.Timestamp(q.At)))
	add(q.Sort != nil, client.SortBy(doc.Raw(q.Sort)))
	add(q.Projection != nil, client.Projection(doc.Raw(q.Projection)))
	add(q.Skip != 0, client.Skip(q.Skip))
	add(q.Limit != 0, client.Limit(q.Limit))
	add(q.Stale, client.Stale(time.Minute))
	return opts
}

func (q *request) writeOptions() []client.WriteOption {
	if q.IfVersion == nil {
		return nil
	}
	return []client.WriteOption{client.IfVersion(*q.IfVersion)}
}

func (q *request) expected() int64 {
	if q.ExpectedVersion == nil {
		return client.AnyVersion
	}
	return int64(*q.ExpectedVersion)
}

func (q *request) newEvents() (events []client.NewEvent) {
	for _, e := range q.Events {
		events = append(events, client.NewEvent{Type: e.Type, Data: doc.Raw(e.Data)})
	}
	return events
}

func (a *adapter) run(ctx context.Context, q *request) (any, error) {
	if q.Op == "connect" {
		a.failed = a.connect(ctx, q)
		return nil, a.failed
	} else if a.failed != nil {
		return nil, a.failed
	}
	c := a.db.Collection(q.Collection)
	if q.MasterKeys != nil {
		return a.encrypted(ctx, c, q)
	}
	switch q.Op {
	case "get":
		return found(c.Get(ctx, q.ID.id(), q.readOptions()...))
	case "login":
		return nil, a.db.Login(ctx, q.credentials())
	case "logout":
		a.db.Logout()
		return nil, nil
	case "findAs":
		db, err := a.db.AsUser(ctx, q.credentials())
		if err != nil {
			return nil, err
		}
		defer db.Close()
		return collect(db.Collection(q.Collection).Find(ctx, q.Filter), document)
	case "writeBack":
		exact, err := client.Get[doc.Ordered](ctx, c, q.ID.id())
		if err == nil {
			_, err = c.Put(ctx, q.ID.id(), exact)
		}
		return nil, err
	case "countByTimes":
		d, err := c.Get(ctx, q.ID.id())
		if err != nil {
			return nil, err
		}
		return c.CountWhere(ctx, client.D{"_createdAt": client.D{"$in": []any{d.CreatedAt}}, "_updatedAt": client.D{q.Operator: d.UpdatedAt}})
	case "replaceView":
		return nil, a.db.ReplaceView(ctx, client.View{Name: q.Name, On: q.Collection, Pipeline: doc.Raw(q.Pipeline)})
	case "pages":
		return pages(ctx, c, q)
	case "getMany":
		var ids []string
		for _, id := range q.IDs {
			ids = append(ids, id.id())
		}
		return documents(c.GetMany(ctx, ids))
	case "put":
		return written(c.Put(ctx, q.ID.id(), q.Document, q.writeOptions()...))
	case "insert":
		return written(c.Insert(ctx, q.ID.id(), q.Document))
	case "update":
		return written(c.Update(ctx, q.ID.id(), q.Update, q.writeOptions()...))
	case "upsert":
		return written(c.Upsert(ctx, q.ID.id(), q.Update, q.writeOptions()...))
	case "delete":
		return written(c.Delete(ctx, q.ID.id(), q.writeOptions()...))
	case "bulk":
		return a.bulk(ctx, c, q.Writes)
	case "updateMany":
		changed, err := c.UpdateWhere(ctx, q.Filter, q.Update)
		return changed.Modified, err
	case "deleteMany":
		changed, err := c.DeleteWhere(ctx, q.Filter)
		return changed.Modified, err
	case "find":
		return collect(c.Find(ctx, q.Filter, q.readOptions()...), document)
	case "count":
		return c.CountWhere(ctx, q.Filter)
	case "aggregate":
		return collect(c.Aggregate(ctx, doc.Raw(q.Pipeline)), func(row client.Raw) any { return value(row) })
	case "history":
		return collect(c.History(ctx, q.ID.id()), func(d *client.Document) any { return object{"version": d.Version, "body": body(d)} })
	case "createIndex":
		return nil, createIndex(ctx, c, q)
	case "dropIndex":
		return nil, c.DropIndex(ctx, q.Name)
	case "indexes":
		all, err := c.Indexes(ctx)
		names := []string{}
		for _, x := range all {
			names = append(names, x.Name)
		}
		return names, err
	case "createStreams":
		return nil, a.db.CreateStreams(ctx, q.Collection)
	case "append":
		appended, err := a.db.Streams(q.Collection).Append(ctx, q.Stream, q.expected(), q.newEvents()...)
		return appended.Version, err
	case "readStream":
		events := a.db.Streams(q.Collection).Read(ctx, client.EventQuery{Stream: q.Stream, FromVersion: q.From})
		return collect(events, func(e *client.StreamEvent) any { return event{e.Version, e.Type, value(e.Data)} })
	case "installPlugin":
		return nil, a.installPlugin(ctx, q.Collection)
	case "call":
		var result doc.Raw
		err := a.db.Call(ctx, q.Name, doc.Raw(q.Value), &result)
		return value(result), err
	case "live":
		a.live(q)
		return nil, nil
	case "transaction":
		return a.transaction(ctx, q)
	case "watch":
		return nil, a.watch(ctx, c, q)
	case "next":
		return a.open[q.Name].next(ctx)
	case "close":
		a.open[q.Name].close()
		return nil, nil
	}
	return nil, fmt.Errorf("unknown op %q", q.Op)
}

// installPlugin installs a plugin with the name of the collection that it writes.
func (a *adapter) installPlugin(ctx context.Context, name string) error {
	spec := client.PluginSpec{Grant: api.PluginCapabilities{Read: []string{name}, Write: []string{name}}}
	spec.Manifest = api.PluginManifest{
		Name: name, Version: "1.0.0", ABI: api.PluginABI, Capabilities: spec.Grant, Procedures: []api.PluginHandler{{Name: "echo"}, {Name: "add"}},
	}
	spec.Module = wasmtest.Module(wasmtest.Handlers{
		"procedure/echo": {wasmtest.Return(wasmtest.Input(""))},
		"procedure/add": {
			wasmtest.Host("update", doc.D{"collection": name, "id": "sum", "update": doc.D{"$inc": doc.D{"n": wasmtest.Input("")}}, "upsert": true}),
			wasmtest.If(wasmtest.Input(""), 13, wasmtest.Fail("unlucky")),
			wasmtest.Host("get", doc.D{"collection": name, "id": "sum"}),
			wasmtest.Return(wasmtest.Reply("n")),
		},
	})
	_, err := a.db.InstallPlugin(ctx, spec)
	return err
}

func (a *adapter) encrypted(ctx context.Context, c *client.Collection, q *request) (any, error) {
	var o encryption.Options
	for _, secret := range q.MasterKeys {
		master, _ := encryption.LocalMasterKey([]byte(secret)) // New rejects a failed one
		o.MasterKeys = append(o.MasterKeys, master)
	}
	fields, err := encryption.New(a.db, o)
	if err != nil {
		return nil, err
	}
	switch q.Op {
	case "createVault":
		return nil, fields.CreateVault(ctx)
	case "deleteKey":
		return nil, fields.DeleteKey(ctx, q.Key)
	case "rewrapKeys":
		return fields.RewrapKeys(ctx)
	case "put":
		encrypted, err := fields.EncryptDocument(ctx, q.Key, q.Fields, q.Document)
		if err != nil {
			return nil, err
		}
		return written(c.Put(ctx, q.ID.id(), encrypted))
	case "count":
		wanted, err := fields.FilterValue(ctx, q.Key, q.Field, doc.Raw(q.Value))
		if err != nil {
			return nil, err
		}
		return c.CountWhere(ctx, client.D{q.Field: wanted})
	}
	d, err := c.Get(ctx, q.ID.id(), q.readOptions()...)
	if err != nil {
		return nil, err
	}
	var plain doc.Raw
	err = fields.DecryptDocument(ctx, d.Body(), &plain)
	return value(plain), err
}

func (a *adapter) bulk(ctx context.Context, c *client.Collection, writes []request) (any, error) {
	b := a.db.Bulk()
	for _, w := range writes {
		switch id, opts := w.ID.id(), w.writeOptions(); w.Op {
		case "put":
			b.Put(c, id, w.Document, opts...)
		case "insert":
			b.Insert(c, id, w.Document)
		case "update":
			b.Update(c, id, w.Update, opts...)
		case "upsert":
			b.Upsert(c, id, w.Update, opts...)
		case "delete":
			b.Delete(c, id, opts...)
		}
	}
	result, err := b.Do(ctx)
	if result == nil {
		return nil, err
	}
	var list []object
	for _, item := range result.Items {
		if item.Err != nil {
			list = append(list, object{"code": codeOf(item.Err)})
		} else {
			list = append(list, object{"version": item.Version})
		}
	}
	return list, nil
}

// pages reads each page with a new query, from the cursor of the previous one.
func pages(ctx context.Context, c *client.Collection, q *request) (all [][]string, err error) {
	var cursor []byte
	for {
		it := c.FindIterator(q.Filter, append(q.readOptions(), client.PageSize(q.Size), client.FromCursor(cursor))...)
		var ids []string
		for len(ids) < q.Size && it.Next(ctx) {
			ids = append(ids, it.Document().ID)
		}
		all = append(all, ids)
		cursor = it.Cursor()
		if len(cursor) == 0 || it.Err() != nil {
			return all, it.Err()
		}
	}
}

func createIndex(ctx context.Context, c *client.Collection, q *request) error {
	x := client.Index{Name: q.Name, Unique: q.Unique, Kind: q.Kind}
	if q.Settings != nil {
		x.Options = doc.Raw(q.Settings)
	}
	for it := doc.Raw(q.Keys).Iter(); it.Next(); {
		field := string(it.Key())
		if order, _ := it.Value().Int(); order < 0 {
			field = "-" + field
		}
		x.Fields = append(x.Fields, field)
	}
	if _, err := c.CreateIndex(ctx, x); err != nil {
		return err
	}
	return c.AwaitIndex(ctx, q.Name)
}

func (a *adapter) transaction(ctx context.Context, q *request) (results []any, err error) {
	attempts := 0
	err = a.db.Transact(ctx, func(tx *client.Tx) error {
		results, attempts = nil, attempts+1
		for i := range q.Steps {
			if q.Steps[i].Op == "pause" && attempts == 1 {
				a.respond("paused", nil)
				a.input.Scan()
			}
			result, err := step(ctx, tx, cmp.Or(q.Steps[i].Collection, q.Collection), &q.Steps[i])
			if err != nil {
				return err
			}
			results = append(results, result)
		}
		return nil
	})
	return results, err
}

func step(ctx context.Context, tx *client.Tx, collection string, q *request) (any, error) {
	switch c := tx.Collection(collection); q.Op {
	case "append":
		return tx.Append(ctx, collection, q.Stream, q.expected(), q.newEvents()...)
	case "get":
		return found(c.Get(ctx, q.ID.id()))
	case "find":
		return collect(c.Find(ctx, q.Filter, q.readOptions()...), document)
	case "aggregate":
		return collect(c.Aggregate(ctx, doc.Raw(q.Pipeline)), func(row client.Raw) any { return value(row) })
	case "put":
		return nil, c.Put(q.ID.id(), q.Document, q.writeOptions()...)
	case "insert":
		return nil, c.Insert(q.ID.id(), q.Document)
	case "update":
		return nil, c.Update(q.ID.id(), q.Update, q.writeOptions()...)
	case "upsert":
		return nil, c.Upsert(q.ID.id(), q.Update, q.writeOptions()...)
	case "delete":
		return nil, c.Delete(q.ID.id(), q.writeOptions()...)
	case "pause":
		return nil, nil
	}
	return nil, errors.New("the application failed")
}

func (a *adapter) watch(ctx context.Context, c *client.Collection, q *request) error {
	feed, err := c.Watch(ctx)
	if err != nil {
		return err
	}
	next := func(ctx context.Context) (any, error) {
		for feed.Next(ctx) {
			if d := feed.Event().Document; d != nil {
				return document(d), nil
			}
		}
		return nil, feed.Err()
	}
	a.open[q.Name] = subscription{next, func() { feed.Close(ctx) }}
	return nil
}

func (a *adapter) live(q *request) {
	set := a.db.Live()
	query := set.Find(q.Collection, q.Filter, q.readOptions()...)
	next := func(ctx context.Context) (any, error) {
		if _, err := set.Next(ctx); err != nil {
			return nil, err
		}
		return documents(query.Documents(), query.Err())
	}
	a.open[q.Name] = subscription{next, set.Close}
}
