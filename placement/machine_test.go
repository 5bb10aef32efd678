package placement

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
)

// golden says that transcripts are to be written anew instead of compared.
var golden = os.Getenv("IDB_TEST_GOLDEN") == "write"

// A transcript is a list of
//
//	# comment
//	command
//	----
//	what it answered
//
// blocks, each run on one machine, in order.
func TestTranscripts(t *testing.T) {
	files, err := filepath.Glob("../testdata/placement/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			input, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := runTranscript(t, input)
			if golden {
				if err := os.WriteFile(file, got, 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			if !bytes.Equal(got, input) {
				t.Errorf("transcript %s differs; it is now\n%s", file, got)
			}
		})
	}
}

func runTranscript(t *testing.T, input []byte) []byte {
	t.Helper()
	var out bytes.Buffer
	m := NewMachine()
	index := uint64(0)
	lines := bufio.NewScanner(bytes.NewReader(input))
	answering := false
	for lines.Scan() {
		line := lines.Text()
		switch {
		case line == "":
			if !answering { // a blank line in front, or after an answer
				out.WriteString("\n")
			}
			answering = false
		case strings.HasPrefix(line, "#"):
			fmt.Fprintln(&out, line)
		case line == "----":
		case answering: // the old answer
		default:
			fmt.Fprintln(&out, line)
			fmt.Fprintln(&out, "----")
			index++
			fmt.Fprintln(&out, step(t, m, index, line))
			out.WriteString("\n")
			answering = true
		}
	}
	return append(bytes.TrimRight(out.Bytes(), "\n"), '\n')
}

