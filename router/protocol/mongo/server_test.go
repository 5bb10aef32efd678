package mongo

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/router/engine/auth"
	"github.com/impossibledb/idb/router/engine/pipeline"
	"github.com/impossibledb/idb/router/routertest"
)

func TestCommandsWithoutData(t *testing.T) {
	_, addr := serve(t, Options{})
	k := dial(t, addr)
	cursors := regexp.MustCompile(`"id":[1-9]\d*`)
	times := regexp.MustCompile(`"operationTime":.*"keyId":0\}\},`)
	for _, tc := range []struct{ ask, want string }{
		{`{"ping":1,"$db":"admin"}`, `{"ok":1.0}`},
		{`{"ping":1}`, `{"ok":0.0,"errmsg":"BSON field 'ping.$db' is missing but a required field","code":40414,"codeName":"Location40414"}`},
		{`{"pong":1,"$db":"admin"}`, `{"ok":0.0,"errmsg":"no such command: 'pong'","code":59,"codeName":"CommandNotFound"}`},
		{`{"shardCollection":"a.b","$db":"admin"}`, `{"ok":0.0,"errmsg":"no such command: 'shardCollection' (every collection is spread over the cluster from the start)","code":59,"codeName":"CommandNotFound"}`},
		{`{"ping":1,"x":2,"$db":"admin"}`, `{"ok":0.0,"errmsg":"BSON field 'ping.x' is an unknown field.","code":40415,"codeName":"Location40415"}`},
		{`{"ping":1,"lsid":{"id":1},"$clusterTime":{},"comment":"c","$db":"admin"}`, `{TIMES"ok":1.0}`},
		{`{"ping":1,"maxTimeMS":-1,"$db":"admin"}`, `{"ok":0.0,"errmsg":"-1 value for maxTimeMS is out of range [0, 2147483647]","code":2,"codeName":"BadValue"}`},
		{`{"aggregate":1,"pipeline":[{"$documents":[{"a":[1,2]},{"a":[]},{"a":3}]},{"$unwind":{"path":"$a","includeArrayIndex":"i"}}],"cursor":{},"$db":"d"}`,
			`{"cursor":{"firstBatch":[{"a":1,"i":0},{"a":2,"i":1},{"a":3,"i":null}],"id":0,"ns":"d.$cmd.aggregate"},"ok":1.0}`},
		{`{"aggregate":1,"pipeline":[{"$documents":[{"a":2},{"a":1},{"a":3}]},{"$sort":{"a":-1}},{"$skip":1},{"$limit":5},{"$set":{"b":{"$add":["$a",1]}}}],"cursor":{},"$db":"d"}`,
			`{"cursor":{"firstBatch":[{"a":2,"b":3},{"a":1,"b":2}],"id":0,"ns":"d.$cmd.aggregate"},"ok":1.0}`},
		{`{"aggregate":1,"pipeline":[{"$documents":[{"a":2},{"a":1},{"a":2}]},{"$group":{"_id":"$a","n":{"$sum":1},"s":{"$sum":"$a"}}}],"cursor":{},"$db":"d"}`,
			`{"cursor":{"firstBatch":[{"_id":2,"n":2,"s":4},{"_id":1,"n":1,"s":1}],"id":0,"ns":"d.$cmd.aggregate"},"ok":1.0}`},
		{`{"aggregate":1,"pipeline":[{"$documents":[{"a":1}]},{"$set":{"b":{"$divide":["$a",0]}}}],"cursor":{},"$db":"d"}`,
			`{"ok":0.0,"errmsg":"b.$divide: $divide cannot divide by zero","code":2,"codeName":"BadValue"}`},
		{`{"aggregate":1,"pipeline":[{"$nothing":{}}],"cursor":{},"$db":"d"}`,
			`{"ok":0.0,"errmsg":"pipeline[0]: \"$nothing\" is no stage that is supported","code":40324,"codeName":"Location40324"}`},
		{`{"aggregate":1,"pipeline":[{"$documents":[{},{},{}]}],"cursor":{"batchSize":1},"$db":"d"}`, `{"cursor":{"firstBatch":[{}],"id":ID,"ns":"d.$cmd.aggregate"},"ok":1.0}`},
		{`{"getMore":{"$numberLong":"7"},"collection":"c","$db":"d"}`, `{"ok":0.0,"errmsg":"cursor id 7 not found","code":43,"codeName":"CursorNotFound"}`},
		{`{"endSessions":[{"id":1}],"$db":"admin"}`, `{"ok":1.0}`},
		{`{"find":"c","$db":"d"}`, `{"cursor":{"firstBatch":[],"id":0,"ns":"d.c"},"ok":1.0}`},
		{`{"find":"a$b","$db":"d"}`, `{"ok":0.0,"errmsg":"Invalid collection name: a$b","code":73,"codeName":"InvalidNamespace"}`},
	} {
		if got := times.ReplaceAllString(cursors.ReplaceAllString(k.ask(tc.ask), `"id":ID`), "TIMES"); got != tc.want {
			t.Errorf("%s\n got  %s\n want %s", tc.ask, got, tc.want)
		}
	}
}

