package feature_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine"
	"github.com/impossibledb/idb/txn/session"
)

func describeChange(id, was, is string) string { return fmt.Sprintf("%s: %s -> %s", id, was, is) }

func bodyText(d *api.Document) string {
	if len(d.Body) == 0 {
		return ""
	}
	return doc.Raw(d.Body).String()
}

// Every kind of feed has exactly the changes of the documents that its user sees.
func TestGuardedFeeds(t *testing.T) {
	const seed = 1
	rng := rand.New(rand.NewPCG(seed, 0))
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		begin := c.now()
		c.do(c.ada, api.CodeOK, api.ConsumersRequest{Action: api.ConsumersCreate, Name: "g", Spec: api.ConsumerSpec{Collection: "tasks", Before: true}})
		var want, wantNew []string
		seen := map[string]string{}
		change := func(id, stored, visible string) {
			if c.store(id, stored); visible != seen[id] {
				want, wantNew = append(want, describeChange(id, seen[id], visible)), append(wantNew, describeChange(id, "", visible))
			}
			seen[id] = visible
		}
		for i := range 100 {
			id, n := fmt.Sprint("d", rng.IntN(4)), rng.IntN(2)
			switch rng.IntN(6) {
			case 0:
				change(id, "", "")
			case 1, 2:
				change(id, `{"owner":"bob","n":"secret"}`, "")
			default:
				change(id, fmt.Sprintf(`{"owner":"ada","note":"secret%d","card":"secret%d","n":%d}`, i, i, n), fmt.Sprintf(`{"owner":"ada","card":"****","n":%d}`, n))
			}
		}
		// Pages end inside this commit.
		err := c.transact(c.admin, func(ctx context.Context, tx *session.Tx) (err error) {
			for i := 0; i < 60 && err == nil; i++ {
				_, err = tx.Write(ctx, "tasks", api.WriteItem{Op: api.OpPut, ID: fmt.Sprint("secret", i), Body: doc.EmptyMap()})
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		change("end", `{"owner":"ada"}`, `{"owner":"ada"}`)

		// follow reads pages up to the last change.
		follow := func(name string, want []string, next func(from []byte) ([]api.FeedEvent, []byte)) {
			var got []string
			var from []byte
			for pages := 0; len(got) < len(want) && pages < 500; pages++ {
				var events []api.FeedEvent
				if events, from = next(from); bytes.Contains(from, []byte("secret")) {
					t.Errorf("%s: the token %q names a hidden document", name, from)
				}
				for _, e := range events {
					got = append(got, describeChange(e.Doc.ID, bodyText(&e.Was), bodyText(&e.Doc)))
					if name != "changes" && !e.Doc.Deleted && e.Inserts(false) != (e.Was.Version == 0) || e.Doc.Deleted != (len(e.Doc.Body) == 0) {
						t.Errorf("%s: wrong kind of event: %+v", name, e)
					}
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("seed %d, %s shows\n%s\nwant\n%s", seed, name, strings.Join(got, "\n"), strings.Join(want, "\n"))
			}
		}
		// The filter would fail on a hidden document, and matches only if the field is hidden.
		filter := c.value(`{"note":{"$exists":false},"$expr":{"$ne":[{"$toInt":"$n"},7]}}`)
		for name, wait := range map[string]uint32{"own reader": 0, "shared reader": 1000} {
			follow(name, want, func(from []byte) ([]api.FeedEvent, []byte) {
				page, e := c.ada.Watch(t.Context(), &api.WatchRequest{Collection: "tasks", After: begin, From: from, Before: true, Filter: filter, MaxEvents: 5, WaitMillis: wait})
				if e != nil || page.Cost.Docs+page.Cost.Keys > 0 {
					t.Fatal(name, page, e)
				}
				return page.Events, page.Until
			})
		}
		follow("changes", wantNew, func(from []byte) (events []api.FeedEvent, _ []byte) {
			page, e := engine.Do[*api.ChangesPage](t.Context(), c.ada, api.KindChanges, &api.ChangesRequest{Collection: "tasks", After: begin, From: from, MaxChanges: 3})
			if e != nil {
				t.Fatal(e)
			}
			for _, d := range page.Docs {
				events = append(events, api.FeedEvent{Doc: d})
			}
			return events, page.Until
		})
		follow("consumer group", want, func(receipt []byte) ([]api.FeedEvent, []byte) {
			page := c.consume(c.ada, api.CodeOK, api.ConsumeRequest{Worker: "w", Commit: receipt})
			return page.Events, page.Receipt
		})
	})
}

func TestFeedFollowsThePolicy(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.store("a", `{"owner":"ada","n":0}`)
		sub, e := c.ada.Subscribe(t.Context(), api.WatchRequest{Collection: "tasks"})
		if e != nil {
			t.Fatal(e)
		}
		next := func() string {
			for {
				change, err := sub.Next(t.Context(), 1e9)
				if err != nil || change == nil {
					return fmt.Sprint(err)
				}
				if change.Doc.ID != "" {
					return bodyText(&change.Doc) + change.Paths
				}
			}
		}
		if _, err := c.write(c.admin, api.WriteItem{Op: api.OpUpdate, ID: "a", Body: c.value(`{"$set":{"n":1,"note":"secret"}}`)}); err != nil {
			t.Fatal(err)
		}
		if got := next(); got != `{"owner":"ada","n":1}`+api.UnknownPaths {
			t.Errorf("an update: %q", got)
		}
		c.store("a", `{"owner":"ada","n":2}`)
		c.setRule("tasks", `{"hidden":["owner"]}`)
		if got := next(); got != `{"n":2}` {
			t.Errorf("after a change of the policy: %q", got)
		}
		c.access(api.AccessRequest{Change: api.AccessSetRole, Role: api.Role{Name: "ada", Grants: []api.Grant{{Rights: api.RightRead, On: "other"}}}})
		c.store("a", `{"n":3}`)
		if got := next(); !strings.Contains(got, "permission denied") {
			t.Errorf("without the permission: %q", got)
		}
	})
}

