package node

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/router/routertest"
	"github.com/impossibledb/idb/txn/hlc"
)

// commits returns how many commits with writes the nodes have coordinated, and how many of them met a conflict.
func commits(t *testing.T, d *Dev) (all, conflicts int) {
	t.Helper()
	for name, n := range scrape(t, d) {
		if strings.HasPrefix(name, "idb_transactions_total") && !strings.Contains(name, "read_only") {
			all += int(n)
			if strings.Contains(name, "conflict") {
				conflicts += int(n)
			}
		}
	}
	return all, conflicts
}

// logEntries returns the sum of the shard groups' last log indexes.
func logEntries(t *testing.T, d *Dev) (sum int) {
	t.Helper()
	last := map[string]float64{}
	for _, n := range d.Nodes() {
		families, err := n.metrics.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			for _, m := range f.Metric {
				if f.GetName() == "idb_group_applied_index" {
					group := fmt.Sprint(m.Label)
					last[group] = max(last[group], m.Gauge.GetValue())
				}
			}
		}
	}
	for _, index := range last {
		sum += int(index)
	}
	return sum
}

// awaitFinished waits until earlier transactions have no more entries to log. One that takes a second to
// resolve is finished by recovery, with an entry for each partition.
func awaitFinished(t *testing.T, d *Dev) {
	t.Helper()
	awaitResolved(t, d)
	routertest.Until(t, "the end of all transactions", func() bool {
		for _, n := range d.nodes {
			for _, g := range n.host.Groups() {
				if len(g.Machine().Unfinished(hlc.Max)) > 0 {
					return false
				}
			}
		}
		return true
	})
}

// driverSession sends the commands of one session, as a driver with several hosts does.
type driverSession struct {
	t      *testing.T
	dev    *Dev
	nodes  []func(string) string
	number int
}

// write sends a retryable write, each time to the next node.
func (s *driverSession) write(command string) string {
	s.number++
	return s.send(s.number, command, "")
}

// in sends a command of the current transaction, which is on one node. first begins a new one.
func (s *driverSession) in(first bool, command string) string {
	if first {
		awaitResolved(s.t, s.dev)
		s.number++
		return s.send(s.number, command, `,"autocommit":false,"startTransaction":true`)
	}
	return s.send(s.number, command, `,"autocommit":false`)
}

// send sends a command with the current number to a node.
func (s *driverSession) send(node int, command, more string) string {
	db := "shop"
	if strings.HasPrefix(command, `{"bulkWrite"`) || strings.HasPrefix(command, `{"commitTransaction"`) {
		db = "admin"
	}
	return s.nodes[node%len(s.nodes)](session(command, db, fmt.Sprintf(`,"txnNumber":{"$numberLong":"%d"}%s`, s.number, more)))
}