// TestTimeLimits: a command that waits for a leader until its maxTimeMS reports that limit. TestEngineErrors
// has the errors of commands without one.
func TestTimeLimits(t *testing.T) {
	c := routertest.NewFakeCluster(t, 1, 1)
	c.Put("n1", "d.c", "a", routertest.M{})
	for _, g := range c.Groups {
		g.SetLeader("")
	}
	_, addr := serve(t, Options{Engine: routertest.Component[*engine.Engine](c.Nodes["n1"].Router)})
	k := dial(t, addr)
	const want = `"code":50,"codeName":"MaxTimeMSExpired"}`
	for _, command := range []string{
		`{"find":"c","maxTimeMS":30,"$db":"d"}`,
		`{"find":"c","filter":{"_id":"a"},"maxTimeMS":30,"$db":"d"}`,
		`{"delete":"c","deletes":[{"q":{},"limit":0}],"maxTimeMS":30,"$db":"d"}`,
	} {
		if got := k.ask(command); !strings.HasSuffix(got, want) {
			t.Errorf("%s\n got  %s\n want %s", command, got, want)
		}
	}
}

func TestCursors(t *testing.T) {
	s, addr := serve(t, Options{MaxCursors: 2})
	k := dial(t, addr)
	open := func() string {
		t.Helper()
		got := k.ask(`{"aggregate":1,"pipeline":[{"$documents":[{"a":1},{"a":2},{"a":3}]}],"cursor":{"batchSize":1},"$db":"d"}`)
		id := regexp.MustCompile(`"id":(\d+)`).FindStringSubmatch(got)
		if id == nil || id[1] == "0" {
			t.Fatalf("no cursor: %s", got)
		}
		return id[1]
	}
	more := func(id, more string) string {
		return k.ask(fmt.Sprintf(`{"getMore":{"$numberLong":"%s"},"collection":"$cmd.aggregate"%s,"$db":"d"}`, id, more))
	}
	id := open()
	if got, want := more(id, `,"batchSize":1`), `{"cursor":{"nextBatch":[{"a":2}],"id":`+id+`,"ns":"d.$cmd.aggregate"},"ok":1.0}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if got, want := more(id, ""), `{"cursor":{"nextBatch":[{"a":3}],"id":0,"ns":"d.$cmd.aggregate"},"ok":1.0}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	const gone = "CursorNotFound"
	if got := more(id, ""); !strings.Contains(got, gone) {
		t.Errorf("a cursor that has ended: %s", got)
	}
	// One too many is rejected, and the others stay.
	second, third := open(), open()
	if got := k.ask(`{"aggregate":1,"pipeline":[{"$documents":[{},{}]}],"cursor":{"batchSize":1},"$db":"d"}`); !strings.Contains(got, "ExceededMemoryLimit") {
		t.Errorf("the third of two: %s", got)
	}
	if got, want := k.ask(`{"killCursors":"$cmd.aggregate","cursors":[{"$numberLong":"`+second+`"},{"$numberLong":"9"}],"$db":"d"}`), `{"cursorsKilled":[`+second+`],"cursorsNotFound":[9],"cursorsAlive":[],"cursorsUnknown":[],"ok":1.0}`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	s.cursors.expire(time.Now().Add(time.Hour))
	if got := more(third, ""); !strings.Contains(got, gone) || s.Stats().Cursors != 0 {
		t.Errorf("an unused cursor: %s", got)
	}
}

