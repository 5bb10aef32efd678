package main

import (
	"context"
	"fmt"
	"math/rand"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/bsonx/bsoncore"
)

func init() { peers["mongo"] = func() Peer { return &mongodb{} } }

// mongodb is whatever speaks MongoDB's protocol, by its makers' driver. Mode initiate makes a new MongoDB
// server a replica set of one.
type mongodb struct {
	cfg    Config
	client *mongo.Client
	docs   *mongo.Collection
}

func (p *mongodb) Open(ctx context.Context, cfg Config) (err error) {
	p.cfg = cfg
	o := options.Client().ApplyURI("mongodb://" + strings.Join(cfg.Endpoints, ",") + "/").SetMaxPoolSize(uint64(cfg.C + 1))
	if cfg.Mode == "initiate" {
		o.SetDirect(true)
	}
	if p.client, err = mongo.Connect(o); err != nil {
		return err
	}
	if cfg.Mode == "initiate" {
		member := bson.D{{Key: "_id", Value: 0}, {Key: "host", Value: cfg.Endpoints[0]}}
		set := bson.D{{Key: "_id", Value: "rs"}, {Key: "members", Value: bson.A{member}}}
		return p.client.Database("admin").RunCommand(ctx, bson.D{{Key: "replSetInitiate", Value: set}}).Err()
	}
	p.docs = p.client.Database("load").Collection("docs")
	return p.client.Ping(ctx, nil)
}

func (p *mongodb) Close() { _ = p.client.Disconnect(context.Background()) }

// AppendDoc is appendDoc's document as BSON: a driver encodes structs once, to that.
func (p *mongodb) AppendDoc(b []byte, i int, r *rand.Rand, size int) []byte {
	start, b := bsoncore.AppendDocumentStart(b)
	str := func(k, v string) { b = bsoncore.AppendStringElement(b, k, v) }
	num := func(k string, v int) { b = bsoncore.AppendInt32Element(b, k, int32(v)) }
	str("id", key(i))
	str("owner", fmt.Sprintf("o%d", i/docsPerOwner))
	num("score", (i*7919)%scoreMax)
	str("grp", fmt.Sprintf("g%d", i%groups))
	num("age", 18+i%70)
	num("ver", r.Intn(1<<30))
	str("city", fmt.Sprintf("city-%d", i%997))
	str("email", key(i)+"@example.org")
	b = bsoncore.AppendBooleanElement(b, "active", true)
	tags, b := bsoncore.AppendArrayElementStart(b, "tags")
	str("0", "red")
	str("1", "green")
	str("2", "blue")
	b = closed(b, tags)
	addr, b := bsoncore.AppendDocumentElementStart(b, "addr")
	str("street", "Main St")
	str("zip", "12345")
	b = bsoncore.AppendHeader(closed(b, addr), bsoncore.TypeString, "pad")
	const around = 4 + 1 + 1 // the pad's length, its end, and the document's end
	pad := max(0, size-(len(b)-int(start))-around)
	b = appendPad(bsoncore.AppendInt32(b, int32(pad+1)), pad, r)
	return closed(append(b, 0), start)
}

// closed ends the document or the array that begins at start.
func closed(b []byte, start int32) []byte {
	b = append(b, 0)
	return bsoncore.UpdateLength(b, start, int32(len(b))-start)
}

func byID(k string) bson.D { return bson.D{{Key: "_id", Value: k}} }

var creating = options.Replace().SetUpsert(true)

func (p *mongodb) Put(ctx context.Context, _ int, k string, v []byte) error {
	_, err := p.docs.ReplaceOne(ctx, byID(k), bson.Raw(v), creating)
	return err
}

func (p *mongodb) Get(ctx context.Context, _ int, k string) ([]byte, error) {
	return p.docs.FindOne(ctx, byID(k)).Raw()
}

func (p *mongodb) BatchSize() int { return 500 }

func (p *mongodb) PutBatch(ctx context.Context, _ int, ks []string, vs [][]byte) error {
	all := make([]any, len(ks))
	for i, k := range ks {
		elements, err := bson.Raw(vs[i]).Elements()
		if err != nil {
			return err
		}
		d := byID(k)
		for _, e := range elements {
			d = append(d, bson.E{Key: e.Key(), Value: e.Value()})
		}
		all[i] = d
	}
	_, err := p.docs.InsertMany(ctx, all, options.InsertMany().SetOrdered(false))
	return err
}

func (p *mongodb) Query(ctx context.Context, _ int, kind string, r *rand.Rand) (n int, err error) {
	if kind != "eq" {
		return 0, fmt.Errorf("no query of the kind %s", kind)
	}
	cur, err := p.docs.Find(ctx, bson.D{{Key: "owner", Value: fmt.Sprintf("o%d", r.Intn(p.cfg.N/docsPerOwner))}})
	if err != nil {
		return 0, err
	}
	defer cur.Close(ctx)
	for cur.Next(ctx) {
		n++
	}
	return n, cur.Err()
}

func (p *mongodb) CreateIndexes(ctx context.Context) error {
	_, err := p.docs.Indexes().CreateOne(ctx, mongo.IndexModel{Keys: bson.D{{Key: "owner", Value: 1}}})
	return err
}