// step runs one command line.
func step(t *testing.T, m *Machine, index uint64, line string) string {
	t.Helper()
	words := strings.Fields(line)
	opts := map[string]string{}
	var args []string
	for _, w := range words[1:] {
		if k, v, ok := strings.Cut(w, "="); ok {
			opts[k] = v
		} else {
			args = append(args, strings.Trim(w, `"`))
		}
	}
	place := func(s string) api.Leaders {
		l, err := api.ParseLeaders(s)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		return l
	}
	number := func(k string) int {
		n, err := strconv.Atoi(opts[k])
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		return n
	}
	// Every request has an ID of its own, unless the line gives one.
	request := api.RequestID{Time: 1000 + index}
	if opts["id"] != "" {
		request.Time = uint64(number("id"))
	}
	var c Command
	switch words[0] {
	case "state":
		return describe(m.View())
	case "restore":
		b, err := m.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		other := NewMachine()
		if err := other.Restore(b); err != nil {
			t.Fatal(err)
		}
		if !sameState(other.View().State, m.View().State) {
			t.Errorf("restored state differs:\n%+v\n%+v", other.View().State, m.View().State)
		}
		again, _ := other.Snapshot()
		if !bytes.Equal(again, b) {
			t.Error("the snapshot of an equal state has other bytes")
		}
		return fmt.Sprintf("%d bytes", len(b))
	case "raw":
		data, err := hex.DecodeString(strings.Join(args, ""))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.Apply(index, data); err != nil {
			return "halt: " + err.Error()
		}
		return "nothing"
	case "init":
		var nodes []Node
		for id := range strings.SplitSeq(opts["nodes"], ",") {
			nodes = append(nodes, Node{ID: NodeID(id), PeerAddr: id + ":1", Incarnation: "i-" + id})
			if opts["level"] != "" {
				nodes[len(nodes)-1].Level = Level(number("level"))
			}
		}
		leaders := api.LeadersSpread
		if opts["leaders"] != "" {
			leaders = place(opts["leaders"])
		}
		groups, err := PlanGroups(nodes, number("shards"), number("replicas"), leaders)
		if err != nil {
			return err.Error()
		}
		var ids []GroupID
		for _, g := range groups {
			ids = append(ids, g.ID)
		}
		owners, err := ComputeMap(ids, uint32(number("partitions")), nil)
		if err != nil {
			return err.Error()
		}
		c.InitCluster = &InitCluster{ClusterID: args[0], Members: PlanMembers(nodes), Nodes: nodes, Groups: groups, Owners: owners, Leaders: leaders}
	case "finish-init":
		c.FinishInit = &FinishInit{ClusterID: args[0]}
	case "node":
		c.UpsertNode = &UpsertNode{Node: Node{ID: NodeID(args[0]), PeerAddr: opts["peer"], Incarnation: opts["inc"]}}
	case "create", "touch":
		o := api.CollectionOptions{Separator: opts["sep"]}
		switch opts["retention"] {
		case "":
		case "forever":
			o.RetentionSeconds = api.RetainForever
		default:
			o.RetentionSeconds = uint64(number("retention"))
		}
		if opts["versions"] != "" {
			o.RetentionVersions = uint32(number("versions"))
		}
		for list := range strings.SplitSeq(opts["unique"], ";") {
			if list != "" {
				o.Unique = append(o.Unique, api.Unique{Fields: strings.Split(list, ",")})
			}
		}
		c.CreateCollection = &CreateCollection{Request: request, Name: args[0], Options: o, Time: index << 16, Implicit: words[0] == "touch"}
	case "drop":
		c.DropCollection = &DropCollection{Request: request, Name: args[0]}
	case "finish-drop":
		id, err := strconv.Atoi(args[0])
		if err != nil {
			t.Fatal(err)
		}
		g, err := strconv.Atoi(strings.TrimPrefix(args[1], "g"))
		if err != nil {
			t.Fatal(err)
		}
		c.FinishDrop = &FinishDrop{Collection: CollectionID(id), Group: GroupID(g)}
	case "set":
		s := m.View().Settings
		if v, ok := opts["explicit"]; ok {
			s.ExplicitCollections = v == "true"
		}
		if _, ok := opts["retention"]; ok {
			s.RetentionSeconds = uint64(number("retention"))
		}
		c.SetSettings = &SetSettings{Request: request, Settings: s}
	case "leaders": // planned for the groups as they are, or as the line says
		c.SetLeaders = &SetLeaders{Request: request, Leaders: place(args[0]), Preferred: PlanLeaders(m.View().Groups, place(args[0]))}
		if opts["to"] != "" {
			c.SetLeaders.Preferred = nil
			for id := range strings.SplitSeq(opts["to"], ",") {
				c.SetLeaders.Preferred = append(c.SetLeaders.Preferred, NodeID(id))
			}
		}
	case "raise":
		c.Raise = &Raise{To: Level(number("to"))}
	case "move": // partition:group ...
		c.StartMoves = &StartMoves{Request: request}
		for _, a := range args {
			var o MoveOrder
			if _, err := fmt.Sscanf(a, "%d:g%d", &o.Partition, &o.To); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
			c.StartMoves.Moves = append(c.StartMoves.Moves, o)
		}
	case "commit", "abort":
		c.EndMove = &EndMove{Number: uint64(number("move")), Commit: words[0] == "commit", Again: opts["again"] != "", Reason: opts["why"]}
	case "done":
		var g GroupID
		if _, err := fmt.Sscanf(args[0], "g%d", &g); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		c.MoveDone = &MoveDone{Number: uint64(number("move")), Group: g}
	case "index":
		spec := api.IndexSpec{Fields: []api.IndexField{{Path: args[1]}}, Unique: true}
		c.CreateIndex = &CreateIndex{Request: request, Collection: args[0], Spec: spec}
	case "built":
		var g GroupID
		if _, err := fmt.Sscanf(args[0], "g%d", &g); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		c.IndexBuilt = &IndexBuilt{Collection: 1, Index: 1, Group: g}
	default:
		t.Fatalf("unknown command %q", line)
	}
	data := c.Encode()
	back, err := DecodeCommand(data)
	if err != nil || !reflect.DeepEqual(back, c) {
		t.Errorf("%s: decoded to %+v, %v", line, back, err)
	}
	before := m.View().State
	frozen := encodeState(before)
	r, err := m.Apply(index, data)
	if err != nil {
		return "halt: " + err.Error()
	}
	if !bytes.Equal(encodeState(before), frozen) {
		t.Errorf("%s: changed a published state", line)
	}
	r.Collection.Unique = false // it is not sent
	if again, err := DecodeResult(r.Encode()); err != nil || !reflect.DeepEqual(again, r) {
		t.Errorf("%s: result decoded to %+v, %v", line, again, err)
	}
	text := fmt.Sprintf("epoch %d catalog %d: ", r.Epoch, r.Catalog)
	switch {
	case r.Code != api.CodeOK:
		return text + fmt.Sprintf("refused %d: %s", r.Code, r.Message)
	case r.Collection.ID != 0:
		return text + fmt.Sprintf("collection %d %s", r.Collection.ID, r.Collection.Name)
	}
	return text + "done"
}