// large is a source that holds much, and can drop it or not.
type large struct {
	pipeline.Source
	held  int
	keeps bool
}

func (l *large) Held(lean bool) int {
	if lean && !l.keeps {
		l.held = 0
	}
	return l.held
}

// TestLargeCursors: open cursors release memory for a new one. If they cannot, the one that grows fails.
func TestLargeCursors(t *testing.T) {
	const size = 4 * smallCursor
	cs := newCursors(10, 2*size, time.Hour)
	var open []*cursor
	for i, tc := range []struct {
		held        int
		keeps, fits bool
	}{{size, false, true}, {size, true, true}, {size, false, true}, {size, true, true}, {size, true, false}, {size, false, true}, {10, true, true}} {
		c := &cursor{from: &large{Source: pipeline.List(nil), held: tc.held, keeps: tc.keeps}}
		if _, err := cs.keep(c); (err == nil) != tc.fits {
			t.Errorf("cursor %d: %v", i, err)
		} else if err == nil {
			open = append(open, c)
		}
	}
	for i, c := range open {
		if _, err := cs.take(c.id); err != nil {
			t.Fatalf("cursor %d: %v", i, err)
		}
		grows := i == len(open)-1
		if grows {
			c.from.(*large).held = size
		}
		if err := cs.back(c, false); (err != nil) != grows {
			t.Errorf("cursor %d after a batch: %v", i, err)
		}
	}
	if cs.close(); cs.bytes != 0 {
		t.Errorf("%d bytes are counted without cursors", cs.bytes)
	}
}

// TestCursorTimeLimit: the maxTimeMS of a query also limits its later batches.
func TestCursorTimeLimit(t *testing.T) {
	_, addr := serve(t, Options{})
	k := dial(t, addr)
	const wide = `{"$set":{"a":{"$range":[0,2000]}}},{"$unwind":"$a"},`
	got := k.ask(`{"aggregate":1,"pipeline":[{"$documents":[{}]},` + strings.Repeat(wide, 3) + `{"$count":"n"}],"cursor":{"batchSize":0},"maxTimeMS":50,"$db":"d"}`)
	if id := regexp.MustCompile(`"id":(\d+)`).FindStringSubmatch(got); id != nil {
		got = k.ask(`{"getMore":{"$numberLong":"` + id[1] + `"},"collection":"$cmd.aggregate","$db":"d"}`)
	}
	if !strings.Contains(got, "MaxTimeMSExpired") {
		t.Errorf("got %s", got)
	}
}

// TestLastingCursors: a cursor without a timeout lasts as long as its session.
func TestLastingCursors(t *testing.T) {
	cs, now := newCursors(10, 100, time.Minute), time.Now()
	_, _ = cs.keep(&cursor{from: pipeline.List(nil), session: "s"})
	_, _ = cs.keep(&cursor{from: pipeline.List(nil), session: "s", lasts: true})
	cs.refresh("s", now.Add(20*time.Minute))
	for _, tc := range []struct {
		after time.Duration
		want  int
	}{{2 * time.Minute, 1}, {49 * time.Minute, 1}, {51 * time.Minute, 0}} {
		if cs.expire(now.Add(tc.after)); cs.len() != tc.want {
			t.Errorf("%d cursors after %s, want %d", cs.len(), tc.after, tc.want)
		}
	}
}

