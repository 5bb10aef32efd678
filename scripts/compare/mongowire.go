package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand"
	"net"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/x/bsonx/bsoncore"
)

func init() { peers["mongowire"] = func() Peer { return &mongoWire{} } }

// mongoWire speaks MongoDB's protocol without its makers' driver, which takes more processor time than
// most servers do for what is asked here. So it shows what a server can do. Each client has a
// connection and a session, and sends what the driver would; of an answer it looks for errors only.
type mongoWire struct {
	mongodb // for all that needs no speed
	lines   []*mongoLine
}

func (p *mongoWire) Open(ctx context.Context, cfg Config) error {
	if err := p.mongodb.Open(ctx, cfg); err != nil {
		return err
	}
	for i := range cfg.C {
		var d net.Dialer
		nc, err := d.DialContext(ctx, "tcp", cfg.Endpoints[i%len(cfg.Endpoints)])
		if err != nil {
			return err
		}
		id := make([]byte, 16)
		binary.LittleEndian.PutUint64(id, rand.Uint64())
		l := &mongoLine{nc: nc, r: bufio.NewReaderSize(nc, 64<<10), session: bsoncore.NewDocumentBuilder().AppendBinary("id", 4, id).Build()}
		p.lines = append(p.lines, l)
		if _, err := l.ask(bsoncore.AppendInt32Element(l.begin(), "hello", 1), "admin"); err != nil {
			return err
		}
	}
	return nil
}

func (p *mongoWire) Close() {
	for _, l := range p.lines {
		_ = l.nc.Close()
	}
	p.mongodb.Close()
}

// mongoLine is one client's connection.
type mongoLine struct {
	nc      net.Conn
	r       *bufio.Reader
	out, in []byte
	session bsoncore.Document
	writes  int64
}

// before is how many bytes of a message stand before its document.
const before = 21

// begin starts a command, whose fields the caller appends.
func (l *mongoLine) begin() []byte { return append(l.out[:0], make([]byte, before+4)...) }

// ask sends a command to a database and gives its answer, which the next one overwrites.
func (l *mongoLine) ask(command []byte, db string) (bson.Raw, error) {
	const opMsg = 2013
	l.out = closed(bsoncore.AppendStringElement(command, "$db", db), before)
	binary.LittleEndian.PutUint32(l.out, uint32(len(l.out)))
	binary.LittleEndian.PutUint32(l.out[12:], opMsg)
	if _, err := l.nc.Write(l.out); err != nil {
		return nil, err
	}
	var head [before]byte
	if _, err := io.ReadFull(l.r, head[:]); err != nil {
		return nil, err
	}
	size := int(binary.LittleEndian.Uint32(head[:])) - before
	if size < 5 || size > 48_000_000 {
		return nil, fmt.Errorf("an answer of %d bytes", size)
	}
	if cap(l.in) < size {
		l.in = make([]byte, size)
	}
	answer := bson.Raw(l.in[:size])
	if _, err := io.ReadFull(l.r, answer); err != nil {
		return nil, err
	}
	if ok, _ := answer.Lookup("ok").AsInt64OK(); ok != 1 {
		return nil, errors.New(answer.String())
	}
	return answer, nil
}

// appendEquality appends a filter that demands a value of a field.
func appendEquality(b []byte, name, field, value string) []byte {
	start, b := bsoncore.AppendDocumentElementStart(b, name)
	return closed(bsoncore.AppendStringElement(b, field, value), start)
}

func (l *mongoLine) find(field, value string, limit int) (bson.Raw, error) {
	b := appendEquality(bsoncore.AppendStringElement(l.begin(), "find", "docs"), "filter", field, value)
	b = bsoncore.AppendDocumentElement(b, "lsid", l.session)
	if limit != 0 {
		b = bsoncore.AppendBooleanElement(bsoncore.AppendInt64Element(b, "limit", int64(limit)), "singleBatch", true)
	}
	answer, err := l.ask(b, "load")
	if err != nil {
		return nil, err
	}
	found, ok := answer.Lookup("cursor", "firstBatch").ArrayOK()
	if !ok {
		return nil, errors.New("a find's answer has no documents")
	}
	return bson.Raw(found), nil
}

func (p *mongoWire) Get(_ context.Context, w int, k string) ([]byte, error) {
	return p.lines[w].find("_id", k, 1)
}

func (p *mongoWire) Put(_ context.Context, w int, k string, v []byte) error {
	l := p.lines[w]
	l.writes++
	updates, b := bsoncore.AppendArrayElementStart(bsoncore.AppendStringElement(l.begin(), "update", "docs"), "updates")
	first, b := bsoncore.AppendDocumentElementStart(b, "0")
	b = bsoncore.AppendDocumentElement(appendEquality(b, "q", "_id", k), "u", v)
	b = closed(closed(bsoncore.AppendBooleanElement(b, "upsert", true), first), updates)
	b = bsoncore.AppendInt64Element(bsoncore.AppendDocumentElement(b, "lsid", l.session), "txnNumber", l.writes)
	answer, err := l.ask(b, "load")
	if err != nil {
		return err
	}
	if n, _ := answer.Lookup("n").AsInt64OK(); n != 1 {
		return errors.New(answer.String())
	}
	return nil
}

func (p *mongoWire) Query(_ context.Context, w int, kind string, r *rand.Rand) (n int, err error) {
	if kind != "eq" {
		return 0, fmt.Errorf("no query of the kind %s", kind)
	}
	found, err := p.lines[w].find("owner", fmt.Sprintf("o%d", r.Intn(p.cfg.N/docsPerOwner)), 0)
	if err != nil {
		return 0, err
	}
	all, err := found.Elements()
	return len(all), err
}
