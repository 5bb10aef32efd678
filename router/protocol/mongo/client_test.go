package mongo

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/routertest"
)

// patience is how long a test waits for what must happen.
const patience = 20 * time.Second

// talker speaks the protocol as a driver does, one message at a time.
type talker struct {
	t    testing.TB
	conn net.Conn
	id   int32
}

// serve runs a server on a cluster in memory.
func serve(t testing.TB, o Options) (*Server, string) {
	t.Helper()
	if o.Engine == nil {
		o.Engine = routertest.Component[*engine.Engine](routertest.NewFakeCluster(t, 1, 1).Nodes["n1"].Router)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(o)
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		if err := <-done; err != nil && !errors.Is(err, wire.ErrServerClosed) {
			t.Error(err)
		}
	})
	return s, l.Addr().String()
}

func dial(t testing.TB, addr string) *talker {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(patience))
	return &talker{t: t, conn: conn}
}

func toBSON(t testing.TB, json string) []byte {
	t.Helper()
	raw, err := doc.FromExtendedJSON([]byte(json), false)
	if err != nil {
		t.Fatalf("%s: %v", json, err)
	}
	out, err := bson.Append(nil, raw, bson.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// message is an OP_MSG with one section of kind 0.
func (k *talker) message(flags uint32, json string) []byte {
	k.id++
	b := appendHead(nil, k.id, 0, opMsg)
	b = binary.LittleEndian.AppendUint32(b, flags)
	b = append(append(b, 0), toBSON(k.t, json)...)
	setLength(b)
	return b
}

func (k *talker) send(b []byte) {
	k.t.Helper()
	if _, err := k.conn.Write(b); err != nil {
		k.t.Fatal(err)
	}
}

// read reads an answer: what it answers, its flags, and the document as JSON.
func (k *talker) read() (answers int32, flags uint32, json string, err error) {
	var head [frameHead]byte
	if _, err := io.ReadFull(k.conn, head[:]); err != nil {
		return 0, 0, "", err
	}
	b := make([]byte, binary.LittleEndian.Uint32(head[:])-frameHead)
	if _, err := io.ReadFull(k.conn, b); err != nil {
		return 0, 0, "", err
	}
	at := 5 // flags and the kind of the section
	if binary.LittleEndian.Uint32(head[12:]) == opReply {
		at = 20
	}
	raw, err := bson.Read(b[at:])
	if err != nil {
		return 0, 0, "", err
	}
	text, err := doc.AppendExtendedJSON(nil, raw, doc.Relaxed)
	return int32(binary.LittleEndian.Uint32(head[8:])), binary.LittleEndian.Uint32(b), string(text), err
}

func (k *talker) ask(json string) string {
	k.t.Helper()
	k.send(k.message(0, json))
	answers, _, got, err := k.read()
	if err != nil {
		k.t.Fatalf("%s: %v", json, err)
	}
	if answers != k.id {
		k.t.Fatalf("%s: the answer is to message %d, not %d", json, answers, k.id)
	}
	return got
}
