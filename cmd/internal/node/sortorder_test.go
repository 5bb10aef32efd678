package node

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"regexp"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
)

// TestSortAsMapWarns: each sort that is a Go map of several keys is reported once, and still runs.
func TestSortAsMapWarns(t *testing.T) {
	t.Parallel()
	type D = client.D
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	var log bytes.Buffer
	db, err := client.Dial(t.Context(), d.Addrs()[0], client.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	ctx, c := t.Context(), db.Collection("c")
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(c.Put(ctx, "x", D{"l": []D{}}))
	by := func(field string) D { return D{"z": -1, field: 1} }
	for _, stage := range []any{
		D{"$sort": by("a")}, D{"$sort": by("a")}, doc.Ordered{{Name: "$sort", Value: map[string]int{"z": 1, "b": 1}}},
		D{"$group": D{"_id": nil, "top": D{"$top": D{"sortBy": by("c"), "output": "$a"}}}},
		D{"$sort": D{"one": 1}}, D{"$sort": doc.Ordered{{Name: "z", Value: 1}, {Name: "ordered", Value: 1}}},
		D{"$sort": json.RawMessage(`{"z":1,"json":1}`)}, D{"$match": D{"sortBy": by("data")}},
	} {
		for r, err := range c.Aggregate(ctx, []any{stage}) {
			must(r, err)
		}
	}
	push := func(field string) client.Update {
		return client.Update{}.PushWith("l", client.PushOptions{Each: []any{D{}}, Sort: by(field)})
	}
	must(c.Update(ctx, "x", push("d")))
	bulk := db.Bulk()
	bulk.Update(c, "x", push("e"))
	must(bulk.Do(ctx))
	for r, err := range c.Find(ctx, nil, client.Projection(D{"l": D{"$sortArray": D{"input": "$l", "sortBy": by("f")}}})) {
		must(r, err)
	}
	must(c.UpdateWhere(ctx, D{}, push("g")))
	var got []string
	for _, m := range regexp.MustCompile(`fields=(\w+),z`).FindAllStringSubmatch(log.String(), -1) {
		got = append(got, m[1])
	}
	if strings.Join(got, "") != "abcdefg" {
		t.Errorf("the warnings are\n%s", &log)
	}
}
