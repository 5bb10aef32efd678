package workload

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/proof/history"
)

// While the workload query runs, indexes come and go. A third of its queries ask for a value
// that every document has, and only an index can find documents by it: so the same answers
// are demanded of an index that is there, is being built, or was just dropped.

// valueIndexes are by the field that every write changes. No two writes give it the same value, so
// that a unique index can always be.
var valueIndexes = []client.Index{
	{Name: "v", Fields: []string{"v"}}, {Name: "v-n", Fields: []string{"v", "-n"}}, {Name: "-v", Fields: []string{"-v"}, Sparse: true},
	{Name: "all", Fields: []string{"$**"}}, {Name: "unique", Fields: []string{"v"}, Unique: true},
	{Name: "global", Fields: []string{"all", "v"}, Global: true},
	{Name: "stored", Fields: []string{"n"}, Include: []string{"v"}},
}

// changeIndex creates an index, or drops one.
func (w *scan) changeIndex(ctx context.Context, c *client.Collection, rng *rand.Rand) history.Outcome {
	x := valueIndexes[rng.IntN(len(valueIndexes))]
	if rng.IntN(3) > 0 {
		_, err := c.CreateIndex(ctx, x)
		if err == nil {
			return history.Done
		}
		return w.outcome("create index", err)
	}
	err := c.DropIndex(ctx, x.Name)
	if err == nil || errors.Is(err, client.ErrIndexNotFound) {
		return history.Done
	}
	return w.outcome("drop index", err)
}

// byValue is a filter that an index by v serves, and that asks for the same documents.
func byValue(filter client.D) client.D {
	return client.D{"_id": filter, "v": client.D{"$gt": ""}}
}

var timeIndexes = []client.Index{{Fields: []string{"_createdAt"}}, {Fields: []string{"-_updatedAt"}}}

// byTime is byValue for one of the timeIndexes.
func byTime(filter client.D, rng *rand.Rand) client.D {
	field := []string{"_createdAt", "_updatedAt"}[rng.IntN(2)]
	return client.D{"_id": filter, field: client.D{"$gt": time.Unix(0, 0)}}
}
