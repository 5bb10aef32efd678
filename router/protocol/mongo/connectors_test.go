package mongo

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/routertest"
)

const succeeded = `"ok":1.0`

// streamReader reads a change stream of d.c.
type streamReader struct {
	*talker
	id     int64
	events []streamEvent
	token  json.RawMessage // of the last batch
}

type streamEvent struct {
	ID                       json.RawMessage `json:"_id"`
	SplitEvent               struct{ Fragment, Of int }
	OperationType            string
	FullDocument             struct{ A string }
	FullDocumentBeforeChange struct{ A string }
	UpdateDescription        struct{ UpdatedFields struct{ A string } }
}

// String has the first letter and the megabytes of each large value.
func (e streamEvent) String() string {
	text := fmt.Sprintf("%d/%d %s", e.SplitEvent.Fragment, e.SplitEvent.Of, e.OperationType)
	for i, v := range []string{e.FullDocument.A, e.FullDocumentBeforeChange.A, e.UpdateDescription.UpdatedFields.A} {
		if v != "" {
			text += fmt.Sprintf(" %s=%c%d", []string{"after", "before", "set"}[i], v[0], len(v)/1e6)
		}
	}
	return text
}

func streamCommand(options, stages string) string {
	return `{"aggregate":"c","pipeline":[{"$changeStream":{` + options + `}}` + stages + `],"cursor":{},"$db":"d"}`
}

// run returns the response of a command that has failed.
func (s *streamReader) run(command string) string {
	var response struct {
		Cursor struct {
			ID                    int64
			FirstBatch, NextBatch []streamEvent
			PostBatchResumeToken  json.RawMessage
		}
	}
	text := s.ask(command)
	if !strings.HasSuffix(text, succeeded+"}") {
		return text
	}
	if err := json.Unmarshal([]byte(text), &response); err != nil {
		s.t.Fatal(err)
	}
	s.id, s.token = response.Cursor.ID, response.Cursor.PostBatchResumeToken
	s.events = slices.Concat(s.events, response.Cursor.FirstBatch, response.Cursor.NextBatch)
	return ""
}

// read returns the events when there are n, or the first error.
func (s *streamReader) read(n int) string {
	for i := 0; i < 20 && len(s.events) < n; i++ {
		failed := s.run(fmt.Sprintf(`{"getMore":{"$numberLong":"%d"},"collection":"c","$db":"d"}`, s.id))
		if failed != "" {
			return failed
		}
	}
	return fmt.Sprint(s.events)
}

func TestSplitLargeEvent(t *testing.T) {
	c := routertest.NewFakeCluster(t, 3, 2)
	for _, n := range c.Nodes {
		n.Router.Opts.MaxDocument = api.MaxDocumentBytes
	}
	_, nodes := serveCluster(t, c, Options{})
	for _, k := range nodes { // a connection must send its first command within firstTime
		_ = k.conn.SetDeadline(now().Add(10 * patience))
		k.ask(`{"ping":1,"$db":"d"}`)
	}
	const images = `"fullDocument":"required","fullDocumentBeforeChange":"required"`
	const split = `,{"$changeStreamSplitLargeEvent":{}}`
	watch := func(node int, options, stages string, n int) (*streamReader, string) {
		s := &streamReader{talker: nodes[node]}
		if failed := s.run(streamCommand(options, stages)); failed != "" {
			return s, failed
		}
		return s, s.read(n)
	}
	runOnNodes(t, nodes, []nodeStep{
		{0, `{"insert":"c","documents":[{"_id":1,"a":"` + strings.Repeat("x", 10e6) + `"}]}`, succeeded},
		{0, streamCommand("", split+`,{"$match":{}}`), "7182802"},
		{0, streamCommand("", `,{"$changeStreamSplitLargeEvent":{"a":1}}`), "7182800"},
		{0, `{"aggregate":"c","pipeline":[` + split[1:] + `],"cursor":{}}`, "IllegalOperation"},
	})
	s, _ := watch(0, images, split, 0)
	runOnNodes(t, nodes, []nodeStep{
		{0, `{"insert":"c","documents":[{"_id":2}]}`, succeeded},
		{0, `{"update":"c","updates":[{"q":{"_id":1},"u":{"$set":{"a":"` + strings.Repeat("y", 10e6) + `"}}}]}`, `"nModified":1`},
		{0, `{"delete":"c","deletes":[{"q":{"_id":2},"limit":1}],"bypassDocumentValidation":true}`, succeeded},
	})
	want := []string{"0/0 insert", "1/3 update after=y10", "2/3  before=x10", "3/3  set=y10", "0/0 delete"}
	s.read(2)
	if string(s.token) != string(s.events[1].ID) {
		t.Errorf("the batch of the first fragment ends at %s, the fragment at %s", s.token, s.events[1].ID)
	}
	if got := s.read(len(want)); got != fmt.Sprint(want) {
		t.Fatalf("got  %.500s\nwant %s", got, want)
	}
	after := func(i int) string { return `"resumeAfter":` + string(s.events[i].ID) }
	for _, i := range []int{1, 3} {
		if _, got := watch(1, images+","+after(i), split, len(want)-i-1); got != fmt.Sprint(want[i+1:]) {
			t.Errorf("after %s: %.500s", want[i], got)
		}
	}
	if _, got := watch(2, images+","+after(1), "", 1); !strings.Contains(got, "must include") {
		t.Errorf("without the stage: %.500s", got)
	}
	if _, got := watch(2, `"fullDocument":"required",`+after(1), split, 1); !strings.Contains(got, "no longer the same") {
		t.Errorf("with other options: %.500s", got)
	}
}

