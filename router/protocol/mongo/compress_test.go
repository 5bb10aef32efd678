package mongo

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"testing"
)

// TestCompressedMessages: a client that packs its commands gets packed answers, and what does not
// unpack to what it says ends its connection.
func TestCompressedMessages(t *testing.T) {
	_, addr := serve(t, Options{})
	long := strings.Repeat("a long text ", 100)
	for by, name := range compressors {
		k := dial(t, addr)
		if got := k.ask(`{"hello":1,"compression":["lz4","` + name + `"],"$db":"admin"}`); !strings.Contains(got, `"compression":["`+name+`"]`) {
			t.Errorf("%s: %s", name, got)
		}
		plain := k.message(0, `{"aggregate":1,"pipeline":[{"$documents":[{"a":"`+long+`"}]}],"cursor":{},"$db":"d"}`)
		packed := pack(plain, by)
		if len(packed) >= len(plain) {
			t.Fatalf("%s: %d bytes became %d", name, len(plain), len(packed))
		}
		k.send(packed)
		head := make([]byte, frameHead+packedHead)
		if _, err := io.ReadFull(k.conn, head); err != nil {
			t.Fatal(err)
		}
		if op := binary.LittleEndian.Uint32(head[12:]); op != opCompressed || head[frameHead+8] != by {
			t.Fatalf("%s: the answer has opcode %d and compressor %d", name, op, head[frameHead+8])
		}
		f := frame{packer: by, content: make([]byte, int(binary.LittleEndian.Uint32(head))-len(head))}
		if _, err := io.ReadFull(k.conn, f.content); err != nil {
			t.Fatal(err)
		}
		if err := f.unpack(int(binary.LittleEndian.Uint32(head[frameHead+4:]))); err != nil || !bytes.Contains(f.content, []byte(long)) {
			t.Errorf("%s: %q %v", name, f.content, err)
		}
		for what, change := range map[string]func(b []byte){
			"too many bytes": func(b []byte) { b[frameHead+4]-- },
			"too few bytes":  func(b []byte) { b[frameHead+4]++ },
			"endless":        func(b []byte) { binary.LittleEndian.PutUint32(b[frameHead+4:], 1<<30) },
			"no compressor":  func(b []byte) { b[frameHead+8] = 9 },
			"packed twice":   func(b []byte) { binary.LittleEndian.PutUint32(b[frameHead:], opCompressed) },
			"damaged":        func(b []byte) { copy(b[frameHead+packedHead:], "damaged, damaged, damaged") },
		} {
			k := dial(t, addr)
			b := bytes.Clone(packed)
			change(b)
			k.send(b)
			if n, err := k.conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) && err == nil {
				t.Errorf("%s, %s: %d bytes, %v", name, what, n, err)
			}
		}
	}
}

// TestExhaustCursor: a client that says so gets all batches for one getMore.
func TestExhaustCursor(t *testing.T) {
	_, addr := serve(t, Options{})
	k := dial(t, addr)
	got := k.ask(`{"aggregate":1,"pipeline":[{"$documents":[{"a":1},{"a":2},{"a":3}]}],"cursor":{"batchSize":0},"$db":"d"}`)
	_, id, _ := strings.Cut(got, `"id":`)
	id, _, _ = strings.Cut(id, ",")
	k.send(k.message(flagExhaust, `{"getMore":{"$numberLong":"`+id+`"},"collection":"$cmd.aggregate","batchSize":1,"$db":"d"}`))
	for n := range 4 {
		if _, flags, got, err := k.read(); err != nil || (flags&flagMore != 0) != (n < 3) {
			t.Fatalf("batch %d has flags %#x: %s %v", n, flags, got, err)
		}
	}
}

func FuzzUnpack(f *testing.F) {
	plain := append(make([]byte, frameHead), strings.Repeat("abc ", 200)...)
	for by := range compressors {
		b := pack(plain, by)
		f.Add(by, 800, b[frameHead+packedHead:])
	}
	f.Fuzz(func(t *testing.T, by byte, size int, content []byte) {
		if by > 3 || size < 0 || size > 1<<20 {
			return
		}
		one := frame{packer: by, content: content}
		if err := one.unpack(size); err == nil && len(one.content) != size {
			t.Errorf("%d bytes, not %d", len(one.content), size)
		}
	})
}
