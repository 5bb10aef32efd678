package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

func TestLiveQueries(t *testing.T) {
	t.Parallel()
	r := newRestoreRig(t)
	put := func(collection, id string, body client.D) client.Timestamp {
		result, err := r.db.Collection(collection).Put(t.Context(), id, body)
		r.must(err)
		return result.Timestamp
	}

	t.Run("command", func(t *testing.T) {
		put("tasks", "a", client.D{"due": 1})
		put("tasks", "b", client.D{"due": 2})
		out := r.run(`watch tasks --live --sort -due --limit 1 --fields due --updates 1`)
		out += r.run(`watch tasks --live --group {"_id":null,"n":{"$sum":"$due"}} --updates 1`)
		want := `{"event":"reset","more":true}
{"event":"enter","to":0,"document":{"_id":"b","due":2}}
{"event":"reset","more":true}
{"event":"enter","to":0,"document":{"_id":null,"n":3}}
`
		if out = regexp.MustCompile(`,"time":"[^"]+"`).ReplaceAllString(out, ""); out != want {
			t.Errorf("got\n%s", out)
		}
		r.says(r.exits(exit.Usage, "watch tasks --sort due"), "--sort requires --live")
		r.says(r.exits(exit.Usage, "watch tasks --live --from 1m"), "mutually exclusive")
		r.says(r.exits(exit.Usage, "watch --live"), "requires a collection")
		r.says(r.exits(exit.Refused, `watch tasks --live --group {"_id":null,"n":{"$max":"$due"}}`), "$max cannot be kept up to date")
	})

	t.Run("patches", func(t *testing.T) {
		put("steps", "a", client.D{"n": 1})
		writes := []struct {
			id string
			n  int
		}{{"b", 2}, {"b", 3}, {"b", 0}, {"a", 10}}
		var got []string
		for q, err := range r.db.Collection("steps").Live(t.Context(), client.D{"n": client.D{"$lt": 10}}, client.Sort("n")) {
			r.must(err)
			for _, p := range q.Patches() {
				got = append(got, fmt.Sprint(p.Kind, " ", p.Document.ID, " ", p.From, p.To))
			}
			if len(writes) == 0 {
				break
			}
			put("steps", writes[0].id, client.D{"n": writes[0].n})
			writes = writes[1:]
		}
		if want := "enter a -1 0, enter b -1 1, change b 1 1, move b 1 0, leave a 1 -1"; strings.Join(got, ", ") != want {
			t.Errorf("got %v", got)
		}
	})

	// The change reader omits a pre-image that is too large, and splits a commit that is.
	t.Run("large changes", func(t *testing.T) {
		set := r.db.Live()
		defer set.Close()
		for name, sizes := range map[string][]int{"image": {10 << 20}, "commit": {4 << 20, 4 << 20, 4 << 20}} {
			for i, size := range sizes {
				put(name, fmt.Sprint(i), client.D{"n": 1, "pad": strings.Repeat("x", size)})
			}
			q := set.Find(name, client.D{"n": 1}, client.Fields("n"))
			_, err := set.Next(t.Context())
			before := len(q.Documents())
			r.must(err, r.db.Transact(t.Context(), func(tx *client.Tx) (err error) {
				for i := range sizes {
					err = errors.Join(err, tx.Collection(name).Update(fmt.Sprint(i), client.Set("n", 2)))
				}
				return err
			}))
			if _, err = set.Next(t.Context()); err != nil || before != len(sizes) || len(q.Documents()) != 0 {
				t.Errorf("%s: %d documents, then %d: %v", name, before, len(q.Documents()), err)
			}
		}
	})

	t.Run("set", func(t *testing.T) {
		set := r.db.Live()
		defer set.Close()
		// next does something while Next runs.
		next := func(meanwhile func()) ([]*client.LiveQuery, error) {
			var doing sync.WaitGroup
			defer doing.Wait()
			doing.Go(meanwhile)
			return set.Next(t.Context())
		}
		only := func(what string, want *client.LiveQuery, changed []*client.LiveQuery, err error) {
			t.Helper()
			if err != nil || want == nil && len(changed) > 0 || want != nil && (len(changed) != 1 || changed[0] != want) {
				t.Fatalf("%s: %v, %v", what, changed, err)
			}
		}
		r.fillNumbers("large", 12_000) // more than a page
		large := set.Find("large", nil)
		changed, err := set.Next(t.Context())
		if only("a first result", large, changed, err); len(large.Documents()) != 12_000 || !large.Reset() {
			t.Fatalf("%d documents", len(large.Documents()))
		}
		large.Stop()

		var q *client.LiveQuery
		changed, err = next(func() { q = set.Find("later", nil) })
		only("a query that is added", q, changed, err)
		var written client.Timestamp
		changed, err = next(func() {
			written = put("large", "new", client.D{})
			set.Include(written)
		})
		if only("a write to a stopped query", nil, changed, err); set.Time() < written {
			t.Errorf("the set is at %s, before %s", set.Time(), written)
		}

		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := set.Next(canceled); !errors.Is(err, context.Canceled) {
			t.Errorf("a canceled Next: %v", err)
		}
		put("later", "a", client.D{})
		changed, err = set.Next(t.Context())
		if only("after a new connection", q, changed, err); q.Reset() || len(q.Documents()) != 1 {
			t.Errorf("resumed with %v, reset %v", q.Documents(), q.Reset())
		}

		for _, filter := range []any{make(chan int), client.D{"$no": 1}} {
			bad := set.Find("later", filter)
			changed, err = set.Next(t.Context())
			if only("an invalid query", bad, changed, err); !exit.HasCode(bad.Err(), api.CodeBadQuery) {
				t.Errorf("the filter %v: %v", filter, bad.Err())
			}
		}
		if _, err := next(set.Close); !errors.Is(err, client.ErrClosed) {
			t.Errorf("a closed set: %v", err)
		}
	})
}