func TestStreamRejections(t *testing.T) {
	_, nodes := serveAll(t, Options{})
	runOnNodes(t, nodes, []nodeStep{
		{0, `{"create":"c","viewOn":"source"}`, succeeded},
		{0, streamCommand("", ""), "CommandNotSupportedOnView"},
		{0, `{"aggregate":1,"pipeline":[{"$changeStream":1}],"cursor":{}}`, "6188500"},
		{0, `{"aggregate":1,"pipeline":[{"$changeStream":{"showExpandedEvents":true}}],"cursor":{},"apiVersion":"1","apiStrict":true}`, "APIStrictError"},
	})
}

func FuzzResumeToken(f *testing.F) {
	for _, seed := range []string{"", "0100", "03000000000000000102", "820000000100000001040000000100000002FF"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, data string) {
		token := doc.AppendString(doc.AppendString(doc.AppendMapHead(nil, 1), "_data"), data)
		at, err := parseToken(token, true)
		if err == nil && len(at.position) == 0 {
			t.Errorf("%q has no position", data)
		}
	})
}

func TestSplitVector(t *testing.T) {
	c, nodes := serveAll(t, Options{})
	var docs []string
	for i := range 300 {
		docs = append(docs, fmt.Sprintf(`{"_id":%d,"a":{"b":%d},"l":[1],"p":"%s"}`, i, i/100, strings.Repeat("x", 10_000)))
	}
	const byID = `{"splitVector":"d.c","keyPattern":{"_id":1},`
	runOnNodes(t, nodes, []nodeStep{
		{0, byID + `"force":true}`, "NamespaceNotFound"},
		{0, `{"insert":"c","documents":[` + strings.Join(docs, ",") + `]}`, succeeded},
	})
	routertest.Until(t, "every shard group has counted the bytes of the insert", func() bool {
		return regexp.MustCompile(`"size":30\d{5},`).MatchString(nodes[1].ask(`{"collStats":"c","$db":"d"}`))
	})
	runOnNodes(t, nodes, []nodeStep{
		{1, byID + `"maxChunkSize":1}`, `[{"_id":52},{"_id":105},{"_id":158},{"_id":211},{"_id":264}]`},
		{1, byID + `"maxChunkSizeBytes":2097152,"$db":"admin"}`, `[{"_id":104},{"_id":209}]`},
		{1, byID + `"maxChunkSize":64}`, `"splitKeys":[]`},
		{1, byID + `"maxChunkSize":1,"maxChunkObjects":10,"maxSplitPoints":2}`, `[{"_id":10},{"_id":21}]`},
		{1, byID + `"maxChunkSize":1,"min":{"_id":50},"max":{"_id":155}}`, `[{"_id":102}]`},
		{1, byID + `"force":true,"min":{"_id":100},"max":{"_id":{"$maxKey":1}}}`, `[{"_id":200}]`},
		{1, byID + `"maxChunkSize":0}`, "InvalidOptions"},
		{1, byID + `"force":true,"min":{"_id":1}}`, "both min and max"},
		{1, byID + `"force":true,"min":{"a":1},"max":{"a":2}}`, "fields of the key pattern"},
		{1, `{"splitVector":"d.c","keyPattern":{"a.b":1},"force":true}`, "IndexNotFound"},
	})
	c.CreateIndex(t, "d.c", routertest.By("a.b", "_id"))
	c.CreateIndex(t, "d.c", routertest.By("l"))
	runOnNodes(t, nodes, []nodeStep{
		{1, `{"splitVector":"d.c","keyPattern":{"a.b":1},"maxChunkSize":1}`, `[{"a.b":1},{"a.b":2}]`},
		{1, `{"splitVector":"d.c","keyPattern":{"a.b":1,"_id":1},"force":true}`, `[{"a.b":1,"_id":150}]`},
		{1, `{"splitVector":"d.c","keyPattern":{"l":1},"force":true}`, "has an array"},
	})
}

