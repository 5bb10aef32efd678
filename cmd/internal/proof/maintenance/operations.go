package maintenance

import (
	"context"
	"errors"
	"math/rand/v2"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/backup"
)

// documents is how many IDs are in use. They are few, so that writes meet cached versions.
const documents = 60

var indexes = []client.Index{
	{Name: "unique", Fields: []string{"serial"}, Unique: true},
	{Name: "global", Fields: []string{"kind"}, Global: true},
	{Name: "wildcard", Fields: []string{"$**"}},
	{Name: "tags", Fields: []string{"tags"}, Include: []string{"kind"}},
}

func anyID(rng *rand.Rand) bson.M { return bson.M{"_id": rng.IntN(documents)} }

// upsert changes every indexed field of a document.
func upsert(ctx context.Context, c *mongo.Collection, rng *rand.Rand) error {
	fields := bson.D{{Key: "serial", Value: rng.Int64()}, {Key: "kind", Value: rng.IntN(5)}, {Key: "tags", Value: bson.A{rng.IntN(9), rng.IntN(9)}}}
	_, err := c.UpdateOne(ctx, anyID(rng), bson.M{"$set": fields}, options.UpdateOne().SetUpsert(true))
	return err
}

// write changes or deletes a document, and then reads one, which fills the read cache.
func (r *Run) write(ctx context.Context, rng *rand.Rand) (err error) {
	c := r.o.Mongo.Database("idb").Collection(collection)
	if rng.IntN(5) == 0 {
		_, err = c.DeleteOne(ctx, anyID(rng))
	} else {
		err = upsert(ctx, c, rng)
	}
	if err != nil {
		return err
	}
	if err := c.FindOne(ctx, anyID(rng)).Err(); !errors.Is(err, mongo.ErrNoDocuments) {
		return err
	}
	return nil
}

func (r *Run) transact(ctx context.Context, rng *rand.Rand) error {
	session, err := r.o.Mongo.StartSession()
	if err != nil {
		return err
	}
	defer session.EndSession(ctx)
	c := r.o.Mongo.Database("idb").Collection(collection)
	_, err = session.WithTransaction(ctx, func(ctx context.Context) (any, error) {
		if err := upsert(ctx, c, rng); err != nil {
			return nil, err
		}
		return nil, upsert(ctx, c, rng)
	})
	return err
}

// changeIndex drops an index if it exists, and creates it otherwise. It may instead make one global or local.
func (r *Run) changeIndex(ctx context.Context, rng *rand.Rand) error {
	c, x := r.o.DB.Collection(collection), indexes[rng.IntN(len(indexes))]
	var err error
	if x.Name == "global" && rng.IntN(2) == 0 {
		err = c.SetIndexGlobal(ctx, x.Name, rng.IntN(2) == 0)
	} else {
		err = c.DropIndex(ctx, x.Name)
	}
	if errors.Is(err, client.ErrIndexNotFound) {
		_, err = c.CreateIndex(ctx, x)
	}
	return err
}

// restore takes a backup and restores the collection, into the running cluster or into a new one.
func (r *Run) restore(ctx context.Context, rng *rand.Rand) error {
	if _, err := backup.Create(ctx, backup.Cluster{DB: r.o.DB}, r.o.Store, backup.CreateOptions{}); err != nil {
		return err
	}
	o := backup.RestoreOptions{Collections: []string{collection}}
	if rng.IntN(2) == 0 {
		if err := r.o.DB.DropCollection(ctx, restored); err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
			return err
		}
		o.Into = restored
		_, err := backup.Restore(ctx, r.o.Store, backup.Cluster{DB: r.o.DB}, o)
		return err
	}
	db, stop, err := r.o.NewCluster(ctx)
	if err != nil {
		return err
	}
	defer stop()
	if _, err := backup.Restore(ctx, r.o.Store, backup.Cluster{DB: db}, o); err != nil {
		return err
	}
	return r.check(ctx, db, "of a restored cluster")
}

// resize changes the number of shard groups, drains a node, or adds a drained node again. It does not
// wait for the moves that follow.
func (r *Run) resize(ctx context.Context, rng *rand.Rand, groups int) error {
	t, err := r.o.DB.Topology(ctx)
	if err != nil {
		return err
	}
	req := client.MembersRequest{Act: client.ActGroups, Group: uint32(max(1, groups-1+rng.IntN(3)))}
	switch {
	case rng.IntN(2) == 0:
	case len(t.Drained) > 0:
		req = client.MembersRequest{Act: client.ActAdd, Nodes: t.Drained[:1]}
	default:
		req = client.MembersRequest{Act: client.ActDrain, Nodes: []string{t.Nodes[rng.IntN(len(t.Nodes))].ID}}
	}
	_, err = r.o.DB.ChangeMembers(ctx, req)
	return err
}