func TestHello(t *testing.T) {
	s, addr := serve(t, Options{})
	k := dial(t, addr)
	// The first hello of a driver.
	old := appendHead(nil, 5, 0, opQuery)
	old = append(append(old, 0, 0, 0, 0), "admin.$cmd\x00\x00\x00\x00\x00\xff\xff\xff\xff"...)
	old = append(old, toBSON(t, `{"isMaster":1,"helloOk":true}`)...)
	setLength(old)
	k.send(old)
	answers, _, got, err := k.read()
	if err != nil || answers != 5 || !strings.Contains(got, `"ismaster":true`) || !strings.Contains(got, `"helloOk":true`) {
		t.Fatalf("%d %s %v", answers, got, err)
	}
	for _, want := range []string{`"msg":"isdbgrid"`, `"maxWireVersion":25`, `"maxBsonObjectSize":16777216`, `"logicalSessionTimeoutMinutes":30`} {
		if !strings.Contains(got, want) {
			t.Errorf("%s has no %s", got, want)
		}
	}
	// A monitor waits, is answered again and again, and learns at once that the node leaves.
	wait := func(ms int) string {
		return fmt.Sprintf(`{"hello":1,"topologyVersion":{"processId":{"$oid":"%s"},"counter":{"$numberLong":"0"}},"maxAwaitTimeMS":%d,"$db":"admin"}`, s.process, ms)
	}
	k.send(k.message(flagExhaust, wait(1)))
	asked := k.id
	for range 3 {
		answers, flags, got, err := k.read()
		if err != nil || flags != flagMore || !strings.Contains(got, `"ok":1.0`) {
			t.Fatalf("flags %#x: %s %v", flags, got, err)
		}
		if asked != 0 && answers != asked {
			t.Errorf("it answers %d, not %d", answers, asked)
		}
		asked = 0
	}
	waiting := dial(t, addr)
	waiting.send(waiting.message(flagExhaust, wait(60_000)))
	for s.inFlight.Load() < 2 {
		time.Sleep(time.Millisecond)
	}
	if err := s.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	_, flags, got, err := waiting.read()
	if err != nil || flags != 0 || !strings.Contains(got, `"code":91`) || !strings.Contains(got, `"counter":1`) {
		t.Errorf("flags %#x: %s %v", flags, got, err)
	}
}

// TestHostileFrames: what is no message of the protocol ends its connection, and costs
// no memory.
func TestHostileFrames(t *testing.T) {
	s, addr := serve(t, Options{})
	head := func(size uint32, op uint32) []byte {
		b := appendHead(nil, 1, 0, op)
		binary.LittleEndian.PutUint32(b, size)
		return b
	}
	msg := func(content ...byte) []byte {
		b := append(appendHead(nil, 1, 0, opMsg), content...)
		setLength(b)
		return b
	}
	for name, b := range map[string][]byte{
		"negative length": head(1<<31, opMsg), "short": head(15, opMsg), "long": head(maxFrameBytes+1, opMsg), "opcode": head(30, 2010),
		"no flags": msg(1), "unknown flag": msg(4, 0, 0, 0, 0, 5, 0, 0, 0, 0), "no body": msg(0, 0, 0, 0), "section": msg(0, 0, 0, 0, 2, 5, 0, 0, 0, 0),
		"section's length": msg(0, 0, 0, 0, 0, 9, 0, 0, 0, 0), "list without a name": msg(0, 0, 0, 0, 1, 6, 0, 0, 0, 'a', 'b'),
		"two bodies": msg(0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0),
	} {
		k := dial(t, addr)
		k.send(b)
		if n, err := k.conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) && err == nil {
			t.Errorf("%s: %d bytes, %v", name, n, err)
		}
	}
	// Broken BSON and checksums are refused, and the connection goes on.
	k := dial(t, addr)
	k.send(msg(0, 0, 0, 0, 0, 8, 0, 0, 0, 0x55, 'a', 0, 0))
	if _, _, got, err := k.read(); err != nil || !strings.Contains(got, "InvalidBSON") {
		t.Errorf("%s %v", got, err)
	}
	sum := func(b []byte) []byte {
		binary.LittleEndian.PutUint32(b, uint32(len(b)+4))
		return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	}
	k.send(sum(k.message(flagChecksum, `{"ping":1,"$db":"admin"}`)))
	if _, _, got, err := k.read(); err != nil || got != `{"ok":1.0}` {
		t.Errorf("%s %v", got, err)
	}
	bad := sum(k.message(flagChecksum, `{"ping":1,"$db":"admin"}`))
	bad[len(bad)-1]++
	k.send(bad)
	if _, _, got, err := k.read(); err != nil || !strings.Contains(got, "checksum") {
		t.Errorf("%s %v", got, err)
	}
	// No answer is wanted to this one.
	k.send(k.message(flagMore, `{"ping":1,"$db":"admin"}`))
	if got := k.ask(`{"ping":1,"$db":"admin"}`); got != `{"ok":1.0}` {
		t.Error(got)
	}
	if st := s.Stats(); st.Dropped == 0 {
		t.Errorf("%+v", st)
	}
}