func TestMonitoringCommands(t *testing.T) {
	host := Host{MemoryBytes: 8 << 30, MemoryLimitBytes: 1 << 30, ResidentBytes: 5 << 20, DiskBytes: 4096, DiskUsedBytes: 1024}
	_, nodes := serveAll(t, Options{ReplicaSet: "rs", Host: func() Host { return host }})
	runOnNodes(t, nodes, []nodeStep{
		{0, `{"insert":"c","documents":[{"_id":1},{"_id":2}]}`, succeeded},
		{0, `{"find":"c"}`, succeeded},
		{0, `{"count":"c"}`, succeeded},
		{0, `{"find":"missing"}`, succeeded},
		{0, `{"top":1,"$db":"admin"}`, `microseconds","d.c":{"total":{"time":…,"count":3},"readLock":{"time":…,"count":2},` +
			`"writeLock":{"time":…,"count":1},"insert":{"time":…,"count":1},"queries":{"time":…,"count":1},` +
			`"update":{"time":0,"count":0},…"commands":{"time":…,"count":1}}},`},
		{1, `{"top":1,"$db":"admin"}`, `microseconds"}`},
		{0, `{"getDiagnosticData":"1","$db":"admin"}`,
			`"serverStatus":{…"opcounters":{"insert":2,"query":2,…"resident":5,…"replSetGetStatus":{"set":"rs"`},
		{0, `{"hostInfo":1}`, `"memSizeMB":8192,"memLimitMB":1024`},
		{0, `{"dbStats":1,"scale":1024}`, `"fsUsedSize":1.0,"fsTotalSize":4.0`},
		{0, `{"dbStats":1,"$db":"none"}`, `"fsUsedSize":0.0,"fsTotalSize":0.0`},
	})
}

func TestLegacyHandshake(t *testing.T) {
	_, addr := serve(t, Options{})
	k := dial(t, addr)
	for command, want := range map[string]string{
		`{"isMaster":1,"unknown":true}`:                  `"ismaster":true`,
		`{"buildinfo":1}`:                                `"version":"8.0.0"`,
		`{"$query":{"buildInfo":1}}`:                     `"version":"8.0.0"`,
		`{"saslStart":1,"mechanism":"M","payload":""}`:   "AuthenticationFailed",
		`{"saslContinue":1,"payload":""}`:                "AuthenticationFailed",
		`{"authenticate":1,"mechanism":"MONGODB-X509"}`:  "AuthenticationFailed",
		`{"getlasterror":1}`:                             `"code":352`,
		`{"insert":"c","documents":[{"_id":"refused"}]}`: `"code":352`,
	} {
		b := append(appendHead(nil, 1, 0, opQuery), "\x00\x00\x00\x00admin.$cmd\x00\x00\x00\x00\x00"...)
		b = append(binary.LittleEndian.AppendUint32(b, 1), toBSON(t, command)...)
		setLength(b)
		k.send(b)
		if _, _, got, err := k.read(); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: %s, %v", command, got, err)
		}
	}
}