func TestMongoWrites(t *testing.T) {
	t.Parallel()
	d := startStable(t)
	defer stopDev(t, d)
	s := &driverSession{t: t, dev: d}
	for _, addr := range d.MongoAddrs() {
		s.nodes = append(s.nodes, mongoClient(t, addr))
	}
	ask := s.nodes[0]
	const rounds = 60
	expect(t, ask(`{"createIndexes":"c","indexes":[{"key":{"k":1},"name":"k"}],"$db":"shop"}`), `"ok":1.0`)
	expect(t, ask(`{"createIndexes":"u","indexes":[{"key":{"k":1},"name":"k_1","unique":true}],"$db":"shop"}`), `"ok":1.0`)
	expect(t, ask(`{"insert":"c","documents":[`+list(`{"_id":%[1]d,"k":%[1]d}`, 1, 2000)+`],"$db":"shop"}`), `"n":2000`)

	// A client that is alone never conflicts, not with its own session record either.
	for _, tc := range []struct {
		name, command string
		entries       int // for each command; 0: not counted
	}{
		{"by _id", `{"update":"c","updates":[{"q":{"_id":%d},"u":{"$inc":{"n":1}}}]}`, 1},
		{"by index", `{"update":"c","updates":[{"q":{"k":%d},"u":{"$inc":{"n":1}}}]}`, 5},
		{"findAndModify", `{"findAndModify":"c","query":{"k":%d},"update":{"$inc":{"n":1}}}`, 5},
		{"batch", `{"update":"c","updates":[{"q":{"_id":%[1]d},"u":{"$inc":{"n":1}}},{"q":{"_id":10%[1]d},"u":{"$inc":{"n":1}}}]}`, 0},
	} {
		t.Run("cost "+tc.name, func(t *testing.T) {
			awaitFinished(t, d)
			_, conflicts := commits(t, d)
			entries := logEntries(t, d)
			for i := 1; i <= rounds; i++ {
				if got := s.write(fmt.Sprintf(tc.command, i)); !regexp.MustCompile(`"nModified":[12],"op|"updatedExisting":true`).MatchString(got) {
					t.Fatal(got)
				}
			}
			entries = logEntries(t, d) - entries
			_, after := commits(t, d)
			t.Logf("%.2f entries for each command", float64(entries)/rounds)
			// Groups also log what is left of the commits before, and their own maintenance.
			const background = 24
			if after != conflicts || tc.entries > 0 && entries > rounds*tc.entries+background {
				t.Errorf("%d commands: %d conflicts and %d entries, want none and %d", rounds, after-conflicts, entries, rounds*tc.entries)
			}
		})
	}

	t.Run("operationTime", func(t *testing.T) {
		stream := regexp.MustCompile(`"id":(\d+)`).FindStringSubmatch(ask(`{"aggregate":"u","pipeline":[{"$changeStream":{}},{"$project":{"at":"$clusterTime"}}],"cursor":{},"$db":"shop"}`))
		timestamps := func(field, response string) (all []string) {
			for _, m := range regexp.MustCompile(`"`+field+`":(\{"\$timestamp":\{[^}]*\})`).FindAllStringSubmatch(response, -1) {
				all = append(all, m[1])
			}
			return all
		}
		check := func(name string, events int, responses ...string) {
			t.Helper()
			var seen []string
			for try := 0; len(seen) < events && try < 60; try++ {
				seen = append(seen, timestamps("at", ask(`{"getMore":{"$numberLong":"`+stream[1]+`"},"collection":"u","$db":"shop"}`))...)
			}
			if len(seen) != events {
				t.Fatalf("%s: %d events, want %d: %s", name, len(seen), events, responses[0])
			}
			for i, response := range responses {
				if told := timestamps("operationTime", response); len(told) != 1 || told[0] != seen[events-1] {
					t.Errorf("%s, attempt %d: the last event is at %s: %s", name, i+1, seen[events-1], response)
				}
			}
		}
		for _, tc := range []struct {
			command string
			events  int
		}{
			{`{"insert":"u","documents":[{"_id":1,"k":1}]}`, 1},
			{`{"insert":"u","documents":[{"_id":2,"k":2},{"k":3},{"_id":1}]}`, 2},
			{`{"update":"u","updates":[{"q":{"_id":1},"u":{"$inc":{"n":1}}}]}`, 1},
			{`{"update":"u","updates":[{"q":{"k":2},"u":{"k":2,"n":0}}]}`, 1},
			{`{"update":"u","updates":[{"q":{"k":4},"u":{"$inc":{"n":1}},"upsert":true},{"q":{"_id":2},"u":{"$inc":{"n":1}}}]}`, 2},
			{`{"findAndModify":"u","query":{"k":3},"remove":true}`, 1},
			{`{"delete":"u","deletes":[{"q":{"k":4},"limit":1}]}`, 1},
			{`{"bulkWrite":1,"nsInfo":[{"ns":"shop.u"}],"ops":[{"insert":0,"document":{"k":5}},{"delete":0,"filter":{"_id":2}}]}`, 2},
		} {
			check(tc.command, tc.events, s.write(tc.command), s.send(s.number+1, tc.command, ""))
		}
		check("multi update", 2, ask(session(`{"update":"u","updates":[{"q":{},"u":{"$inc":{"n":1}},"multi":true}]}`, "shop", "")))
		check("multi delete", 2, ask(session(`{"delete":"u","deletes":[{"q":{},"limit":0}]}`, "shop", "")))

		token := regexp.MustCompile(`"recoveryToken":\{[^}]*\}`).FindString(s.in(true, `{"insert":"u","documents":[{"_id":1,"k":1},{"_id":2,"k":2}]}`))
		commit := `{"commitTransaction":1,` + token + `}`
		check(commit, 2, s.in(false, commit), s.in(false, commit), s.send(s.number+1, commit, `,"autocommit":false`))
	})

	t.Run("duplicate in a transaction", func(t *testing.T) {
		expect(t, s.write(`{"insert":"u","documents":[{"_id":11,"k":11},{"_id":12,"k":12}]}`), `"n":2`)
		duplicate := func(k int) string {
			return fmt.Sprintf(`"code":11000,"errmsg":"E11000 duplicate key error collection: shop.u index: k_1 dup key: { k: %d }","keyPattern":{"k":1},"keyValue":{"k":%[1]d}`, k)
		}
		for command, want := range map[string]string{
			`{"insert":"u","documents":[{"k":13},{"k":11},{"k":14}]}`:              `{"n":1,"writeErrors":[{"index":1,` + duplicate(11),
			`{"insert":"u","documents":[{"k":13},{"k":13}]}`:                       `{"n":1,"writeErrors":[{"index":1,` + duplicate(13),
			`{"update":"u","updates":[{"q":{"_id":12},"u":{"$set":{"k":11}}}]}`:    duplicate(11),
			`{"update":"u","updates":[{"q":{"k":15},"u":{"k":11},"upsert":true}]}`: duplicate(11),
			`{"findAndModify":"u","query":{"k":12},"update":{"$inc":{"k":-1}}}`:    `"keyValue":{"k":11}`,
		} {
			expect(t, s.in(true, command), want)
			expect(t, s.in(false, `{"commitTransaction":1}`), "NoSuchTransaction")
		}
		expect(t, s.in(true, `{"insert":"u","documents":[{"k":16}]}`), `{"n":1,"rec`)
		expect(t, s.in(false, `{"update":"u","updates":[{"q":{"_id":12},"u":{"$set":{"k":16}}}]}`), duplicate(16))
	})
}