func TestTooManyConnections(t *testing.T) {
	s, addr := serve(t, Options{MaxConns: 2})
	for range 2 {
		dial(t, addr).ask(`{"ping":1,"$db":"admin"}`)
	}
	if _, err := dial(t, addr).conn.Read(make([]byte, 1)); err == nil {
		t.Error("a third connection was served")
	}
	if st := s.Stats(); st.Conns != 2 || st.Refused != 1 {
		t.Errorf("%+v", st)
	}
}

// TestStalledFrame: who stops in the middle of a message is let go.
func TestStalledFrame(t *testing.T) {
	_, addr := serve(t, Options{FrameTimeout: 20 * time.Millisecond})
	k := dial(t, addr)
	b := k.message(0, `{"ping":1,"$db":"admin"}`)
	k.send(b[:len(b)-1])
	if _, err := k.conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("%v", err)
	}
}

// TestSilentStrangers: where the cluster has users, who does not log in and says nothing more is let
// go. Without users a client may be silent.
func TestSilentStrangers(t *testing.T) {
	logins := func(users ...placement.User) *auth.Logins {
		v := placement.NewView(&placement.State{ClusterID: "0123456789", Users: users})
		return auth.NewLogins(func() *placement.View { return v })
	}
	_, open := serve(t, Options{StrangerTimeout: 20 * time.Millisecond, Logins: logins()})
	s, closed := serve(t, Options{StrangerTimeout: 20 * time.Millisecond, Logins: logins(placement.User{User: api.User{Name: "ada", Roles: []string{"owner"}}})})
	guest, stranger, monitor := dial(t, open), dial(t, closed), dial(t, closed)
	// The answer to a monitor takes longer than watchAfter.
	if got := monitor.ask(fmt.Sprintf(`{"hello":1,"topologyVersion":{"processId":{"$oid":"%s"},"counter":{"$numberLong":"0"}},"maxAwaitTimeMS":100,"$db":"admin"}`, s.process)); !strings.Contains(got, `"ok":1.0`) {
		t.Fatal(got)
	}
	for _, k := range []*talker{guest, stranger} {
		if got := k.ask(`{"hello":1,"$db":"admin"}`); !strings.Contains(got, `"ok":1.0`) {
			t.Fatal(got)
		}
	}
	for name, k := range map[string]*talker{"stranger": stranger, "monitor": monitor} {
		if _, err := k.conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("a silent %s: %v", name, err)
		}
	}
	if got := guest.ask(`{"ping":1,"$db":"admin"}`); !strings.Contains(got, `"ok":1.0`) {
		t.Error(got)
	}
}

func FuzzParse(f *testing.F) {
	k := &talker{t: f}
	one := k.message(0, `{"insert":"c","documents":[{"_id":1}],"$db":"d"}`)
	f.Add(uint32(opMsg), one[frameHead:])
	list := append([]byte{1, 0, 0, 0, 0}, "documents\x00"...)
	list = append(list, toBSON(f, `{"a":[1]}`)...)
	binary.LittleEndian.PutUint32(list[1:], uint32(len(list)-1))
	f.Add(uint32(opMsg), append(one[frameHead:len(one):len(one)], list...))
	f.Add(uint32(opQuery), append([]byte("\x00\x00\x00\x00admin.$cmd\x00\x00\x00\x00\x00\xff\xff\xff\xff"), toBSON(f, `{"isMaster":1}`)...))
	f.Fuzz(func(t *testing.T, op uint32, content []byte) {
		m, err := parse(&frame{op: int32(op), content: content})
		if m == nil && err == nil {
			t.Fatal("neither a message nor an error")
		}
		if m == nil || err != nil {
			return
		}
		for _, field := range m.fields {
			if field.value.Kind() == 0 {
				t.Fatalf("%s has no value", field.name)
			}
		}
	})
}

func TestDeleteAcceptsBypassDocumentValidation(t *testing.T) {
	_, addr := serve(t, Options{})
	k := dial(t, addr)
	k.ask(`{"insert":"c","documents":[{"_id":1}],"$db":"d"}`)
	got := k.ask(`{"delete":"c","deletes":[{"q":{},"limit":0}],"bypassDocumentValidation":true,"$db":"d"}`)
	if !strings.Contains(got, `"n":1`) {
		t.Error(got)
	}
}
