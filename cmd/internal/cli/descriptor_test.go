package cli

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/transfer"
	"github.com/impossibledb/idb/fsm/collation"
	"github.com/impossibledb/idb/router/catalog"
	"github.com/impossibledb/idb/router/protocol/mongo"
)

// Random collections, options, indexes and views come back equal from a backup, an export and a live import.
// IDB_TEST_SEED selects another catalog.
func TestDescriptorsComeBack(t *testing.T) {
	t.Parallel()
	seed, _ := strconv.ParseUint(os.Getenv("IDB_TEST_SEED"), 10, 64)
	source, ctx := newRestoreRig(t), t.Context()
	source.randomCatalog(rand.New(rand.NewPCG(seed, 1)))
	_, uri, _ := strings.Cut(source.dev.errOut.String(), "mongodb://")
	target := newRestoreRig(t)
	for name, carry := range map[string]func(dir string){
		"backup": func(dir string) { source.run("backup create %s", dir); target.run("backup restore %s", dir) },
		"export": func(dir string) { source.run("export --folder %s", dir); target.run("import --folder %s", dir) },
		"live": func(string) {
			target.run("import --from mongodb://%s/shop --once", strings.TrimSuffix(strings.Fields(uri)[0], "/"))
		},
	} {
		carry(t.TempDir())
		native := name != "live" // MongoDB's protocol has no native options
		if got, want := target.descriptors(native), source.descriptors(native); got != want {
			t.Errorf("%s with IDB_TEST_SEED=%d:\n%s\nwant:\n%s", name, seed, got, want)
		}
		if err := target.mongo().Drop(ctx); err != nil {
			t.Fatal(err)
		}
		_ = target.db.DropCollection(ctx, transfer.LiveStates)
	}
}

func (r *restoreRig) randomCatalog(random *rand.Rand) {
	shop := r.mongo()
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	command := func(format string, args ...any) {
		var d bson.D
		err := bson.UnmarshalExtJSON(fmt.Appendf(nil, format, args...), false, &d)
		if err == nil {
			err = shop.RunCommand(r.t.Context(), d).Err()
		}
		if err != nil {
			r.t.Fatalf("%s: %v", fmt.Sprintf(format, args...), err)
		}
	}
	for c := range 3 {
		r.run("collection create shop.c%d %s %s", c, pick("", "--separator /", "--unique u,v"), pick("", "--retention 2h", "--keep-versions 2"))
		r.run("collection alter shop.c%d %s", c, pick("--retention forever", "--retention default", "--keep-versions 7"))
		r.run("put shop.c%d a {}", c)
		command(`{"createIndexes":"c%d","indexes":[{"key":{"t":"text"},"name":"text"%s}]}`, c, pick("", `,"weights":{"t":5}`, `,"hidden":true`))
		for i := range 4 {
			name := fmt.Sprint("f", i)
			if random.IntN(3) == 0 {
				r.run("index create shop.c%d %s --name %[2]s --wait 1m %s", c, name, pick("", "--unique", "--global", "--include x", "--expire-after 1h", `--where {"w":1}`))
			} else {
				name = pick(name, name, name+"/slash", name+strings.Repeat("long", 40))
				command(`{"createIndexes":"c%d","indexes":[{"name":%q,"key":{"f%d%s}]}`, c, name, i, pick(`":-1,"g":1}`, `":"hashed"}`, `":"2dsphere"}`, `.$**":1}`, `":1},"unique":true,"sparse":true`,
					`":1},"expireAfterSeconds":60`, `":1},"collation":{"locale":"en","strength":2}`, `":1},"partialFilterExpression":{"w":{"$gt":1}}`))
			}
			if random.IntN(4) == 0 {
				r.run("index hide shop.c%d %s", c, catalog.IndexName(name))
			}
		}
		r.run("view create shop.v%d shop.%s %s %s", c, pick("c0", "c1", "missing"), pick("[]", `[{"$match":{"n":{"$gt":1}}},{"$sort":{"b":1,"a":-1}}]`), pick("", `--collation {"locale":"en"}`))
		command(`{"create":"w%d","viewOn":"v%[1]d","pipeline":[%s]}`, c, pick("", `{"$lookup":{"from":"c0","localField":"a","foreignField":"b","as":"c"}}`))
	}
}

// descriptors prints the catalog of the database shop, without numbers and times.
func (r *restoreRig) descriptors(native bool) string {
	english, _ := doc.FromJSON([]byte(`{"locale":"en"}`))
	// MongoDB's form of a collation has every option, also those that the view has by default.
	whole := string(display.JSON(collation.Whole(english)))
	lines := []string{strings.ReplaceAll(r.run("view list -o json"), whole, `{"locale":"en"}`)}
	collections, err := r.db.Collections(r.t.Context())
	for _, c := range collections {
		if !strings.HasPrefix(c.Name, "shop.") || err != nil {
			continue
		}
		if native {
			lines = append(lines, fmt.Sprintf("%s %+v", c.Name, c.Options))
		}
		var indexes []client.IndexInfo
		indexes, err = r.db.Collection(c.Name).Indexes(r.t.Context())
		for _, x := range indexes {
			wire := x.Wire()
			options := map[string]string{} // their order means nothing, unlike that of a key
			definition := catalog.Definition(&wire)
			if !native { // a live import receives a text index in the form that listIndexes gives it
				definition = mongo.ListedIndex(definition)
			}
			for it := definition.Iter(); it.Next(); {
				options[string(it.Key())] = it.Value().String()
			}
			line := fmt.Sprint(c.Name, options, x.Unbuilt, x.Building, x.ExpireAfter)
			if x.Definition = nil; native {
				line += fmt.Sprintf(" %+v", x.Index)
			}
			lines = append(lines, line)
		}
	}
	if err != nil || len(lines) < 16 {
		r.t.Fatal(lines, err)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}