func TestGuardedLiveQueries(t *testing.T) {
	inGuardedCluster(t, func(t *testing.T, c *guardedCluster) {
		c.store("a", `{"owner":"ada","note":"secret","card":"secret"}`)
		c.store("b", `{"owner":"bob","card":"secret"}`)
		twin := c.ada.Engine().NewSession(c.ada.Principal())
		sets := map[*engine.Session]uint64{}
		check := func(s *engine.Session, want string) {
			t.Helper()
			req := &api.LiveRequest{Set: sets[s], MinTime: c.now()}
			if req.Set == 0 {
				req.Add = []api.LiveQuery{{ID: 1, Find: api.FindRequest{Collection: "tasks", Filter: c.value(`{"card":"****"}`)}}}
			}
			page, e := s.Live(t.Context(), req, nil)
			if e != nil {
				t.Fatal(e)
			}
			var got []string
			for _, u := range page.Updates {
				for _, p := range u.Patches {
					got = append(got, p.Doc.ID+bodyText(&p.Doc))
				}
			}
			if sets[s] = page.Set; strings.Join(got, " ") != want {
				t.Errorf("got %v, want %s", got, want)
			}
		}
		for s, want := range map[*engine.Session]string{c.ada: `a{"owner":"ada","card":"****"}`, twin: `a{"owner":"ada","card":"****"}`, c.bob: `b{"owner":"bob","card":"****"}`} {
			defer s.Close()
			check(s, want)
		}
		before := c.ada.Engine().Live.Stats()
		c.store("a", `{"owner":"ada","note":"other","card":"other"}`)
		check(c.ada, "")
		if now := c.ada.Engine().Live.Stats(); now.Evaluations != 2 || now.FilterTests != before.FilterTests+1 {
			t.Errorf("the evaluations are not one for each user, indexed by the owner: %+v", now)
		}
		c.store("a", `{"owner":"bob","note":"secret","card":"secret"}`)
		check(c.ada, "a")
		check(c.bob, `a{"owner":"bob","card":"****"}`)
		c.setRule("tasks", `{"hidden":["note","owner"],"masked":["card"]}`)
		check(c.ada, `a{"card":"****"} b{"card":"****"}`)
	})
}
