package wire

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"testing"

	"github.com/tinylib/msgp/msgp"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
)

// The vectors in testdata/wire are what SDKs in other languages are tested on.
// They are written from the tables below (IDB_TEST_GOLDEN=write) and read back
// here: the bytes in the files must give these values, and these values the
// bytes. A change in the files is a change of the protocol.

type vectors struct {
	About      string
	Frames     []frameVector
	Messages   []messageVector
	Refused    []refusedVector
	Partitions []partitionVector
	IDs        []idVector
	Protocol1  []protocol1Vector
}

// idVector is an ID that is no string.
type idVector struct {
	ID  string // as people write it
	Hex string
}

// protocol1Vector is one answer in both protocols.
type protocol1Vector struct {
	Name      string
	Meaning   string
	Kind      uint8
	Request   string // hex
	Protocol2 string // hex
	Protocol1 string // hex
	Refused   bool   `json:",omitempty"` // Protocol1 is an Error in place of the answer
}

type frameVector struct {
	Name    string
	Meaning string
	Kind    uint8
	Flags   uint8
	Timeout uint32
	Request uint64
	Body    string // hex
	Hex     string
}

type messageVector struct {
	Name    string
	Message string
	Meaning string
	Hex     string
	Value   json.RawMessage
}

type refusedVector struct {
	Name    string
	Message string
	Code    uint16
	Hex     string
	Repeat  string `json:",omitempty"` // hex that follows Hex…
	Times   int    `json:",omitempty"` // …so many times
}

type partitionVector struct {
	Collection string
	Separator  string
	ID         string // hex where IsBytes
	IsBytes    bool   `json:",omitempty"`
	Key        string
	Partitions uint32
	Partition  uint32
}

var random16 = [16]byte{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}

func requestID(time uint64) api.RequestID { return api.RequestID{Time: time, Random: random16} }

// berlin is {"name": "Berlin", "people": 3677472}, keys in order.
func berlin() []byte {
	b := msgp.AppendMapHeader(nil, 2)
	b = msgp.AppendString(b, "name")
	b = msgp.AppendString(b, "Berlin")
	b = msgp.AppendString(b, "people")
	return msgp.AppendUint64(b, 3677472)
}

func grow() []byte { // {"$inc": {"people": 1}}
	b := msgp.AppendMapHeader(nil, 1)
	b = msgp.AppendString(b, "$inc")
	b = msgp.AppendMapHeader(b, 1)
	b = msgp.AppendString(b, "people")
	return msgp.AppendUint64(b, 1)
}

// typed is an ID that is no string.
func typed(text string) string {
	id, err := doc.ParseID(text)
	if err != nil {
		panic(err)
	}
	return id
}

// written is a document of Form2, its fields as they stand.
func written(text string) []byte {
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		panic(err)
	}
	return raw
}

var aCost = api.Cost{Groups: 1, Keys: 2, Docs: 1, Bytes: 70, WaitMicros: 480, ReadVersion: 0}

