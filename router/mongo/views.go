package mongo

import (
	"context"
	"errors"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/auth"
)

// A view is a pipeline with a name. Its definition is a document:
//
//	system.views: shop.open  {"viewOn": "shop.orders", "pipeline": [{"$match": {"open": true}}], "collation": {…}}
//
// A read looks for it only where there is no collection of the name, so others pay nothing.
const keptViews = "system.views"

// createView keeps the definition of a view.
func (c *call) createView(ctx context.Context, db *client.DB, name string) error {
	on, err := collectionName(c.db, c.text("viewOn"))
	if err != nil {
		return err
	}
	steps := c.get("pipeline")
	if steps == nil {
		steps = doc.AppendArrayHead(nil, 0)
	}
	for it := steps.Iter(); it.Next(); {
		if first := it.Value().Iter(); first.Next() && (string(first.Key()) == "$out" || string(first.Key()) == "$merge") {
			return refuse(codeOptionNotSupported, "The aggregation stage %s in the pipeline is not allowed in a view", first.Key())
		}
	}
	q := c.query(ctx, on)
	q.Pipeline = steps
	checked, err := c.open(ctx, q)
	if err != nil {
		return err
	}
	checked.Close()
	if _, err := db.DescribeCollection(ctx, name); err == nil {
		return refuse(codeNamespaceExists, "namespace %s already exists", c.namespace())
	} else if !noCollection(err) {
		return err
	}
	kept := keptView(on, steps, c.get("collation"))
	_, err = db.Collection(keptViews).Insert(ctx, name, kept)
	if !errors.Is(err, client.ErrAlreadyExists) {
		return err
	}
	// One that exists with the same definition is enough, as for MongoDB.
	wanted, err := doc.Form2.Marshal(kept)
	if err != nil {
		return err
	}
	d, err := db.Collection(keptViews).Get(ctx, name)
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	if err != nil || doc.CompareOrdered(d.Body(), wanted) != 0 {
		return refuse(codeNamespaceExists, "a view %s already exists", c.namespace())
	}
	return nil
}

func keptView(on string, steps, collation doc.Raw) doc.Ordered {
	kept := doc.Ordered{{Name: "viewOn", Value: on}, {Name: "pipeline", Value: steps}}
	if collation != nil {
		kept = append(kept, doc.E{Name: "collation", Value: collation})
	}
	return kept
}

// dropView forgets a view. It says whether there was one.
func dropView(ctx context.Context, db *client.DB, name string) (bool, error) {
	_, err := db.Collection(keptViews).Delete(ctx, name)
	if errors.Is(err, client.ErrNotFound) || noCollection(err) {
		return false, nil
	}
	return err == nil, err
}

// dropViews forgets those of the command's database.
func (c *call) dropViews(ctx context.Context) error {
	views, err := c.views(ctx, true)
	if err != nil || len(views) == 0 {
		return err
	}
	db, err := c.connect(ctx)
	if err != nil {
		return err
	}
	for _, v := range views {
		name, _ := v[0].Value.(string)
		if name, err = collectionName(c.db, name); err == nil {
			_, err = dropView(ctx, db, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// views lists a database's views as listCollections does: of those that the user may not read, the names.
func (c *call) views(ctx context.Context, nameOnly bool) (out []doc.Ordered, err error) {
	db, err := c.s.o.Connect(auth.Itself(ctx))
	if err != nil {
		return nil, err
	}
	for d, err := range db.Collection(keptViews).Scan(ctx) {
		if noCollection(err) {
			break
		}
		if err != nil {
			return nil, err
		}
		of, name, ok := mongoName(d.ID)
		if !ok || of != c.db {
			continue
		}
		v := doc.Ordered{{Name: "name", Value: name}, {Name: "type", Value: "view"}}
		if !nameOnly && c.s.o.Logins.May(&c.conn.who, api.RightRead, d.ID) {
			on, _ := d.Get("viewOn")
			text, _ := on.Str()
			_, text, _ = mongoName(text)
			steps, _ := d.Get("pipeline")
			options := doc.Ordered{{Name: "viewOn", Value: text}, {Name: "pipeline", Value: steps}}
			if collation, ok := d.Get("collation"); ok {
				options = append(options, doc.E{Name: "collation", Value: collation})
			}
			v = append(v, doc.E{Name: "options", Value: options}, doc.E{Name: "info", Value: doc.Ordered{{Name: "readOnly", Value: true}}})
		}
		out = append(out, v)
	}
	return out, nil
}
