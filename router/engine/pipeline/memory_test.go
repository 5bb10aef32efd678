package pipeline

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/fsm/query"
	"github.com/impossibledb/idb/router/memory"
)

// collections is a Store in memory.
type collections struct {
	t    testing.TB
	all  map[string][]doc.Raw
	cost struct{ some, all time.Duration } // of queries with a filter, and without one
	most int64                             // it sorts for no larger limit; 0: for any
}

func (c collections) found(name string, ask Ask) []doc.Raw {
	o := query.Options{Let: ask.Let}
	filter, err := query.ParseFilter(filterOf(ask.Filter), o)
	if err != nil {
		c.t.Fatal(err)
	}
	sort, err := query.ParseSort(ask.Sort, o)
	if err != nil {
		c.t.Fatal(err)
	}
	var out []doc.Raw
	for _, d := range c.all[name] {
		if ok, err := filter.Match(d, doc.Meta{}); err != nil {
			c.t.Fatal(err)
		} else if ok {
			out = append(out, d)
		}
	}
	key := func(d doc.Raw) string {
		k, err := sort.AppendKey(nil, d, doc.Meta{})
		if err != nil {
			c.t.Fatal(err)
		}
		return string(k)
	}
	slices.SortStableFunc(out, func(a, b doc.Raw) int { return slices.Compare([]byte(key(a)), []byte(key(b))) })
	out = out[min(int(ask.Skip), len(out)):]
	if ask.Limit > 0 {
		out = out[:min(int(ask.Limit), len(out))]
	}
	for i, d := range out {
		if ask.Fields == nil {
			break
		}
		only := doc.EmptyMap()
		for it := d.Iter(); it.Next(); {
			if name := string(it.Key()); slices.Contains(ask.Fields, name) {
				only = setPath(only, []string{name}, it.Value())
			}
		}
		out[i] = only
	}
	return out
}

// Find sorts no more than 30 documents without a limit of fewer.
func (c collections) Find(name string, ask Ask) Source {
	found := c.found(name, ask)
	if ask.Sort != nil && (len(found) > 30 && ask.Limit >= pageSize && len(found) < pageSize || c.most > 0 && ask.Limit > c.most) {
		return tooLargeBehind{List(nil), &api.Error{Code: api.CodeQueryTooLarge}}
	}
	return List(found)
}

func (c collections) Count(_ context.Context, name string, ask Ask) (uint64, error) {
	return uint64(len(c.found(name, Ask{Filter: ask.Filter, Let: ask.Let}))), nil
}

func (c collections) Group(_ context.Context, name string, ask Ask, group doc.Raw) ([]doc.Raw, bool, error) {
	by, err := query.ParsePushedGrouping(group, query.Options{Let: ask.Let})
	if err != nil {
		return nil, false, err
	}
	// Two shards have a half each, and the first one goes through the bytes of a message.
	all, other := by.Begin(), by.Begin()
	for i, d := range c.found(name, ask) {
		half := all
		if i%2 == 0 {
			half = other
		}
		if err := half.Add(d, doc.Meta{}); err != nil {
			return nil, false, err
		}
	}
	for i := range other.Len() {
		if err := all.Merge(other.Partial(nil, i)); err != nil {
			return nil, false, err
		}
	}
	var out []doc.Raw
	for i := range all.Len() {
		out = append(out, all.Result(i))
	}
	return out, all.Len() < 7, nil
}

// GroupParts gives the parts of each three documents. Of more than 30 documents it gives one part, and
// then says that they are too many.
func (c collections) GroupParts(name string, ask Ask, group doc.Raw) Source {
	by, err := query.ParsePushedGrouping(group, query.Options{Let: ask.Let})
	if err != nil {
		c.t.Fatal(err)
	}
	var parts []doc.Raw
	found := c.found(name, ask)
	for some := range slices.Chunk(found, 3) {
		groups := by.Begin()
		for _, d := range some {
			if err := groups.Add(d, doc.Meta{}); err != nil {
				return tooLargeBehind{List(nil), err}
			}
		}
		for i := range groups.Len() {
			parts = append(parts, groups.Partial(nil, i))
		}
	}
	if len(found) > 30 {
		return tooLargeBehind{List(parts[:1]), &api.Error{Code: api.CodeQueryTooLarge}}
	}
	return List(parts)
}

// tooLargeBehind fails behind its documents.
type tooLargeBehind struct {
	Source
	err error
}

func (s tooLargeBehind) Next(ctx context.Context) (doc.Raw, error) {
	if d, err := s.Source.Next(ctx); d != nil || err != nil {
		return d, err
	}
	return nil, s.err
}

func (c collections) Cost(_ context.Context, _ string, ask Ask) (time.Duration, error) {
	if ask.Filter == nil {
		return c.cost.all, nil
	}
	return c.cost.some, nil
}

func (c collections) Replace(ctx context.Context, name string, docs Source) error {
	c.all[name] = nil
	return c.Merge(ctx, name, nil, docs)
}

func (c collections) Merge(ctx context.Context, name string, _ *Merging, docs Source) error {
	for {
		d, err := docs.Next(ctx)
		if d == nil || err != nil {
			return err
		}
		c.all[name] = append(c.all[name], slices.Clone(d))
	}
}

func fromJSON(t testing.TB, text string) doc.Raw {
	t.Helper()
	raw, err := doc.Form2.FromJSON([]byte(text))
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return raw
}

func run(t testing.TB, env *Env, collection, pipeline string) ([]doc.Raw, error) {
	t.Helper()
	env.Writer, _ = env.Store.(Writer)
	p, err := Parse(fromJSON(t, pipeline), env, collection)
	if err != nil {
		return nil, err
	}
	from := p.Open()
	defer from.Close()
	var out []doc.Raw
	for {
		d, err := from.Next(t.Context())
		if d == nil || err != nil {
			return out, err
		}
		out = append(out, slices.Clone(d))
	}
}

// If other pipelines hold the whole budget, a stage writes large files, and not one for each document.
func TestBudgetTaken(t *testing.T) {
	env := &Env{Dir: t.TempDir(), account: newAccount(memory.NewPool(0))}
	const docs = 20_000
	d := object("_id", int64(1), "text", strings.Repeat("x", 1000))
	s := sorter{memory: stageMemory{env: env}}
	defer s.close()
	for i := range docs {
		if err := s.add(binary.BigEndian.AppendUint32(nil, uint32(i*7919%docs)), d); err != nil {
			t.Fatal(err)
		}
		if len(s.files) > 10 {
			t.Fatalf("the sort of %d documents has %d files", i+1, len(s.files))
		}
	}
	if len(s.files) == 0 {
		t.Error("nothing went to files")
	}
}

func filterOf(f doc.Raw) doc.Raw {
	if f == nil {
		return doc.EmptyMap()
	}
	return f
}
