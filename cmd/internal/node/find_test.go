package node

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
)

type city struct {
	ID      string  `json:"_id"`
	Name    string  `json:"name"`
	Country string  `json:"country"`
	Region  *string `json:"region"`
}

// loadCities writes the cities of the data set whose country begins with one of the
// letters.
func loadCities(t *testing.T, db *client.DB, letters string) []city {
	t.Helper()
	f, err := os.Open(filepath.Join("..", "..", "..", "testdata", "cities.ndjson.gz"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	var all []city
	coll, bulk := db.Collection("cities"), db.Bulk()
	send := func() {
		if _, err := bulk.Do(t.Context()); err != nil {
			t.Fatal(err)
		}
		bulk = db.Bulk()
	}
	lines := bufio.NewScanner(z)
	for lines.Scan() {
		var c city
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(letters, c.Country[:1]) {
			continue
		}
		all = append(all, c)
		bulk.Put(coll, "", json.RawMessage(strings.Clone(lines.Text())))
		if bulk.Len() == 4000 {
			send()
		}
	}
	send()
	if err := lines.Err(); err != nil || len(all) < 10_000 {
		t.Fatalf("%d cities, %v", len(all), err)
	}
	return all
}

// Queries over the cities answer what a loop over the file answers, also while
// leaders change, and when a node is lost. A group that has no leader is named.
func TestFindCities(t *testing.T) {
	if testing.Short() {
		t.Skip("loads thousands of cities")
	}
	t.Parallel()
	d := startDev(t, t.TempDir(), 3)
	defer stopDev(t, d)
	db := dial(t, d)
	all := loadCities(t, db, "DN")
	cities := db.Collection("cities")

	byName := func(country string) (want []string) {
		var some []city
		for _, c := range all {
			if c.Country == country {
				some = append(some, c)
			}
		}
		slices.SortFunc(some, func(a, b city) int { return cmp.Or(strings.Compare(a.Name, b.Name), strings.Compare(a.ID, b.ID)) })
		for _, c := range some {
			want = append(want, c.ID+" "+c.Name)
		}
		return want
	}
	named := func(t *testing.T, country string, opts ...client.ReadOption) (got []string) {
		t.Helper()
		for c, err := range client.Find[city](t.Context(), cities, client.D{"country": country}, append(opts, client.Sort("name"), client.Fields("name"))...) {
			if err != nil {
				t.Error(err)
				return nil
			}
			if c.Country != "" {
				t.Errorf("%+v has a field that was not asked for", c)
			}
			got = append(got, c.ID+" "+c.Name)
		}
		return got
	}
	t.Run("by name", func(t *testing.T) {
		var cost client.Cost
		want := byName("NZ")
		if got := named(t, "NZ", client.Limit(20), client.CostTo(&cost)); !slices.Equal(got, want[:20]) {
			t.Errorf("the first cities of New Zealand: %q, want %q", got, want[:20])
		}
		if cost.Docs != uint64(len(all)) {
			t.Errorf("%d documents were looked at, of %d", cost.Docs, len(all))
		}
		if got := named(t, "NZ", client.Skip(100), client.Limit(30)); !slices.Equal(got, want[100:130]) {
			t.Errorf("after 100: %q, want %q", got, want[100:130])
		}
		if got, want := named(t, "DE"), byName("DE"); !slices.Equal(got, want) {
			t.Errorf("%d cities of Germany, want %d, or another order", len(got), len(want))
		}
	})
	t.Run("distinct", func(t *testing.T) {
		var want []string
		for _, c := range all {
			if c.Country == "NZ" && c.Region != nil && !slices.Contains(want, *c.Region) {
				want = append(want, *c.Region)
			}
		}
		slices.Sort(want)
		got, err := client.Distinct[*string](t.Context(), cities, "region", client.D{"country": "NZ"})
		var regions []string
		for _, r := range got {
			if r != nil { // null is a value too
				regions = append(regions, *r)
			}
		}
		if err != nil || !slices.Equal(regions, want) || len(want) < 5 {
			t.Errorf("%q, %v; want %q", regions, err, want)
		}
	})
	t.Run("count", func(t *testing.T) {
		want := uint64(0)
		for _, c := range all {
			if strings.HasPrefix(c.Name, "San ") || c.Country == "NO" {
				want++
			}
		}
		filter := json.RawMessage(`{"$or":[{"name":{"$regex":"^San "}},{"country":"NO"}]}`)
		if n, err := cities.CountWhere(t.Context(), filter); err != nil || n != want || want == 0 {
			t.Errorf("%d, %v; want %d", n, err, want)
		}
	})
	t.Run("while leaders change", func(t *testing.T) {
		var movers sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		moved := make(chan struct{}, 1)
		movers.Go(func() {
			tick := time.NewTicker(5 * time.Millisecond)
			defer tick.Stop()
			for _, place := range []client.Leaders{api.LeadersTogether, api.LeadersSpread, api.LeadersTogether} {
				if _, err := db.SetLeaders(ctx, place); err != nil && ctx.Err() == nil {
					t.Error(err)
				}
				want := map[bool]int{true: 1, false: 3}[place == api.LeadersTogether]
				for len(leads(d)) != want && ctx.Err() == nil {
					<-tick.C
				}
			}
			moved <- struct{}{}
		})
		defer movers.Wait()
		defer cancel()
		want := byName("NZ")
		for round, done := 0, false; !done || round < 3; round++ {
			select {
			case <-moved:
				done = true
			default:
			}
			if got := named(t, "NZ", client.PageSize(300)); !slices.Equal(got, want) {
				t.Fatalf("round %d: %d cities, want %d, or another order", round, len(got), len(want))
			}
		}
	})
	t.Run("a node is lost", func(t *testing.T) {
		want := byName("NZ")
		it := cities.FindIterator(client.D{"country": "NZ"}, client.Sort("name"), client.PageSize(100))
		for i := range want {
			if i == 150 {
				if err := d.nodes[0].Close(); err != nil {
					t.Fatal(err)
				}
			}
			if !it.Next(t.Context()) || it.Document().ID != strings.Fields(want[i])[0] {
				t.Fatalf("document %d: %v, %v; want %s", i, it.Document(), it.Err(), want[i])
			}
		}
		if it.Next(t.Context()) || it.Err() != nil {
			t.Errorf("%v, %v after the last", it.Document(), it.Err())
		}
	})
	t.Run("without a majority", func(t *testing.T) {
		if err := d.nodes[1].Close(); err != nil {
			t.Fatal(err)
		}
		// On a busy machine the time may be up before the answer is there.
		named := regexp.MustCompile(`g[123] has no known leader`)
		for try := 0; ; try++ {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			_, err := cities.CountWhere(ctx, client.D{"country": "NZ"})
			cancel()
			if !errors.Is(err, client.ErrUnavailable) {
				t.Fatalf("%v, want ErrUnavailable", err)
			}
			if named.MatchString(err.Error()) {
				break
			}
			if try == 10 {
				t.Fatalf("%v, want one that names a group without a leader", err)
			}
		}
	})
}