var messageTable = []struct {
	name, meaning string
	m             api.Message
}{
	{"hello", "the first body of every connection of a client", &api.Hello{Magic: Magic, MinVersion: 1, MaxVersion: 1, Client: "example 1.0", ClusterID: ""}},
	{"hello to one cluster", "refused with WrongCluster by a node of another", &api.Hello{Magic: Magic, MinVersion: 1, MaxVersion: 3, Client: "example 1.0", ClusterID: "5f0c9a"}},
	{"hello reply", "version 1 was chosen; Now is the base of request IDs", &api.HelloReply{Version: 1, Server: "idb 0.1.0", NodeID: "n1", ClusterID: "5f0c9a", Now: 114967706271645696, MaxFrame: api.MaxFrameBytes, MaxDocument: 1 << 20, MaxInFlight: 1024, TopologyEpoch: 1}},
	{"hello in both protocols", "a server that speaks only protocol 1 chooses that", &api.Hello{Magic: Magic, MinVersion: 1, MaxVersion: 2, Client: "example 2.0"}},
	{"hello reply, protocol 2", "", &api.HelloReply{Version: 2, Server: "idb 0.2.0", NodeID: "n1", ClusterID: "5f0c9a", Now: 114967706271645696, MaxFrame: api.MaxFrameBytes, MaxDocument: 16 << 20, MaxInFlight: 1024, TopologyEpoch: 1}},
	{"error", "every field in use", &api.Error{Code: api.CodeVersionConflict, Message: "cities/DE/1: version is 9, the write expected 8 (re-read and retry)", Leader: "n2", Version: 9, Epoch: 3, RetryAfterMillis: 50, Now: 114967706271645699}},
	{"error, least", "only the code and the text", &api.Error{Code: api.CodeNotFound, Message: "cities/DE/0 does not exist"}},
	{"request ID", "16 random bytes, never used for another write", &api.RequestID{Time: 114967706271645696, Random: random16}},
	{"put", "create or replace one document", &api.WriteRequest{Collection: "cities", Number: 7, Epoch: 1, Items: []api.WriteItem{{RequestID: requestID(114967706271645696), Op: api.OpPut, ID: "DE/1", Body: berlin()}}}},
	{"insert and answer with the document", "refused with AlreadyExists if it exists", &api.WriteRequest{Collection: "cities", Number: 7, Items: []api.WriteItem{{RequestID: requestID(1), Op: api.OpInsert, ID: "DE/1", Body: berlin(), ReturnDoc: true}}}},
	{"update at version 8", "the body is a map of operators", &api.WriteRequest{Collection: "cities", Number: 7, Epoch: 1, Direct: true, Items: []api.WriteItem{{RequestID: requestID(1), Op: api.OpUpdate, ID: "DE/1", Body: grow(), IfVersion: 8}}}},
	{"ordered bulk", "an upsert, a delete that needs the document, a restore of version 3", &api.WriteRequest{Collection: "cities", Number: 7, Ordered: true, Items: []api.WriteItem{
		{RequestID: requestID(1), Op: api.OpUpsert, ID: "a", Body: grow(), Cond: api.CondAbsent},
		{RequestID: requestID(2), Op: api.OpDelete, ID: "b", Cond: api.CondPresent},
		{RequestID: requestID(1<<64 - 1), Op: api.OpRestore, ID: "ü", RestoreVersion: 3},
	}}},
	{"write item", "alone, as nodes pass it on", &api.WriteItem{RequestID: requestID(1), Op: api.OpPut, ID: "a", Body: berlin(), IfVersion: 1, Cond: api.CondPresent}},
	{"write result, done", "a document was created", &api.WriteResult{Version: 1, Time: 114967706271645697, CreatedAt: 114967706271645697, Created: true}},
	{"write reply", "one done as an earlier attempt, with its document; one refused", &api.WriteReply{Results: []api.WriteResult{
		{Version: 2, Time: 114967706271645698, CreatedAt: 114967706271645697, Duplicate: true, Doc: berlin()},
		{Error: &api.Error{Code: api.CodeNotAttempted, Message: "not attempted, an earlier item failed"}},
	}, Now: 114967706271645699, Cost: aCost}},
	{"get", "two documents, latest", &api.GetRequest{Collection: "cities", Epoch: 1, Direct: true, IDs: []string{"DE/1", "DE/2"}}},
	{"put, protocol 2", "the ID is an object ID; fields stand as they were written", &api.WriteRequest{Collection: "cities", Number: 7, Items: []api.WriteItem{
		{RequestID: requestID(1), Op: api.OpPut, ID: typed(":507f1f77bcf86cd799439011"), Body: written(`{"people":{"$numberLong":"5"},"name":"Berlin"}`)}}}},
	{"get, protocol 2", "a string, and IDs that are a number, a UUID, bytes, a time, a bool and a map", &api.GetRequest{Collection: "cities", IDs: []string{"DE/1", typed(":5"), typed(":c8edabc3-f738-4ca3-b68d-ab92a91478a3"),
		typed(`:{"$bytes":"AQI="}`), typed(":2026-01-02T03:04:05.678Z"), typed(":true"), typed(`:{"country":"DE","number":1}`)}}},
	{"unique values", "who holds the values of a document that a transaction is about to write", &api.UniqueValuesRequest{Collection: "cities", Docs: []api.Document{{ID: "DE/2", Body: berlin()}}}},
	{"unique values reply", "another document holds one", &api.UniqueValuesReply{Values: []api.UniqueValue{
		{Key: "k", Text: `name "Berlin"`, Index: "name", Error: &api.Error{Code: api.CodeDuplicateValue, Message: "is held by DE/1"}, Holder: "DE/1", Since: 2}}}},
	{"session begin", "the second attempt of a transaction", &api.SessionBeginRequest{TimeoutMillis: 5000, Retry: &api.SessionBeginReply{Transaction: requestID(1), ID: requestID(2), Born: 1, Attempt: 1}}},
	{"session begin reply", "", &api.SessionBeginReply{Transaction: requestID(3), ID: requestID(4), Born: 1, Attempt: 2}},
	{"session get", "with a lock", &api.SessionGetRequest{Transaction: requestID(3), Collection: "cities", ID: "DE/1", ForUpdate: true}},
	{"session aggregate", "", &api.SessionAggregateRequest{
		Query:   api.AggregateRequest{Collection: "cities", Pipeline: []byte{0x90}, AtTime: 7},
		Sources: []api.PipelineSource{{Collection: "cities", Own: []api.Document{{ID: "bonn"}}}},
	}},
	{"session query", "", &api.SessionQueryRequest{Transaction: requestID(3), Query: api.FindRequest{Collection: "cities", Filter: berlin()}}},
	{"session write by ID", "", &api.SessionWriteRequest{Transaction: requestID(3), Collection: "cities", Items: []api.WriteItem{{Op: api.OpPut, ID: "DE/1", Body: berlin()}}}},
	{"session write by filter", "outside a transaction; returns the new document", &api.SessionWriteRequest{Collection: "cities", Where: &api.WriteWhere{Query: api.FindRequest{Filter: berlin(), Update: grow()}, Return: 2}}},
	{"session write reply", "", &api.SessionWriteReply{Token: []byte{1, 2, 3}, Matched: 1, Modified: 1, Doc: &api.Document{ID: "DE/1", Version: 2, Body: berlin()}, Cost: aCost}},
	{"append", "outside a transaction", &api.SessionWriteRequest{Collection: "orders", RequestID: requestID(1), Append: &api.StreamAppend{Stream: "order-17", Expected: 2, Events: []api.NewEvent{{Type: "shipped", Data: berlin()}}}}},
	{"live", "", &api.LiveRequest{Set: 7, Remove: []uint64{1}, Add: []api.LiveQuery{{ID: 2, Find: api.FindRequest{Collection: "tasks", Limit: 10}, Time: 9, Digest: 5}}, WaitMillis: 20000}},
	{"live page", "", &api.LivePage{Set: 7, Time: 9, Updates: []api.LiveUpdate{{Query: 2, Digest: 6, Patches: []api.LivePatch{{Op: api.LiveLeave, From: 3, Doc: api.Document{ID: "t1"}}}}}}},
	{"live interrupt", "", &api.LiveInterruptRequest{Set: 7, Close: true}},
	{"consume", "", &api.ConsumeRequest{Group: "billing", Worker: "w1", Commit: []byte{1, 2}, WaitMillis: 1000, MaxEvents: 100}},
	{"consume page", "", &api.ConsumePage{Events: []api.FeedEvent{{Place: []byte{1, 8}, Time: 8, Collection: "orders", Doc: api.Document{ID: "o1", Version: 2, Deleted: true}}}, Receipt: []byte{1, 3}}},
	{"create a sink", "", &api.ConsumersRequest{Action: api.ConsumersCreate, Name: "archive", Spec: api.ConsumerSpec{Collection: "orders", Sink: &api.SinkSpec{Destination: "/archive", Snapshot: true}}}},
	{"consumers", "", &api.ConsumersReply{Consumers: []api.ConsumerInfo{{Name: "billing", Collection: "orders", Workers: []string{"w1"}, Delivered: 7, LagMillis: 20}}}},
	{"read events", "", &api.ReadEventsRequest{Collection: "orders", Stream: "order-17", FromVersion: 3, Limit: 10, WaitMillis: 1000}},
	{"events page", "", &api.EventsPage{Events: []api.Event{{Stream: "order-17", Version: 3, Type: "shipped", Data: berlin(), Time: 9, Position: "p"}}, Next: "p"}},
	{"views", "", &api.ViewsRequest{Name: "totals", WaitMillis: 1000}},
	{"views reply", "", &api.ViewsReply{Views: []api.MaterializedView{{View: api.View{Name: "totals", On: "orders", Pipeline: []byte{0x90}}, State: api.ViewBehind, Time: 9, LagMillis: 20}}}},
	{"session end", "a commit or a rollback", &api.SessionEndRequest{Transaction: requestID(3), Token: []byte{1, 2, 3}}},
	{"get at a version", "", &api.GetRequest{Collection: "cities", IDs: []string{"DE/1"}, AtVersion: 3}},
	{"get with a bound", "a megabyte of documents", &api.GetRequest{Collection: "cities", IDs: []string{"DE/1", "DE/2"}, MaxBytes: 1 << 20}},
	{"get at a time", "existence only", &api.GetRequest{Collection: "cities", IDs: []string{"DE/1"}, AtTime: 114967706271645696, NoBody: true}},
	{"document", "", &api.Document{ID: "DE/1", Version: 2, CreatedAt: 114967706271645697, UpdatedAt: 114967706271645698, Body: berlin()}},
	{"get result", "not there", &api.GetResult{Error: &api.Error{Code: api.CodeNotFound, Message: "cities/DE/2 does not exist"}}},
	{"get reply", "one found, one not", &api.GetReply{Results: []api.GetResult{
		{Doc: api.Document{ID: "DE/1", Version: 2, CreatedAt: 1, UpdatedAt: 2, Body: berlin()}},
		{Error: &api.Error{Code: api.CodeNotFound, Message: "cities/DE/2 does not exist"}},
	}, Now: 3, Cost: aCost}},
	{"scan", "Germany backwards, at most 100 in this answer", &api.ScanRequest{Collection: "cities", Prefix: "DE/", Limit: 100, MaxBytes: 1 << 20, Reverse: true}},
	{"scan, long", "the client reads to the end, however long it takes", &api.ScanRequest{Collection: "cities", Reader: "a copy on host 7"}},
	{"scan, any order", "partition by partition", &api.ScanRequest{Collection: "cities", AnyOrder: true}},
	{"scan, next", "the cursor of the answer before", &api.ScanRequest{Collection: "cities", Cursor: []byte{1, 2, 3, 255}}},
	{"scan page", "there is more", &api.ScanPage{Docs: []api.Document{{ID: "DE/1", Version: 1, CreatedAt: 1, UpdatedAt: 1, Body: berlin()}}, Cursor: []byte{1, 2, 3, 255}, Time: 9, Cost: api.Cost{Groups: 8, Keys: 10, Docs: 1, Bytes: 31, WaitMicros: 3, ReadVersion: 9}}},
	{"scan page, last", "no cursor: the scan is complete", &api.ScanPage{Time: 9}},
	{"find", "the names of the ten largest cities of Germany", &api.FindRequest{Collection: "cities", Filter: query(`{"country":"DE"}`), Sort: query(`{"population":-1}`), Fields: query(`{"name":1}`), Limit: 10}},
	{"find, next", "the query again, with the cursor of the answer before", &api.FindRequest{Collection: "cities", Filter: query(`{"country":"DE"}`), Cursor: []byte{1, 2, 3, 255}}},
	{"count with a filter", "", &api.FindRequest{Collection: "cities", Want: api.WantCount, Filter: query(`{"country":"DE"}`)}},
	{"distinct", "the regions of Germany", &api.FindRequest{Collection: "cities", Want: api.WantDistinct, Filter: query(`{"country":"DE"}`), Field: "region"}},
	{"find, groups", "how many cities each country has", &api.FindRequest{Collection: "cities", Want: api.WantGroups, Group: query(`{"_id":"$country","n":{"$count":{}}}`)}},
	{"aggregate", "the country with most cities", &api.AggregateRequest{Collection: "cities", Pipeline: query(`[{"$sortByCount":"$country"},{"$limit":1}]`)}},
	{"aggregate page", "", &api.AggregatePage{Results: query(`[{"_id":"US","count":17343}]`), Time: 9}},
	{"aggregate, explained", "", &api.AggregateRequest{Collection: "cities", Pipeline: query(`[{"$count":"n"}]`), Explain: true}},
	{"stage run", "the shard groups have grouped the cities", &api.StageRun{Stage: "cities: $group", Shards: true, In: 171075, Out: 245, Bytes: 4000, Micros: 90000, Uses: []api.IndexUse{{Group: 1, How: "all documents"}}}},
	{"report request", "", &api.ReportRequest{Node: "n2", Part: api.ReportProcessor, Millis: 5000}},
	{"report reply", "", &api.ReportReply{Data: []byte("id: n2\n")}},
	{"record request", "", &api.RecordRequest{Node: "n2", Act: api.RecordFetch, Number: 7}},
	{"record page", "", &api.RecordPage{Number: 7, Requests: []api.Recorded{{Conn: 1, Kind: 5, Code: 200, At: 12, Micros: 90, Request: []byte{0x90}, Answers: []api.RecordedBody{{Bytes: []byte{0x90}}}}}, Lost: 3, More: true}},
	{"recorded", "a request that was refused", &api.Recorded{Conn: 2, Kind: 4, Code: 300, At: 1, Micros: 2, Request: []byte{0x90}}},
	{"running, one ends", "", &api.RunningRequest{Cancel: "n1:17"}},
	{"plan steps", "", &api.PlanStepsRequest{Collection: "users", Steps: []api.PlannedStep{{Kind: api.PolicySchema}}, Scan: true, After: "u17", Samples: 3}},
	{"plan steps reply", "", &api.PlanStepsReply{Effects: []api.StepEffect{{Matched: 2, Changed: 1, Samples: []api.StepSample{{ID: "u18", Before: `{"n":1}`, After: `{"n":2}`}}}}, Examined: 5, Next: "u22"}},
	{"jobs, one is canceled", "", &api.JobsRequest{Cancel: "index-7"}},
	{"jobs reply", "", &api.JobsReply{Jobs: []api.JobInfo{{ID: "index-7", Kind: "index", Collection: "cities", Description: "build index name_1", State: api.JobWaiting}}, Unreachable: []string{"n2: no connection"}}},
	{"job info", "attached to a request", &api.JobInfo{ID: "merge-n1-17", Kind: "merge", Collection: "totals", Description: "$merge", Attached: true, User: "ada", State: api.JobRunning, Done: 200}},
	{"job task", "", &api.JobTask{Node: "n1", Group: 2, State: api.JobRetrying, Done: 200, Total: 900, Micros: 5000, Error: "g2 has no leader"}},
	{"running reply", "", &api.RunningReply{Nodes: []api.NodeRunning{{Node: "n1", Queries: []api.RunningQuery{{ID: "n1:17", Client: "idb-cli at 10.0.0.7:5000", Collection: "cities", What: "find", Shape: `{"country":?}`, Micros: 5000, Docs: 7, Found: 3}}}, {Node: "n2", Error: "no answer within 2s"}}}},
	{"insights request", "", &api.InsightsRequest{Collection: "orders"}},
	{"insights reply", "", &api.InsightsReply{Insights: []api.Insight{{Kind: api.InsightUnusedCollection, Collection: "old"}}, Missing: []api.MissingNode{{Node: "n2"}}, Notes: []string{"a note"}}},
	{"missing node", "", &api.MissingNode{Node: "n2", Error: "connection refused"}},
	{"insight", "", &api.Insight{Kind: api.InsightHotDocument, Collection: "counters", Document: "visits", Field: "n", Node: "n1", Summary: "s", Evidence: "e", Advice: "a", Command: "idb get counters visits", Unit: "writes/min", Points: []api.InsightPoint{{Time: 9, Value: 4000}}}},
	{"insight point", "", &api.InsightPoint{Time: 9, Value: 4000, Expected: 900}},
	{"metric history request", "", &api.MetricHistoryRequest{Coarse: true}},
	{"metric history reply", "", &api.MetricHistoryReply{Nodes: []api.NodeMetrics{{Node: "n1", Samples: []api.MetricSample{{Time: 9, Millis: 10000}}}}}},
	{"node metrics", "it is down", &api.NodeMetrics{Node: "n2", Error: "connection refused"}},
	{"histogram", "", &api.Histogram{Counts: []uint64{2, 0, 1}}},
	{"metric sample", "", &api.MetricSample{Time: 9, Millis: 10000, Requests: 70, RequestMicros: 21000, CPUMicros: 90000, Syncs: 12, SyncMicros: 6000, DiskFreeBytes: 1 << 34}},
	{"create a link", "", &api.LinksRequest{Action: api.LinksCreate, Name: "dr", Spec: api.LinkSpec{All: true, Standby: true}}},
	{"link spec", "", &api.LinkSpec{SourceName: "eu", TargetName: "us", Collections: []api.LinkCollection{{Name: "posts"}}, MaxAbsenceSeconds: 3600}},
	{"link source", "", &api.LinkSource{Addresses: []string{"db1:7400"}, User: "link", TLS: true}},
	{"link collection", "", &api.LinkCollection{Name: "posts", Rules: []string{"likes=counter"}, Owner: "eu"}},
	{"links reply", "", &api.LinksReply{Cluster: "c2", ClusterName: "us", Standby: true, Time: 9, ConflictCount: 1}},
	{"link info", "", &api.LinkInfo{Name: "dr", SourceCluster: "c1", State: api.LinkStreaming, Applied: 9, LagMillis: 120, Changes: 7}},
	{"link peer", "", &api.LinkPeer{Link: "dr", Cluster: "c2", ClusterName: "us", State: api.LinkAway, Passed: 8, Contact: 9}},
	{"link conflict", "", &api.Conflict{ID: "1f3a", Collection: "posts", Document: "p1", Path: []string{"title"}, Time: 9}},
	{"conflict side", "", &api.ConflictSide{Cluster: "eu", Time: 9, Value: []byte{1}}},
	{"parked change", "a delete", &api.ParkedChange{Transaction: 1, Collection: "posts", Document: "p1", Reason: "it is referenced"}},
	{"pull request", "", &api.PullRequest{Protocol: api.LinkProtocol, Cluster: "c2", Source: "c1", Link: "dr", WaitMillis: 100}},
	{"pull position", "", &api.PullPosition{Time: 9, Token: []byte{1, 2}}},
	{"pull reply", "", &api.PullReply{Cluster: "c1", ClusterName: "eu", Position: api.PullPosition{Time: 9}, Through: 9}},
	{"pull batch", "", &api.PullBatch{Changes: []api.PullChange{{Collection: "posts", Document: "p1"}}}},
	{"pull change", "", &api.PullChange{Transaction: 1, Key: "k", Collection: "posts", Document: "p1", State: []byte{1}}},
	{"link verify request", "", &api.LinkVerifyRequest{Name: "dr", Cursor: []byte{1}}},
	{"link verify reply", "", &api.LinkVerifyReply{Compared: 7, Changing: 1}},
	{"link difference", "", &api.LinkDifference{Collection: "posts", Document: "p1", Kind: api.LinkMissing}},
	{"link digests request", "", &api.LinkDigestsRequest{Cluster: "c2", Spec: api.LinkSpec{All: true}, Collection: "posts", After: "p1", Limit: 5000}},
	{"link digests reply", "", &api.LinkDigestsReply{Cluster: "c1", Collections: []string{"posts"}, Time: 9, Pulls: true, Applied: 8}},
	{"plugins request", "", &api.PluginsRequest{Action: api.PluginsSkip, Name: "counter", Trigger: "count"}},
	{"plugin spec", "an upgrade of a setting", &api.PluginSpec{Settings: []api.PluginValue{{Name: "source", Value: "posts"}}}},
	{"plugin manifest", "", &api.PluginManifest{Name: "slug", Version: "1.0.0", ABI: api.PluginABI, Functions: []api.PluginHandler{{Name: "make"}}}},
	{"plugin handler", "", &api.PluginHandler{Name: "text", Collection: "posts", Field: "body", Cluster: "eu"}},
	{"plugin setting", "", &api.PluginSetting{Name: "step", Type: "number", Default: "1"}},
	{"plugin capabilities", "", &api.PluginCapabilities{Read: []string{"shop.*"}, Write: []string{"totals"}, Hosts: []string{"example.org"}}},
	{"plugin value", "a secret", &api.PluginValue{Name: "token", Secret: true}},
	{"plugin origin", "", &api.PluginOrigin{Registry: "team", Publisher: "acme"}},
	{"plugins reply", "", &api.PluginsReply{Logs: []api.PluginLogLine{{Time: 9}}, Missing: []string{"n2"}}},
	{"plugin info", "", &api.PluginInfo{Name: "slug", Disabled: true, Previous: &api.PluginRelease{Time: 9}}},
	{"plugin release", "", &api.PluginRelease{ModuleHash: "5f0c", ModuleBytes: 17000, User: "ada", Time: 9, StoredAt: 8}},
	{"trigger info", "", &api.TriggerInfo{Name: "count", Collection: "posts", State: api.TriggerActive, Processed: 7, LagMillis: 12}},
	{"plugin log line", "", &api.PluginLogLine{Time: 9, Node: "n1", Handler: "trigger count", Failure: true, Message: "out of fuel"}},
	{"call request", "", &api.CallRequest{Name: "bank.transfer", Input: []byte{5}, Collection: "accounts", ID: "ada"}},
	{"call reply", "", &api.CallReply{Result: []byte{7}, Time: 9}},
	{"document digest", "", &api.DocumentDigest{Document: "p1", Time: 9, Digest: 77}},
	{"node running", "", &api.NodeRunning{Node: "n1"}},
	{"running query", "a part of a pipeline", &api.RunningQuery{ID: "n2:4", Within: "n1:17", Client: "pipelines n1", Collection: "cities", What: "group", Shape: "{}", Waiting: true}},
	{"find, its plan", "", &api.FindRequest{Collection: "cities", Filter: query(`{"country":"DE"}`), Explain: true, PlanOnly: true}},
	{"find page", "one document of which the projection shows _id and name", &api.FindPage{Docs: []api.Document{{ID: "DE/1", Version: 1, CreatedAt: 1, UpdatedAt: 1, Body: query(`{"_id":"DE/1","name":"Berlin"}`)}}, Shown: true, Time: 9, Cost: api.Cost{Groups: 8, Keys: 10, Docs: 10, Bytes: 310, WaitMicros: 3, ReadVersion: 9}}},
	{"find page, count", "", &api.FindPage{Count: 7, Time: 9}},
	{"find page, distinct", "", &api.FindPage{Values: query(`["BE","BY"]`), Time: 9}},
	{"changes", "of one collection after a time", &api.ChangesRequest{Collection: "users", After: 7, To: 9, MaxChanges: 100}},
	{"changes page", "one change, and more behind it", &api.ChangesPage{From: []byte{0, 7}, Until: []byte{0, 8}, To: 9, More: true, Docs: []api.Document{{ID: "ada", Version: 2, CreatedAt: 1, UpdatedAt: 8, Deleted: true}}, Collections: []uint32{3}, Cost: api.Cost{Groups: 8, Keys: 10, Docs: 1, ReadVersion: 9}}},
	{"hold", "now, for a minute", &api.HoldRequest{Hold: api.RequestID{Time: 1}, Seconds: 60, Owner: "a copy", Since: 5}},
	{"hold reply", "", &api.HoldReply{Time: 9, Collections: []api.CollectionInfo{{ID: 3, Name: "users", CreatedAt: 6}}, Settings: api.Settings{RetentionSeconds: 3600}, Catalog: []api.CatalogChange{{Time: 6, What: api.CatalogCreated, Collection: api.CollectionInfo{ID: 3, Name: "users", CreatedAt: 6}}}, CatalogFrom: 2}},
	{"catalog change", "a collection was dropped", &api.CatalogChange{Time: 8, What: api.CatalogDropped, Collection: api.CollectionInfo{ID: 3, Name: "users", CreatedAt: 6}}},
	{"watch", "from now on, for five seconds", &api.WatchRequest{Collection: "users", Filter: query(`{"age":{"$gte":18}}`), Before: true, WaitMillis: 5000, Hold: api.RequestID{Time: 1}, Seconds: 300, Owner: "billing"}},
	{"watch page", "a document was deleted, then its collection", &api.WatchPage{From: []byte{1, 7}, Until: []byte{1, 9}, Time: 9, Held: 5, Events: []api.FeedEvent{
		{Place: []byte{1, 8}, Time: 8, Partition: 4, Number: 3, Collection: "users", Doc: api.Document{ID: "ada", Version: 2, CreatedAt: 1, UpdatedAt: 8, Deleted: true}, Was: api.Document{ID: "ada", Version: 1, CreatedAt: 1, UpdatedAt: 1, Body: query(`{"age":36}`)}},
		{Place: []byte{1, 9}, Time: 9, Number: 3, Collection: "users", What: api.CatalogGone, Info: api.CollectionInfo{ID: 3, Name: "users", CreatedAt: 6}},
	}}},
	{"feed event", "one of several writes of a transaction", &api.FeedEvent{Place: []byte{1, 8}, Time: 8, More: true, Number: 3, Collection: "users", Doc: api.Document{ID: "ada", Version: 1, CreatedAt: 8, UpdatedAt: 8, Body: query(`{"age":36}`)}}},
	{"feed event, cut", "the version before has no room beside a large document", &api.FeedEvent{Place: []byte{1, 8}, Time: 8, Number: 3, Collection: "users", Doc: api.Document{ID: "ada", Version: 2, CreatedAt: 7, UpdatedAt: 8, Body: query(`{"age":36}`)}, Was: api.Document{ID: "ada", Version: 1, CreatedAt: 7, UpdatedAt: 7}, Cut: true}},
	{"count", "", &api.CountRequest{Collection: "cities", Prefix: "DE/"}},
	{"count reply", "", &api.CountReply{Count: 171075, Bytes: 1 << 40, Cost: api.Cost{Groups: 8}}},
	{"history", "versions below 9, ten at most", &api.HistoryRequest{Collection: "cities", Epoch: 1, Direct: true, ID: "DE/1", Before: 9, Limit: 10, NoBody: true}},
	{"history reply", "deleted at version 3; older ones are left", &api.HistoryReply{Versions: []api.Document{
		{ID: "DE/1", Version: 3, CreatedAt: 1, UpdatedAt: 3, Deleted: true},
		{ID: "DE/1", Version: 2, CreatedAt: 1, UpdatedAt: 2, Body: berlin()},
	}, More: true, Cost: aCost}},
	{"cost", "", &api.Cost{Groups: 8, Keys: 1 << 33, Docs: 5, Bytes: 6, WaitMicros: 7, ReadVersion: 1<<64 - 1}},
	{"collection options", "history for ever", &api.CollectionOptions{Separator: "/", RetentionSeconds: api.RetainForever, RetentionVersions: 2}},
	{"collection options", "unique fields", &api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"email"}}, {Fields: []string{"address.country", "code"}}}}},
	{"collection info", "", &api.CollectionInfo{ID: 7, Name: "cities", Options: api.CollectionOptions{Separator: "/"}, CreatedAt: 114967706271645696, Dropping: true}},
	{"collection", "what is the name now?", &api.CollectionRequest{Name: "cities"}},
	{"create collection", "", &api.CreateCollectionRequest{Name: "cities", Options: api.CollectionOptions{Separator: "/", RetentionSeconds: 3600}, RequestID: requestID(1)}},
	{"create collection by writing", "any collection of that name will do", &api.CreateCollectionRequest{Name: "cities", RequestID: requestID(1), Implicit: true}},
	{"drop collection", "", &api.DropCollectionRequest{Name: "cities", RequestID: requestID(2)}},
	{"change settings", "", &api.SettingsRequest{Settings: api.Settings{ExplicitCollections: true, RetentionSeconds: 7200}, RequestID: requestID(3)}},
	{"settings", "", &api.Settings{ExplicitCollections: true, RetentionSeconds: 7200}},
	{"settings with insertion order", "", &api.Settings{RetentionSeconds: 3600, Order: api.OrderByInsertion}},
	{"a capped collection", "", &api.CreateCollectionRequest{Name: "log", Options: api.CollectionOptions{CappedBytes: 4096, CappedDocuments: 10}}},
	{"a tail", "", &api.FindRequest{Collection: "log", Tail: true, WaitMillis: 1000}},
	{"settings that audit all", "", &api.Settings{RetentionSeconds: 3600, AuditAll: api.AuditAllOn}},
	{"replace a node", "n4 takes the place of n3", &api.MembersRequest{Act: api.ActReplace, Nodes: []string{"n3"}, With: "n4", RequestID: requestID(4)}},
	{"nodes change", "it is decided", &api.MembersReply{Text: "n4 takes the place of n3", Topology: api.Topology{ClusterID: "c1", Replicas: []api.ReplicaInfo{{Group: 1, Node: "n4", Generation: 1, Joining: true}}, Drained: []string{"n3"}, Removed: []string{"n3"}}}},
	{"join", "a new node asks to be a member", &api.JoinRequest{Node: api.NodeInfo{ID: "n4", ClientAddr: "10.0.0.4:7400", PeerAddr: "10.0.0.4:7401", Incarnation: "i4", Level: 2}}},
	{"wait", "an operator has to admit it", &api.JoinReply{ClusterID: "c1"}},
	{"copy yourself", "every hour, encrypted", &api.CopiesRequest{Schedule: api.CopySchedule{Destination: "s3://copies/shop", EverySeconds: 3600, FullSeconds: 604800, KeepSeconds: 2592000, Key: "age1x"}, RequestID: api.RequestID{Time: 7}}},
	{"copies", "the last attempt has failed", &api.CopiesInfo{Schedule: api.CopySchedule{Destination: "/backup", EverySeconds: 60}, SetAt: 1, LastAt: 2, FailedAt: 3, Failure: "no room", Node: "n2"}},
	{"make a user", "the password is not in it", &api.AccessRequest{Change: api.AccessCreateUser, User: api.User{Name: "ada", Roles: []string{"admin"}}, Credentials: api.Credentials{Salt: []byte("salt"), Iterations: 15000, StoredKey: []byte("stored"), ServerKey: []byte("server")}, RequestID: requestID(5)}},
	{"audit a collection", "its writes", &api.SetAuditRequest{Collection: "users", Audited: api.AuditWrites, RequestID: requestID(7)}},
	{"read the audit log", "of the first shard group, from record 5 on", &api.AuditRequest{Group: 1, From: 5}},
	{"audit records", "none are left", &api.AuditPage{Kept: 4, KeptHash: []byte("hash"), Last: 4, LastHash: []byte("hash")}},
	{"grant a role", "read and write in a database", &api.AccessRequest{Change: api.AccessSetRole, Role: api.Role{Name: "shop", Grants: []api.Grant{{Rights: api.RightRead | api.RightWrite, On: "shop.*"}}}, RequestID: requestID(6)}},
	{"check access", "", &api.AccessRequest{Change: api.AccessCheck, Query: &api.AccessQuery{User: "ada", Roles: []string{"member"}, Operation: api.AccessRead, Collection: "tasks", ID: "t1"}}},
	{"access decision", "", &api.AccessReply{Decision: &api.AccessDecision{Reason: "no rule matches", Rules: []string{"role member"}}}},
	{"limit users", "", &api.SettingsRequest{Settings: api.Settings{Limits: api.UserLimits{Rate: 100, Concurrent: 20, LiveQueries: 200, Roles: "member"}}, RequestID: requestID(3)}},
	{"users and roles", "", &api.AccessReply{Users: []api.User{{Name: "ada", Roles: []string{"admin"}}}, Roles: []api.Role{{Name: "shop", Grants: []api.Grant{{Rights: api.RightRead, On: "shop.*"}}}}}},
	{"revoke a certificate", "", &api.AccessRequest{Change: api.AccessRevokeCertificates, All: api.AccessState{Revoked: []api.Revocation{{Serial: "1f", Client: "ada"}}}, RequestID: requestID(7)}},
	{"provisioned groups", "", &api.AccessReply{Directory: []api.DirectoryEntry{{Provider: "corp", Group: true, ID: "G1", Name: "staff", Members: []string{"U1"}}}}},
	{"providers for a login", "", &api.LoginReply{Providers: []api.Provider{{Name: "corp", Issuer: "https://login.example.com", Audience: "idb", ClientID: "idb", Scopes: []string{"email"}}}}},
	{"log in", "the client's first message", &api.LoginRequest{Mechanism: api.LoginSCRAM, Payload: []byte("n,,n=ada,r=nonce")}},
	{"logged in", "", &api.LoginReply{Payload: []byte("v=signature"), Done: true}},
	{"change leaders", "all on as few nodes as possible", &api.LeadersRequest{Leaders: api.LeadersTogether, RequestID: requestID(3)}},
	{"topology request", "held for up to 30 s until something is newer", &api.TopologyRequest{HaveEpoch: 1, HaveCatalog: 4, WaitMillis: 30000}},
	{"fresh topology request", "the answer has all that was changed before", &api.TopologyRequest{Fresh: true}},
	{"topology", "three nodes, two groups, seven partitions", &api.Topology{ClusterID: "5f0c9a", Epoch: 1, Catalog: 4, Owners: []uint32{1, 2, 1, 2, 1, 2, 1},
		Groups: []api.GroupInfo{{ID: 1, Replicas: []string{"n1", "n2", "n3"}, Leader: "n1", Term: 2, Preferred: "n1"}, {ID: 2, Replicas: []string{"n1", "n2", "n3"}, Preferred: "n1"}},
		Nodes: []api.NodeInfo{{ID: "n1", ClientAddr: "127.0.0.1:7001", PeerAddr: "127.0.0.1:7101", HTTPAddr: "127.0.0.1:7201", Region: "eu", Zone: "a", Incarnation: "x1", Level: 2},
			{ID: "n2", ClientAddr: "127.0.0.1:7002", PeerAddr: "127.0.0.1:7102", HTTPAddr: "127.0.0.1:7202", Region: "eu", Zone: "b", Incarnation: "x2", Level: 2},
			{ID: "n3", ClientAddr: "127.0.0.1:7003", PeerAddr: "127.0.0.1:7103", HTTPAddr: "127.0.0.1:7203", Region: "eu", Zone: "c", Incarnation: "x3", Level: 2}},
		Collections: []api.CollectionInfo{{ID: 7, Name: "cities", Options: api.CollectionOptions{Separator: "/"}, CreatedAt: 5}},
		Settings:    api.Settings{RetentionSeconds: 3600}, Leaders: api.LeadersTogether, Level: 2}},
	{"topology, unchanged", "epoch and catalog are those of the request", &api.Topology{Epoch: 1, Catalog: 4}},
	{"group info", "", &api.GroupInfo{ID: 1, Replicas: []string{"n1"}, Leader: "n1", Term: 3}},
	{"node info", "", &api.NodeInfo{ID: "n1", ClientAddr: "10.0.0.1:7001", Region: "eu", Zone: "a"}},
	{"cluster init", "", &api.ClusterInitRequest{Nodes: []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"}, Shards: 8, Replicas: 3, Partitions: 271}},
	{"cluster init, leaders together", "", &api.ClusterInitRequest{Nodes: []string{"127.0.0.1:7001"}, Shards: 8, Replicas: 1, Partitions: 271, Leaders: api.LeadersTogether}},
	{"cluster init reply", "", &api.ClusterInitReply{ClusterID: "5f0c9a", Topology: api.Topology{ClusterID: "5f0c9a", Epoch: 1}, Resumed: true}},
	{"group status", "", &api.GroupStatus{ID: 1, State: "leader", Leader: "n1", Term: 2, Commit: 100, Applied: 99, LastIndex: 101, Flushed: 50, Partitions: 34, Documents: 21384, Bytes: 1 << 21, Clock: 9, Digest: 1<<64 - 2, Error: "", Leases: []api.HistoryLease{{Reader: "0a1b", Collection: 3, Owner: "idb-cli on host7", At: 5, Placed: 6, Ends: 7, Versions: 8, Bytes: 1 << 20, Ended: "its reader paused for longer than it lasted"}}}},
	{"node status", "", &api.NodeStatus{Node: api.NodeInfo{ID: "n1"}, ClusterID: "5f0c9a", Version: "0.1.0", UptimeSeconds: 60, Ready: true, Epoch: 1, Now: 9, Groups: []api.GroupStatus{{ID: 0, State: "follower", Leader: "n2"}}, DiskFreeBytes: 1 << 40, DiskUsedBytes: 1 << 30, MemoryBytes: 1 << 28, DiskFull: false, Problems: []api.NodeProblem{{Kind: api.ProblemClock, Text: "the clock is 9 s ahead"}}, Load: api.NodeLoad{Requests: 3, RequestMicros: 200, Kinds: []api.RequestLoad{{Kind: "get", Requests: 3, Micros: 200, Spread: []uint64{2, 0, 1}}}}}},
	{"node problem", "", &api.NodeProblem{Kind: api.ProblemTimestamps, Text: "2 h ahead"}},
	{"cluster status", "one node answered, one did not", &api.ClusterStatus{Topology: api.Topology{ClusterID: "5f0c9a"}, Nodes: []api.NodeAnswer{{ID: "n1", Status: api.NodeStatus{Ready: true}}, {ID: "n2", Error: "no answer within 1s"}}}},
	{"node answer", "", &api.NodeAnswer{ID: "n2", Error: "connection refused"}},
	{"index field", "", &api.IndexField{Path: "address.city", Descending: true}},
	{"index spec", "of open orders", &api.IndexSpec{Name: "due", Fields: []api.IndexField{{Path: "due"}, {Path: "total", Descending: true}}, Sparse: true, Partial: query(`{"status":"open"}`)}},
	{"index info", "two groups build it", &api.IndexInfo{ID: 3, Spec: api.IndexSpec{Name: "country_1", Fields: []api.IndexField{{Path: "country"}}}, CreatedAt: 9, Building: []uint32{1, 4}}},
	{"create index", "", &api.CreateIndexRequest{Collection: "cities", Spec: api.IndexSpec{Fields: []api.IndexField{{Path: "country"}}}, RequestID: requestID(4)}},
	{"change index", "hide it", &api.ChangeIndexRequest{Collection: "cities", Name: "country_1", Change: api.HideIndex, RequestID: requestID(5)}},
	{"alter request", "", &api.AlterRequest{Name: "drafts", Action: api.AlterOptions, RequestID: requestID(4), Options: api.CollectionOptions{RetentionVersions: 5}, SetVersions: true}},
	{"descriptor", "", &api.Descriptor{Collection: api.CollectionInfo{ID: 1, Name: "drafts"}, Version: 2}},
	{"view", "", &api.View{Name: "all", On: "cities", Pipeline: []byte{0x90}}},
	{"describe request", "", &api.DescribeRequest{Name: "all", Indexes: true}},
	{"describe reply", "", &api.DescribeReply{Descriptors: []api.Descriptor{{Collection: api.CollectionInfo{Name: "all"}, View: &api.View{Name: "all", On: "cities", Pipeline: []byte{0x90}}}}}},
	{"indexes request", "", &api.IndexesRequest{Collection: "cities", Progress: true}},
	{"indexes", "", &api.IndexesReply{Indexes: []api.IndexInfo{{ID: 3, Spec: api.IndexSpec{Name: "country_1", Fields: []api.IndexField{{Path: "country"}}}, CreatedAt: 9}}, Groups: []api.IndexProgress{{Index: 3, Group: 1, Built: true, Documents: 21384, Done: 21384}}}},
	{"index progress", "the group has arrays", &api.IndexProgress{Index: 3, Group: 1, Documents: 21384, Done: 500, Traits: 1}},
	{"index use", "", &api.IndexUse{Group: 1, Index: "country_1", How: "one country (1 range)", Keys: 12, Docs: 6, Found: 5, Bytes: 900, Micros: 210, Cost: 110,
		Steps: []api.PlanStep{{What: "match the filter", Expected: 6, Rows: 5}}, Others: []api.PlanOther{{How: "all documents", Cost: 53460, Why: "costs 486 times as much"}}}},
	{"plan step", "", &api.PlanStep{Depth: 2, What: "one country (1 range)", Index: "country_1", Expected: 7, Rows: 6}},
	{"plan other", "an index that does not help", &api.PlanOther{Index: "region_1", Why: "the filter does not bound region"}},
	{"index advice request", "", &api.IndexAdviceRequest{Collection: "cities"}},
	{"index advice", "", &api.IndexAdvice{Collection: "cities", Indexing: api.Indexing{Mode: "advise"}, Removals: []api.IndexReport{{Action: "drop", Reason: "unused", Name: "name_1", Fields: []string{"name"}, Bytes: 4096}}, Missing: []string{"n2"}}},
	{"indexing", "", &api.Indexing{Mode: "auto", MaxIndexes: 8, MaxBytes: 1 << 30, UnusedSeconds: 86400}},
	{"index report", "a decision", &api.IndexReport{Action: "revert", Reason: "no query is clearly cheaper with it", UnixMilli: 9, Name: "n", Fields: []string{"country", "-population"}, Include: []string{"name"}, Where: `{"capital":true}`, Measured: true, GainMicros: -700, WriteMicros: 90, Entries: 4, Bytes: 4096}},
	{"query effect", "", &api.QueryEffect{What: "find", Shape: `{"country":?}`, Calls: 3600, WithoutMicros: 53460, WithMicros: 110}},
	{"encryption request", "", &api.EncryptionRequest{Here: true}},
	{"encryption reply", "", &api.EncryptionReply{Nodes: []api.NodeEncryption{{Node: "n1", Enabled: true, Source: "file", MasterKey: "5be1c1a0", PlainBytes: 7, Keys: []api.DataKey{{ID: "2", Active: true, CreatedAt: 9, Bytes: 4096}}}, {Node: "n2", Error: "connection refused"}}}},
	{"queries request", "of the node that is asked", &api.QueriesRequest{Here: true}},
	{"queries", "", &api.QueriesReply{Nodes: []api.NodeQueries{{Node: "n1", Since: 9, Queries: []api.QueryShape{{Collection: "cities", What: "count", Shape: `{"country":?}`, Calls: 1, Micros: 90, MaxMicros: 90, Keys: 12, Found: 12}}}}}},
	{"queries of a node", "it is down", &api.NodeQueries{Node: "n2", Error: "connection refused"}},
	{"query shape", "", &api.QueryShape{Collection: "cities", What: "find", Shape: `{"country":?} limit ?`, Calls: 7, Failed: 1, Micros: 2100, MaxMicros: 800, Keys: 84, Docs: 42, Bytes: 6300, Found: 35, Plan: "country_1: one country (1 range)", Last: 9}},
	{"check", "what belongs to no partition, and partitions 0 to 99, at 8 MiB a second", &api.CheckRequest{Group: 2, State: true, To: 100, RateKiB: 8192}},
	{"check reply", "one replica differs in one document, one was not asked", &api.CheckReply{Group: 2, Index: 1204, Replicas: []api.CheckReplica{{Node: "n1"}, {Node: "n2"}, {Node: "n3", Error: "no answer within 10s"}},
		Findings: []api.CheckFinding{{Kind: "difference", Partition: 41, Collection: "cities", ID: "DE/1", Nodes: []string{"n2"}, Text: "version 9 differs"}}, Found: 1,
		Documents: 21384, Versions: 30000, Bytes: 1 << 21, Requests: 512, Owned: []uint32{1, 41}}},
	{"check replica", "", &api.CheckReplica{Node: "n1"}},
	{"check finding", "a warning of no partition", &api.CheckFinding{Kind: "horizon", Warning: true, Partition: api.NoPartition, Text: "the horizon of request IDs is ahead"}},
	{"commit", "reads one document and the absence of another, a range, and writes two", &api.CommitRequest{ID: requestID(1), Born: 5, Attempt: 2, TimeoutMillis: 5000, Locked: true, Collections: []api.TxnCollection{
		{Name: "cities", Number: 7, Reads: []api.TxnRead{{ID: "DE/1", At: 7}, {ID: "DE/2"}}, Ranges: []api.TxnRange{{Prefix: "DE/", From: "DE/1", To: "DE/9", At: 9}}, Writes: []api.WriteItem{{Op: api.OpPut, ID: "DE/1", Body: berlin()}, {Op: api.OpUpdate, ID: "DE/3", Body: grow()}}},
	}}},
	{"commit reply", "", &api.CommitReply{Time: 114967706271645697, Duplicate: true, Now: 114967706271645699, Cost: aCost}},
	{"lock", "the first of its transaction", &api.LockRequest{ID: requestID(1), Born: 5, TTLMillis: 1000, Collection: "cities", Document: "DE/1", Direct: true, First: true}},
	{"lock reply", "", &api.LockReply{Result: api.GetResult{Doc: api.Document{ID: "DE/1", Version: 2, UpdatedAt: 114967706271645697, Body: berlin()}}, AsOf: 114967706271645699, Now: 114967706271645700, Cost: aCost}},
	{"unlock", "", &api.UnlockRequest{ID: requestID(1), Collections: []api.TxnCollection{{Name: "cities", Reads: []api.TxnRead{{ID: "DE/1"}}}}}},
	{"evaluate", "what an update makes of a document", &api.EvaluateRequest{Collection: "cities", Document: api.Document{ID: "DE/1", Version: 2, Body: berlin()}, Items: []api.WriteItem{{Op: api.OpUpdate, ID: "DE/1", Body: grow()}}}},
	{"evaluate reply", "", &api.EvaluateReply{Body: berlin(), Now: 3}},
	{"list all transactions", "", &api.TxnListRequest{}},
	{"list one transaction", "by the beginning of its ID", &api.TxnListRequest{Time: 1, Random: random16[:6]}},
	{"transactions", "one that is prepared in g1 and g2, a single write that waits for it, and a group that did not answer", &api.TxnList{
		Txns: []api.TxnInfo{{ID: requestID(1), State: api.TxnPrepared, Home: 3, Time: 7, Deadline: 9, Born: 5, Participants: 2, Parts: []api.TxnPart{
			{Group: 1, Partition: 4, State: api.TxnPrepared, Time: 6, Reads: 1, Writes: 1},
			{Group: 2, Partition: 5, State: api.TxnPrepared, Time: 7, Writes: 1},
		}, Reads: 1, Writes: 2, HomeGroup: 2}},
		Waits:   []api.TxnWait{{For: requestID(1), Micros: 300, What: api.WaitWrite, Group: 1, Partition: 4, Collection: "cities", Document: "DE/1"}},
		LeftOut: 1, Missing: []api.TxnMissing{{Group: 3, Error: "g3 has no leader"}}, Now: 8,
	}},
	{"transaction's collection", "", &api.TxnCollection{Name: "cities", Reads: []api.TxnRead{{ID: "DE/1", At: 7}}}},
	{"transaction's read", "there was none", &api.TxnRead{ID: "DE/2"}},
	{"transaction's range", "all of a collection", &api.TxnRange{At: 9}},
	{"transaction's search", "one value in an index", &api.TxnSearch{Index: 3, Traits: 1, Partition: 7, From: []byte{0x20, 1}, To: []byte{0x20, 2}, At: 9}},
	{"transaction", "committed, not resolved everywhere", &api.TxnInfo{ID: requestID(1), State: api.TxnCommitted, Home: 3, Time: 7, Participants: 1, Parts: []api.TxnPart{{Group: 1, Partition: 3, State: api.TxnCommitted, Time: 7}}}},
	{"transaction's part", "of a transaction that was asked for", &api.TxnPart{Group: 1, Partition: 4, State: api.TxnPrepared, Time: 6, Reads: 1, Writes: 1, Locks: 1, Documents: []api.TxnDocument{{How: api.HoldWrite, Collection: "cities", ID: "DE/1"}}}},
	{"held document", "locked up front, for 900 ms yet", &api.TxnDocument{How: api.HoldFront, Collection: "cities", ID: "DE/1", Expires: 900}},
	{"held range", "the IDs from DE/1 to DE/9", &api.TxnDocument{How: api.HoldRange, Collection: "cities", ID: "DE/", From: "DE/1", To: "DE/9"}},
	{"wait", "a transaction that prepares waits for another", &api.TxnWait{ID: requestID(1), For: requestID(2), Micros: 300, What: api.WaitPrepare, Group: 2, Partition: 5, Collection: "cities", Document: "DE/2"}},
	{"group that did not answer", "", &api.TxnMissing{Group: 3, Error: "g3 has no leader"}},
	{"abort a transaction", "", &api.TxnAbortRequest{Time: 1, Random: random16[:]}},
	{"abort reply", "aborted now; two partitions were resolved, and g3 was not reached", &api.TxnAbortReply{ID: requestID(1), State: api.TxnAborted, Home: 3, Resolved: 2, Unlocked: 1, Missing: []api.TxnMissing{{Group: 3, Error: "g3 has no leader"}}, Now: 8}},
}

var frameTable = []struct {
	name, meaning string
	f             Frame
}{
	{"hello", "opens the connection", Frame{Kind: api.KindHello, Request: 1, Body: (&api.Hello{Magic: Magic, MinVersion: 1, MaxVersion: 1, Client: "example 1.0"}).AppendTo(nil)}},
	{"hello, accepted", "", Frame{Kind: api.KindHello, Flags: FlagResponse, Request: 1, Body: (&api.HelloReply{Version: 1, Server: "idb 0.1.0", NodeID: "n1"}).AppendTo(nil)}},
	{"ping", "no body", Frame{Kind: api.KindPing, Request: 2}},
	{"ping, answered", "", Frame{Kind: api.KindPing, Flags: FlagResponse, Request: 2}},
	{"count, five seconds", "a timeout of 5000 ms", Frame{Kind: api.KindCount, Timeout: 5000, Request: 3, Body: (&api.CountRequest{Collection: "cities"}).AppendTo(nil)}},
	{"count, refused", "the body is an Error", Frame{Kind: api.KindCount, Flags: FlagResponse | FlagError, Request: 3, Body: (&api.Error{Code: api.CodeCollectionNotFound, Message: "collection citis does not exist (did you mean cities?)"}).AppendTo(nil)}},
	{"scan", "", Frame{Kind: api.KindScan, Request: 1<<64 - 1, Body: (&api.ScanRequest{Collection: "cities"}).AppendTo(nil)}},
	{"scan, first part", "more frames follow", Frame{Kind: api.KindScan, Flags: FlagResponse | FlagMore, Request: 1<<64 - 1, Body: (&api.ScanPage{Time: 9}).AppendTo(nil)}},
	{"scan, last part", "", Frame{Kind: api.KindScan, Flags: FlagResponse, Request: 1<<64 - 1, Body: (&api.ScanPage{Time: 9}).AppendTo(nil)}},
	{"cancel", "of request 3; has no answer of its own", Frame{Kind: api.KindCancel, Request: 3}},
	{"connection refused", "request 0 stands for the connection", Frame{Flags: FlagResponse | FlagError, Body: (&api.Error{Code: api.CodeTooManyConns, Message: "this node serves 4096 connections already"}).AppendTo(nil)}},
}

var refusedTable = []refusedVector{
	{"no body", "GetRequest", uint16(api.CodeBadRequest), "", "", 0},
	{"nil", "GetRequest", uint16(api.CodeBadRequest), "c0", "", 0},
	{"a map", "Hello", uint16(api.CodeBadRequest), "80", "", 0},
	{"a byte that msgpack does not use", "GetRequest", uint16(api.CodeBadRequest), "91c1", "", 0},
	{"bytes after the value", "CountRequest", uint16(api.CodeBadRequest), "9000", "", 0},
	{"an array cut", "CountRequest", uint16(api.CodeBadRequest), "92a163", "", 0},
	{"a string cut", "CountRequest", uint16(api.CodeBadRequest), "91a563", "", 0},
	{"an array of 4 Gi values", "Topology", uint16(api.CodeBadRequest), "ddffffffff", "", 0},
	{"a map of 4 Gi pairs", "WriteRequest", uint16(api.CodeBadRequest), "95a16300c2c2dfffffffff", "", 0},
	{"bytes of 4 GiB", "ScanRequest", uint16(api.CodeBadRequest), "93a163a0c6ffffffff", "", 0},
	{"arrays 16 Mi deep", "GetRequest", uint16(api.CodeTooDeep), "", "91", 16 << 20},
	{"maps 8 Mi deep", "WriteRequest", uint16(api.CodeTooDeep), "", "81a161", 8 << 20},
	{"4 Mi values of no message", "GetRequest", uint16(api.CodeBadRequest), "dd00400001", "c0", 4<<20 + 1},
	{"more items than allowed", "WriteRequest", uint16(api.CodeTooManyItems), "95a16300c2c2dc2711", "90", 10_001},
	{"more IDs than allowed", "GetRequest", uint16(api.CodeTooManyItems), "94a16300c2dc2711", "a161", 10_001},
	{"a number where a string should be", "GetRequest", uint16(api.CodeBadRequest), "9101", "", 0},
	{"a negative number", "TopologyRequest", uint16(api.CodeBadRequest), "91ff", "", 0},
	{"bytes that are no ID", "GetRequest", uint16(api.CodeBadRequest), "94a16300c291c4026162", "", 0},
	{"a request ID of 15 bytes", "RequestID", uint16(api.CodeBadRequest), "9201c40f000000000000000000000000000000", "", 0},
}

var partitionTable = []partitionVector{
	{Collection: "cities", ID: "DE/1", Partitions: 271},
	{Collection: "cities", ID: "DE/2", Partitions: 271},
	{Collection: "cities", Separator: "/", ID: "DE/1", Partitions: 271},
	{Collection: "cities", Separator: "/", ID: "DE/2", Partitions: 271},
	{Collection: "cities", Separator: "/", ID: "DE", Partitions: 271},
	{Collection: "cities", Separator: "/", ID: "/1", Partitions: 271},
	{Collection: "cities", Separator: "::", ID: "acme::order:1", Partitions: 271},
	{Collection: "users", ID: "u17", Partitions: 7},
	{Collection: "users", ID: "u17", Partitions: 1},
	{Collection: "users", ID: "u17", Partitions: 4093},
	{Collection: "a", ID: "b", Partitions: 271},
	{Collection: "ab", ID: "", Partitions: 271},
	{Collection: "cities", Separator: "/", ID: typed(":5"), Partitions: 271},
	{Collection: "cities", Separator: "/", ID: typed(`:{"a/b":1}`), Partitions: 271},
	{Collection: "Straße", ID: "日本/東京", Partitions: 271},
	{Collection: "Straße", Separator: "/", ID: "日本/東京", Partitions: 271},
}

var idTable = []string{
	":0", ":5", ":-5", ":1.5", ":9007199254740993", ":true", ":507f1f77bcf86cd799439011", ":c8edabc3-f738-4ca3-b68d-ab92a91478a3",
	":2026-01-02T03:04:05.678Z", `:{"$bytes":"AQI="}`, `:{"country":"AD","number":3}`,
}

var protocol1Table = []struct {
	name, meaning string
	kind          api.Kind
	request       api.Message
	answer        func() api.Message
}{
	{"get", "fields in ascending order, ints of one width", api.KindGet, &api.GetRequest{Collection: "cities", IDs: []string{"DE/1"}}, func() api.Message {
		return &api.GetReply{Results: []api.GetResult{{Doc: api.Document{ID: "DE/1", Version: 1, CreatedAt: 1, UpdatedAt: 1, Body: written(`{"people":{"$numberLong":"5"},"name":"Berlin","in":{"z":1,"a":2}}`)}}}}
	}},
	{"get of what has no form", "an error for each document", api.KindGet, &api.GetRequest{Collection: "cities", IDs: []string{"DE/1", "DE/2", typed(":5")}}, func() api.Message {
		return &api.GetReply{Results: []api.GetResult{
			{Doc: api.Document{ID: "DE/1", Version: 1, Body: written(`{"of":[{"$oid":"507f1f77bcf86cd799439011"}]}`)}},
			{Doc: api.Document{ID: "DE/2", Version: 1, Body: berlin()}},
			{Doc: api.Document{ID: typed(":5"), Version: 1, Body: berlin()}},
		}}
	}},
	{"scan", "the answer ends with the first document that has no form", api.KindScan, &api.ScanRequest{Collection: "cities"}, func() api.Message {
		return &api.ScanPage{Docs: []api.Document{{ID: "DE/1", Version: 1, Body: berlin()}, {ID: typed(":5"), Version: 1, Body: berlin()}}, Time: 9}
	}},
	{"write", "done, and its document has no form: only the code for an unknown outcome does not deny it", api.KindWrite,
		&api.WriteRequest{Collection: "cities", Items: []api.WriteItem{{RequestID: requestID(1), Op: api.OpUpdate, ID: "DE/1", Body: grow(), ReturnDoc: true}}}, func() api.Message {
			return &api.WriteReply{Results: []api.WriteResult{{Version: 2, Time: 9, CreatedAt: 8, Doc: written(`{"area":{"$numberDecimal":"891.70"}}`)}}}
		}},
	{"a field of one's own", "that has a name of the database's", api.KindHistory, &api.HistoryRequest{Collection: "cities", ID: "DE/1"}, func() api.Message {
		_, body, err := doc.SplitForeign(written(`{"_version":"2.1","a":1}`))
		if err != nil {
			panic(err)
		}
		return &api.HistoryReply{Versions: []api.Document{{ID: "DE/1", Version: 1, Body: body}}}
	}},
}

// both are the answers of a table's row in protocol 2 and in protocol 1.
func both(kind api.Kind, request api.Message, answer func() api.Message) (two, one []byte, refused bool) {
	m := answer()
	if e := api.FitReply1(m, kind, api.Append(nil, request)); e != nil {
		return api.Append(nil, answer()), api.Append(nil, e), true
	}
	return api.Append(nil, answer()), api.Append(nil, m), false
}

func TestVectors(t *testing.T) {
	want := vectors{About: "Vectors of the protocol, see docs/protocol.md. Bytes are hex; numbers above 2^53 are strings; Body and Doc are msgpack values, null is msgpack's nil."}
	for _, e := range frameTable {
		want.Frames = append(want.Frames, frameVector{e.name, e.meaning, uint8(e.f.Kind), e.f.Flags, e.f.Timeout, e.f.Request,
			hex.EncodeToString(e.f.Body), hex.EncodeToString(AppendFrame(nil, &e.f))})
	}
	for _, e := range messageTable {
		want.Messages = append(want.Messages, messageVector{e.name, typeOf(e.m).Name(), e.meaning, hex.EncodeToString(api.Append(nil, e.m)), valueJSON(reflect.ValueOf(e.m).Elem(), "")})
	}
	want.Refused = refusedTable
	for _, p := range partitionTable {
		p.Key = api.PlacementKey(p.Separator, p.ID)
		p.Partition = api.Partition(p.Collection, p.Separator, p.ID, p.Partitions)
		if doc.IsTypedID(p.ID) {
			p.IsBytes, p.ID, p.Key = true, hex.EncodeToString([]byte(p.ID)), hex.EncodeToString([]byte(p.Key))
		}
		want.Partitions = append(want.Partitions, p)
	}
	for _, text := range idTable {
		want.IDs = append(want.IDs, idVector{text, hex.EncodeToString([]byte(typed(text)))})
	}
	for _, e := range protocol1Table {
		two, one, refused := both(e.kind, e.request, e.answer)
		want.Protocol1 = append(want.Protocol1, protocol1Vector{e.name, e.meaning, uint8(e.kind),
			hex.EncodeToString(api.Append(nil, e.request)), hex.EncodeToString(two), hex.EncodeToString(one), refused})
	}
	var kept vectors
	golden(t, "vectors.json", want, &kept)

	for i, v := range kept.Frames {
		f, err := ReadFrame(bytes.NewReader(unhex(t, v.Hex)), api.MaxFrameBytes)
		if err != nil || !reflect.DeepEqual(*f, frameTable[i].f) {
			t.Errorf("frame %q is %+v, %v", v.Name, f, err)
		}
	}
	for i, v := range kept.Messages {
		m := messageNamed(t, v.Message)
		if err := api.Decode(unhex(t, v.Hex), m); err != nil || !reflect.DeepEqual(m, messageTable[i].m) {
			t.Errorf("message %q is %+v, %v", v.Name, m, err)
		}
	}
	for _, v := range kept.Refused {
		body := append(unhex(t, v.Hex), bytes.Repeat(unhex(t, v.Repeat), v.Times)...)
		if err := api.Decode(body, messageNamed(t, v.Message)); api.CodeOf(err) != api.Code(v.Code) {
			t.Errorf("%q: %v (code %v), want code %v", v.Name, err, api.CodeOf(err), api.Code(v.Code))
		}
	}
	for _, id := range kept.IDs {
		if got := doc.FormatID(string(unhex(t, id.Hex))); got != id.ID {
			t.Errorf("the ID %s is printed %s", id.ID, got)
		}
	}
	for _, p := range kept.Partitions {
		if p.IsBytes {
			p.ID = string(unhex(t, p.ID))
		}
		if got := api.Partition(p.Collection, p.Separator, p.ID, p.Partitions); got != p.Partition {
			t.Errorf("%+v: partition %d", p, got)
		}
	}
}

func typeOf(m api.Message) reflect.Type { return reflect.TypeOf(m).Elem() }

// messageNamed makes an empty message.
func messageNamed(t *testing.T, name string) api.Message {
	t.Helper()
	for _, e := range messageTable {
		if typeOf(e.m).Name() == name {
			return reflect.New(typeOf(e.m)).Interface().(api.Message)
		}
	}
	t.Fatalf("no message %q", name)
	return nil
}

func unhex(t *testing.T, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// valueJSON is a message as readers in other languages see it: fields by name
// and in order, bytes as hex.
func valueJSON(v reflect.Value, name string) json.RawMessage {
	switch v.Kind() {
	case reflect.Struct:
		b := []byte{'{'}
		for i := range v.NumField() {
			if i > 0 {
				b = append(b, ',')
			}
			field := v.Type().Field(i).Name
			b = strconv.AppendQuote(b, field)
			b = append(b, ':')
			b = append(b, valueJSON(v.Field(i), field)...)
		}
		return append(b, '}')
	case reflect.Pointer:
		if v.IsNil() {
			return json.RawMessage("null")
		}
		return valueJSON(v.Elem(), name)
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			if v.Kind() == reflect.Slice && v.IsNil() && (name == "Body" || name == "Doc") {
				return json.RawMessage("null")
			}
			b := make([]byte, v.Len())
			reflect.Copy(reflect.ValueOf(b), v)
			return json.RawMessage(strconv.Quote(hex.EncodeToString(b)))
		}
		b := []byte{'['}
		for i := range v.Len() {
			if i > 0 {
				b = append(b, ',')
			}
			b = append(b, valueJSON(v.Index(i), name)...)
		}
		return append(b, ']')
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		if v.Uint() > 1<<53 {
			return json.RawMessage(strconv.Quote(strconv.FormatUint(v.Uint(), 10)))
		}
		return json.RawMessage(strconv.FormatUint(v.Uint(), 10))
	case reflect.Int64:
		return json.RawMessage(strconv.FormatInt(v.Int(), 10))
	case reflect.Bool:
		return json.RawMessage(strconv.FormatBool(v.Bool()))
	case reflect.String:
		if doc.IsTypedID(v.String()) { // bytes
			return json.RawMessage(strconv.Quote(hex.EncodeToString([]byte(v.String()))))
		}
		b, err := json.Marshal(v.String())
		if err != nil {
			panic(err)
		}
		return b
	}
	panic(fmt.Sprintf("a %s", v.Kind()))
}

// golden compares value with a file of testdata/wire, or writes it, and reads
// the file into kept.
func golden(t *testing.T, file string, value, kept any) {
	t.Helper()
	path := filepath.Join("..", "..", "testdata", "wire", file)
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", " ")
	if err := enc.Encode(value); err != nil {
		t.Fatal(err)
	}
	if os.Getenv("IDB_TEST_GOLDEN") == "write" {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, out.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(have, out.Bytes()) {
		t.Errorf("%s does not fit the code (make golden writes it anew; a change in it is a change of the protocol)", path)
	}
	if err := json.Unmarshal(have, kept); err != nil {
		t.Fatal(err)
	}
}

// query is a document, or another value, in canonical bytes.
func query(text string) []byte {
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		panic(err)
	}
	return raw
}