func describe(v *View) string {
	var b strings.Builder
	fmt.Fprintf(&b, "applied %d cluster %s ready %v members %v epoch %d catalog %d\n", v.Applied, v.ClusterID, v.Ready, v.Members, v.Epoch, v.Catalog)
	for _, g := range v.Groups {
		fmt.Fprintf(&b, "%s: replicas %v, preferred %s, partitions %v\n", g.ID, g.Replicas, g.Preferred, v.PartitionsOf(g.ID))
	}
	for _, n := range v.Nodes {
		fmt.Fprintf(&b, "node %s at %s, incarnation %s\n", n.ID, n.PeerAddr, n.Incarnation)
	}
	for c := range v.Collections.All() {
		fmt.Fprintf(&b, "collection %d %s, created at %d, %s", c.ID, c.Name, c.CreatedAt, describeOptions(c.Options))
		if c.Dropping() {
			fmt.Fprintf(&b, ", dropping, waits for %v", c.Pending)
		}
		fmt.Fprintln(&b)
	}
	for _, m := range v.Moves {
		fmt.Fprintf(&b, "move %d of partition %d from %s to %s: %s", m.Number, m.Partition, m.From, m.To, m.Phase)
		if m.Phase == MoveCommitted {
			fmt.Fprintf(&b, " at epoch %d", m.Epoch)
		}
		if m.Reason != "" {
			fmt.Fprintf(&b, ", aborted %d times before, %s", m.Tries, m.Reason)
		}
		fmt.Fprintf(&b, ", done %v\n", m.Done)
	}
	fmt.Fprintf(&b, "settings {ExplicitCollections:%t RetentionSeconds:%d}", v.Settings.ExplicitCollections, v.Settings.RetentionSeconds)
	if v.Leaders != api.LeadersSpread {
		fmt.Fprintf(&b, "\nleaders %s", v.Leaders)
	}
	return b.String()
}

// Everything that Apply published stays as it was, and the view's indexes
// agree with its state, through a random history.
func TestViewIndexes(t *testing.T) {
	m := NewMachine()
	apply := func(i int, c Command) *Result {
		r, err := m.Apply(uint64(i), c.Encode())
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	apply(1, Command{InitCluster: &InitCluster{
		ClusterID: "c", Nodes: []Node{{ID: "n1", Incarnation: "i"}}, Members: []NodeID{"n1"},
		Groups: []Group{{ID: 1, Replicas: []NodeID{"n1"}}}, Owners: []GroupID{1, 1},
	}})
	live := map[string]CollectionID{}
	for i := 2; i < 600; i++ {
		name := "c" + strconv.Itoa(i*7919%23)
		switch i * 104729 % 3 {
		case 0, 1:
			if r := apply(i, Command{CreateCollection: &CreateCollection{Request: api.RequestID{Time: uint64(i)}, Name: name}}); r.Code == api.CodeOK {
				if id, ok := live[name]; ok && id != CollectionID(r.Collection.ID) {
					t.Fatalf("%s was %d and is created again as %d", name, id, r.Collection.ID)
				}
				live[name] = CollectionID(r.Collection.ID)
			}
		case 2:
			if r := apply(i, Command{DropCollection: &DropCollection{Request: api.RequestID{Time: uint64(i)}, Name: name}}); r.Code == api.CodeOK {
				delete(live, name)
				if i%2 == 0 {
					apply(i, Command{FinishDrop: &FinishDrop{Collection: CollectionID(r.Collection.ID), Group: 1}})
				}
			}
		}
		v := m.View()
		for n, id := range live {
			if c, ok := v.Collection(n); !ok || c.ID != id {
				t.Fatalf("step %d: %s should be %d, is %+v", i, n, id, c)
			}
		}
		for c := range v.Collections.All() {
			if got, ok := v.CollectionByID(c.ID); !ok || !reflect.DeepEqual(&got, c) {
				t.Fatalf("step %d: collection %d not found by its number", i, c.ID)
			}
			if _, isLive := live[c.Name]; !isLive {
				if d, ok := v.Dropped(c.Name); !ok || d.ID != c.ID {
					t.Fatalf("step %d: %s is not found among the dropped", i, c.Name)
				}
			}
		}
	}
	if len(live) == 0 {
		t.Fatal("the history left nothing to look at")
	}
}

// The IDs of groups may have gaps; they are in order, and own every partition.
func TestGroupIDs(t *testing.T) {
	for _, c := range []struct {
		groups, owners []GroupID
		ok             bool
	}{
		{[]GroupID{1, 2}, []GroupID{2, 1, 2}, true},
		{[]GroupID{3, 70}, []GroupID{70, 3, 3}, true},
		{[]GroupID{0, 1}, []GroupID{1, 1, 1}, false},
		{[]GroupID{2, 1}, []GroupID{1, 2, 1}, false},
		{[]GroupID{1, 1}, []GroupID{1, 1, 1}, false},
		{[]GroupID{1, 3}, []GroupID{1, 2, 3}, false},
		{[]GroupID{1, 3}, []GroupID{1, 0, 3}, false},
	} {
		s := &State{ClusterID: "c", Owners: c.owners}
		for _, id := range c.groups {
			s.Groups = append(s.Groups, Group{ID: id, Replicas: []NodeID{"n1"}})
		}
		back, err := decodeState(encodeState(s))
		if !c.ok {
			if !errors.Is(err, ErrDamaged) {
				t.Errorf("groups %v, owners %v: %v", c.groups, c.owners, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("groups %v, owners %v: %v", c.groups, c.owners, err)
			continue
		}
		for id := range GroupID(80) {
			if g, ok := back.Group(id); ok != slices.Contains(c.groups, id) || ok && g.ID != id {
				t.Errorf("groups %v: group %d is %+v, %v", c.groups, id, g, ok)
			}
		}
	}
}

// The stored results are bounded. The oldest is evicted, and an ID that is as old is then rejected, not run again.
func TestAnswersAreBounded(t *testing.T) {
	m := NewMachine()
	index := uint64(0)
	apply := func(c Command) *Result {
		t.Helper()
		index++
		r, err := m.Apply(index, c.Encode())
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	apply(sampleCommands()[0])
	drop := func(time uint64, random byte) *Result {
		return apply(Command{DropCollection: &DropCollection{Request: api.RequestID{Time: time, Random: [16]byte{random}}, Name: "x"}})
	}
	for i := range uint64(MaxStoredResults) {
		if r := drop(10+i, 1); r.Code != api.CodeCollectionNotFound {
			t.Fatalf("request %d: %+v", i, r)
		}
	}
	if r := drop(9, 1); r.Code != api.CodeCollectionNotFound { // it runs, and is evicted at once
		t.Errorf("the oldest while nothing was forgotten: %+v", r)
	}
	if r := drop(9, 1); r.Code != api.CodeOutcomeExpired {
		t.Errorf("again: %+v", r)
	}
	if r := drop(10, 1); r.Code != api.CodeCollectionNotFound {
		t.Errorf("the oldest that is remembered: %+v", r)
	}
	if r := drop(1<<40, 1); r.Code != api.CodeCollectionNotFound {
		t.Errorf("a new one: %+v", r)
	}
	for i, c := range []struct {
		time uint64
		want api.Code
	}{{10, api.CodeOutcomeExpired}, {11, api.CodeCollectionNotFound}, {1 << 40, api.CodeCollectionNotFound}} {
		if r := drop(c.time, 1); r.Code != c.want {
			t.Errorf("%d: request of time %d: %+v", i, c.time, r)
		}
	}
	if len(m.results.list) != MaxStoredResults {
		t.Errorf("%d answers are remembered", len(m.results.list))
	}
	b, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	if other := NewMachine(); other.Restore(b) != nil || !reflect.DeepEqual(other.results, m.results) {
		t.Error("the answers are not in the snapshot")
	}
	long := make([]storedResult, MaxStoredResults+1)
	for i := range long {
		long[i].id.Time = uint64(i)
	}
	if err := NewMachine().Restore(encodeSnapshot(m.View().State, &resultTable{list: long}, &auditLog{})); !errors.Is(err, ErrDamaged) {
		t.Errorf("too many answers: %v", err)
	}
	long = []storedResult{{id: api.RequestID{Time: 2}}, {id: api.RequestID{Time: 1}}}
	if err := NewMachine().Restore(encodeSnapshot(m.View().State, &resultTable{list: long}, &auditLog{})); !errors.Is(err, ErrDamaged) {
		t.Errorf("answers out of order: %v", err)
	}
}

// A truncated or corrupted snapshot or entry is rejected or decodes, and never panics. What decodes encodes to the
// same state.
func FuzzDecode(f *testing.F) {
	m := NewMachine()
	for i, c := range append(sampleCommands(), descriptorCommands()...) {
		f.Add(c.Encode())
		_, _ = m.Apply(uint64(i+1), c.Encode())
	}
	snapshot, _ := m.Snapshot()
	f.Add(snapshot)
	f.Add(statePart{checksum: 1, size: 5, offset: 2, data: []byte("ate")}.encode())
	f.Add((&Result{Code: 1, Message: "m"}).Encode())
	f.Add(watchRequest{have: 3, wait: 5e9, linearizable: true}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, err := DecodeCommand(b); err == nil {
			again, err := DecodeCommand(c.Encode())
			if err != nil || !reflect.DeepEqual(c, again) {
				t.Fatalf("command %+v came back as %+v, %v", c, again, err)
			}
			machine := NewMachine()
			_ = machine.Restore(snapshot)
			if _, err := machine.Apply(1000, b); err != nil {
				t.Fatalf("a command that decodes was not applied: %v", err)
			}
		} else if !errors.Is(err, ErrNewer) && !errors.Is(err, ErrDamaged) {
			t.Fatalf("neither newer nor damaged: %v", err)
		}
		if s, err := decodeState(b); err == nil {
			again, err := decodeState(encodeState(s))
			if err != nil || !sameState(s, again) {
				t.Fatalf("state %+v came back as %+v, %v", s, again, err)
			}
			_ = NewView(s).Topology()
		}
		if s, a, l, err := decodeSnapshot(b); err == nil {
			s2, a2, l2, err := decodeSnapshot(encodeSnapshot(s, &a, &l))
			if err != nil || !sameState(s, s2) || !reflect.DeepEqual(a, a2) || !reflect.DeepEqual(l, l2) {
				t.Fatalf("snapshot %+v %+v came back as %+v %+v, %v", s, a, s2, a2, err)
			}
		}
		_, _ = DecodeResult(b)
		_, _ = decodeWatchRequest(b)
		if p, err := decodePart(b); err == nil {
			again, err := decodePart(p.encode())
			if err != nil || !reflect.DeepEqual(p, again) {
				t.Fatalf("part %+v came back as %+v, %v", p, again, err)
			}
			_, _ = (&encodedState{bytes: []byte("state"), offer: statePart{checksum: 1, size: 5}}).part(b)
		}
	})
}

var sampleRequest = api.RequestID{Time: 8, Random: [16]byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}}

func sampleCommands() []Command {
	return []Command{
		{InitCluster: &InitCluster{
			ClusterID: "c1", Members: []NodeID{"n1"}, Nodes: []Node{{ID: "n1", ClientAddr: "a", PeerAddr: "b", HTTPAddr: "c", Region: "r", Zone: "z", Incarnation: "i"}},
			Groups: []Group{{ID: 1, Replicas: []NodeID{"n1"}, Preferred: "n1"}}, Owners: []GroupID{1, 1, 1},
		}},
		{FinishInit: &FinishInit{ClusterID: "c1"}},
		{UpsertNode: &UpsertNode{Node: Node{ID: "n2", Incarnation: "j"}}},
		{CreateCollection: &CreateCollection{Request: sampleRequest, Name: "users", Options: api.CollectionOptions{Separator: "/", RetentionSeconds: api.RetainForever, RetentionVersions: 3}, Time: 77, Implicit: true}},
		{CreateCollection: &CreateCollection{Request: api.RequestID{Time: 8}, Name: "accounts", Options: api.CollectionOptions{Unique: []api.Unique{{Fields: []string{"email"}}, {Fields: []string{"country", "code"}}}}, Time: 78}},
		{DropCollection: &DropCollection{Request: api.RequestID{Time: 9}, Name: "users"}},
		{FinishDrop: &FinishDrop{Collection: 1, Group: 1}},
		{SetSettings: &SetSettings{Request: api.RequestID{Time: 10}, Settings: api.Settings{ExplicitCollections: true, RetentionSeconds: 5}}},
		{SetLeaders: &SetLeaders{Request: api.RequestID{Time: 11}, Leaders: api.LeadersTogether, Preferred: []NodeID{"n1"}}},
		{InitCluster: &InitCluster{
			ClusterID: "c2", Nodes: []Node{{ID: "n1", Incarnation: "i"}}, Members: []NodeID{"n1"},
			Groups: []Group{{ID: 1, Replicas: []NodeID{"n1"}, Preferred: "n1"}}, Owners: []GroupID{1}, Leaders: api.LeadersTogether,
		}},
		{UpsertNode: &UpsertNode{Node: Node{ID: "n2", Incarnation: "j", Level: Level2}}},
		{Raise: &Raise{To: Level2}},
		{SetSettings: &SetSettings{Request: api.RequestID{Time: 11}, Settings: api.Settings{OpenPorts: api.OpenPortsRefused, AuditBytes: 7}}, By: audit.NewBy("ada", "1.2.3.4", "idb"), At: 9},
		{SetAudit: &SetAudit{Request: api.RequestID{Time: 12}, Collection: "accounts", Audit: api.AuditWrites}},
		{Record: &Record{Node: "n1", Batch: 4, Records: []audit.Record{{Kind: audit.Login, By: "x", Action: "login", Times: 2}}}},
	}
}

// The bytes of commands are in logs: they must be read for ever.
func TestGoldenBytes(t *testing.T) {
	var b strings.Builder
	for _, c := range sampleCommands() {
		fmt.Fprintln(&b, hex.EncodeToString(c.Encode()))
	}
	m := NewMachine()
	for i, c := range sampleCommands()[:5] {
		if _, err := m.Apply(uint64(i+1), c.Encode()); err != nil {
			t.Fatal(err)
		}
		if i >= 3 { // without unique constraints, and with
			snapshot, _ := m.Snapshot()
			fmt.Fprintln(&b, hex.EncodeToString(snapshot))
		}
	}
	together := sampleCommands()[8]
	if r, err := m.Apply(9, together.Encode()); err != nil || r.Err() != nil {
		t.Fatal(err, r.Err())
	}
	snapshot, _ := m.Snapshot()
	fmt.Fprintln(&b, hex.EncodeToString(snapshot))
	const file = "../testdata/placement/records.hex"
	if golden {
		if err := os.WriteFile(file, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if b.String() != string(want) {
		t.Errorf("the bytes of commands or snapshots changed:\n%s", b.String())
	}
	for line := range strings.Lines(string(want)) {
		data, err := hex.DecodeString(strings.TrimSpace(line))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := DecodeCommand(data); err != nil {
			if _, _, _, err := decodeSnapshot(data); err != nil {
				t.Errorf("%s: %v", line, err)
			}
		}
	}
}

// Records that older nodes can read are written in their format. They reject the others as newer, not as damaged.
func TestLeadersVersion(t *testing.T) {
	m := NewMachine()
	for i, c := range sampleCommands() {
		if c.UpsertNode != nil && c.UpsertNode.Node.Level != 0 {
			break // from here on the records are of builds that know levels
		}
		b := c.Encode()
		want := byte(uniqueVersion)
		if c.InitCluster != nil && c.InitCluster.Leaders != api.LeadersSpread {
			want = leadersVersion
		}
		if b[0] != want {
			t.Errorf("command %d has version %d, want %d", i, b[0], want)
		}
		if _, err := m.Apply(uint64(i+1), b); err != nil {
			t.Fatal(err)
		}
	}
	s := *m.View().State
	for _, c := range []struct {
		leaders api.Leaders
		version byte
	}{{api.LeadersSpread, uniqueVersion}, {api.LeadersTogether, leadersVersion}} {
		s.Leaders = c.leaders
		b := encodeState(&s)
		if b[0] != c.version {
			t.Errorf("a state with leaders %s has version %d, want %d", c.leaders, b[0], c.version)
		}
		if back, err := decodeState(b); err != nil || back.Leaders != c.leaders {
			t.Errorf("leaders %s came back as %+v, %v", c.leaders, back, err)
		}
	}
	s.Leaders = 9
	if _, err := decodeState(encodeState(&s)); !errors.Is(err, ErrNewer) {
		t.Errorf("a place that is not known here: %v", err)
	}
	if _, err := DecodeCommand(Command{SetLeaders: &SetLeaders{Leaders: 9}}.Encode()); !errors.Is(err, ErrNewer) {
		t.Errorf("a command with a place that is not known here: %v", err)
	}
	s.Leaders = api.LeadersSpread
	b := append(encodeState(&s), 0)
	b[0] = leadersVersion
	if _, err := decodeState(b); !errors.Is(err, ErrDamaged) {
		t.Errorf("two forms of one state: %v", err)
	}
}

func TestNames(t *testing.T) {
	for _, c := range []struct {
		at        Level
		good, bad []string
	}{
		{Level1, []string{"a", "A9", "users", "a.b-c_d", "0", strings.Repeat("x", 64)},
			[]string{"", "_a", ".a", "-a", "a/b", "a b", "é", "a\x00", strings.Repeat("x", 65)}},
		{Level2, []string{"a", "a.b-c_d", ".a", "a/b", "a b", "é", strings.Repeat("é", 127)},
			[]string{"", "_a", "a\x00", "a$b", "users#", "a\xff", strings.Repeat("x", 256)}},
	} {
		for _, good := range c.good {
			if err := CheckCollectionName(good, c.at); err != nil {
				t.Errorf("level %d: %s: %v", c.at, good, err)
			}
		}
		for _, bad := range c.bad {
			if CheckCollectionName(bad, c.at) == nil {
				t.Errorf("level %d: %q was accepted", c.at, bad)
			}
		}
	}
}

func TestNearest(t *testing.T) {
	names := []string{"users", "orders", "cities", "events", "Logs"}
	for _, c := range []struct{ given, want string }{
		{"user", "users"}, {"usres", "users"}, {"Users", "users"}, {"ordrs", "orders"}, {"CITIES", "cities"},
		{"logs", "Logs"}, {"zebras", ""}, {"x", ""}, {"", ""}, {"city", ""}, {"eventz", "events"},
	} {
		if got := nearest(c.given, slices.Values(names)); got != c.want {
			t.Errorf("%q: got %q, want %q", c.given, got, c.want)
		}
	}
}
